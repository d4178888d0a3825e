//! The values of operations: the union of EDN and JSON, reduced to what checkers need.

use std::fmt;
use std::sync::Arc;

/// An argument or a result. Equal values are equal in every format: vectors and lists are the same
/// type, and sets and maps are sorted.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default)]
pub enum Value {
    /// `nil` or `null`.
    #[default]
    Nil,
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// An EDN keyword or symbol, without its colon.
    Keyword(Arc<str>),
    Text(Arc<str>),
    /// Any other value (a float, a ratio, a tagged value), as written. It is equal only to the same
    /// text.
    Other(Arc<str>),
    /// A vector or a list.
    List(Box<[Value]>),
    /// A set: sorted, without duplicates. [`Value::set`] creates it.
    Set(Box<[Value]>),
    /// A map: sorted by key, with unique keys. [`Value::map`] creates it.
    Map(Box<[(Value, Value)]>),
}

impl Value {
    pub fn text(text: &str) -> Self {
        Value::Text(text.into())
    }

    pub fn list(values: impl IntoIterator<Item = Value>) -> Self {
        Value::List(values.into_iter().collect())
    }

    /// A set of these values, without duplicates.
    pub fn set(values: impl IntoIterator<Item = Value>) -> Self {
        sorted_set(values.into_iter().collect())
    }

    /// A map of these pairs. Of pairs with equal keys, the last one counts.
    pub fn map(pairs: impl IntoIterator<Item = (Value, Value)>) -> Self {
        sorted_map(pairs.into_iter().collect())
    }

    pub fn is_nil(&self) -> bool {
        *self == Value::Nil
    }

    /// The number, if this is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// The word, if this is a keyword or text. Formats without keywords use text instead.
    pub fn as_word(&self) -> Option<&str> {
        match self {
            Value::Keyword(word) | Value::Text(word) => Some(word),
            _ => None,
        }
    }

    /// The elements, if this is a list.
    pub fn as_list(&self) -> Option<&[Value]> {
        match self {
            Value::List(values) => Some(values),
            _ => None,
        }
    }

    /// The elements, if this is a list or a set.
    pub fn elements(&self) -> Option<&[Value]> {
        match self {
            Value::List(values) | Value::Set(values) => Some(values),
            _ => None,
        }
    }

    /// The two elements, if this is a list of two.
    pub fn as_pair(&self) -> Option<(&Value, &Value)> {
        match self.as_list()? {
            [first, second] => Some((first, second)),
            _ => None,
        }
    }

    /// The value for this key, if this is a map.
    pub fn get(&self, word: &str) -> Option<&Value> {
        match self {
            Value::Map(pairs) => {
                pairs.iter().find(|(key, _)| key.as_word() == Some(word)).map(|(_, value)| value)
            }
            _ => None,
        }
    }
}

fn sorted_set(mut values: Vec<Value>) -> Value {
    values.sort_unstable();
    values.dedup();
    Value::Set(values.into())
}

fn sorted_map(mut pairs: Vec<(Value, Value)>) -> Value {
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    pairs.dedup_by(|later, kept| {
        let is_same = later.0 == kept.0;
        if is_same {
            std::mem::swap(later, kept);
        }
        is_same
    });
    Value::Map(pairs.into())
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Value::Int(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::text(text)
    }
}

/// As EDN.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |f: &mut fmt::Formatter<'_>, values: &[Value]| {
            for (at, value) in values.iter().enumerate() {
                write!(f, "{}{value}", if at == 0 { "" } else { " " })?;
            }
            Ok(())
        };
        match self {
            Value::Nil => f.write_str("nil"),
            Value::Bool(truth) => write!(f, "{truth}"),
            Value::Int(number) => write!(f, "{number}"),
            Value::Keyword(word) => write!(f, ":{word}"),
            Value::Text(text) => write!(f, "{text:?}"),
            Value::Other(text) => f.write_str(text),
            Value::List(values) => {
                f.write_str("[")?;
                join(f, values)?;
                f.write_str("]")
            }
            Value::Set(values) => {
                f.write_str("#{")?;
                join(f, values)?;
                f.write_str("}")
            }
            Value::Map(pairs) => {
                f.write_str("{")?;
                for (at, (key, value)) in pairs.iter().enumerate() {
                    write!(f, "{}{key} {value}", if at == 0 { "" } else { ", " })?;
                }
                f.write_str("}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Value;

    #[test]
    fn values_are_written_as_edn() {
        let check = |value: Value, expect: &str| assert_eq!(value.to_string(), expect);
        check(Value::Nil, "nil");
        check(Value::list([1.into(), "a b".into(), Value::Keyword("k".into())]), "[1 \"a b\" :k]");
        check(Value::set([2.into(), 1.into(), 2.into()]), "#{1 2}");
        check(
            Value::map([(1.into(), 2.into()), (1.into(), 3.into()), (0.into(), Value::Nil)]),
            "{0 nil, 1 3}",
        );
    }

    #[test]
    fn map_values_can_be_found_by_word() {
        let map = Value::map([(Value::Keyword("f".into()), 1.into()), ("g".into(), 2.into())]);
        assert_eq!(map.get("f"), Some(&1.into()));
        assert_eq!(map.get("g"), Some(&2.into()));
        assert_eq!(map.get("h"), None);
    }
}
