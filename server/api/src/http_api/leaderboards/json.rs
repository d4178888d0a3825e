//! Converts replies of `LB` commands to JSON.

use crate::http_api::redis_command::{Deleted, Done};
use quorate_resp::{Double, Reply, double_text};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value, json};

/// A number, or `inf` or `-inf` as text.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Score {
    Finite(Number),
    Infinite(String),
}

/// How a new score of a player is combined with the last one.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Merge {
    Last,
    Max,
    Min,
    Sum,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Best {
    Highest,
    Lowest,
}

/// What orders players with the same score.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Ties {
    Member,
    Time,
}

/// `none`, `hour`, `day`, `week`, `month`, or a number of seconds.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "none, hour, day, week, month, or a number of seconds")]
enum Season {
    Named(String),
    Seconds(u64),
}

/// The options of `LB.CREATE`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaderboardRules {
    merge: Option<Merge>,
    best: Option<Best>,
    ties: Option<Ties>,
    season: Option<Season>,
    #[schemars(range(max = 1000))]
    keep: Option<u32>,
    #[schemars(range(min = 2, max = 128))]
    shards: Option<u16>,
}

/// The rules of a leaderboard, and one of its seasons.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Leaderboard {
    merge: Merge,
    best: Best,
    ties: Ties,
    season: Season,
    keep: i64,
    players: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shards: Option<i64>,
    starts_at: Option<i64>,
    ends_at: Option<i64>,
}

// The fields of the next three types have the order of the elements in a reply.

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Rank {
    rank: i64,
    score: Score,
    players: i64,
    behind_percent: Number,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Estimate {
    rank: i64,
    error: i64,
    players: i64,
    age_ms: i64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct RankedPlayer {
    rank: i64,
    player: String,
    score: Score,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Removed {
    removed: i64,
}

/// The type of a response.
pub(super) enum Shape {
    Done,
    Leaderboard,
    Deleted,
    Removed,
    /// The score of each of these players.
    Scores(Vec<String>),
    Rank,
    Estimate,
    /// A list of players.
    Rows,
}

impl Shape {
    /// # Errors
    /// If the reply has another form.
    pub(super) fn write(&self, reply: Reply) -> serde_json::Result<Value> {
        match self {
            Shape::Done => Ok(json!(Done { ok: true })),
            Shape::Leaderboard => as_type::<Leaderboard>(reply),
            Shape::Deleted => Ok(json!(Deleted { deleted: serde_json::from_value(value(reply))? })),
            Shape::Removed => Ok(json!(Removed { removed: serde_json::from_value(value(reply))? })),
            Shape::Scores(players) => Ok(object(players.iter().cloned().zip(items(reply)))),
            Shape::Rank => as_type::<Rank>(reply),
            Shape::Estimate => as_type::<Estimate>(reply),
            Shape::Rows => {
                let rows = if let Reply::Array(rows) = reply.plain() { rows } else { Vec::new() };
                rows.into_iter().map(as_type::<RankedPlayer>).collect()
            }
        }
    }
}

fn as_type<T: Serialize + DeserializeOwned>(reply: Reply) -> serde_json::Result<Value> {
    serde_json::to_value(serde_json::from_value::<T>(value(reply))?)
}

fn object(fields: impl IntoIterator<Item = (String, Value)>) -> Value {
    Value::Object(fields.into_iter().collect::<Map<_, _>>())
}

fn items(reply: Reply) -> Vec<Value> {
    if let Reply::Array(items) = reply {
        items.into_iter().map(value).collect()
    } else {
        Vec::new()
    }
}

fn value(reply: Reply) -> Value {
    match reply {
        Reply::Integer(number) => number.into(),
        Reply::Double(number) => double(number),
        Reply::Bulk(text) | Reply::Status(text) => {
            String::from_utf8_lossy(&text).into_owned().into()
        }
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
        let check = |shape: Shape, reply: Reply, expect: &str| {
            assert_eq!(shape.write(reply).expect("it fits").to_string(), expect);
        };
        let row = || Reply::Array(vec![Reply::Integer(1), Reply::text("ann"), Reply::Double(1.5)]);
        check(Shape::Done, Reply::OK, r#"{"ok":true}"#);
        check(Shape::Removed, Reply::Integer(2), r#"{"removed":2}"#);
        check(Shape::Rows, Reply::Array(vec![row()]), r#"[{"player":"ann","rank":1,"score":1.5}]"#);
        let scores = Reply::Array(vec![Reply::Double(3.0), Reply::Double(f64::INFINITY)]);
        check(Shape::Scores(vec!["a".to_owned(), "b".to_owned()]), scores, r#"{"a":3,"b":"inf"}"#);
    }
}
