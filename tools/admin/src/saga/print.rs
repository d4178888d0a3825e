//! Sagas as text.

use quorate_command::output::{counted, grouped, print_columns};
use quorate_saga::{Json, Saga, Status, StepState};
use serde_json::Value;
use std::io::{self, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Prints one line for each saga.
pub(super) fn list(sagas: &[Value]) {
    let text = |saga: &Value, name: &str| saga[name].as_str().unwrap_or_default().to_owned();
    let remark = |saga: &Value| {
        let paused = if saga["paused"] == true { "paused" } else { "" };
        let reasons = ["needs_operator", "repeated_because", "reason"].map(|name| text(saga, name));
        let mut remarks = std::iter::once(paused.to_owned()).chain(reasons);
        remarks.find(|remark| !remark.is_empty()).unwrap_or_default()
    };
    let row = |saga: &Value| {
        [text(saga, "id"), text(saga, "definition"), text(saga, "status"), remark(saga)]
    };
    let header = ["ID", "DEFINITION", "STATUS", "REMARK"].map(str::to_owned);
    print_columns(&std::iter::once(header).chain(sagas.iter().map(row)).collect::<Vec<_>>());
}

/// Prints one line for each definition.
pub(super) fn definitions(list: &Value) {
    let row = |found: &Value| {
        [
            found["name"].as_str().unwrap_or_default().to_owned(),
            versions(&found["versions"]),
            versions(&found["deleted"]),
        ]
    };
    let header = ["NAME", "VERSIONS", "DELETED, BUT IN USE"].map(str::to_owned);
    let rows = list["definitions"].as_array().into_iter().flatten().map(row);
    print_columns(&std::iter::once(header).chain(rows).collect::<Vec<_>>());
}

pub(super) fn versions(list: &Value) -> String {
    list.as_array().into_iter().flatten().map(Value::to_string).collect::<Vec<_>>().join(", ")
}

/// `1 saga`, `10,000 sagas`.
pub(super) fn sagas(count: u64) -> String {
    format!("{} {}", grouped(count), if count == 1 { "saga" } else { "sagas" })
}

/// Prints how many sagas have what in common.
pub(super) fn summary(summary: &Value) {
    let text = |group: &Value, name: &str| group[name].as_str().unwrap_or_default().to_owned();
    let count = |value: &Value| grouped(value["count"].as_u64().unwrap_or_default());
    let row = |group: &Value| {
        let [definition, status, step, because] =
            ["definition", "status", "step", "because"].map(|name| text(group, name));
        [count(group), definition, status, step, because]
    };
    let header = ["COUNT", "DEFINITION", "STATUS", "STEP", "REMARK"].map(str::to_owned);
    let groups = summary["groups"].as_array().into_iter().flatten().map(row);
    print_columns(&std::iter::once(header).chain(groups).collect::<Vec<_>>());
    println!("{}", sagas(summary["count"].as_u64().unwrap_or_default()));
}

/// Prints the state of a saga, and what happened to it.
pub(super) fn saga(value: &Json) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let text = |name| value.get(name).and_then(Json::as_str);
    let Ok(saga) = serde_json::from_str::<Saga>(&value.to_string()) else {
        // It was only just started, or the user may not read it.
        return writeln!(
            out,
            "{}: {}",
            text("id").unwrap_or_default(),
            text("status").unwrap_or("accepted")
        );
    };

    let status = saga.status.name();
    let paused = if saga.paused { ", paused" } else { "" };
    writeln!(out, "{}: {status}{paused} ({} version {})", saga.id, saga.definition, saga.version)?;
    if let Some(reason) = saga.reason.as_ref().filter(|_| saga.status == Status::Compensating) {
        writeln!(out, "  it is being undone, because {reason}")?;
    }
    if let Some(why) = &saga.needs_operator {
        writeln!(out, "  an operator should look: {why}")?;
    } else if let Some(why) = &saga.repeated_because {
        writeln!(out, "  a call is repeated: {why}")?;
    }

    let is_at_wait = !saga.paused && saga.next_attempt_at_ms.is_none();
    if let Some((waiting, step)) = saga.waiting.zip(saga.current_step()).filter(|_| is_at_wait) {
        let left = |until_ms| {
            (UNIX_EPOCH + Duration::from_millis(until_ms))
                .duration_since(SystemTime::now())
                .unwrap_or_default()
        };
        let limit = waiting
            .until_ms
            .map(|until_ms| format!(", for up to {} s more", grouped(left(until_ms).as_secs())));
        writeln!(out, "  it waits at {}{}", step.name, limit.unwrap_or_default())?;
    }
    if let Some(text) = attempts(&saga, SystemTime::now()) {
        writeln!(out, "  {text}")?;
    }

    for moment in saga.timeline() {
        writeln!(out, "{:>9} ms  {}", grouped(moment.after_ms), moment.text)?;
    }
    Ok(())
}

/// How often the current call has failed, and when it is repeated.
fn attempts(saga: &Saga, now: SystemTime) -> Option<String> {
    let step = saga.current_step()?;
    let next_at = UNIX_EPOCH + Duration::from_millis(saga.next_attempt_at_ms?);
    let (what, count) = match step.state {
        StepState::Started => ("called", step.attempts),
        _ => ("asked to undo it", step.undo_attempts),
    };
    let next = match next_at.duration_since(now) {
        Ok(pause) if !saga.paused => format!("; the next attempt is in {} s", pause.as_secs() + 1),
        _ => String::new(),
    };
    Some(format!(
        "the service of {} was {what} {}{next}",
        step.name,
        counted(count as usize, "time", "times")
    ))
}

#[cfg(test)]
mod tests {
    use super::attempts;
    use quorate_saga::Saga;
    use serde_json::json;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn attempts_are_in_words() {
        let saga: Saga = serde_json::from_value(json!({
            "id": "1", "definition": "order", "version": 1, "status": "running", "created_at_ms": 0,
            "next_attempt_at_ms": 90_500, "drivers": [], "input": null,
            "steps": [{ "name": "charge", "state": "started", "attempts": 12 }],
        }))
        .expect("a record");
        let check = |now_s, expect: &str| {
            assert_eq!(
                attempts(&saga, UNIX_EPOCH + Duration::from_secs(now_s)).as_deref(),
                Some(expect)
            );
        };
        check(60, "the service of charge was called 12 times; the next attempt is in 31 s");
        check(91, "the service of charge was called 12 times");
    }
}
