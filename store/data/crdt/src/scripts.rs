//! Scripts that only read. A replica runs them on its own data, and keeps their texts for itself.
//!
//! **Invariant:** the dataset is unchanged afterward. A script that has written is refused.

use crate::supported::{SCRIPT, Terms};
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs, script_name, slot};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The work of one script. Its thread also serves other keyspaces.
const STEPS_MAX: u64 = 1_000_000;
/// Each script counts as this much, so that a pipeline of them is divided.
const USUAL_TIME: Duration = Duration::from_micros(100);
/// Beyond these, all texts are dropped. Clients send them again after `NOSCRIPT`.
const TEXTS_MAX: usize = 500;
const TEXTS_MAX_BYTES: usize = 1 << 20;

/// The texts, by their names.
#[derive(Clone, Default, Debug)]
pub struct Scripts(BTreeMap<Vec<u8>, Bytes>);

impl Scripts {
    /// Executes `EVAL`, `EVALSHA`, their variants that only read, or `SCRIPT`.
    pub fn execute(
        &mut self,
        dataset: &mut Dataset,
        terms: Terms,
        now: UnixMs,
        seed: u64,
        command: &Command,
    ) -> Reply {
        let arguments = command.arguments();
        let is = |name: &str| {
            !command.runs_script() && arguments[1].eq_ignore_ascii_case(name.as_bytes())
        };
        if is("exists") && arguments.len() > 2 {
            return Reply::Array(
                arguments[2..].iter().map(|name| Reply::flag(self.text(name).is_some())).collect(),
            );
        } else if let Some(text) =
            arguments.get(2).filter(|_| is("show")).and_then(|name| self.text(name))
        {
            return Reply::Bulk(text.clone());
        }
        let mut resolved = command.clone();
        resolved.resolve_script(&arguments[1], self.text(&arguments[1]));
        let reply = run(dataset, terms, now, seed, &resolved);
        match command.script_text() {
            _ if reply.is_error() => {}
            Some(text) => self.keep(text),
            None if is("flush") => self.0.clear(),
            None => {}
        }
        reply
    }

    fn text(&self, name: &[u8]) -> Option<&Bytes> {
        self.0.get(&name.to_ascii_lowercase())
    }

    fn keep(&mut self, text: &[u8]) {
        let name = script_name(text).into_bytes();
        if self.0.contains_key(&name) {
            return;
        }
        if self.0.len() >= TEXTS_MAX
            || self.0.values().map(Bytes::len).sum::<usize>() > TEXTS_MAX_BYTES
        {
            self.0.clear();
        }
        self.0.insert(name, Bytes::copy_from_slice(text));
    }
}

fn run(dataset: &mut Dataset, terms: Terms, now: UnixMs, seed: u64, command: &Command) -> Reply {
    let own_slot = command.first_key().map_or(0, |key| slot(key));
    dataset.set_slots(terms.is_sharded.then_some(own_slot..=own_slot));
    dataset.set_allowance(Some(STEPS_MAX));
    dataset.record();
    let evaluated = dataset.tentatively(|dataset| {
        let before = dataset.published_count();
        let evaluated = dataset.evaluate(now, seed, command);
        let has_written =
            evaluated.effects.iter().any(|effect| effect.database < dataset.databases());
        (!has_written && dataset.published_count() == before).then_some(evaluated.outcome)
    });
    dataset.stop_recording();
    let is_too_long = dataset.is_over_allowance();
    dataset.set_allowance(None);
    dataset.set_slots(None);
    dataset.note_script_time(USUAL_TIME);
    let why = match (dataset.take_missing(), evaluated) {
        (Some(_), _) => "the script uses keys in several slots: declare them, with the same {tag}",
        _ if is_too_long => "a script may run only for about a millisecond: do less in one script",
        (None, Some(Outcome::Reply(reply))) => return reply,
        (None, _) => SCRIPT,
    };
    terms.error(command.spec().name, why)
}
