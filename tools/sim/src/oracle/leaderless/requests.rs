//! **Durability:** an acknowledged write has the declared number of copies. **Fresh reads:** if
//! reads and writes overlap on at least one node, a read returns every write that was acknowledged
//! before. **Sessions:** no client sees data that a crash of its node can lose. **Availability:** a
//! causal keyspace responds on every node, whatever other nodes that one can reach. **No late
//! writes:** a write that a partition has delayed is not executed long after its client got an
//! error.

use super::Terms;
use super::updates::Updates;
use crate::client::RequestId;
use crate::oracle::broken::{Check, broken};
use crate::oracle::declared::{Declared, Position};
use crate::violation::Invariant;
use quorate_node::{RedisResponse, Replica};
use quorate_redis_data::{Command, ShardRequest};
use quorate_types::{Dot, NodeId, RequestFailure, Time, VersionVector};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum response time of a causal keyspace. Its node may first have to detect that others are
/// unreachable.
const TIMEOUT: Duration = Duration::from_millis(2_200);
/// A replica must not execute writes that another node has sent longer ago than this. The client
/// may already have got an error and written a newer value.
const HELD_UP_MAX: Duration = Duration::from_secs(1);

/// Writes that were acknowledged on disk with the declared number of copies, by that number.
type Acknowledged = BTreeMap<usize, VersionVector>;

pub(super) struct OpenRequest {
    node: NodeId,
    at: Time,
    pub(super) body: ShardRequest,
    /// The oldest declaration that it may get.
    declaration: Position,
    /// For a read, the writes that were acknowledged before it.
    earlier: Acknowledged,
    /// The update of the request, after it was executed.
    pub(super) written: Option<Dot>,
    /// Whether the node stored the data when it received the request.
    is_local: bool,
    /// The other node whose replica executed the request.
    executor: Option<NodeId>,
    /// The updates that the response may show.
    shown: VersionVector,
    /// The smallest number of nodes that the node could reach during the request.
    reachable: usize,
    is_hindered: bool,
}

pub(super) struct Requests {
    declared: Declared<Terms>,
    /// The maximum number of nodes with the data.
    nodes: usize,
    open: BTreeMap<RequestId, OpenRequest>,
    /// The request that the next step handles, and the number that its update would get.
    next: Option<(RequestId, Dot)>,
    /// The number that an update would get in the next step, if this step handles requests that
    /// were delayed for too long.
    late: Option<Dot>,
    /// The smallest number of nodes that any replica knew to store the data.
    fewest: usize,
    /// Whether a disk was replaced by an old copy. Others still count the copies of updates that it
    /// has lost, so reads can miss them.
    has_reverted: bool,
    acknowledged: Acknowledged,
}

impl OpenRequest {
    /// Determines from the response which update the request has made, if another node executed it
    /// or if it had to wait.
    pub(super) fn find_executor(
        &mut self,
        responder: Option<NodeId>,
        response: &Result<RedisResponse, RequestFailure>,
        updates: &Updates,
    ) {
        let (Ok(RedisResponse { seen, .. }), None) = (response, self.written) else { return };
        let Some(executor) = responder else {
            self.written = updates.newest(self.node, seen.0);
            return;
        };
        if self.is_local {
            // The node may have executed the request itself, or forwarded it after it stopped
            // storing the data.
            self.earlier = Acknowledged::new();
            self.shown = VersionVector::new();
        } else {
            self.executor = Some(executor);
            self.written = updates.newest(executor, seen.0);
        }
    }
}

fn commands(body: &ShardRequest) -> &[Command] {
    match body {
        ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => commands,
        _ => &[],
    }
}

impl Requests {
    pub(super) fn new(declared: Declared<Terms>, nodes: usize) -> Self {
        let open = BTreeMap::new();
        let acknowledged = Acknowledged::new();
        Requests {
            declared,
            nodes,
            open,
            next: None,
            late: None,
            fewest: nodes,
            has_reverted: false,
            acknowledged,
        }
    }

    pub(super) fn nodes(&self) -> usize {
        self.nodes
    }

    pub(super) fn set_declared(&mut self, declared: Declared<Terms>) {
        self.declared = declared;
    }

    /// What all declarations from `oldest` on guarantee.
    fn terms(&self, oldest: Position) -> Terms {
        self.declared
            .since(oldest)
            .iter()
            .copied()
            .reduce(Terms::common)
            .expect("there is a declaration")
    }

