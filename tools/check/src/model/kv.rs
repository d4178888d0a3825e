//! A map from keys to texts: get, put, append, delete, compare-and-set.

use super::chain::{BASE, Chain};
use super::{Access, Interner, Model, UnsupportedOp};
use crate::history::{Op, Value};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Keys with text values, which are initially empty. A missing value and an empty one are the same.
///
/// | operation | input | output |
/// |---|---|---|
/// | `get` (`read`, `r`) | | the value; nil or `""` if there is none |
/// | `put` (`write`, `w`, `set`) | the value | |
/// | `append` | the text to append | |
/// | `delete` (`remove`, `del`) | | |
/// | `cas` (`compare-and-set`) | `[old new]` | `false` if the value was not `old`, otherwise any value |
///
/// If the history has no separate key, the input starts with it: `get` of `k`, `put` of
/// `[k value]`, `cas` of `[k old new]` or `[k [old new]]`. If there is no key at all, all
/// operations use a single one without a name. Numbers, booleans and keywords count as the texts
/// that represent them.
#[derive(Clone, Debug, Default)]
pub struct Kv {
    keys: Interner,
    texts: Interner,
}

/// A call. `None` means no value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvCall {
    object: u32,
    what: Function,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Function {
    Get(Option<Chunk>),
    Put(Option<Chunk>),
    Append(Option<Chunk>),
    Cas { old: Option<Chunk>, new: Option<Chunk>, done: bool },
}

/// A text that is not empty.
#[derive(Clone, Debug)]
struct Chunk {
    /// The position in [`Kv::texts`].
    id: u32,
    text: Arc<str>,
    hash: u64,
}

impl PartialEq for Chunk {
    fn eq(&self, other: &Chunk) -> bool {
        self.id == other.id
    }
}

impl Eq for Chunk {}

/// A text as a sequence of appended chunks. Equality does not depend on where the chunks end.
#[derive(Clone, Debug, Default)]
pub struct Text {
    chunks: Chain<Chunk>,
    len_bytes: usize,
}

/// The text as a number in base [`BASE`]. The hash of a concatenation can be computed from those of
/// its parts.
fn hash_of(text: &str) -> u64 {
    text.bytes().fold(0, |hash, byte| hash.wrapping_mul(BASE).wrapping_add(u64::from(byte) + 1))
}

impl Text {
    fn of(chunk: Option<&Chunk>) -> Text {
        chunk.map_or_else(Text::default, |chunk| Text::default().with(chunk))
    }

    fn with(&self, chunk: &Chunk) -> Text {
        let len = chunk.text.len();
        let shift = BASE.wrapping_pow(len as u32);
        let hash = self.chunks.hash().wrapping_mul(shift).wrapping_add(chunk.hash);
        Text { chunks: self.chunks.push(chunk.clone(), hash), len_bytes: self.len_bytes + len }
    }

    fn is(&self, chunk: Option<&Chunk>) -> bool {
        let Some(chunk) = chunk else { return self.len_bytes == 0 };
        if self.len_bytes != chunk.text.len() || self.chunks.hash() != chunk.hash {
            return false;
        }
        let mut rest = &*chunk.text;
        for last in self.chunks.iter() {
            match rest.strip_suffix(&*last.text) {
                Some(before) => rest = before,
                None => return false,
            }
        }
        true
    }

    fn backwards(&self) -> impl Iterator<Item = u8> {
        self.chunks.iter().flat_map(|chunk| chunk.text.bytes().rev())
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Text) -> bool {
        self.len_bytes == other.len_bytes
            && self.chunks.hash() == other.chunks.hash()
            && (self.chunks == other.chunks || self.backwards().eq(other.backwards()))
    }
}

impl Eq for Text {}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.chunks.hash());
    }
}

const FUNCTIONS: &str = "get, put, append, delete and cas";

/// The key and the other arguments.
fn keyed(op: &Op, has_argument: bool) -> (&Value, &[Value]) {
    const UNNAMED: &Value = &Value::Nil;
    let whole = std::slice::from_ref(&op.input);
    match &op.input {
        _ if !op.key.is_nil() => (&op.key, whole),
        key if !has_argument => (key, &[]),
        Value::List(values) => match &**values {
            // A pair consists of a key and a value. For `cas`, it consists of two values.
            [old, new]
                if op.f.starts_with('c') && old.as_list().is_none() && new.as_list().is_none() =>
            {
                (UNNAMED, whole)
            }
            [key, arguments @ ..] => (key, arguments),
            [] => (UNNAMED, whole),
        },
        _ => (UNNAMED, whole),
    }
}

