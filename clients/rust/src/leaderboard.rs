//! Leaderboards: players ranked by rules that the cluster applies.

mod ingest;

pub use ingest::{Ended, Ingest, NotTaken, Undelivered};

use crate::Error;
use crate::call::{Core, Rpc};
use crate::json::{self, Message};
use crate::reason::Reason;
use bytes::Bytes;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

/// How a new score is combined with the existing one.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Merge {
    /// The new score replaces the old one.
    #[default]
    Last,
    /// The higher score counts.
    Max,
    /// The lower score counts, and the lowest is the best.
    Min,
    /// The scores are added.
    Sum,
}

/// The order of equal scores.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Ties {
    /// By the players' names.
    #[default]
    Member,
    /// The player who has had the score for longer is first.
    Time,
}

/// The rules of a leaderboard. `docs/using/leaderboards.md` describes the other options.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Rules {
    pub merge: Merge,
    pub ties: Ties,
    /// `hour`, `day`, `week`, `month`, or a number of seconds; `None` if it never ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub season: Option<String>,
    /// The number of past seasons that can still be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u16>,
    /// The number of shards among which the players are distributed, in a keyspace with shards;
    /// `None` for 16. A leaderboard with a tag in its name, such as `{weekly}`, is in one shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
}

/// A player's rank.
#[derive(Clone, PartialEq, Debug, Deserialize)]
pub struct Standing {
    /// 1 for the best.
    pub rank: u64,
    #[serde(deserialize_with = "score")]
    pub score: f64,
    /// The number of players.
    pub players: u64,
    /// The percentage of players behind this one.
    pub behind_percent: f64,
}

/// A player in a list.
#[derive(Clone, PartialEq, Debug, Deserialize)]
pub struct Ranked {
    /// 1 for the best.
    pub rank: u64,
    pub player: String,
    #[serde(deserialize_with = "score")]
    pub score: f64,
}

/// The estimated rank of a score.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Estimate {
    /// 1 if no score is better.
    pub rank: u64,
    /// The maximum error.
    pub error: u64,
    /// The number of players.
    pub players: u64,
    /// The age of the estimate in milliseconds.
    pub age_ms: u64,
}

/// One leaderboard of a cluster.
#[derive(Clone)]
pub struct Leaderboard {
    core: Arc<Core>,
    name: String,
    database: u16,
    season: i32,
}

impl Leaderboard {
    pub(crate) fn new(core: Arc<Core>, name: String) -> Leaderboard {
        Leaderboard { core, name, database: 0, season: 0 }
    }

    /// The leaderboard with this name in another Redis database; the default is 0.
    #[must_use]
    pub fn in_database(self, database: u16) -> Leaderboard {
        Leaderboard { database, ..self }
    }

    /// The same leaderboard in another season: 0 is the current one, −1 the previous one. Only for
    /// reads.
    #[must_use]
    pub fn in_season(self, season: i32) -> Leaderboard {
        Leaderboard { season, ..self }
    }

    /// Creates the leaderboard, unless it exists with these rules.
    ///
    /// # Errors
    /// If the call fails, or the leaderboard exists with other rules.
    pub async fn declare(&self, rules: &Rules) -> Result<(), Error> {
        let body = serde_json::to_vec(rules).expect("rules have a text");
        // Creating it twice has no effect.
        self.send_request::<serde_json::Value>(
            Rpc::read("declare a leaderboard"),
            Method::PUT,
            "",
            body,
        )
        .await
        .map(drop)
    }