    /// Whether the keyspace has ever acknowledged writes from memory.
    pub(super) fn was_in_memory(&self) -> bool {
        self.terms(Position::default()).from_memory
    }

    /// The updates that a response must include: the earlier writes whose quorum overlaps with that
    /// of the read.
    fn floor(&self, open: &OpenRequest) -> VersionVector {
        let Terms { from_memory, read_quorum, .. } = self.terms(open.declaration);
        let may_be_stale = read_quorum == 1 || from_memory || self.has_reverted;
        let met = open
            .earlier
            .iter()
            .filter(|(copies, _)| !may_be_stale && *copies + read_quorum > self.nodes);
        merged(met.map(|(_, writes)| writes))
    }

    /// Another node has executed the request.
    pub(super) fn on_responder(&self, open: &mut OpenRequest, responder: NodeId) {
        open.declaration = open.declaration.min(self.declared.oldest_at(responder));
    }

    pub(super) fn on_request(
        &mut self,
        now: Time,
        node: NodeId,
        request: RequestId,
        body: &ShardRequest,
    ) {
        let is_read = commands(body).iter().any(|command| command.spec().is_read());
        let open = OpenRequest {
            node,
            at: now,
            body: body.clone(),
            declaration: self.declared.oldest_at(node),
            earlier: if is_read { self.acknowledged.clone() } else { Acknowledged::new() },
            written: None,
            is_local: true,
            executor: None,
            shown: VersionVector::new(),
            reachable: usize::MAX,
            is_hindered: false,
        };
        self.open.insert(request, open);
    }

    pub(super) fn on_taken(&mut self, request: RequestId, body: &ShardRequest, replica: &Replica) {
        let core = replica.core();
        self.next = Some((request, core.next_dot()));
        if let Some(open) = self.open.get_mut(&request) {
            // The updates that the client has seen on another node may be unreachable.
            open.is_hindered |=
                matches!(body, ShardRequest::Session { seen, .. } if !core.covers(seen));
            let keeps = core.has_data() && core.replicas().next.contains_key(&core.replica().node);
            open.is_local = keeps && !replica.is_paused();
        }
    }

    /// The replica will handle requests that another node has sent `age` ago.
    pub(super) fn on_forwarded(&mut self, age: Duration, replica: &Replica) {
        self.late = (age > HELD_UP_MAX).then(|| replica.core().next_dot());
    }

    pub(super) fn on_reverted(&mut self) {
        self.has_reverted = true;
    }

    pub(super) fn on_hindered(&mut self, node: NodeId) {
        self.open
            .values_mut()
            .filter(|open| open.node == node)
            .for_each(|open| open.is_hindered = true);
    }

    pub(super) fn on_stepped(&mut self, node: NodeId, replica: &Replica) -> Check {
        let version = replica.core().version();
        let replicas = replica.core().replicas();
        if replicas.is_known() {
            self.fewest = self.fewest.min(replicas.current.len()).min(replicas.next.len());
        }
        if let Some(dot) = self.late.take().filter(|dot| version.contains(*dot)) {
            let description = format!(
                "Node {node} creates update {dot} for a request that was delayed in transit for more than {HELD_UP_MAX:?}."
            );
            return broken(Invariant::History, description);
        }
        if let Some((request, dot)) = self.next.take()
            && let Some(open) = self.open.get_mut(&request)
        {
            // A replica serves no requests before it knows the other replicas and has their data,
            // none after its removal, and only some in a pause.
            open.is_hindered |= !open.is_local;
            open.written = version.contains(dot).then_some(dot);
            open.shown = replica.shown_version();
            let made = replica.core().next_dot().sequence.saturating_sub(dot.sequence);
            if made > 1 && matches!(open.body, ShardRequest::Transaction { .. }) {
                let description = format!(
                    "Node {node} splits a transaction into {made} updates, so other nodes can show a part of it."
                );
                return broken(Invariant::History, description);
            }
        }
        let mut waiting = self.open.values_mut().filter(|open| open.node == node).peekable();
        if waiting.peek().is_some() {
            let reachable = replica.core().reachable_replicas();
            waiting.for_each(|open| open.reachable = open.reachable.min(reachable));
        }
        Ok(())
    }

