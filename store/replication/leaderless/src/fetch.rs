//! Catching up with other replicas.
//!
//! Problem: messages get lost, and a replica may have been away for days. Idea: a replica that
//! lacks something sends its own version to a replica that has it, and gets the rest. It gets
//! updates if they are still in memory there, and otherwise rows of the state. There is no other
//! way to catch up, and nothing is sent twice on suspicion.
//!
//! **Invariant:** rows count only for the open request, and only if their state has everything that
//! was reported as stable here. Nothing more is reported as stable until they are merged. So rows
//! cannot bring back data whose tombstone is deleted here.
//!
//! Source: Petersen et al.: "Flexible update propagation for weakly consistent replication" (Bayou,
//! 1997).

use crate::Leaderless;
use crate::coverage_points;
use crate::input::Effect;
use crate::message::{Body, Fetch, RequestId, Rows};
use quorate_types::{NodeId, Time, VersionVector, bug};
use std::time::Duration;

/// After this many requests without a response, another replica is tried.
const MAX_ATTEMPTS: u32 = 5;
/// The timeout for the next response grows by one second per this many bytes of the last one.
/// Otherwise, repeated responses would fill a slow link.
const SLOWEST_BYTES_PER_S: usize = 128 << 10;

/// The state of catching up.
#[derive(Default)]
pub(crate) struct Fetcher {
    /// When the next request is sent; `None` if nothing is missing.
    due: Option<Time>,
    open: Option<Open>,
    /// The search for a source starts here, so that the next request goes to another one if this
    /// one does not respond.
    first_choice: NodeId,
    /// The size of the last response, even if it came too late. 0 once nothing is missing.
    response_len_bytes: usize,
    /// The value of [`Leaderless::row_rounds`].
    rounds: u32,
    copied_len_bytes: u64,
}

/// The request that waits for a response.
struct Open {
    source: NodeId,
    /// Repeated as it is, so that the source can respond with what it has read already.
    fetch: Fetch,
    attempts: u32,
    chunk: Chunk,
    /// The state that the first chunk came from: its number and its version.
    state: (u64, VersionVector),
}

#[derive(PartialEq)]
enum Chunk {
    Wanted,
    BeingStored,
    LastBeingStored,
}

impl Fetcher {
    /// Whether some of another replica's rows have arrived, and not all of them are merged.
    pub(crate) fn has_rows(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|open| open.fetch.sequence > 0 || open.chunk != Chunk::Wanted)
    }

    /// A response of this size has arrived.
    pub(crate) fn on_response(&mut self, len_bytes: usize) {
        self.response_len_bytes = len_bytes;
    }

    pub(crate) fn is_open(&self, request: Option<RequestId>) -> bool {
        self.open.as_ref().is_some_and(|open| Some(open.fetch.request) == request)
    }

    /// Closes a request that has no rows yet, and returns its source. The next one is sent soon.
    pub(crate) fn take_open(&mut self, request: RequestId) -> Option<NodeId> {
        // A request that was repeated can be answered in several ways: once rows have begun to
        // arrive, only they count.
        let is_wanted = |open: &mut Open| {
            open.fetch.request == request && open.fetch.sequence == 0 && open.chunk == Chunk::Wanted
        };
        let open = self.open.take_if(is_wanted)?;
        self.due = None;
        Some(open.source)
    }

    /// When the next request is sent, unless a chunk of rows is being stored.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.filter(|_| !self.is_storing())
    }

    fn is_storing(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.chunk != Chunk::Wanted)
    }
}

/// The replica that catches up.
impl Leaderless {
    /// How often this replica has merged rows since it last had all updates. Each round brings what
    /// was written during the previous one. So the number keeps growing if writes outrun the link.
    #[must_use]
    pub fn row_rounds(&self) -> u32 {
        self.fetcher.rounds
    }

