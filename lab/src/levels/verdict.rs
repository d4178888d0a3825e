//! The verdict: what clients saw must be allowed by the declared levels, and no acknowledged write
//! may be missing at the end.

use super::clients::{Connection, SharedState, read};
use super::keyspaces::{Content, KEYSPACES, Keyspace, ReadResult};
use quorate_check::history::{History, Outcome, Value};
use quorate_check::judge::{Allowance, Settings, Share, judge};
use quorate_check::level::Level;
use quorate_check::limits::{Budget, InTurn};
use quorate_check::model::Kind;
use quorate_check::subject::Subject;
use quorate_check::verdict::{Report, Verdict, VerdictKind};
use quorate_check::workload::Workload;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long the nodes may take to agree after the last request.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// The faults have ended, so only a busy machine delays the last reads.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// Many times what the check of a recording takes.
const STEPS_MAX: u64 = 1 << 32;

/// The result for one keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Checked {
    pub(crate) operations: usize,
    pub(crate) verdict_kind: VerdictKind,
    /// What is wrong with the data at the end.
    pub(crate) loss: Option<String>,
}

impl Checked {
    pub(crate) fn holds(&self) -> bool {
        self.verdict_kind == VerdictKind::Holds && self.loss.is_none()
    }

    /// Whether a violation was found. A check that ran out of time neither holds nor is violated.
    pub(crate) fn is_violated(&self) -> bool {
        self.verdict_kind == VerdictKind::Violated || self.loss.is_some()
    }
}

/// Waits until all nodes have the same data, and reads it once more for the histories.
///
/// # Errors
/// If the nodes do not agree in time.
pub(crate) async fn agreement(scene: &SharedState) -> Result<Vec<ReadResult>, String> {
    let mut agreed = Vec::new();
    for (number, keyspace) in KEYSPACES.iter().enumerate() {
        let mut nodes: Vec<Connection> =
            scene.nodes.iter().map(|node| Connection::new(*node, number, READ_TIMEOUT)).collect();
        let since = Instant::now();
        loop {
            let mut all = Vec::new();
            for node in &mut nodes {
                all.push(read(keyspace, None, node).await);
            }
            if all[0].is_some() && all.iter().all(|shown| *shown == all[0]) {
                break;
            }
            if since.elapsed() > AGREEMENT_TIMEOUT {
                return Err(format!(
                    "the nodes have different data in {} after {AGREEMENT_TIMEOUT:?}",
                    keyspace.name
                ));
            }
            tokio::time::sleep(POLL).await;
        }
        for (at, node) in nodes.iter_mut().enumerate() {
            let mut recorded =
                scene.recorders[number].client(&format!("node {} at the end", at + 1));
            let shown = read(keyspace, Some(&mut recorded), node).await;
            if at == 0 {
                agreed.push(shown.ok_or_else(|| format!("{} cannot be read", keyspace.name))?);
            }
        }
    }
    Ok(agreed)
}

/// Checks one keyspace's history and its data at the end. The report has the proof.
///
/// # Errors
/// If the history does not fit its model.
pub(crate) fn check(
    keyspace: &Keyspace,
    history: &History,
    end: &ReadResult,
) -> Result<(Checked, Report), String> {
    let (subject, level) = match (keyspace.guarantee, keyspace.content) {
        (Some(level), Content::Set) => (Subject::Objects(Kind::Set), level),
        (Some(level), _) => (Subject::Objects(Kind::Counter), level),
        (None, _) => (Subject::Workload(Workload::CounterBounds), Level::Invariant),
    };
    let settings = Settings { level: Some(level), allowance: &Limited, runner: &InTurn };
    let report =
        judge(history, subject, settings).map_err(|error| format!("{}: {error}", keyspace.name))?;
    let verdict_kind = report.verdict(level).map_or(VerdictKind::Unknown, Verdict::kind);
    Ok((Checked { operations: history.ops.len(), verdict_kind, loss: loss(history, end) }, report))
}

/// Why `end` cannot be the data after these writes, if that is so.
fn loss(history: &History, end: &ReadResult) -> Option<String> {
    let writes = |outcome| {
        history.ops.iter().filter(move |op| op.f.starts_with("add") && op.outcome == outcome)
    };
    if let Value::Int(total) = end.value() {
        let least = writes(Outcome::Ok).count();
        let most = least + writes(Outcome::Info).count();
        let is_possible = usize::try_from(total).is_ok_and(|total| (least..=most).contains(&total));
        let wrong = || format!("{least} increments were acknowledged, but the counter is {total}");
        return (!is_possible).then(wrong);
    }
    let end = end.value();
    let elements: BTreeSet<&Value> = end.elements().unwrap_or_default().iter().collect();
    let missing = writes(Outcome::Ok).find(|write| !elements.contains(&write.input));
    missing.map(|write| format!("the acknowledged element {} is missing", write.input))
}

/// Bounds the work of a check.
struct Limited;

impl Allowance for Limited {
    fn budget(&self, _: &str, _: Share) -> Budget<'_> {
        Budget::of_steps(STEPS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::super::keyspaces::{KEYSPACES, ReadResult};
    use super::check;
    use quorate_check::history::{Recorder, Value};
    use quorate_check::verdict::VerdictKind;

    /// Two clients add an element each, and the second one then reads `seen`.
    fn judged(keyspace: usize, seen: &[i64], end: &[i64]) -> (VerdictKind, bool) {
        let recorder = Recorder::new(10);
        let [mut a, mut b] = ["eu", "ap"].map(|name| recorder.client(name));
        a.invoke("add", Value::Nil, 1).ok(Value::Nil);
        b.invoke("add", Value::Nil, 2).ok(Value::Nil);
        b.invoke("read", Value::Nil, Value::Nil).ok(ReadResult::Elements(seen.to_vec()).value());
        let end = ReadResult::Elements(end.to_vec());
        let (checked, _) =
            check(&KEYSPACES[keyspace], &recorder.finish(), &end).expect("it fits the model");
        (checked.verdict_kind, checked.loss.is_some())
    }

    #[test]
    fn each_level_allows_what_it_guarantees() {
        let catalog = 1;
        let cart = 2;
        assert_eq!(judged(catalog, &[2], &[1, 2]), (VerdictKind::Holds, false));
        assert_eq!(judged(cart, &[2], &[1, 2]), (VerdictKind::Holds, false));
        assert_eq!(
            judged(cart, &[1], &[1, 2]),
            (VerdictKind::Violated, false),
            "its own write is missing"
        );
        assert_eq!(judged(cart, &[2], &[2]), (VerdictKind::Holds, true), "a write is lost");
    }

    #[test]
    fn a_linearizable_counter_is_never_stale() {
        let recorder = Recorder::new(10);
        let mut client = recorder.client("eu");
        client.invoke("add-and-get", Value::Nil, 1).ok(1);
        client.invoke("read", Value::Nil, Value::Nil).ok(0);
        let (checked, _) = check(&KEYSPACES[0], &recorder.finish(), &ReadResult::Total(1))
            .expect("it fits the model");
        assert_eq!((checked.verdict_kind, checked.loss), (VerdictKind::Violated, None));
    }
}
