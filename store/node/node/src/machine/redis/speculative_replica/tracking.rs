//! Reports changed keys to the clients that cache them (ADR 0037).

use super::SpeculativeReplica;
use crate::machine::redis::entry::RedisEntry;
use crate::redis_messages::RedisRequest;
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
    pub fn on_loaded(&mut self, (index, term): (LogIndex, Term), is_deleted: bool) {
        self.0.iter_mut().for_each(|reporter| reporter.on_loaded(Position { term, index }, is_deleted));
    }

    /// The node can hear of a change before the replica that serves a stale read has it. Nothing would invalidate that
    /// reply later. So requests must see what the node has heard of.
    pub fn require_heard(&self, requests: &mut [RedisRequest]) {
        if let Some(heard) = self.0.as_ref().map(ChangeReporter::heard).filter(|heard| *heard > LogIndex(0)) {
            requests.iter_mut().for_each(|request| request.seen = request.seen.max(heard));
        }
    }
}

impl SpeculativeReplica {
    /// The next entry was applied. `command` is its content if it has effects.
    pub(super) fn report_applied(&mut self, command: Option<Bytes>) {
        let (index, term) = self.applied();
        let Some(reporter) = &mut self.tracking.0 else { return };
        reporter.on_applied(Position { term, index }, || match command {
            Some(command) => self.dataset.changed_keys(&RedisEntry::decode(command).ok()?.effects),
            None => Some(Vec::new()),
        });
        self.report_role();
    }

    pub(super) fn report_role(&mut self) {
        let leads = self.leadership.evaluating().is_some();
        self.tracking.0.iter_mut().for_each(|reporter| reporter.set_leads(leads));
    }
}
