//! Registers that are read and written several at a time.

use super::ordered::Ordered;
use super::{Access, Interner, Model, UnsupportedOp};
use crate::history::{Op, Outcome, Value};

/// Registers by key, with atomic transactions. The initial value is nil unless the history
/// specifies another one.
///
/// | operation | input | output |
/// |---|---|---|
/// | `txn` | `[[:r k nil] [:w k v] …]`, or `:read` and `:write`, in order | the same with the values that were read |
/// | `read` (`r`) | as `txn`; nothing if the key is separate | as `txn`; a map of keys to values; the value if the key is separate |
/// | `write` (`w`) | as `txn`; a map of keys to values; the value if the key is separate | |
///
/// Groups of registers that no transactions connect are separate objects.
#[derive(Clone, Debug, Default)]
pub struct MultiRegister {
    keys: Interner,
    values: Interner,
    initial: Value,
    /// The groups of connected keys as trees (union-find). A root points to itself.
    toward_root: Vec<u32>,
    /// For each root, the number of keys in its group.
    group_size: Vec<u32>,
}

/// The reads and writes of a call, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnCall {
    mops: Box<[Mop]>,
}

/// A read or a write of one register; `None` is the initial value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Mop {
    key: u32,
    value: Option<u32>,
    is_read: bool,
}

const TRANSACTION: &str = "reads [:r k v] and writes [:w k v]";

impl MultiRegister {
    fn mop(&mut self, key: &Value, value: &Value, is_read: bool) -> Mop {
        let key = self.keys.id(key);
        if key as usize == self.toward_root.len() {
            self.toward_root.push(key);
            self.group_size.push(1);
        }
        let value = if *value == self.initial { None } else { Some(self.values.id(value)) };
        Mop { key, value, is_read }
    }

    fn mops(&mut self, op: &Op, list: &Value) -> Result<Box<[Mop]>, UnsupportedOp> {
        let wrong = || UnsupportedOp::value::<Self>(op, TRANSACTION, list);
        let list = list.as_list().ok_or_else(wrong)?;
        let mops = list.iter().map(|mop| {
            let (f, key, value) = match mop.as_list().ok_or_else(wrong)? {
                [f, key, value] => (f, key, value),
                [f, key] => (f, key, &Value::Nil),
                _ => return Err(wrong()),
            };
            match f.as_word().ok_or_else(wrong)? {
                "r" | "read" => Ok(self.mop(key, value, true)),
                "w" | "write" => Ok(self.mop(key, value, false)),
                _ => Err(wrong()),
            }
        });
        mops.collect()
    }

    fn root(&self, mut key: u32) -> u32 {
        while self.toward_root[key as usize] != key {
            key = self.toward_root[key as usize];
        }
        key
    }

    fn connect(&mut self, mops: &[Mop]) {
        let Some((first, rest)) = mops.split_first() else { return };
        for mop in rest {
            let a = self.root(first.key);
            let b = self.root(mop.key);
            if a == b {
                continue;
            }
            // The smaller group becomes a child of the larger one, so that paths have logarithmic
            // length.
            let is_smaller = self.group_size[a as usize] < self.group_size[b as usize];
            let (low, high) = if is_smaller { (a, b) } else { (b, a) };
            self.toward_root[low as usize] = high;
            self.group_size[high as usize] += self.group_size[low as usize];
        }
    }
}

impl Model for MultiRegister {
    type State = Ordered<u32, u32>;
    type Call = TxnCall;

    const NAME: &'static str = "multi-register";

    fn parse(&mut self, op: &Op) -> Result<TxnCall, UnsupportedOp> {
        let is_read = match &*op.f {
            "txn" | "transaction" => None,
            "read" | "r" => Some(true),
            "write" | "w" => Some(false),
            _ => return Err(UnsupportedOp::function::<Self>(op, "txn, read and write")),
        };
        let source =
            if op.outcome == Outcome::Ok && !op.output.is_nil() { &op.output } else { &op.input };
        let mops = match (is_read, source) {
            (Some(true), _) if !op.key.is_nil() => [self.mop(&op.key, &op.output, true)].into(),
            (Some(false), _) if !op.key.is_nil() => [self.mop(&op.key, &op.input, false)].into(),
            (Some(true), Value::Map(pairs)) => {
                pairs.iter().map(|(k, v)| self.mop(k, v, true)).collect()
            }
            (Some(false), _) if matches!(op.input, Value::Map(_)) => match &op.input {
                Value::Map(pairs) => pairs.iter().map(|(k, v)| self.mop(k, v, false)).collect(),
                _ => Box::default(),
            },
            // A read without keys that may not have happened.
            (Some(true), Value::Nil) => Box::default(),
            (Some(false), _) => self.mops(op, &op.input)?,
            (_, source) => self.mops(op, source)?,
        };
        self.connect(&mops);
        Ok(TxnCall { mops })
    }

    fn object(&self, call: &TxnCall) -> Option<u32> {
        // A transaction without reads and writes is always legal. It belongs to the first key.
        Some(call.mops.first().map_or(0, |mop| self.root(mop.key)))
    }

    fn start_from(&mut self, initial: &Value) -> bool {
        self.initial = initial.clone();
        true
    }

    fn object_name(&self, object: u32) -> String {
        match self.group_size.get(object as usize) {
            Some(1) => self.keys.name(object),
            Some(size) => format!("{} and {} more", self.keys.value(object), size - 1),
            None => String::new(),
        }
    }

    fn initial(&self) -> Ordered<u32, u32> {
        Ordered::default()
    }

    fn step(
        &self,
        state: &Ordered<u32, u32>,
        call: &TxnCall,
        seen: bool,
    ) -> Option<Ordered<u32, u32>> {
        let mut state = state.clone();
        for mop in &call.mops {
            if mop.is_read {
                if seen && state.get(&mop.key).copied() != mop.value {
                    return None;
                }
                continue;
            }
            state = match mop.value {
                Some(value) => state.with(mop.key, value),
                None => state.without(&mop.key),
            };
        }
        Some(state)
    }

    fn reads_only(&self, call: &TxnCall, _: bool) -> bool {
        call.mops.iter().all(|mop| mop.is_read)
    }

    fn show_state(&self, state: &Ordered<u32, u32>) -> String {
        let pairs = state.iter();
        let pairs = pairs
            .map(|(key, value)| (self.keys.value(*key).clone(), self.values.value(*value).clone()));
        Value::map(pairs).to_string()
    }

    fn accesses(&self, call: &TxnCall, seen: bool, out: &mut Vec<Access>) -> bool {
        // Accesses describe only one object, so they cannot describe several reads and writes.
        match &*call.mops {
            [] => true,
            [Mop { is_read: true, .. }] if !seen => true,
            [Mop { key, value, is_read: true }] => {
                out.push(Access::Read { object: *key, value: *value });
                true
            }
            [Mop { key, value: Some(value), .. }] => {
                out.push(Access::Write { object: *key, value: *value });
                true
            }
            _ => false,
        }
    }
}