    /// The size of the rows that this replica has received since it last had all updates.
    #[must_use]
    pub fn copied_len_bytes(&self) -> u64 {
        self.fetcher.copied_len_bytes
    }

    /// Whether this replica waits for [`crate::Input::RowsStored`].
    #[must_use]
    pub fn is_storing_rows(&self) -> bool {
        self.fetcher.is_storing()
    }

    /// Requests what is missing, if it is time.
    pub(crate) fn fetch_missing(&mut self, out: &mut Vec<Effect>) {
        if self.fetcher.is_storing() {
            return;
        }
        let Some(source) = self.source() else {
            // Nothing is missing, so a late response to an open request must not count.
            self.fetcher.due = None;
            self.fetcher.response_len_bytes = 0;
            self.fetcher.rounds = 0;
            self.fetcher.copied_len_bytes = 0;
            bug!(LATE_ROWS_MERGED, return);
            self.fetcher.open = None;
            return;
        };

        if *self.fetcher.due.get_or_insert(self.now + self.config.retry_interval) > self.now {
            return;
        }

        let open = self.fetcher.open.take();
        // A source that has sent nothing yet and is silent may be gone for good.
        let may_respond = |open: &Open| {
            let is_silent = open.fetch.sequence == 0 && !self.is_active(open.source);
            open.attempts < MAX_ATTEMPTS && self.peers.contains_key(&open.source) && !is_silent
        };

        let open = match open.filter(may_respond) {
            Some(open) => {
                if open.fetch.sequence > 0 {
                    coverage_points::CHUNK_FETCHED_AGAIN.reach();
                }
                Open { attempts: open.attempts + 1, ..open }
            }
            None => {
                // If this request fails, the next one begins with another source.
                self.fetcher.first_choice = NodeId(source.0.wrapping_add(1));
                let version =
                    if self.has_data() { self.log.version().clone() } else { VersionVector::new() };
                let fetch = Fetch { request: self.new_request(), version, sequence: 0 };
                Open {
                    source,
                    fetch,
                    attempts: 1,
                    chunk: Chunk::Wanted,
                    state: (0, VersionVector::new()),
                }
            }
        };

        self.send_fetch(open, out);
    }

    /// The next replica that has something that is missing here.
    fn source(&self) -> Option<NodeId> {
        let waited_for = self.log.awaited_source();
        let has_more = |node: &NodeId| {
            let has_all = !self.has_data() && self.replicas.current.contains_key(node);
            has_all
                || Some(*node) == waited_for
                || self
                    .peers
                    .get(node)
                    .is_some_and(|peer| !self.log.version().includes(&peer.version))
        };
        let order =
            |node: &NodeId| (!self.is_reachable(*node), *node < self.fetcher.first_choice, *node);
        self.others().filter(has_more).min_by_key(order)
    }

    fn send_fetch(&mut self, open: Open, out: &mut Vec<Effect>) {
        self.send(open.source, Body::Fetch(open.fetch.clone()), out);
        let transfer =
            Duration::from_secs((self.fetcher.response_len_bytes / SLOWEST_BYTES_PER_S) as u64);
        self.fetcher.due = Some(self.now + self.config.response_timeout + transfer);
        self.fetcher.open = Some(open);
    }

    /// The updates of a response are delivered. If they helped and more is missing, the next
    /// request is sent immediately.
    pub(crate) fn on_fetched(&mut self, request: RequestId, has_helped: bool) {
        if let Some(source) = self.fetcher.take_open(request)
            && has_helped
        {
            self.fetcher.due = Some(self.now);
            self.fetcher.first_choice = source;
        }
    }

    /// `source` has sent everything that is missing here. If it once had more, its disk has lost
    /// that.
    pub(crate) fn has_everything_of(&mut self, source: NodeId) {
        let Some(peer) = self.peers.get_mut(&source) else { return };
        if !self.log.version().includes(&peer.version) {
            peer.version.intersect(self.log.version());
            peer.durable.intersect(self.log.version());
            self.stable_updates.restart();
        }
    }

