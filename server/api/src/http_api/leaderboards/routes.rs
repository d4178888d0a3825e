//! The routes of leaderboards.

use crate::http_api::redis_command::{DATABASE, ERRORS, SESSION, STALENESS};
use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic};
use quorate_idempotency::api::OPTIONAL_KEY;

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
const SEASON: Parameter = Parameter::query("season", "-1000..0", "0 is the current season, -1 the last one");

const BOARD: &str = "/v1/leaderboards/{leaderboard}";
const OF_PLAYER: &str = "/v1/leaderboards/{leaderboard}/players/{player?}";
const ROWS: &[(u16, &str)] = &[(200, "[{rank: integer, player: string, score: Score}]")];
const NO_BOARD: &[ErrorCode] = &[ErrorCode::LeaderboardNotFound];
const NO_PLAYER: &[ErrorCode] = &[ErrorCode::LeaderboardNotFound, ErrorCode::PlayerNotFound];

const SCHEMAS: &[(&str, &str)] = &[
    ("Score", "number | 'inf' | '-inf'"),
    ("Merge", "'last' | 'max' | 'min' | 'sum'"),
    ("Best", "'highest' | 'lowest'"),
    ("Ties", "'member' | 'time'"),
];

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Leaderboards", page: "using/leaderboards.md", schemas: SCHEMAS, errors: ERRORS },
    table: &[
        (
            Action::CreateLeaderboard,
            Operation::new("PUT", BOARD, "Create a leaderboard")
                .parameters(&[NAME, DATABASE, SESSION])
                .optional_body(
                    "{merge?: Merge, best?: Best, ties?: Ties, \
                     season?: 'none' | 'hour' | 'day' | 'week' | 'month' | 1.., keep?: 0..1000, shards?: 2..128}",
                    r#"{"merge": "max", "season": "week"}"#,
                )
                .responses(&[(200, "{ok: boolean}")]),
        ),
        (
            Action::AddScores,
            Operation::new("POST", "/v1/leaderboards/{leaderboard}/scores", "Add scores, and get the new ones")
                .parameters(&[NAME, DATABASE, SESSION, OPTIONAL_KEY])
                .body("{*: number}", r#"{"ann": 1200, "bob": 900.5}"#)
                .responses(&[(200, "{*: Score}")])
                .errors(&[ErrorCode::LeaderboardNotFound, ErrorCode::KeyReused]),
        ),
        (
            Action::GetLeaderboard,
            Operation::new("GET", BOARD, "Get the rules and the season")
                .parameters(&[NAME, SEASON, DATABASE, SESSION, STALENESS])
                .responses(&[(
                    200,
                    "{merge: Merge, best: Best, ties: Ties, season: string, keep: integer, players: integer, \
                     key?: string, shards?: integer, starts_at: integer | null, ends_at: integer | null}",
                )])
                .errors(NO_BOARD),
        ),
        (
            Action::ListTopPlayers,
            Operation::new("GET", "/v1/leaderboards/{leaderboard}/top", "List the best players")
                .parameters(&[
                    NAME,
                    Parameter::query("count", "0..", "How many; by default 10"),
                    Parameter::query("from", "1..", "The first rank"),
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
            Operation::new("GET", "/v1/leaderboards/{leaderboard}/estimate", "Estimate the rank of a score")
                .parameters(&[
                    NAME,
                    Parameter::query("score", "number", "The score").required("1000"),
                    SEASON,
                    DATABASE,
                    SESSION,
                    STALENESS,
                ])
                .responses(&[(200, "{rank: integer, error: integer, players: integer, age_ms: integer}")])
                .errors(NO_BOARD),
        ),
        (
            Action::GetRank,
            Operation::new("GET", OF_PLAYER, "Get the rank of a player")
                .parameters(&[NAME, PLAYER, SEASON, DATABASE, SESSION, STALENESS])
                .responses(&[(200, "{rank: integer, score: Score, players: integer, behind_percent: number}")])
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
                Parameter::query("count", "0..", "How many on either side; by default 5"),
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
                .responses(&[(200, "{removed: integer}")])
                .errors(NO_BOARD),
        ),
        (
            Action::DropLeaderboard,
            Operation::new("DELETE", BOARD, "Delete a leaderboard")
                .parameters(&[NAME, DATABASE, SESSION])
                .responses(&[(200, "{deleted: integer}")])
                .errors(NO_BOARD),
        ),
    ],
};
