//! Leaderboards whose players are in several shards of a keyspace.
//!
//! The key of such a leaderboard has only its rules. The players are in other leaderboards, one in
//! each shard. They have the names `weekly@{7}`, `weekly@{12}` and so on.

use super::rules::{Rules, ScoreOrder};
use crate::databases::slot::{has_tag, spread_names};
use crate::failure::Failure;
use bytes::Bytes;
use quorate_resp::Reply;

/// The shards of a leaderboard, and the order of its players.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spread {
    /// The key of each shard.
    pub shards: Vec<Bytes>,
    /// Whether the lowest score is the best.
    pub is_lowest_best: bool,
}

impl Spread {
    /// The shards of the leaderboard `name`, if this is the reply to a command that
    /// [accepts a redirect](crate::Command::accept_redirect). `None` if it has no shards.
    #[must_use]
    pub fn of(reply: &Reply, name: &Bytes) -> Option<Spread> {
        let Reply::Push(fields) = reply else { return None };
        let [Reply::Integer(count), Reply::Bool(is_lowest_best)] = fields[..] else { return None };
        Some(Spread::new(name, count.try_into().ok()?, is_lowest_best))
    }

    /// The shards that `LB.CREATE name` creates with these options, if they are valid.
    /// `has_shards`: the keyspace has shards, each with a leader.
    #[must_use]
    pub fn declared(name: &Bytes, options: &[Bytes], has_shards: bool) -> Option<Spread> {
        let rules = Rules::declared(name, options, has_shards && !has_tag(name)).ok()?;
        Some(Spread::new(name, rules.shards?, rules.best == ScoreOrder::Lowest))
    }

    pub(super) fn new(name: &Bytes, count: u16, is_lowest_best: bool) -> Spread {
        Spread {
            shards: spread_names(&[name, &b"@"[..]].concat(), count).collect(),
            is_lowest_best,
        }
    }
}

/// The reply for the key that has only the rules.
pub(super) fn refusal(rules: &Rules) -> Failure {
    Failure::Spread {
        shards: rules.shards.unwrap_or(1),
        is_lowest_best: rules.best == ScoreOrder::Lowest,
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Rules, Spread, refusal};
    use crate::databases::slot::slot;
    use quorate_resp::Reply;
    use std::collections::BTreeSet;

    const NAME: Bytes = Bytes::from_static(b"weekly");

    #[test]
    fn a_reply_names_the_shards() {
        let spread = |options: &str| {
            let rules = Rules::parse(options.split(' ').map(str::as_bytes)).expect("rules");
            let mut command =
                crate::Command::parse(vec!["lb.info".into(), NAME], 0).expect("a command");
            assert!(command.reply_to(refusal(&rules)).is_error());
            command.accept_redirect();
            Spread::of(&command.reply_to(refusal(&rules)), &NAME)
        };
        let shards = vec!["weekly@{14}".into(), "weekly@{171}".into()];
        assert_eq!(
            spread("MERGE min SHARDS 2"),
            Some(Spread { shards: shards.clone(), is_lowest_best: true })
        );
        assert_eq!(spread("SHARDS 2"), Some(Spread { shards, is_lowest_best: false }));
        for reply in [Reply::error("NOLEADERBOARD no such leaderboard"), Reply::OK] {
            assert_eq!(Spread::of(&reply, &NAME), None);
        }
    }

    /// For any number of shards and of nodes that lead them round-robin, none gets many more keys
    /// than the others.
    #[test]
    fn the_keys_of_a_leaderboard_are_distributed_evenly() {
        let spread = Spread::declared(&NAME, &[], true).expect("it has shards");
        let load = |shards: usize, nodes: usize| {
            let shard = |name: &Bytes| usize::from(slot(name)) * shards / 16384;
            let mut loads = vec![0; nodes];
            spread.shards.iter().for_each(|key| loads[shard(key) % nodes] += 1);
            *loads.iter().max().expect("there are nodes")
        };
        assert_eq!(spread.shards.iter().collect::<BTreeSet<_>>().len(), 16);
        for shards in [16, 32, 64, 128, 256] {
            for nodes in 3..=12 {
                let even = 16_usize.div_ceil(nodes);
                assert!(load(shards, nodes) <= even + 2, "{shards} shards on {nodes} nodes");
            }
        }
        assert_eq!(Spread::declared(&"{weekly}".into(), &[], true), None);
        assert_eq!(Spread::declared(&NAME, &[], false), None);
    }
}
