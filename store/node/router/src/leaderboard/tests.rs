//! Compares the replies of a leaderboard with shards with those of one without.

use crate::tests::{SHARDED, commands};
use crate::{Effect, Input, Router, Routing, Session};
use quorate_redis_data::{
    Command, Dataset, Outcome, Request, Response, ShardRequest, ShardResponse, UnixMs,
};
use quorate_resp::Reply;
use quorate_types::{LogIndex, Time};
use std::sync::Arc;
use std::time::Duration;

/// The leaderboards `wide` and `plain`. One dataset serves all shards.
struct Pair(Dataset);

impl Pair {
    fn new(rules: &str, players: usize, score: impl Fn(usize) -> usize) -> Pair {
        let mut pair = Pair(Dataset::new(1));
        pair.run(&format!("lb.create wide {rules} shards 4; lb.create {{plain}} {rules}"));
        let scores: Vec<String> =
            (0..players).map(|player| format!("{} p{player}", score(player))).collect();
        if players > 0 {
            pair.compare(&format!("lb.add KEY {}", scores.join(" ")));
        }
        pair
    }

    fn run(&mut self, lines: &str) -> Reply {
        let routing = Routing::new(SHARDED, Duration::from_secs(5), 1, None);
        let mut router = Router::new(Arc::new(routing), Session::default());
        let mut effects = Vec::new();
        router.step(Time(1), Input::Execute(Request::Commands(commands(lines))), &mut effects);
        let mut evaluate = |command: &Command| match self.0.evaluate(UnixMs(1), 1, command).outcome
        {
            Outcome::Reply(reply) => reply,
            other => panic!("{other:?}"),
        };
        loop {
            match effects.pop().unwrap() {
                Effect::Send(call) => {
                    let ShardRequest::Commands(commands) = &call.body else { panic!("{call:?}") };
                    let body = ShardResponse::Replies(commands.iter().map(&mut evaluate).collect());
                    router.step(
                        Time(1),
                        Input::Response { call: call.id, body, seen: LogIndex(1) },
                        &mut effects,
                    );
                }
                Effect::Respond(response) => {
                    let Response::Replies(mut replies) = response.unwrap().body else {
                        panic!("no replies")
                    };
                    return match replies.pop().unwrap().plain() {
                        // Both protocols encode them alike.
                        Reply::Pairs(pairs) if pairs.is_empty() => Reply::Array(Vec::new()),
                        reply => reply,
                    };
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[track_caller]
    fn compare(&mut self, line: &str) {
        assert_eq!(
            self.run(&line.replace("KEY", "wide")),
            self.run(&line.replace("KEY", "{plain}")),
            "{line}"
        );
    }
}

#[test]
fn reads_of_sorted_sets_have_the_same_replies() {
    let indexes = [i64::MIN, -2000, -61, -60, -7, -1, 0, 3, 59, 60, 2000, i64::MAX];
    for (rules, players) in
        [("best highest", 60), ("best lowest", 60), ("season day", 1), ("merge sum", 0)]
    {
        let mut pair = Pair::new(rules, players, |player| player % 7);
        for (first, last) in indexes.into_iter().flat_map(|first| indexes.map(|last| (first, last)))
        {
            pair.compare(&format!("zrange KEY {first} {last}"));
            pair.compare(&format!("zrevrange KEY {first} {last} WITHSCORES"));
        }
        pair.compare("lb.add KEY inf p1 -inf p2 0.1 p3; zrange KEY 0 -1 withscores REV");
        for player in 0..=60 {
            pair.compare(&format!("zscore KEY p{player}"));
            pair.compare(&format!("zrank KEY p{player} WITHSCORE"));
            pair.compare(&format!("zrevrank KEY p{player}"));
        }
        let others = "zcard KEY, zcount KEY (1 5, zmscore KEY p9 x p0 p9 p1, zrange KEY 0 5 limit 2 -1, \
                      zrange KEY 0 5 limit 0 1, zrange KEY a 1, zrank KEY p1 x, zrevrange KEY 0 1 rev, zcount KEY a 1";
        others.split(", ").for_each(|line| pair.compare(line));
        assert!(pair.run("zrange wide 0 1 byscore").is_error());
    }
}

#[test]
fn any_page_is_found_even_if_one_shard_has_the_best_players() {
    let by_shard = |player| crc32c::crc32c(format!("p{player}").as_bytes()) as usize % 4;
    for mut pair in [
        Pair::new("merge max", 3000, |player| player % 101),
        Pair::new("merge max", 3000, by_shard),
    ] {
        for first in (0..3100).step_by(149) {
            pair.compare(&format!("zrevrange KEY {first} {}", first + 20));
            pair.compare(&format!("zrange KEY -{} -{}", first + 3, first + 1));
            pair.compare(&format!("lb.top KEY 5 from {}", first + 1));
        }
    }
}
