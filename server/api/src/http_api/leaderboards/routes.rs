//! The routes of leaderboards.

use super::json::{Estimate, Leaderboard, LeaderboardRules, Rank, RankedPlayer, Removed, Score};
use crate::http_api::redis_command::{DATABASE, ERRORS, SESSION, STALENESS};
use crate::http_api::redis_command::{Deleted, Done};
use quorate_http::{Content, ErrorCode, Operation, Parameter, Routes, Topic, Values, json_of};
use quorate_idempotency::api::OPTIONAL_KEY;
use serde_json::Number;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    CreateLeaderboard,
    AddScores,
    GetLeaderboard,
    ListTopPlayers,
    EstimateRank,
    GetRank,
    ListNeighbors,
    RemovePlayer,
    DropLeaderboard,
}

const NAME: Parameter = Parameter::path("leaderboard", "weekly", "The name of the leaderboard");
const PLAYER: Parameter = Parameter::path("player", "ann", "The name of the player");
const SEASON: Parameter = Parameter::query(
    "season",
    Values::Between(-1000, 0),
    "0 is the current season, -1 the last one",
);

const BOARD: &str = "/v1/leaderboards/{leaderboard}";
const OF_PLAYER: &str = "/v1/leaderboards/{leaderboard}/players/{player?}";
const ROWS: &[(u16, Content)] = &[(200, json_of::<Vec<RankedPlayer>>())];
const NO_BOARD: &[ErrorCode] = &[ErrorCode::LeaderboardNotFound];
const NO_PLAYER: &[ErrorCode] = &[ErrorCode::LeaderboardNotFound, ErrorCode::PlayerNotFound];

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Leaderboards", page: "using/leaderboards.md", errors: ERRORS },
    table: &[
        (
            Action::CreateLeaderboard,
            Operation::new("PUT", BOARD, "Create a leaderboard")
                .parameters(&[NAME, DATABASE, SESSION])
                .optional_body(
                    json_of::<LeaderboardRules>(),
                    r#"{"merge": "max", "season": "week"}"#,
                )
                .responses(&[(200, json_of::<Done>())]),
        ),
        (
            Action::AddScores,
            Operation::new(
                "POST",
                "/v1/leaderboards/{leaderboard}/scores",
                "Add scores, and get the new ones",
            )
            .parameters(&[NAME, DATABASE, SESSION, OPTIONAL_KEY])
            .body(json_of::<BTreeMap<String, Number>>(), r#"{"ann": 1200, "bob": 900.5}"#)
            .responses(&[(200, json_of::<BTreeMap<String, Score>>())])
            .errors(&[ErrorCode::LeaderboardNotFound, ErrorCode::KeyReused]),
        ),
        (
            Action::GetLeaderboard,
            Operation::new("GET", BOARD, "Get the rules and the season")
                .parameters(&[NAME, SEASON, DATABASE, SESSION, STALENESS])
                .responses(&[(200, json_of::<Leaderboard>())])
                .errors(NO_BOARD),
        ),
        (
            Action::ListTopPlayers,
            Operation::new("GET", "/v1/leaderboards/{leaderboard}/top", "List the best players")
                .parameters(&[
                    NAME,
                    Parameter::query("count", Values::From(0), "How many; by default 10"),
                    Parameter::query("from", Values::From(1), "The first rank"),
                    SEASON,
                    DATABASE,
                    SESSION,
                    STALENESS,
                ])
                .responses(ROWS)
                .errors(NO_BOARD),
        ),
        (
            Action::EstimateRank,
            Operation::new(
                "GET",
                "/v1/leaderboards/{leaderboard}/estimate",
                "Estimate the rank of a score",
            )
            .parameters(&[
                NAME,
                Parameter::query("score", Values::Number, "The score").required("1000"),
                SEASON,
                DATABASE,
                SESSION,
                STALENESS,
            ])
            .responses(&[(200, json_of::<Estimate>())])
            .errors(NO_BOARD),
        ),
        (
            Action::GetRank,
            Operation::new("GET", OF_PLAYER, "Get the rank of a player")
                .parameters(&[NAME, PLAYER, SEASON, DATABASE, SESSION, STALENESS])
                .responses(&[(200, json_of::<Rank>())])
                .errors(NO_PLAYER),
        ),
        (
            Action::ListNeighbors,
            Operation::new(
                "GET",
                "/v1/leaderboards/{leaderboard}/players/{player?}/around",
                "List a player with its neighbors",
            )
            .parameters(&[
                NAME,
                PLAYER,
                Parameter::query("count", Values::From(0), "How many on either side; by default 5"),
                SEASON,
                DATABASE,
                SESSION,
                STALENESS,
            ])
            .responses(ROWS)
            .errors(NO_PLAYER),
        ),
        (
            Action::RemovePlayer,
            Operation::new("DELETE", OF_PLAYER, "Remove a player from the current season")
                .parameters(&[NAME, PLAYER, DATABASE, SESSION])
                .responses(&[(200, json_of::<Removed>())])
                .errors(NO_BOARD),
        ),
        (
            Action::DropLeaderboard,
            Operation::new("DELETE", BOARD, "Delete a leaderboard")
                .parameters(&[NAME, DATABASE, SESSION])
                .responses(&[(200, json_of::<Deleted>())])
                .errors(NO_BOARD),
        ),
    ],
};
