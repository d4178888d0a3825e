//! Reads that query several replicas.
//!
//! Problem: a replica may lack a write that was acknowledged elsewhere. Idea: ask other replicas
//! for their versions, and serve the read when all of that is here. If R + W > N, at least one of R
//! replicas has every write that had W copies before the read. One query serves all reads that
//! wait.
//!
//! **Invariant:** a query serves only reads that came before it, and a response counts only for the
//! query that it answers.
//!
//! Source: DeCandia et al.: "Dynamo" (2007), §4.5. Difference: replicas compare one version vector
//! for all keys.

use crate::Leaderless;
use crate::coverage_points;
use crate::input::{Effect, ReadId};
use crate::message::{Body, RequestId};
use quorate_types::{NodeId, Time, VersionVector, bug};
use std::collections::{BTreeMap, BTreeSet};

/// The purpose of a query.
#[derive(PartialEq)]
pub(crate) enum Waiter {
    /// Batches of reads, each with the number of replicas that it must hear from.
    Clients(Vec<(ReadId, usize)>),
    /// This replica's arrival in a new set.
    Arrival,
    /// The incarnation of this replica after a start.
    Start,
}

/// A query to the other replicas. There is at most one for each kind of waiter.
pub(crate) struct Read {
    waiter: Waiter,
    /// The replicas that have responded, including this one.
    responded: BTreeSet<NodeId>,
    /// The updates that these replicas have.
    pub(crate) version: VersionVector,
    pub(crate) deadline: Time,
}

/// The open queries, and the reads that wait for the next one.
#[derive(Default)]
pub(crate) struct Reads {
    open: BTreeMap<RequestId, Read>,
    next: Vec<(ReadId, usize)>,
}

impl Reads {
    pub(crate) fn push(&mut self, id: ReadId, quorum: usize) {
        self.next.push((id, quorum));
    }

    pub(crate) fn query_for(&self, waiter: &Waiter) -> Option<&Read> {
        self.open.values().find(|read| read.waiter == *waiter)
    }

    pub(crate) fn cancel(&mut self, waiter: &Waiter) {
        self.open.retain(|_, read| read.waiter != *waiter);
    }

    /// When the first open query times out; `None` if there is none.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.open.values().map(|read| read.deadline).min()
    }

    /// Drops all queries, because the set of replicas has changed. Their reads wait for the next
    /// one.
    pub(crate) fn restart(&mut self) {
        for read in std::mem::take(&mut self.open).into_values() {
            if let Waiter::Clients(reads) = read.waiter {
                self.next.splice(0..0, reads);
            }
        }
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.open.len() <= 3, "one query serves all reads");
        assert!(self.next.is_empty() || !self.open.is_empty(), "reads wait for an earlier query");
    }
}

impl Leaderless {
    pub(crate) fn start_read(&mut self, waiter: Waiter, out: &mut Vec<Effect>) {
        let responded = BTreeSet::from([self.replica.node]);
        let version = VersionVector::new();
        let read =
            Read { waiter, responded, version, deadline: self.now + self.config.response_timeout };
        let request = self.new_request();
        if !self.has_response(&read) {
            self.query(request, &read, out);
            self.announce_soon();
        }
        self.reads.open.insert(request, read);
    }

    /// Starts a query for the reads that wait for one, unless an earlier one is still open: its
    /// responses may be older than these reads.
    fn start_next_reads(&mut self, out: &mut Vec<Effect>) {
        let is_open =
            self.reads.open.values().any(|read| matches!(read.waiter, Waiter::Clients(_)));
        if is_open || self.reads.next.is_empty() {
            return;
        }
        let reads = std::mem::take(&mut self.reads.next);
        // A partitioned replica fails the read at once. Its clients need not wait for responses
        // that will not come.
        let is_possible = |(_, quorum): &(ReadId, usize)| {
            self.replicas.has_quorum(|_| *quorum, |node| self.is_active(node))
        };
        let (reads, impossible): (Vec<_>, Vec<_>) = reads.into_iter().partition(is_possible);
        out.extend(impossible.into_iter().map(|(id, _)| Effect::ReadUnavailable { id }));
        if !reads.is_empty() {
            self.start_read(Waiter::Clients(reads), out);
        }
    }

    fn query(&self, request: RequestId, read: &Read, out: &mut Vec<Effect>) {
        for node in self.others().filter(|node| !read.responded.contains(node)) {
            self.send(node, Body::Query { request }, out);
        }
    }

    /// Repeats the queries that have no response yet.
    pub(crate) fn repeat_queries(&self, out: &mut Vec<Effect>) {
        for (request, read) in self.reads.open.iter().filter(|(_, read)| !self.has_response(read)) {
            self.query(*request, read, out);
        }
    }

    pub(crate) fn has_response(&self, read: &Read) -> bool {
        match &read.waiter {
            Waiter::Start => self.has_read_quorum(&read.responded, usize::MAX),
            Waiter::Arrival => self.has_arrival_quorum(&read.responded),
            Waiter::Clients(reads) => {
                reads.iter().all(|(_, quorum)| self.has_read_quorum(&read.responded, *quorum))
            }
        }
    }

    fn has_read_quorum(&self, responded: &BTreeSet<NodeId>, quorum: usize) -> bool {
        self.replicas.has_quorum(|_| quorum, |node| responded.contains(&node))
    }

    /// `from` had `version` after the request was made.
    pub(crate) fn on_response(
        &mut self,
        from: NodeId,
        request: RequestId,
        version: &VersionVector,
    ) {
        let Some(mut read) = self.reads.open.remove(&request) else { return };
        if !self.has_response(&read) {
            read.responded.insert(from);
            read.version.merge(version);
        }
        self.reads.open.insert(request, read);
    }

    /// Completes reads that have everything they need, and reads that have timed out. Then the next
    /// ones start.
    pub(crate) fn finish_reads(&mut self, out: &mut Vec<Effect>) {
        if self.is_stopped || !self.has_data() {
            self.reads.restart();
            for (id, _) in self.reads.next.drain(..) {
                out.push(Effect::ReadUnavailable { id });
            }
            return;
        }

        self.start_next_reads(out);
        for (request, mut read) in std::mem::take(&mut self.reads.open) {
            // An arrival is reported only when the data is on disk.
            let here = if read.waiter == Waiter::Arrival {
                self.log.journal.durable()
            } else {
                self.log.version()
            };
            let mut is_here = here.includes(&read.version);
            bug!(READ_WITHOUT_FETCHING, is_here = true);

            if let Waiter::Clients(reads) = &mut read.waiter
                && is_here
            {
                let ready = reads
                    .extract_if(.., |(_, quorum)| self.has_read_quorum(&read.responded, *quorum));
                out.extend(ready.map(|(id, _)| Effect::ReadReady { id }));
            }

            let is_done = is_here && self.has_response(&read);
            match read.waiter {
                Waiter::Start => {
                    self.reads.open.insert(request, read);
                }
                _ if !is_done && read.deadline > self.now => {
                    self.reads.open.insert(request, read);
                }
                Waiter::Clients(reads) if !reads.is_empty() => {
                    coverage_points::READ_TIMED_OUT.reach();
                    out.extend(reads.into_iter().map(|(id, _)| Effect::ReadUnavailable { id }));
                }
                Waiter::Arrival if is_done => {
                    self.arrival.on_reported(self.now);
                    out.push(Effect::Arrived { epoch: self.replicas.epoch });
                }
                Waiter::Clients(_) | Waiter::Arrival => {}
            }
        }

        self.start_next_reads(out);
    }
}