    /// Adds scores, and returns the resulting ones. If a player occurs twice, only the last score
    /// counts.
    ///
    /// # Errors
    /// If the call fails, or a score is not a number.
    pub async fn add<P: Into<String>>(
        &self,
        scores: impl IntoIterator<Item = (P, f64)>,
    ) -> Result<BTreeMap<String, f64>, Error> {
        let scores: BTreeMap<String, f64> =
            scores.into_iter().map(|(player, score)| (player.into(), score)).collect();
        let body = serde_json::to_vec(&scores).expect("names and numbers have a text");
        let response: BTreeMap<String, Score> =
            self.send_request(Rpc::write_once("add scores"), Method::POST, "/scores", body).await?;
        Ok(response.into_iter().map(|(player, Score(score))| (player, score)).collect())
    }

    /// A player's rank; `None` without a score.
    ///
    /// # Errors
    pub async fn rank(&self, player: &str) -> Result<Option<Standing>, Error> {
        found(self.get("rank", &self.of_player(player)).await)
    }

    /// The best players, starting with a rank.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn list(&self, from_rank: u64, count: u64) -> Result<Vec<Ranked>, Error> {
        self.get("list", &format!("/top?from={from_rank}&count={count}")).await
    }

    /// A player with `count` players before and after it; `None` without a score.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn around(&self, player: &str, count: u64) -> Result<Option<Vec<Ranked>>, Error> {
        found(
            self.get("neighbours", &format!("{}/around?count={count}", self.of_player(player)))
                .await,
        )
    }

    /// The estimated rank of a score. It is fast, because the node usually has a cached histogram.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn estimate(&self, score: f64) -> Result<Estimate, Error> {
        self.get("estimate", &format!("/estimate?score={score}")).await
    }

    /// Removes a player from the current season. Returns whether it had a score.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn remove(&self, player: &str) -> Result<bool, Error> {
        let path = self.of_player(player);
        let response: BTreeMap<String, u64> = self
            .send_request(Rpc::write_once("remove a player"), Method::DELETE, &path, Vec::new())
            .await?;
        Ok(response.into_values().any(|count| count > 0))
    }

    /// Deletes the leaderboard and all its scores.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn delete(&self) -> Result<(), Error> {
        let call = Rpc::write_once("delete a leaderboard");
        self.send_request::<serde_json::Value>(call, Method::DELETE, "", Vec::new()).await.map(drop)
    }

    fn of_player(&self, player: &str) -> String {
        format!("/players/{}", utf8_percent_encode(player, NON_ALPHANUMERIC))
    }

    async fn get<R: DeserializeOwned>(&self, name: &'static str, below: &str) -> Result<R, Error> {
        self.send_request(Rpc::read(name), Method::GET, below, Vec::new()).await
    }

    async fn send_request<R: DeserializeOwned>(
        &self,
        call: Rpc,
        method: Method,
        below: &str,
        body: Vec<u8>,
    ) -> Result<R, Error> {
        let name = utf8_percent_encode(&self.name, NON_ALPHANUMERIC);
        let mut path = format!("/v1/leaderboards/{name}{below}");
        let mark = if below.contains('?') { '&' } else { '?' };
        write!(path, "{mark}database={}", self.database).expect("a String takes everything");
        if self.season != 0 && method == Method::GET {
            write!(path, "&season={}", self.season).expect("a String takes everything");
        }
        json::call(
            &self.core,
            call,
            Message { method, path, body: Bytes::from(body), session: None },
        )
        .await
    }
}

/// Converts "not found" to `None`.
fn found<T>(response: Result<T, Error>) -> Result<Option<T>, Error> {
    match response {
        Err(Error::Refused { source, .. }) if Reason::PlayerNotFound.explains(&source) => Ok(None),
        response => response.map(Some),
    }
}

/// A score as JSON: a number, or text if JSON has no such number.
struct Score(f64);

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Score, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Number(f64),
            Text(String),
        }
        match Written::deserialize(input)? {
            Written::Number(score) => Ok(Score(score)),
            Written::Text(text) => text.parse().map(Score).map_err(D::Error::custom),
        }
    }
}

fn score<'de, D: Deserializer<'de>>(input: D) -> Result<f64, D::Error> {
    Score::deserialize(input).map(|Score(score)| score)
}
