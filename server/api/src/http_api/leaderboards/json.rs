//! Converts replies of `LB` commands to JSON.

use quorate_resp::{Double, Reply, double_text};
use serde_json::{Map, Value};

/// The JSON form of a reply.
pub(super) enum Shape {
    /// `{"ok": true}`.
    Done,
    /// The names and values in the reply.
    AsItIs,
    /// A number with this name.
    Count(&'static str),
    /// The score of each of these players.
    Scores(Vec<String>),
    /// The rank of a player.
    Rank,
    /// The estimated rank of a score.
    Estimate,
    /// A list of players.
    Rows,
}

const RANK: [&str; 4] = ["rank", "score", "players", "behind_percent"];
const ESTIMATE: [&str; 4] = ["rank", "error", "players", "age_ms"];
const ROW: [&str; 3] = ["rank", "player", "score"];

impl Shape {
    pub(super) fn write(&self, reply: Reply) -> Value {
        match self {
            Shape::Done => object([("ok".to_owned(), true.into())]),
            Shape::AsItIs => value(reply),
            Shape::Count(name) => object([((*name).to_owned(), value(reply))]),
            Shape::Scores(players) => object(players.iter().cloned().zip(items(reply))),
            Shape::Rank => named(&RANK, reply),
            Shape::Estimate => named(&ESTIMATE, reply),
            Shape::Rows => {
                let rows = if let Reply::Array(rows) = reply.plain() { rows } else { Vec::new() };
                rows.into_iter().map(|row| named(&ROW, row)).collect()
            }
        }
    }
}

fn object(fields: impl IntoIterator<Item = (String, Value)>) -> Value {
    Value::Object(fields.into_iter().collect::<Map<_, _>>())
}

fn items(reply: Reply) -> Vec<Value> {
    if let Reply::Array(items) = reply { items.into_iter().map(value).collect() } else { Vec::new() }
}

/// The elements of an array with these names.
fn named(names: &[&str], reply: Reply) -> Value {
    object(names.iter().map(|name| (*name).to_owned()).zip(items(reply)))
}

fn value(reply: Reply) -> Value {
    match reply {
        Reply::Integer(number) => number.into(),
        Reply::Double(number) => double(number),
        Reply::Bulk(text) | Reply::Status(text) => String::from_utf8_lossy(&text).into_owned().into(),
        Reply::Map(pairs) => {
            let name = |reply| value(reply).as_str().unwrap_or_default().to_owned();
            object(pairs.into_iter().map(|(key, field)| (name(key), value(field))))
        }
        Reply::Array(_) => items(reply).into(),
        _ => Value::Null,
    }
}

/// Prints whole numbers without a fraction, and infinity as text.
fn double(number: Double) -> Value {
    let whole = number as i64;
    if whole as Double == number && whole.unsigned_abs() < 1 << 53 {
        return whole.into();
    }
    serde_json::Number::from_f64(number).map_or_else(|| double_text(number).into(), Value::Number)
}

#[cfg(test)]
mod tests {
    use super::{Reply, Shape};

    #[test]
    fn responses_have_names() {
        let check =
            |shape: Shape, reply: Reply, expect: &str| assert_eq!(shape.write(reply).to_string(), expect);
        let row = || Reply::Array(vec![Reply::Integer(1), Reply::text("ann"), Reply::Double(1.5)]);
        check(Shape::Done, Reply::OK, r#"{"ok":true}"#);
        check(Shape::Count("removed"), Reply::Integer(2), r#"{"removed":2}"#);
        check(Shape::Rows, Reply::Array(vec![row()]), r#"[{"player":"ann","rank":1,"score":1.5}]"#);
        let scores = Reply::Array(vec![Reply::Double(3.0), Reply::Double(f64::INFINITY)]);
        check(Shape::Scores(vec!["a".to_owned(), "b".to_owned()]), scores, r#"{"a":3,"b":"inf"}"#);
    }
}
