//! Makes clients leave a node that cannot serve them.
//!
//! **Problem.** A node that is cut off from the others still reaches its clients. They look for
//! another node, through Redis Sentinel or a load balancer, only when their connection ends.
//! **Idea.** The node ends it: after a command has failed for this reason, and once for all
//! connections that wait in vain when the outage lasts. **Invariant.** A command in progress still
//! gets its reply. Otherwise, client libraries would send it again, although it may have taken
//! effect.

use crate::connected::ClientInfo;
use crate::reply_code::ReplyCode;
use crate::store::Store;
use quorate_resp::Reply;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A connection that could still read is kept, unless it gets nothing but this many errors.
pub(crate) const ERRORS_IN_A_ROW_MAX: u32 = 8;

/// Whether the cause of this reply can be that the node is cut off.
pub(crate) fn may_explain(reply: &Reply) -> bool {
    use ReplyCode::{ClusterDown, Misconfigured, TryAgain, Unknown};
    matches!(ReplyCode::of(reply), Some(ClusterDown | Misconfigured | TryAgain | Unknown))
}

/// Whether a connection gets nothing from a node that is cut off. Others can still read.
pub(crate) fn waits_in_vain(client: &ClientInfo, store: &impl Store) -> bool {
    let can_read = client.accepts_stale_reads || store.reads_without_leader(client.database);
    !can_read || client.is_waiting || client.is_caching || client.subscribed != [0; 3]
}

/// The databases from which this node is cut off.
#[derive(Default)]
pub(crate) struct Outages<K> {
    /// When each outage began. `None` after it was reported.
    since: BTreeMap<K, Option<Instant>>,
}

impl<K: Ord> Outages<K> {
    /// Forgets the databases that no client uses.
    pub(crate) fn retain(&mut self, is_used: impl Fn(&K) -> bool) {
        self.since.retain(|database, _| is_used(database));
    }

    /// Notes the state of a database. Returns true once for each outage, when it has lasted for
    /// `timeout`.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        database: K,
        is_cut_off: bool,
        timeout: Duration,
    ) -> bool {
        if !is_cut_off {
            self.since.remove(&database);
            return false;
        }
        let since = self.since.entry(database).or_insert(Some(now));
        since.take_if(|since| now.saturating_duration_since(*since) >= timeout).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::Outages;
    use std::time::{Duration, Instant};

    #[test]
    fn only_a_long_outage_is_reported_and_only_once() {
        let mut outages = Outages::default();
        let start = Instant::now();
        let mut observe = |seconds, database, is_cut_off| {
            outages.observe(
                start + Duration::from_secs(seconds),
                database,
                is_cut_off,
                Duration::from_secs(5),
            )
        };
        assert!(!observe(0, 0, true) && !observe(4, 0, true), "an election takes some time");
        assert!(
            !observe(5, 0, false) && !observe(6, 0, true) && !observe(10, 0, true),
            "this is a new outage"
        );
        assert!(!observe(11, 1, true), "each database has its own");
        assert!(observe(11, 0, true) && !observe(20, 0, true));
        assert!(!observe(21, 0, false) && !observe(22, 0, true) && observe(27, 0, true));
    }
}
