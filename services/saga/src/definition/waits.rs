//! What a step waits for: a time, a signal, or an event.

use super::{Definition, Kind, Step, StepProblem, WAIT_MAX_S};
use crate::signal::{Reply, Signal};
use crate::sizes::shortened;
use crate::template::{self, Scope};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// How long a step waits for the reply to its call before it repeats the call.
const REPLY_DEFAULT_S: u64 = 300;
/// The start of the year 2200. A larger number is probably in milliseconds.
const UNIX_MAX_S: u64 = 7_258_118_400;

/// A number of seconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a number of seconds, or a placeholder such as \"{input.delay_s}\"")]
pub enum Seconds {
    Fixed(u64),
    Placeholder(String),
}

/// Seconds with up to three decimals as milliseconds. Further decimals do not count.
fn millis(text: &str, max_s: u64) -> Option<u64> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let whole_s = whole.parse::<u64>().ok().filter(|whole_s| *whole_s <= max_s)?;
    let is_number = decimals.bytes().all(|byte| byte.is_ascii_digit());
    Some(whole_s * 1000 + format!("{decimals:0<3.3}").parse::<u64>().ok().filter(|_| is_number)?)
}

fn unix_ms(text: &str) -> Option<u64> {
    let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) else { return millis(text, UNIX_MAX_S) };
    u64::try_from(time.unix_timestamp_nanos().max(0) / 1_000_000)
        .ok()
        .filter(|at_ms| *at_ms <= UNIX_MAX_S * 1000)
}

impl Step {
    /// Whether a signal or an event ends it.
    pub(crate) fn takes_signal(&self) -> bool {
        self.signal || self.replies.is_some()
    }

    pub(crate) fn waits(&self) -> bool {
        self.kind == Kind::Wait || self.takes_signal()
    }

    /// The placeholder for the length or the end of its wait.
    pub(super) fn time_path(&self) -> Option<&str> {
        match (&self.wait_s, &self.wait_until) {
            (Some(Seconds::Placeholder(text)), _) | (_, Some(text)) => template::lone_path(text),
            _ => None,
        }
    }

    /// The Unix time at which a wait since `since_ms` ends. `None` if it has no limit.
    ///
    /// # Errors
    /// If its placeholder has no such value.
    pub(crate) fn end_of_wait_ms(
        &self,
        since_ms: u64,
        scope: &impl Scope,
    ) -> Result<Option<u64>, String> {
        let Some(path) = self.time_path() else {
            let wait_s =
                if let Some(Seconds::Fixed(wait_s)) = self.wait_s { Some(wait_s) } else { None };
            let wait_s = wait_s.or((self.kind != Kind::Wait).then_some(REPLY_DEFAULT_S));
            return Ok(wait_s.map(|wait_s| since_ms.saturating_add(wait_s * 1000)));
        };
        let text = template::plain(path, scope)?;
        let end_ms = match self.wait_until {
            Some(_) => unix_ms(&text).ok_or_else(|| {
                format!(
                    "{{{path}}} is neither a time such as 2030-01-31T09:00:00Z nor Unix seconds"
                )
            }),
            None => millis(&text, WAIT_MAX_S)
                .map(|wait_ms| since_ms.saturating_add(wait_ms))
                .ok_or_else(|| {
                    format!("{{{path}}} is not a number of seconds from 0 to {WAIT_MAX_S}")
                }),
        };
        end_ms.map(Some)
    }

    /// Checks the time of its wait, if that comes from `root`.
    pub(super) fn check_time(&self, root: &str, scope: &impl Scope) -> Result<(), String> {
        let uses_root = self.time_path().is_some_and(|path| template::root_of(path) == root);
        if uses_root { self.end_of_wait_ms(0, scope).map(drop) } else { Ok(()) }
    }

    /// The signal that an event is for this step, if it is one.
    fn signal_of(&self, reply: &Reply) -> Option<Signal> {
        if self.replies.as_ref() != Some(&reply.url)
            || reply.step.as_ref().is_some_and(|name| *name != self.name)
        {
            return None;
        }
        if self.refusals.contains(&reply.kind) {
            let detail = reply.payload.get("detail").and_then(|detail| detail.as_str());
            let why = detail
                .map_or_else(|| reply.kind.clone(), |detail| format!("{detail} ({})", reply.kind));
            return Some(Signal::Refused(shortened(&why).to_owned()));
        }
        let is_success = self.reply_types.is_empty() || self.reply_types.contains(&reply.kind);
        is_success.then(|| Signal::Done(reply.payload.clone()))
    }
}

impl Definition {
    /// The step that an event answers, and how. An event that fits several steps answers none: if
    /// it came twice, it would end them all.
    pub(crate) fn signal_of(&self, reply: &Reply) -> Option<(String, Signal)> {
        let mut found =
            self.steps.iter().filter_map(|step| Some((step.name.clone(), step.signal_of(reply)?)));
        found.next().filter(|_| found.next().is_none())
    }

    /// The topics and streams with replies.
    pub(crate) fn replies(&self) -> impl Iterator<Item = &String> {
        self.steps.iter().filter_map(|step| step.replies.as_ref())
    }

    pub(super) fn check_wait(&self, position: usize) -> Result<(), StepProblem> {
        let step = &self.steps[position];
        let is_limited = step.wait_s.is_some() || step.wait_until.is_some();
        let is_time_valid = match (&step.wait_s, &step.wait_until) {
            (None, None) => true,
            (Some(Seconds::Fixed(wait_s)), None) => (1..=WAIT_MAX_S).contains(wait_s),
            (Some(_), Some(_)) => false,
            // The time until a call is repeated is fixed.
            _ => step.time_path().is_some() && step.kind == Kind::Wait,
        };
        let is_call = !step.call.is_empty()
            || step.undo.is_some()
            || step.body.is_some()
            || !step.headers.is_empty();
        let has_types =
            !step.reply_types.is_empty() || (step.kind == Kind::Wait && !step.refusals.is_empty());
        let is_valid = match step.kind {
            Kind::Wait => !is_call && (is_limited || step.takes_signal()),
            _ => !is_limited || step.takes_signal(),
        };
        if !is_valid || !is_time_valid || (has_types && step.replies.is_none()) {
            return Err(StepProblem::Wait);
        }
        if step.kind == Kind::Wait && step.takes_signal() && is_limited && position > self.pivot() {
            return Err(StepProblem::WaitAfterPivot);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{millis, unix_ms};

    #[test]
    fn times_are_seconds_or_rfc_3339() {
        let seconds = ["0", "1.5", "2.0009", "60", "61", "-1", "1e1", "1.x", "1.+2", ""]
            .map(|text| millis(text, 60));
        assert_eq!(
            seconds,
            [Some(0), Some(1500), Some(2000), Some(60_000), None, None, None, None, None, None]
        );
        let check = |text, expect| assert_eq!(unix_ms(text), expect, "{text}");
        check("2030-01-01T01:00:00.25+01:00", Some(1_893_456_000_250));
        check("1893456000", Some(1_893_456_000_000));
        check("1901-01-01T00:00:00Z", Some(0));
        ["1893456000000", "2030-01-01T00:00:00", "9999-01-01T00:00:00Z"]
            .into_iter()
            .for_each(|text| check(text, None));
    }
}
