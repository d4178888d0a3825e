//! One heartbeat between two workers stands for those of all their idle groups.
//!
//! **Problem:** a group that stops its heartbeats must still notice that a member has died, has
//! restarted, or needs something. Any message that says so can be lost.
//!
//! **Idea:** each worker repeats a hash of its [`Claim`]s about the groups that it shares with a
//! peer. The claims themselves follow when they change, or when the peer has others. A group is
//! *quiescent* while its partners are heard, and claim the same as it does. So a group wakes by the
//! absence of a message, and never needs one for that.
//!
//! **Invariant:** a claim counts only as long as heartbeats with its hash arrive.
//!
//! Source: ADR 58.

use crate::coverage_points;
use crate::declaration::DEFAULT_GROUP;
use crate::input::Effect;
use crate::messages::peer::PeerMessage;
use crate::messages::worker::{Claim, Heartbeat, Topic, WorkerId, WorkerMessage};
use quorate_types::codec::Codec;
use quorate_types::{GroupId, NodeId, StateHash, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// The heartbeats of one worker about one topic.
pub(crate) struct Heartbeats {
    worker: WorkerId,
    topic: Topic,
    interval: Duration,
    /// After this time without a heartbeat, a worker is silent.
    timeout: Duration,
    /// Those for which either side has claims.
    peers: BTreeMap<NodeId, Peer>,
    send_at: Time,
    /// No worker becomes silent before this time.
    check_at: Time,
}

#[derive(Default)]
struct Peer {
    own: Claims,
    /// The hash in the last heartbeat.
    sent: StateHash,
    /// No two of them overlap.
    workers: Vec<RemoteWorker>,
}

#[derive(Default)]
struct Claims {
    by_group: BTreeMap<GroupId, Claim>,
    hash: StateHash,
}

struct RemoteWorker {
    worker: WorkerId,
    claims: Claims,
    heard_at: Time,
    is_silent: bool,
}

/// What a peer has last said about a group.
#[derive(Clone, Copy)]
pub(crate) struct Heard {
    pub claim: Option<Claim>,
    pub at: Time,
    pub is_silent: bool,
}

impl RemoteWorker {
    fn heard(&self, group: GroupId) -> Heard {
        Heard {
            claim: self.claims.by_group.get(&group).copied(),
            at: self.heard_at,
            is_silent: self.is_silent,
        }
    }
}

impl Peer {
    fn heard(&self, group: GroupId) -> Option<Heard> {
        Some(self.workers.iter().find(|remote| remote.worker.has(group))?.heard(group))
    }

    fn heartbeat(&mut self, topic: Topic, with_claims: bool) -> Heartbeat {
        let has_changed = std::mem::replace(&mut self.sent, self.own.hash) != self.own.hash;
        let claims = (with_claims || has_changed).then(|| self.own.by_group.clone());
        Heartbeat { topic, hash: self.own.hash, claims, wants_claims: false }
    }

    fn has_claims(&self) -> bool {
        let is_claiming =
            |remote: &RemoteWorker| !remote.is_silent && !remote.claims.by_group.is_empty();
        !self.own.by_group.is_empty() || self.workers.iter().any(is_claiming)
    }

    /// Takes the claims of a worker. Returns the groups for which they are news, with what was
    /// heard before.
    fn replace(&mut self, new: RemoteWorker) -> Vec<(GroupId, Option<Heard>)> {
        let mut changed = Vec::new();
        for group in self.own.by_group.keys().copied() {
            let old = self.workers.iter().find(|old| old.worker.has(group));
            let is_news = match old {
                Some(old) if old.worker == new.worker => {
                    old.is_silent || old.heard(group).claim != new.heard(group).claim
                }
                // The peer has restarted with another number of workers.
                Some(old) => old.worker.overlaps(new.worker),
                None => new.worker.has(group),
            };
            changed.extend(is_news.then(|| (group, old.map(|old| old.heard(group)))));
        }
        self.workers.retain(|old| !old.worker.overlaps(new.worker));
        self.workers.push(new);
        changed
    }
}

impl Heartbeats {
    pub fn new(
        worker: WorkerId,
        topic: Topic,
        interval: Duration,
        timeout: Duration,
    ) -> Heartbeats {
        Heartbeats {
            worker,
            topic,
            interval,
            timeout,
            peers: BTreeMap::new(),
            send_at: Time(0),
            check_at: Time(0),
        }
    }

    /// Sets or withdraws what this worker claims about a group toward a peer.
    pub fn set(&mut self, to: NodeId, group: GroupId, claim: Option<Claim>) {
        let own = &mut self.peers.entry(to).or_default().own;
        if let Some(old) = own.by_group.remove(&group) {
            own.hash.remove_item(&(group, old).encoded());
        }
        if let Some(new) = claim {
            own.by_group.insert(group, new);
            own.hash.add_item(&(group, new).encoded());
        }
    }

    /// `None` if no heartbeat has come from the worker of that group.
    pub fn heard(&self, from: NodeId, group: GroupId) -> Option<Heard> {
        self.peers.get(&from)?.heard(group)
    }

    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.keys().copied()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        (!self.peers.is_empty()).then(|| self.send_at.min(self.check_at))
    }

    /// Sends the heartbeats that are due. Returns the groups with a partner that has become silent.
    pub fn tick(&mut self, now: Time, out: &mut Vec<Effect>) -> Vec<GroupId> {
        let mut affected = Vec::new();
        if self.next_deadline().is_none_or(|due| now < due) {
            return affected;
        }
        self.check_at = now + self.timeout;
        for Peer { own, workers, .. } in self.peers.values_mut() {
            for remote in workers.iter_mut().filter(|remote| !remote.is_silent) {
                let silent_at = remote.heard_at + self.timeout;
                remote.is_silent = silent_at <= now;
                if remote.is_silent {
                    affected.extend(own.by_group.keys().filter(|group| remote.worker.has(**group)));
                } else {
                    self.check_at = self.check_at.min(silent_at);
                }
            }
        }
        if self.send_at <= now {
            // Busy groups send at the same multiples of the interval, so that all share a packet.
            let interval_ns = self.interval.as_nanos() as u64;
            self.send_at = Time(now.0 - now.0 % interval_ns + interval_ns);
            for (to, peer) in self
                .peers
                .iter_mut()
                .filter(|(_, peer)| peer.has_claims() || peer.sent != peer.own.hash)
            {
                send(
                    self.worker,
                    *to,
                    WorkerMessage::Heartbeat(peer.heartbeat(self.topic, false)),
                    out,
                );
            }
            self.peers.retain(|_, peer| peer.has_claims());
        }
        bug!(GROUP_NEVER_WAKES, affected.clear());
        affected
    }

    /// Returns the groups for which the heartbeat is news, with what was heard before.
    pub fn on_heartbeat(
        &mut self,
        now: Time,
        from: NodeId,
        worker: WorkerId,
        heartbeat: Heartbeat,
        out: &mut Vec<Effect>,
    ) -> Vec<(GroupId, Option<Heard>)> {
        let Heartbeat { hash, claims, wants_claims, .. } = heartbeat;
        let peer = self.peers.entry(from).or_default();
        let is_same = |remote: &&mut RemoteWorker| {
            bug!(
                OLD_CLAIMS_KEPT,
                return remote.worker == worker
                    && !remote.is_silent
                    && !remote.claims.by_group.is_empty()
            );
            remote.worker == worker && !remote.is_silent && remote.claims.hash == hash
        };

        let mut changed = Vec::new();
        let mut lacks_claims = false;
        if let Some(remote) = peer.workers.iter_mut().find(is_same) {
            remote.heard_at = now;
        } else if let Some(by_group) =
            claims.or_else(|| (hash == StateHash::default()).then(BTreeMap::new))
        {
            changed = peer.replace(RemoteWorker {
                worker,
                claims: Claims { by_group, hash },
                heard_at: now,
                is_silent: false,
            });
        } else {
            coverage_points::CLAIMS_REQUESTED.reach();
            lacks_claims = true;
        }

        // A response has claims, so it causes no further request.
        if wants_claims || lacks_claims {
            let response =
                Heartbeat { wants_claims: lacks_claims, ..peer.heartbeat(self.topic, true) };
            send(self.worker, from, WorkerMessage::Heartbeat(response), out);
        }
        changed
    }

    pub fn on_keepalive(&mut self, now: Time, from: NodeId, worker: WorkerId) {
        let workers = self.peers.get_mut(&from).into_iter().flat_map(|peer| &mut peer.workers);
        workers.filter(|remote| remote.worker == worker).for_each(|remote| remote.heard_at = now);
    }

    /// This worker has not read its messages for this long.
    pub fn on_stalled(&mut self, now: Time, duration: Duration) {
        for remote in self
            .peers
            .values_mut()
            .flat_map(|peer| &mut peer.workers)
            .filter(|remote| !remote.is_silent)
        {
            remote.heard_at = now.min(remote.heard_at + duration);
        }
    }
}

/// Sends a message of `worker`.
pub(crate) fn send(worker: WorkerId, to: NodeId, message: WorkerMessage, out: &mut Vec<Effect>) {
    out.push(Effect::Send {
        to,
        group: DEFAULT_GROUP,
        message: PeerMessage::Worker { worker, message },
    });
}