    pub(crate) fn on_rows(&mut self, rows: Rows, out: &mut Vec<Effect>) {
        self.fetcher.on_response(rows.data.len());
        self.fetcher.copied_len_bytes += rows.data.len() as u64;
        if self.has_lost_data(&rows.version, out) {
            return;
        }
        let is_wanted = |open: &&mut Open| {
            (open.fetch.request, open.fetch.sequence) == (rows.request, rows.sequence)
                && open.chunk == Chunk::Wanted
        };
        let Some(open) = self.fetcher.open.as_mut().filter(is_wanted) else {
            return coverage_points::LATE_ROWS_DROPPED.reach();
        };
        if rows.sequence == 0 {
            let mut is_new_enough = rows.version.includes(self.stable_updates.version());
            bug!(LATE_ROWS_MERGED, is_new_enough = true);
            if !is_new_enough {
                // An outdated source needs a moment to notice that it is one.
                self.fetcher.open = None;
                self.fetcher.due = None;
                return coverage_points::LATE_ROWS_DROPPED.reach();
            }
            open.state = (rows.state, rows.version.clone());
        }
        if open.state.0 != rows.state {
            // The source has selected a state twice, because the request arrived twice or the
            // source restarted.
            coverage_points::ROWS_OF_TWO_STATES.reach();
            self.fetcher.open = None;
            self.fetcher.due = Some(self.now);
            return;
        }
        open.chunk = if rows.is_last { Chunk::LastBeingStored } else { Chunk::BeingStored };
        bug!(ROWS_CLAIMED_BEFORE_STORED, {
            if rows.is_last {
                self.merge_rows(&rows.version);
            }
        });
        out.push(Effect::StoreRows { rows });
    }

    pub(crate) fn on_rows_stored(&mut self, out: &mut Vec<Effect>) {
        let mut open = self.fetcher.open.take().expect("rows are stored for an open request");
        match open.chunk {
            Chunk::Wanted => unreachable!("a chunk was being stored"),
            Chunk::BeingStored => {
                open.fetch.sequence += 1;
                self.send_fetch(Open { attempts: 1, chunk: Chunk::Wanted, ..open }, out);
            }
            Chunk::LastBeingStored => {
                coverage_points::ROWS_MERGED.reach();
                self.fetcher.rounds = self.fetcher.rounds.saturating_add(1);
                self.fetcher.due = Some(self.now);
                self.fetcher.first_choice = open.source;
                if self.log.version().includes(&open.state.1) {
                    self.has_everything_of(open.source);
                }
                self.merge_rows(&open.state.1);
            }
        }
    }
}

/// The replica that serves a fetch.
impl Leaderless {
    pub(crate) fn on_fetch(&self, from: NodeId, fetch: Fetch, out: &mut Vec<Effect>) {
        // Later chunks are requested with the version that the replica had at first.
        let is_first = fetch.sequence == 0;
        // A replica without any data gets all rows. Any other one has what is stable, unless its
        // disk has lost it.
        let mut is_outdated = is_first
            && !fetch.version.is_empty()
            && !fetch.version.includes(self.stable_updates.version());
        bug!(OUTDATED_STATE_KEPT, is_outdated = false);
        if is_outdated {
            return self.send(from, Body::Acknowledge(self.stable_here(fetch.request)), out);
        }
        if fetch.version.is_empty() {
            // The rows lack the tombstones of these updates, so the receiver must also be able to
            // recognize replicas that need them.
            self.send(from, Body::Acknowledge(self.stable_here(fetch.request)), out);
        }
        let missing =
            || self.log.recent().missing_in(&fetch.version, self.config.max_message_bytes);
        match is_first.then(missing).flatten() {
            Some(updates) => {
                self.send(from, Body::Updates { request: Some(fetch.request), updates }, out);
            }
            None => out.push(Effect::ReadRows { to: from, fetch }),
        }
    }
}
