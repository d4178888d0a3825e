//! Reports changed keys to the clients that cache them (ADR 0037).

use crate::machine::redis::entry::RedisEntry;
use crate::messages::redis_messages::RedisRequest;
use quorate_redis_data::Dataset;
use quorate_redis_data::pubsub::{ChangeReporter, Position, SubscriberInterest};
use quorate_types::{Bytes, GroupId, LogIndex, Term};
use std::sync::Arc;

/// The default reports nothing.
#[derive(Default)]
pub(super) struct Tracking(Option<ChangeReporter>);

impl Tracking {
    pub fn new(group: GroupId, interest: Arc<dyn SubscriberInterest>) -> Tracking {
        Tracking(ChangeReporter::new(group, interest))
    }

    /// The replica has loaded the data after this entry, or has deleted its data.
    pub fn on_loaded(&mut self, index: LogIndex, term: Term, is_deleted: bool) {
        if let Some(reporter) = &mut self.0 {
            reporter.on_loaded(Position { term, index }, is_deleted);
        }
    }

    /// The next entry was applied to `dataset`. `command` is its content if it has effects.
    pub fn on_applied(
        &mut self,
        index: LogIndex,
        term: Term,
        command: Option<Bytes>,
        dataset: &Dataset,
    ) {
        let Some(reporter) = &mut self.0 else { return };
        reporter.on_applied(Position { term, index }, || match command {
            // This shard will report nothing more about the keys that move.
            Some(command) if RedisEntry::split_at(&command).is_some() => None,
            Some(command) => dataset.changed_keys(&RedisEntry::decode(command).ok()?.effects),
            None => Some(Vec::new()),
        });
    }

    /// Sets whether this node executes commands as the leader.
    pub fn set_leads(&mut self, leads: bool) {
        if let Some(reporter) = &mut self.0 {
            reporter.set_leads(leads);
        }
    }

    /// The node can hear of a change before the replica that serves a stale read has it. Nothing
    /// would invalidate that reply later. So requests must see what the node has heard of.
    pub fn require_heard(&self, requests: &mut [RedisRequest]) {
        if let Some(heard) =
            self.0.as_ref().map(ChangeReporter::heard).filter(|heard| *heard > LogIndex(0))
        {
            for request in requests {
                request.seen = request.seen.max(heard);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangeReporter, Position, RedisRequest, SubscriberInterest};
    use crate::machine::redis::speculative_replica::SpeculativeReplica;
    use crate::messages::redis_messages::{Origin, ToMachine};
    use quorate_redis_data::ShardRequest;
    use quorate_redis_data::pubsub::{Broker, Message, Notifications, TrackedKeys};
    use quorate_table::MemoryTables;
    use quorate_types::{LogIndex, Term, Time};
    use std::sync::Arc;

    #[derive(Debug)]
    struct Caches(Arc<TrackedKeys>);

    impl SubscriberInterest for Caches {
        fn count(&self, _: &Message) -> usize {
            0
        }

        fn notifications(&self) -> Notifications {
            Notifications::default()
        }

        fn tracked_keys(&self) -> Option<&Arc<TrackedKeys>> {
            Some(&self.0)
        }
    }

    #[test]
    fn a_request_must_see_the_entries_whose_keys_the_node_has_invalidated() {
        let mut replica = SpeculativeReplica::of(&MemoryTables::default());
        let mut broker = Broker::new(1);
        let interest = Arc::new(Caches(broker.tracked_keys().clone()));
        replica.set_up(interest.clone(), None);
        broker.begin_tracking(Time(1), &mut Vec::new());
        // The node hears of entry 5 before this replica has it.
        let mut other = ChangeReporter::new(replica.group, interest).unwrap();
        other.on_loaded(Position { term: Term(1), index: LogIndex(5) }, false);
        for (seen, expect) in [(0, 5), (7, 7)] {
            let request =
                RedisRequest::new(Origin::Here(1), ShardRequest::Commands(Vec::new()), Time(9));
            let requests = vec![RedisRequest { seen: LogIndex(seen), ..request }];
            replica.on_message(Time(2), ToMachine::Execute { requests }, &mut Vec::new());
            assert_eq!(replica.queue.pop().unwrap().seen, LogIndex(expect));
        }
    }
}
