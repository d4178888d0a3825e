//! A watcher and its progress.

use super::batch::Filter;
use super::matcher::WatcherPosition;
use super::slab::StreamSlot;
use crate::requests::request::KeyRange;
use quorate_types::{Revision, Time};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The start is in the future.
    Parked,
    /// The watcher has all events up to the hub's revision, and gets new events directly.
    Synced(WatcherPosition),
    /// The watcher has not received all past events.
    Lagging,
}

/// The next check of a watcher that wants progress reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProgressTimer {
    pub(super) deadline: Time,
    /// When the last message was sent to the watcher.
    pub(super) quiet_since: Time,
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: StreamSlot,
    pub(super) id: i64,
    pub(super) range: KeyRange,
    pub(super) filter: Filter,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    /// Earlier events must not be sent: they are before the start or were already sent. Not updated
    /// while the watcher is synced.
    pub(super) next: Revision,
    pub(super) phase: Phase,
    pub(super) progress: Option<ProgressTimer>,
}