    /// The node has stopped. Returns its pending requests, which get no response.
    pub(super) fn on_crashed(&mut self, node: NodeId) -> Vec<ShardRequest> {
        let at_node = self.open.iter().filter(|(_, open)| open.node == node);
        let gone: Vec<RequestId> = at_node.map(|(request, _)| *request).collect();
        gone.iter().filter_map(|request| self.open.remove(request)).map(|open| open.body).collect()
    }

    /// Removes a request that has ended.
    pub(super) fn take(&mut self, request: RequestId) -> Option<OpenRequest> {
        self.open.remove(&request)
    }

    pub(super) fn on_response(
        &mut self,
        now: Time,
        open: &OpenRequest,
        response: &Result<RedisResponse, RequestFailure>,
        updates: &Updates,
        keeping: &[NodeId],
    ) -> Check {
        let node = open.executor.unwrap_or(open.node);
        let terms = self.terms(open.declaration);

        if let Err(failure) = response {
            let must_respond = terms.is_available && !open.is_hindered;
            if must_respond && now.since(open.at) > TIMEOUT {
                let description = format!(
                    "Node {node} did not respond to a request to a causal keyspace in time: {failure}."
                );
                return broken(Invariant::Availability, description);
            }
            return Ok(());
        }

        // The other node may have crashed or left since it responded.
        let has = if open.executor.is_some() { updates.ever(node) } else { updates.now(node) };
        // A removed node that does not know of its removal can still accept writes. Other nodes do
        // not wait for them.
        if let Some(dot) = missing(&self.floor(open), has, updates, keeping) {
            let description = format!(
                "Node {node} serves a read with the updates {has}, but without {dot}, which was acknowledged before."
            );
            return broken(Invariant::FreshReads, description);
        }

        if !terms.from_memory
            && open.executor.is_none()
            && !updates.stored(node).includes(&open.shown)
        {
            let description = format!(
                "Node {node} shows the updates {}, but only {} is on its disk.",
                open.shown,
                updates.stored(node)
            );
            return broken(Invariant::Sessions, description);
        }

        match open.written {
            Some(dot) => self.on_acknowledged(dot, open, updates),
            None => Ok(()),
        }
    }

    fn on_acknowledged(&mut self, dot: Dot, open: &OpenRequest, updates: &Updates) -> Check {
        let terms = self.terms(open.declaration);
        let copies = updates.copies(dot, terms.from_memory);
        let declared = terms.write_quorum.min(self.fewest);
        let needed = if terms.is_strict { declared } else { declared.min(open.reachable) };
        if copies < needed && !self.has_reverted {
            let description = format!(
                "Node {} acknowledges the update {dot}, which has {copies} of {needed} copies.",
                open.node
            );
            return broken(Invariant::Durability, description);
        }
        if copies >= declared && !terms.from_memory {
            self.acknowledged
                .entry(terms.write_quorum)
                .or_default()
                .raise(dot.replica, dot.sequence);
        }
        Ok(())
    }

    /// Checks at the end that the replicas have every acknowledged update, unless all nodes with a
    /// copy are gone. `healed` are the working members.
    pub(super) fn check_end(
        &self,
        updates: &Updates,
        keeping: &[(NodeId, &Replica)],
        healed: &[NodeId],
    ) -> Check {
        let Some((node, replica)) = keeping.first() else {
            return Ok(());
        };
        let version = replica.core().version();
        if let Some(dot) = missing(&merged(self.acknowledged.values()), version, updates, healed) {
            let description = format!(
                "At the end, node {node} has {version}, but {dot} was acknowledged and is lost."
            );
            return broken(Invariant::Durability, description);
        }
        Ok(())
    }
}

fn merged<'a>(versions: impl Iterator<Item = &'a VersionVector>) -> VersionVector {
    let mut all = VersionVector::new();
    versions.for_each(|version| _ = all.merge(version));
    all
}

/// An update that is in `required` but not in `version`, although one of `nodes` had it on its
/// disk.
fn missing(
    required: &VersionVector,
    version: &VersionVector,
    updates: &Updates,
    nodes: &[NodeId],
) -> Option<Dot> {
    let lacks = |(replica, upto)| {
        (version.get(replica).unwrap_or(0) + 1..=upto)
            .map(move |sequence| Dot { replica, sequence })
    };
    required.iter().flat_map(lacks).find(|dot| updates.were_copied_to(*dot, nodes))
}
