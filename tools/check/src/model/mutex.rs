//! A lock, or many of them by key.

use super::{Interner, Model, UnsupportedOp};
use crate::history::{Op, ProcessId, Value};

/// A lock with an owner. It is initially free.
///
/// | operation | input | output |
/// |---|---|---|
/// | `acquire` (`lock`) | | `false` if the lock was taken, otherwise any value |
/// | `release` (`unlock`) | | `false` if the caller did not hold the lock, otherwise any value |
///
/// The owner is the process. If its `acquire` had no result, it may hold the lock and may release
/// it. The holder cannot acquire the lock again.
#[derive(Clone, Debug, Default)]
pub struct Mutex {
    objects: Interner,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MutexCall {
    object: u32,
    process: ProcessId,
    is_acquire: bool,
    done: bool,
}

impl Model for Mutex {
    type State = Option<ProcessId>;
    type Call = MutexCall;

    const NAME: &'static str = "mutex";

    fn parse(&mut self, op: &Op) -> Result<MutexCall, UnsupportedOp> {
        let is_acquire = match &*op.f {
            "acquire" | "lock" => true,
            "release" | "unlock" => false,
            _ => return Err(UnsupportedOp::function::<Self>(op, "acquire and release")),
        };
        let done = op.output != Value::Bool(false);
        Ok(MutexCall { object: self.objects.id(&op.key), process: op.process, is_acquire, done })
    }

    fn object(&self, call: &MutexCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Option<ProcessId> {
        None
    }

    fn step(
        &self,
        owner: &Option<ProcessId>,
        call: &MutexCall,
        seen: bool,
    ) -> Option<Option<ProcessId>> {
        let (fits, after) = if call.is_acquire {
            (owner.is_none(), Some(call.process))
        } else {
            (*owner == Some(call.process), None)
        };
        (!seen || fits == call.done).then_some(if fits { after } else { *owner })
    }

    fn reads_only(&self, call: &MutexCall, seen: bool) -> bool {
        seen && !call.done
    }

    fn show_state(&self, owner: &Option<ProcessId>) -> String {
        match owner {
            Some(_) => "held".to_owned(),
            None => "free".to_owned(),
        }
    }
}
