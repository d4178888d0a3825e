//! A lock with fencing tokens, and the resource that it protects.

use super::{Interner, Model, UnsupportedOp};
use crate::history::{Op, Outcome, ProcessId, Value};

/// A lock with an owner. Each holder gets a larger token than all previous ones. A resource rejects
/// old tokens.
///
/// | operation | input | output |
/// |---|---|---|
/// | `acquire` (`lock`) | | the token: a number, or a map with `token` or `fence`; `false` if the lock was taken |
/// | `release` (`unlock`) | nothing, or the token | `false` if the caller did not hold the lock, otherwise any value |
/// | `expire` | | the holder loses the lock, for example because its lease expired |
/// | `guarded` (`write-with-token`, `guarded-write`) | the token, or `[token …]`, or a map as above | `false` if a newer token was used before, otherwise any value |
///
/// The owner is the process. The resource learns tokens only from guarded operations. It accepts a
/// token that is at least as new as the newest one so far, and rejects older ones, whoever holds
/// the lock.
///
/// An `acquire` without a result took an unknown token. The model assumes the smallest possible
/// one.
///
/// Source: Kleppmann, *How to do distributed locking*, 2016; Jepsen's fenced mutex for Hazelcast.
#[derive(Clone, Debug, Default)]
pub struct FencedLock {
    objects: Interner,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockCall {
    object: u32,
    process: ProcessId,
    what: Function,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Function {
    /// The token in the result.
    Acquire(Option<i64>),
    Release {
        done: bool,
    },
    Expire,
    Guarded {
        token: i64,
        admitted: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LockState {
    owner: Option<ProcessId>,
    /// The newest token so far. It can be lower than the real one, if that is unknown.
    given: Option<i64>,
    /// The newest token that the resource has seen.
    met: Option<i64>,
}

const FUNCTIONS: &str = "acquire, release, expire and guarded";

fn token(value: &Value) -> Option<i64> {
    match value {
        Value::Map(_) => value.get("token").or_else(|| value.get("fence"))?.as_int(),
        Value::List(values) => values.first()?.as_int(),
        value => value.as_int(),
    }
}

impl Model for FencedLock {
    type State = LockState;
    type Call = LockCall;

    const NAME: &'static str = "fenced-lock";

    fn parse(&mut self, op: &Op) -> Result<LockCall, UnsupportedOp> {
        let done = op.output != Value::Bool(false);
        let what = match &*op.f {
            "acquire" | "lock" if op.outcome != Outcome::Ok || !done => Function::Acquire(None),
            "acquire" | "lock" => {
                let wrong = || {
                    UnsupportedOp::value::<Self>(op, "a token or false as its result", &op.output)
                };
                Function::Acquire(Some(token(&op.output).ok_or_else(wrong)?))
            }
            "release" | "unlock" => Function::Release { done },
            "expire" => Function::Expire,
            "guarded" | "write-with-token" | "guarded-write" => {
                let wrong = || UnsupportedOp::value::<Self>(op, "a token", &op.input);
                Function::Guarded { token: token(&op.input).ok_or_else(wrong)?, admitted: done }
            }
            _ => return Err(UnsupportedOp::function::<Self>(op, FUNCTIONS)),
        };
        Ok(LockCall { object: self.objects.id(&op.key), process: op.process, what })
    }

    fn object(&self, call: &LockCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> LockState {
        LockState { owner: None, given: None, met: None }
    }

    fn step(&self, state: &LockState, call: &LockCall, seen: bool) -> Option<LockState> {
        let owner = Some(call.process);
        match call.what {
            Function::Acquire(_) if !seen && state.owner.is_some() => Some(state.clone()),
            Function::Acquire(_) if !seen => {
                let given = Some(state.given.map_or(i64::MIN, |given| given.saturating_add(1)));
                Some(LockState { owner, given, ..*state })
            }
            Function::Acquire(Some(token)) => {
                let fits = state.owner.is_none() && state.given.is_none_or(|given| given < token);
                fits.then_some(LockState { owner, given: Some(token), ..*state })
            }
            Function::Acquire(None) => state.owner.is_some().then(|| state.clone()),
            Function::Release { done } => {
                let fits = state.owner == owner;
                let after =
                    || if fits { LockState { owner: None, ..*state } } else { state.clone() };
                (!seen || fits == done).then(after)
            }
            Function::Expire => Some(LockState { owner: None, ..*state }),
            Function::Guarded { token, admitted } => {
                let fits = state.met.is_none_or(|met| met <= token);
                let after =
                    || if fits { LockState { met: Some(token), ..*state } } else { state.clone() };
                (!seen || fits == admitted).then(after)
            }
        }
    }

    fn reads_only(&self, call: &LockCall, seen: bool) -> bool {
        let refused = Function::Release { done: false };
        seen && (call.what == Function::Acquire(None)
            || call.what == refused
            || matches!(call.what, Function::Guarded { admitted: false, .. }))
    }

    fn show_state(&self, state: &LockState) -> String {
        let number =
            |token: Option<i64>| token.map_or_else(|| "none".to_owned(), |token| token.to_string());
        let held = if state.owner.is_some() { "held" } else { "free" };
        format!("{held}, newest token given {}, met {}", number(state.given), number(state.met))
    }
}
