//! The interface of simulated objects.

use super::rng::Rng;
use quorate_check::history::Value;

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub f: &'static str,
    pub key: u32,
    pub input: Value,
}

/// All objects of one kind, by key.
pub(super) trait Object {
    /// Chooses the next call of client `process` on the object `key`.
    fn choose(&mut self, process: u32, key: u32, rng: &mut Rng) -> Request;

    /// Executes a call and returns its result. `received` says whether the client will receive it.
    fn apply(&mut self, process: u32, request: &Request, received: bool) -> Value;
}

/// How to choose values and calls.
#[derive(Clone, Copy, Debug)]
pub(super) struct Draw {
    /// Written values are in `0..domain`. With 0, each value is new.
    pub domain: u32,
    /// Percentage of calls that read or remove.
    pub read_percent: u32,
    /// Only the basic calls of the kind.
    pub plain: bool,
    /// The next new value.
    pub next: u64,
}

impl Draw {
    pub fn value(&mut self, rng: &mut Rng) -> Value {
        if self.domain > 0 {
            return Value::Int(rng.below(self.domain.into()) as i64);
        }
        self.next += 1;
        Value::Int(self.next as i64)
    }

    pub fn is_read(&self, rng: &mut Rng) -> bool {
        rng.percent(self.read_percent)
    }

    /// True with this probability, unless calls must be basic.
    pub fn is_special(&self, percent: u32, rng: &mut Rng) -> bool {
        !self.plain && rng.percent(percent)
    }
}