impl Kv {
    fn chunk(&mut self, op: &Op, value: &Value) -> Result<Option<Chunk>, UnsupportedOp> {
        let text: Arc<str> = match value {
            Value::Nil => return Ok(None),
            Value::Text(text) | Value::Keyword(text) | Value::Other(text) => Arc::clone(text),
            Value::Int(_) | Value::Bool(_) => value.to_string().into(),
            Value::List(_) | Value::Set(_) | Value::Map(_) => {
                return Err(UnsupportedOp::value::<Self>(op, "a text or a number", value));
            }
        };
        if text.is_empty() {
            return Ok(None);
        }
        let id = self.texts.id(&Value::Text(Arc::clone(&text)));
        Ok(Some(Chunk { id, hash: hash_of(&text), text }))
    }

    fn argument(&mut self, op: &Op, arguments: &[Value]) -> Result<Option<Chunk>, UnsupportedOp> {
        match arguments {
            [value] => self.chunk(op, value),
            _ => Err(UnsupportedOp::value::<Self>(op, "one value", &op.input)),
        }
    }

    fn cas(&mut self, op: &Op, arguments: &[Value]) -> Result<Function, UnsupportedOp> {
        let (old, new) = match arguments {
            [Value::List(pair)] if pair.len() == 2 => (&pair[0], &pair[1]),
            [old, new] => (old, new),
            _ => return Err(UnsupportedOp::value::<Self>(op, "[old new]", &op.input)),
        };
        let done = op.output != Value::Bool(false);
        Ok(Function::Cas { old: self.chunk(op, old)?, new: self.chunk(op, new)?, done })
    }
}

impl Model for Kv {
    type State = Text;
    type Call = KvCall;

    const NAME: &'static str = "kv";

    fn parse(&mut self, op: &Op) -> Result<KvCall, UnsupportedOp> {
        let f = &*op.f;
        let has_argument = !matches!(f, "get" | "read" | "r" | "delete" | "remove" | "del");
        let (key, arguments) = keyed(op, has_argument);
        let object = self.keys.id(key);
        let what = match f {
            // Without a separate key, the result can repeat the key.
            "get" | "read" | "r" => match (&op.key, op.output.as_pair()) {
                (Value::Nil, Some((again, value))) if again == key => {
                    Function::Get(self.chunk(op, value)?)
                }
                _ => Function::Get(self.chunk(op, &op.output)?),
            },
            "put" | "write" | "w" | "set" => Function::Put(self.argument(op, arguments)?),
            "append" => Function::Append(self.argument(op, arguments)?),
            "delete" | "remove" | "del" => Function::Put(None),
            "cas" | "compare-and-set" => self.cas(op, arguments)?,
            _ => return Err(UnsupportedOp::function::<Self>(op, FUNCTIONS)),
        };
        Ok(KvCall { object, what })
    }

    fn object(&self, call: &KvCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.keys.name(object)
    }

    fn initial(&self) -> Text {
        Text::default()
    }

    fn step(&self, state: &Text, call: &KvCall, seen: bool) -> Option<Text> {
        match &call.what {
            Function::Get(returned) => {
                (!seen || state.is(returned.as_ref())).then(|| state.clone())
            }
            Function::Put(chunk) => Some(Text::of(chunk.as_ref())),
            Function::Append(Some(chunk)) => Some(state.with(chunk)),
            Function::Append(None) => Some(state.clone()),
            Function::Cas { old, new, done } => {
                let fits = state.is(old.as_ref());
                let after = || if fits { Text::of(new.as_ref()) } else { state.clone() };
                (!seen || fits == *done).then(after)
            }
        }
    }

    fn reads_only(&self, call: &KvCall, seen: bool) -> bool {
        match call.what {
            Function::Get(_) | Function::Append(None) => true,
            Function::Cas { done, .. } => seen && !done,
            Function::Put(_) | Function::Append(_) => false,
        }
    }

    fn overwrites(&self, call: &KvCall, _: bool) -> bool {
        matches!(call.what, Function::Put(_))
    }

    fn show_state(&self, state: &Text) -> String {
        let mut chunks: Vec<&str> = state.chunks.iter().map(|chunk| &*chunk.text).collect();
        chunks.reverse();
        format!("{:?}", chunks.concat())
    }

    fn accesses(&self, call: &KvCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = call.object;
        let id = |chunk: &Option<Chunk>| chunk.as_ref().map(|chunk| chunk.id);
        match &call.what {
            Function::Get(returned) => {
                if seen {
                    out.push(Access::Read { object, value: id(returned) });
                }
                true
            }
            Function::Append(None) => true,
            Function::Put(Some(chunk)) => {
                out.push(Access::Write { object, value: chunk.id });
                true
            }
            Function::Cas { old, new: Some(new), done: true } if seen => {
                out.push(Access::Read { object, value: id(old) });
                out.push(Access::Write { object, value: new.id });
                true
            }
            // These cannot be described by accesses: the value after an append depends on the
            // previous one, a missing value equals the initial one, and a failed compare-and-set
            // only excludes one value.
            Function::Append(Some(_)) | Function::Put(None) | Function::Cas { .. } => false,
        }
    }
}
