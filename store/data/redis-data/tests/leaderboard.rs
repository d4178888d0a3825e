//! Compares leaderboards with a list that is sorted again for each query.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::Reply;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A dataset, and a replica that has only the effects.
struct Sut {
    leader: Dataset,
    replica: Dataset,
    now: UnixMs,
}

impl Sut {
    fn execute(&mut self, line: &str) -> Reply {
        let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let command = Command::parse(args, 0).unwrap_or_else(|refusal| panic!("{refusal:?}"));
        let evaluated = self.leader.evaluate(self.now, 0, &command);
        self.replica.apply_all(UnixMs(0), &evaluated.effects);
        assert_eq!(self.leader.state_hash(), self.replica.state_hash(), "{line}");
        match evaluated.outcome {
            Outcome::Reply(reply) => reply.plain(),
            Outcome::WouldBlock { .. } => panic!("nothing here waits"),
        }
    }
}

/// Scores with the times at which players got them.
#[derive(Default)]
struct Model(BTreeMap<u8, (i64, i64)>);

impl Model {
    fn add(&mut self, merge: &str, now: i64, player: u8, given: i64) {
        let old = self.0.get(&player).map(|(score, _)| *score);
        let new = old.map_or(given, |old| match merge {
            "max" => old.max(given),
            "min" => old.min(given),
            "sum" => old + given,
            _ => given,
        });
        if old != Some(new) {
            self.0.insert(player, (new, now));
        }
    }

    /// Players and scores, the best first.
    fn ranked(&self, is_lowest_best: bool, by_time: bool) -> Vec<(u8, i64)> {
        let mut all: Vec<_> =
            self.0.iter().map(|(player, (score, moment))| (*player, *score, *moment)).collect();
        // If the highest score is best, the sorted set is read from its end, so names are in
        // reverse order too. With ties by time, names only order scores that arrived at the same
        // time.
        all.sort_by_key(|(player, score, moment)| {
            let moment = if by_time { *moment } else { 0 };
            let (score, player) = if is_lowest_best {
                (*score, i16::from(*player))
            } else {
                (-*score, -i16::from(*player))
            };
            (score, moment, player)
        });
        all.into_iter().map(|(player, score, _)| (player, score)).collect()
    }
}

fn row(rank: usize, (player, score): (u8, i64)) -> Reply {
    let player = Reply::Bulk(name(player).into());
    Reply::Array(vec![Reply::count(rank), player, Reply::Double(score as f64)])
}

fn name(player: u8) -> String {
    format!("p{player:03}")
}

/// Otherwise, nobody would find its scores after a backup was loaded.
#[test]
fn with_ties_by_time_a_leaderboard_is_in_one_shard() {
    let mut sut = Sut { leader: Dataset::new(1), replica: Dataset::new(1), now: UnixMs(0) };
    sut.leader.set_slots(Some(0..=16_383));
    assert_eq!(sut.execute("LB.CREATE weekly TIES time"), Reply::OK);
    sut.execute("LB.ADD weekly ONCE {id} 1 ann");
    let slots: Vec<u16> = sut.leader.keys(0, sut.now).map(quorate_redis_data::slot).collect();
    assert_eq!(slots, [quorate_redis_data::slot(b"weekly"); 4]);
    let refused = sut.execute("LB.CREATE weekly} TIES time");
    assert!(format!("{refused:?}").contains("'{weekly}'"), "{refused:?}");
    assert_eq!(sut.execute("LB.CREATE {weekly} TIES time"), Reply::OK);
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn players_are_ranked_as_declared(
        merge in prop::sample::select(vec!["max", "min", "sum", "last"]),
        ties in prop::sample::select(vec!["member", "time"]),
        turns in prop::collection::vec((any::<u8>(), -3i64..20, 0i64..2), 1..400),
        around in 1usize..9,
    ) {
        let leader = Dataset::new(1);
        let replica = Dataset::new(1);
        let mut sut = Sut { leader, replica, now: UnixMs(1_797_686_055_000) };
        let mut model = Model::default();
        sut.execute(&format!("LB.CREATE game MERGE {merge} TIES {ties} SEASON month"));
        for (player, score, pause_ms) in &turns {
            sut.now.0 += pause_ms;
            model.add(merge, sut.now.0, *player, *score);
            let now = model.0[player].0 as f64;
            prop_assert_eq!(sut.execute(&format!("LB.ADD game {score} {}", name(*player))), Reply::Array(vec![Reply::Double(now)]));
        }
        let ranked = model.ranked(merge == "min", ties == "time");
        let rows: Vec<Reply> = (1..).zip(&ranked).map(|(rank, entry)| row(rank, *entry)).collect();
        prop_assert_eq!(sut.execute("LB.TOP game 1000"), Reply::Array(rows.clone()));
        for (at, (player, score)) in ranked.iter().enumerate() {
            let neighbours = rows[at.saturating_sub(around)..(at + around + 1).min(rows.len())].to_vec();
            prop_assert_eq!(sut.execute(&format!("LB.AROUND game {} {around}", name(*player))), Reply::Array(neighbours));
            let Reply::Array(rank) = sut.execute(&format!("LB.RANK game {}", name(*player))) else { panic!("no rank") };
            prop_assert_eq!(&rank[..3], &[Reply::count(at + 1), Reply::Double(*score as f64), Reply::count(rows.len())]);
            let ahead = ranked.iter().filter(|(_, other)| {
                if merge == "min" { other < score } else { Reverse(other) < Reverse(score) }
            });
            let estimate = [ahead.count() + 1, 0, rows.len(), 0].map(Reply::count).to_vec();
            prop_assert_eq!(sut.execute(&format!("LB.ESTIMATE game {score}")), Reply::Array(estimate));
        }
        sut.execute("DEL game");
        prop_assert_eq!(sut.execute("DBSIZE"), Reply::Integer(0));
    }
}
