//! How a node learns of every changed key, so that its clients can cache values.
//!
//! **Problem.** A node may have no replica of a shard, or one that is cut off. Leaders change, and
//! messages get lost.
//! **Idea.** For each shard, the node remembers the last log entry whose keys it has *heard* of. It
//! hears of the next ones from its own replica, or from the leader, whichever comes first. For
//! this, it polls all other nodes while clients cache. A node that is polled keeps a [`Journal`]
//! for each of its replicas, and responds for those that lead.
//!
//! **Invariants.**
//! 1. The node reports the keys of each entry once and in order. If it cannot, it invalidates the
//!    whole keyspace.
//! 2. It also does so unless a leader has confirmed within [`SILENCE`] that the node has heard of
//!    all its entries.
//! 3. A read sees at least the entries that the node has [heard](ChangeFeed::heard) of. The caller
//!    ensures this.
//!
//! ADR 0037 has the reasons.

use crate::pubsub::journal::{Changed, Journal, Position};
use crate::pubsub::readers::Readers;
use quorate_types::{GroupId, LogIndex, NodeId, Time, bug, layout};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node holds a poll for this time if nothing changes.
const HOLD: Duration = Duration::from_millis(300);
/// A poll without a response is repeated after this time.
const REPEAT: Duration = Duration::from_millis(700);
/// All keys are invalidated if no leader of a shard has confirmed anything for this time.
pub const SILENCE: Duration = Duration::from_secs(3);
/// A replica is behind if it lacks an entry that its leader had applied this long ago.
const LAG: Duration = Duration::from_millis(500);
/// The first clients wait at most this long until the node has heard of all shards.
const START: Duration = Duration::from_secs(1);
/// A node polls for this time after its last client, and keeps journals for this time after the
/// last poll. A journal keeps an entry equally long.
const LINGER: Duration = Duration::from_secs(10);
/// The memory for all journals. Beyond it, the longest one loses its oldest entries.
const JOURNALS_LEN_MAX_BYTES: usize = 32 << 20;
/// A response ends with the entry that exceeds this size.
const RESPONSE_LEN_BYTES: usize = 2 << 20;

/// A message between nodes about changed keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FeedMessage {
    Poll(Poll),
    Response(Response),
}

/// Requests the positions of all shards that the receiver leads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Poll {
    /// By the clock of the sender, in ns. The response repeats it.
    sent_at: u64,
    /// The shards whose keys the sender needs, with the last entry that it has heard of.
    wanted: BTreeMap<GroupId, Option<Position>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    polled_at: u64,
    reports: Vec<Report>,
}

/// The state of a shard on its leader.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Report {
    group: GroupId,
    applied: Position,
    /// An entry, and the next ones. `None` if the keys were not requested.
    changes: Option<(Position, Vec<Changed>)>,
}

layout! {
    enum FeedMessage: "kind of a message about changed keys" {
        1 = Poll(poll),
        2 = Response(response),
    }
    struct Poll { sent_at, wanted }
    struct Response { polled_at, reports }
    struct Report { group, applied, changes }
}

impl FeedMessage {
    /// The approximate encoded size.
    pub(crate) fn len_bytes(&self) -> usize {
        let FeedMessage::Response(response) = self else { return 0 };
        let changes = response.reports.iter().filter_map(|report| report.changes.as_ref());
        changes.flat_map(|(_, entries)| entries).map(Changed::len_bytes).sum()
    }
}

/// Messages for other nodes.
pub type Outbox = Vec<(NodeId, FeedMessage)>;

/// This node's replica of a shard. It may have no data.
#[derive(Default)]
struct Replica {
    /// It ends with the last applied entry.
    journal: Journal,
    is_deleted: bool,
    /// Whether it leads, and has applied all entries of earlier leaders.
    leads: bool,
}

impl Replica {
    fn has_data(&self) -> bool {
        !self.is_deleted && self.journal.end().index > LogIndex(0)
    }

    /// Whether it must respond to a poll that wants its keys after this entry.
    fn has_news(&self, after: Option<Position>) -> bool {
        self.leads && Some(self.journal.end()) > after
    }
}

/// What this node knows about the changes of a shard.
#[derive(Default)]
struct Progress {
    /// The id of its keyspace.
    keyspace: GroupId,
    /// The keys of all entries up to this one were invalidated.
    heard: Option<Position>,
    /// The newest entry that a leader has reported.
    newest: Position,
    /// Its value up to [`LAG`] ago.
    sampled: Position,
    /// Whether the own replica was behind when it was sampled last.
    is_behind: bool,
    /// The last entry of the leader at a time, until the node has heard of it.
    unheard: Option<(Position, Time)>,
    /// Clients cache nothing that was outdated at this time.
    confirmed_at: Time,
}

impl Progress {
    fn new(group: GroupId, confirmed_at: Time) -> Progress {
        Progress { keyspace: group.keyspace(), confirmed_at, ..Progress::default() }
    }

    /// Invalidates the keys of the entries that follow `at`, as far as they are new.
    fn hear<'a>(
        &mut self,
        mut at: Position,
        entries: impl Iterator<Item = &'a Changed>,
        readers: &mut Readers,
    ) {
        if self.heard < Some(at) {
            self.skip_to(at, readers);
        }
        for entry in entries {
            at = Position { term: entry.term, index: LogIndex(at.index.0.saturating_add(1)) };
            match self.heard {
                Some(heard) if at <= heard => {}
                Some(heard) if at.index.0 - 1 == heard.index.0 => {
                    self.heard = Some(at);
                    readers.invalidate(self.keyspace, entry.keys.as_deref());
                }
                _ => self.skip_to(at, readers),
            }
        }
        self.confirm();
    }

    fn skip_to(&mut self, at: Position, readers: &mut Readers) {
        self.heard = Some(at);
        bug!(MISSED_CHANGES_IGNORED, return);
        readers.invalidate_cached(self.keyspace);
    }

    /// At `time`, a leader had applied nothing after this entry. That means nothing if it was
    /// replaced.
    fn on_leader(&mut self, applied: Position, time: Time) {
        if applied.term >= self.newest.max(self.heard.unwrap_or_default()).term {
            self.newest = self.newest.max(applied);
            self.unheard.get_or_insert((applied, time));
            self.confirm();
        }
    }

    fn confirm(&mut self) {
        if let Some((_, time)) = self.unheard.take_if(|(at, _)| Some(*at) <= self.heard) {
            self.confirmed_at = self.confirmed_at.max(time);
        }
    }
}

/// The state of a node whose clients cache.
struct Following {
    since: Time,
    /// When it last had a client.
    needed_at: Time,
    sampled_at: Time,
    shards: BTreeMap<GroupId, Progress>,
    /// When the last poll was sent to each node.
    polled: BTreeMap<NodeId, Time>,
}

impl Following {
    fn poll(
        &mut self,
        now: Time,
        to: NodeId,
        replicas: &BTreeMap<GroupId, Replica>,
        out: &mut Outbox,
    ) {
        let has_data = |group: &GroupId| replicas.get(group).is_some_and(Replica::has_data);
        let wanted =
            self.shards.iter().filter(|(group, shard)| shard.is_behind || !has_data(group));
        let wanted: BTreeMap<_, _> = wanted.map(|(group, shard)| (*group, shard.heard)).collect();
        self.polled.insert(to, now);
        out.push((to, FeedMessage::Poll(Poll { sent_at: now.0, wanted })));
    }
}

/// The [module](self) describes the protocol.
#[derive(Default)]
pub(crate) struct ChangeFeed {
    pub(crate) readers: Readers,
    /// The time of the last tick.
    now: Time,
    replicas: BTreeMap<GroupId, Replica>,
    journals_len_bytes: usize,
    following: Option<Following>,
    /// When another node last polled this one, within [`LINGER`].
    polled_at: Option<Time>,
    /// The polls that wait for changes, and since when.
    held: BTreeMap<NodeId, (Poll, Time)>,
}

impl ChangeFeed {
    /// Whether it needs to know of each applied entry. When this begins, [`ChangeFeed::restart`]
    /// all replicas.
    pub(crate) fn is_active(&self) -> bool {
        self.following.is_some() || self.polled_at.is_some()
    }

    /// The last entry of a shard whose keys were invalidated here. A later read must not miss it,
    /// because nothing would invalidate its reply.
    pub(crate) fn heard(&self, group: GroupId) -> LogIndex {
        let heard =
            self.following.as_ref().and_then(|following| following.shards.get(&group)?.heard);
        heard.unwrap_or_default().index
    }

    /// Whether a client that starts now needs no invalidation of all keys, or has waited long
    /// enough.
    pub(crate) fn is_ready(&self, now: Time) -> bool {
        self.following.as_ref().is_none_or(|following| {
            now.since(following.since) >= START
                || following.shards.values().all(|shard| shard.heard.is_some())
        })
    }

    /// A client is about to cache values. The next tick polls the other nodes.
    pub(crate) fn follow(&mut self, now: Time) {
        if let Some(following) = &mut self.following {
            following.needed_at = now;
            return;
        }
        let progress = |group: &GroupId| (*group, Progress::new(*group, now));
        let shards: BTreeMap<_, _> = self.replicas.keys().map(progress).collect();
        let polled = BTreeMap::new();
        self.following =
            Some(Following { since: now, needed_at: now, sampled_at: now, shards, polled });
        self.replicas
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|group| self.hear_own(group));
    }

    /// The replica of this node has other data now: after a start or a snapshot, or because it was
    /// deleted.
    pub(crate) fn on_loaded(&mut self, group: GroupId, at: Position, is_deleted: bool) {
        self.replicas.entry(group).or_default().is_deleted = is_deleted;
        self.replace_journal(group, at);
        if let Some(following) = &mut self.following {
            // Its keyspace can be newer than the first client.
            let confirmed_at = self.now.max(following.needed_at);
            following.shards.entry(group).or_insert(Progress::new(group, confirmed_at));
        }
        self.hear_own(group);
    }

    /// The replica has failed, or its keyspace was purged. The node hears of no more changes of
    /// this shard.
    pub(crate) fn on_closed(&mut self, group: GroupId) {
        self.journals_len_bytes -=
            self.replicas.remove(&group).map_or(0, |replica| replica.journal.len_bytes());
        if self.following.as_mut().and_then(|following| following.shards.remove(&group)).is_some() {
            self.readers.invalidate_cached(group.keyspace());
        }
    }

    /// The replica has applied entries up to `index` while the feed was not active. They are all of
    /// one term.
    pub(crate) fn restart(&mut self, group: GroupId, index: LogIndex) {
        let term = self.replicas.entry(group).or_default().journal.end().term;
        self.replace_journal(group, Position { term, index });
    }

    fn replace_journal(&mut self, group: GroupId, start: Position) {
        let journal = &mut self.replicas.entry(group).or_default().journal;
        self.journals_len_bytes -= std::mem::replace(journal, Journal::new(start)).len_bytes();
    }

    pub(crate) fn on_role(&mut self, group: GroupId, leads: bool, out: &mut Outbox) {
        self.replicas.entry(group).or_default().leads = leads;
        self.wake(group, out);
    }

    /// The replica has applied the entry at `index`.
    pub(crate) fn on_applied(
        &mut self,
        group: GroupId,
        index: LogIndex,
        changed: Changed,
        out: &mut Outbox,
    ) {
        let is_active = self.is_active();
        let journal = &mut self.replicas.entry(group).or_default().journal;
        if is_active && index == journal.end().index.next() {
            self.journals_len_bytes += changed.len_bytes();
            journal.push(self.now, changed);
        } else if index > journal.end().index {
            self.replace_journal(group, Position { term: changed.term, index });
        }
        self.hear_own(group);
        self.wake(group, out);
        while self.journals_len_bytes > JOURNALS_LEN_MAX_BYTES
            && let Some(longest) =
                self.replicas.values_mut().max_by_key(|replica| replica.journal.len_bytes())
        {
            self.journals_len_bytes -= longest.journal.len_bytes();
            longest.journal.pop();
            self.journals_len_bytes += longest.journal.len_bytes();
        }
    }

    fn hear_own(&mut self, group: GroupId) {
        let replica = self.replicas.get(&group).filter(|replica| replica.has_data());
        let shard = self.following.as_mut().and_then(|following| following.shards.get_mut(&group));
        if let Some((replica, shard)) = replica.zip(shard) {
            let (after, entries) = replica.journal.after(shard.heard.map(|heard| heard.index));
            shard.hear(after, entries, &mut self.readers);
        }
    }

    /// Responds to the polls that wait for the keys of this shard.
    fn wake(&mut self, group: GroupId, out: &mut Outbox) {
        let replicas = &self.replicas;
        self.held.retain(|to, (poll, _)| {
            let is_due =
                poll.wanted.get(&group).is_some_and(|after| replicas[&group].has_news(*after));
            out.extend(is_due.then(|| (*to, respond(poll, replicas))));
            !is_due
        });
    }

    pub(crate) fn on_poll(&mut self, now: Time, from: NodeId, poll: Poll, out: &mut Outbox) {
        self.polled_at = Some(now);
        let has_news = |(group, after): (&GroupId, &Option<Position>)| {
            self.replicas.get(group).is_some_and(|replica| replica.has_news(*after))
        };
        if poll.wanted.iter().any(has_news) {
            self.held.remove(&from);
            out.push((from, respond(&poll, &self.replicas)));
        } else {
            self.held.insert(from, (poll, now));
        }
    }

    pub(crate) fn on_response(
        &mut self,
        now: Time,
        from: NodeId,
        response: Response,
        out: &mut Outbox,
    ) {
        let Some(following) = &mut self.following else { return };
        let polled_at = Time(response.polled_at);
        for Report { group, applied, changes } in response.reports {
            let Some(shard) = following.shards.get_mut(&group) else { continue };
            if let Some((after, entries)) = changes {
                shard.hear(after, entries.iter(), &mut self.readers);
            }
            shard.on_leader(applied, polled_at.min(now));
        }
        if following.polled.get(&from) == Some(&polled_at) {
            following.poll(now, from, &self.replicas, out);
        }
    }

    /// Must be called every 100 ms, with the nodes that this one is connected with.
    pub(crate) fn tick(&mut self, now: Time, peers: &[NodeId], out: &mut Outbox) {
        self.now = now;
        self.polled_at.take_if(|at| now.since(*at) > LINGER);
        let has_clients = self.readers.has_clients();
        self.following.take_if(|following| !has_clients && now.since(following.needed_at) > LINGER);

        let is_active = self.is_active();
        let replicas = &mut self.replicas;
        self.held.retain(|to, (poll, since)| {
            let is_due = now.since(*since) >= HOLD;
            if is_due {
                out.push((*to, respond(poll, replicas)));
            }
            !is_due
        });

        for Replica { journal, .. } in replicas.values_mut() {
            while journal.oldest().is_some_and(|at| !is_active || now.since(at) > LINGER) {
                journal.pop();
            }
        }
        self.journals_len_bytes =
            replicas.values().map(|replica| replica.journal.len_bytes()).sum();

        let Some(following) = &mut self.following else { return };
        if has_clients {
            following.needed_at = now;
        }
        let samples = now.since(following.sampled_at) >= LAG;
        if samples {
            following.sampled_at = now;
        }
        for (group, shard) in &mut following.shards {
            let replica = &replicas[group];
            if replica.leads {
                shard.on_leader(replica.journal.end(), now);
            }
            if samples {
                shard.is_behind =
                    replica.journal.end() < std::mem::replace(&mut shard.sampled, shard.newest);
            }
        }

        // This node may have missed changes of a silent shard, so its clients must drop what they
        // cache.
        let silent =
            following.shards.values().filter(|shard| now.since(shard.confirmed_at) > SILENCE);
        let mut silent: BTreeSet<GroupId> = silent.map(|shard| shard.keyspace).collect();
        bug!(SILENT_SHARD_TRUSTED, silent.clear());
        for shard in following.shards.values_mut().filter(|shard| silent.contains(&shard.keyspace))
        {
            shard.confirmed_at = now;
        }
        for keyspace in silent {
            self.readers.invalidate_cached(keyspace);
        }

        following.polled.retain(|to, at| peers.contains(to) && now.since(*at) < REPEAT);
        for to in peers {
            if !following.polled.contains_key(to) {
                following.poll(now, *to, replicas, out);
            }
        }
    }
}

fn respond(poll: &Poll, replicas: &BTreeMap<GroupId, Replica>) -> FeedMessage {
    let mut len_bytes = 0;
    let reports = replicas.iter().filter(|(_, replica)| replica.leads).map(|(group, replica)| {
        let changes = poll.wanted.get(group).map(|heard| {
            let (after, entries) = replica.journal.after(heard.map(|heard| heard.index));
            let fitting = entries.take_while(|entry| {
                let has_capacity = len_bytes < RESPONSE_LEN_BYTES;
                len_bytes += entry.len_bytes();
                has_capacity
            });
            (after, fitting.cloned().collect())
        });
        Report { group: *group, applied: replica.journal.end(), changes }
    });
    FeedMessage::Response(Response { polled_at: poll.sent_at, reports: reports.collect() })
}

#[cfg(test)]
mod tests {
    use super::{
        ChangeFeed, Changed, FeedMessage, JOURNALS_LEN_MAX_BYTES, LINGER, Outbox, Position,
    };
    use crate::bugs;
    use crate::pubsub::readers::CachingClient;
    use quorate_types::codec::{Codec, decode_whole};
    use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Term, Time};
    use std::sync::{Arc, Mutex, Weak};
    use std::time::Duration;

    const SHARD: GroupId = GroupId(1);

    #[derive(Default)]
    struct Client(Mutex<String>);

    impl CachingClient for Client {
        fn invalidate(&self, key: Option<&Bytes>) {
            self.0.lock().unwrap().push(key.map_or('*', |key| char::from(key[0])));
        }
    }

    /// Node 0 has a client that tracks all keys, and no replica. Nodes 1 and 2 have applied entry
    /// 5, and node 1 leads.
    struct Cluster {
        nodes: [ChangeFeed; 3],
        client: Arc<Client>,
        now: Time,
        /// Messages from and to this node are lost.
        cut: Option<usize>,
    }

    fn at(term: u64, index: u64) -> Position {
        Position { term: Term(term), index: LogIndex(index) }
    }

    impl Cluster {
        fn new() -> Cluster {
            let mut cluster = Cluster {
                nodes: Default::default(),
                client: Arc::default(),
                now: Time(1),
                cut: None,
            };
            for (node, applied) in cluster.nodes.iter_mut().zip([at(0, 0), at(1, 5), at(1, 5)]) {
                node.on_loaded(SHARD, applied, false);
            }
            cluster.lead(1, true);
            cluster.nodes[0].follow(cluster.now);
            assert!(!cluster.nodes[0].is_ready(cluster.now));
            cluster.pass(100);
            assert!(cluster.nodes[0].is_ready(cluster.now));
            let client: Weak<Client> = Arc::downgrade(&cluster.client);
            cluster.nodes[0].readers.add(1, client, SHARD.keyspace(), &[Bytes::new()]);
            cluster
        }

        fn step(&mut self, node: usize, work: impl FnOnce(&mut ChangeFeed, Time, &mut Outbox)) {
            let mut out = Vec::new();
            work(&mut self.nodes[node], self.now, &mut out);
            self.deliver(node, out);
        }

        fn deliver(&mut self, node: usize, messages: Outbox) {
            for (NodeId(to), message) in messages {
                let from = NodeId(node as u64);
                let to = to as usize;
                let mut out = Vec::new();
                if self.cut.is_some_and(|cut| cut == node || cut == to) {
                    continue;
                }
                match decode_whole(message.encoded().into()).unwrap() {
                    FeedMessage::Poll(poll) => {
                        self.nodes[to].on_poll(self.now, from, poll, &mut out);
                    }
                    FeedMessage::Response(response) => {
                        self.nodes[to].on_response(self.now, from, response, &mut out);
                    }
                }
                self.deliver(to, out);
            }
        }

        fn pass(&mut self, ms: u64) {
            for _ in 0..ms / 100 {
                self.now = self.now + Duration::from_millis(100);
                for node in 0..3 {
                    let peers: Vec<NodeId> =
                        (0..3).filter(|other| *other != node as u64).map(NodeId).collect();
                    self.step(node, |feed, now, out| feed.tick(now, &peers, out));
                }
            }
        }

        fn lead(&mut self, node: usize, leads: bool) {
            self.step(node, |feed, _, out| feed.on_role(SHARD, leads, out));
        }

        fn apply(&mut self, nodes: &[usize], entry: Position, key: &str) {
            for node in nodes {
                let changed = Changed::new(entry.term, Some(vec![key.to_owned().into()]));
                self.step(*node, |feed, _, out| feed.on_applied(SHARD, entry.index, changed, out));
            }
        }

        /// The first letters of the keys that were invalidated since the last call; `*` for all
        /// keys.
        fn invalidated(&self) -> String {
            std::mem::take(&mut self.client.0.lock().unwrap())
        }
    }

    #[test]
    fn the_next_leader_reports_what_a_dead_one_has_committed() {
        let mut cluster = Cluster::new();
        cluster.apply(&[1, 2], at(1, 6), "a");
        assert_eq!(cluster.invalidated(), "a");
        cluster.cut = Some(1);
        cluster.apply(&[1, 2], at(1, 7), "b");
        cluster.pass(1_000);
        cluster.apply(&[2], at(2, 8), "c");
        cluster.lead(2, true);
        cluster.pass(10_000);
        assert_eq!(
            (cluster.invalidated(), cluster.nodes[0].heard(SHARD)),
            ("bc".into(), LogIndex(8))
        );
    }

    #[test]
    fn each_change_is_reported_once_while_a_replica_comes_lags_and_goes() {
        let mut cluster = Cluster::new();
        cluster.apply(&[1], at(1, 6), "a");
        cluster.nodes[0].on_loaded(SHARD, at(1, 5), false);
        cluster.apply(&[0], at(1, 6), "a");
        cluster.pass(2_000);
        cluster.apply(&[1], at(1, 7), "b");
        assert_eq!(cluster.invalidated(), "a", "a node with a replica requests no keys");
        cluster.apply(&[0], at(1, 7), "b");
        assert_eq!(cluster.invalidated(), "b");
        cluster.apply(&[1], at(1, 8), "c");
        cluster.pass(5_000);
        cluster.nodes[0].on_loaded(SHARD, at(1, 7), true);
        cluster.apply(&[1], at(1, 9), "d");
        assert_eq!(cluster.invalidated(), "cd");
    }

    #[test]
    fn a_shard_is_followed_from_when_it_is_opened_until_it_is_closed() {
        let mut cluster = Cluster::new();
        let new = GroupId(2);
        cluster.nodes[0].on_loaded(GroupId(256), at(1, 1), false);
        cluster.nodes[0].on_closed(GroupId(256));
        assert_eq!(cluster.invalidated(), "", "it belongs to another keyspace");
        cluster.nodes[0].on_loaded(new, at(1, 1), false);
        assert_eq!(cluster.invalidated(), "*");
        let changed = Changed::new(Term(1), Some(vec!["a".into()]));
        cluster.step(0, |feed, _, out| feed.on_applied(new, LogIndex(2), changed, out));
        cluster.nodes[0].on_closed(new);
        cluster.pass(10_000);
        assert_eq!(cluster.invalidated(), "a*", "a closed shard does not count as silent");
    }

    #[test]
    fn a_replaced_leader_confirms_nothing() {
        let invalidated = || {
            let mut cluster = Cluster::new();
            cluster.pass(1_000);
            cluster.apply(&[2], at(2, 6), "a");
            cluster.lead(2, true);
            cluster.cut = Some(2);
            cluster.pass(7_000);
            cluster.invalidated()
        };
        assert_eq!(invalidated(), "a**");
        assert_eq!(bugs::SILENT_SHARD_TRUSTED.inject_into(invalidated).unwrap(), "a");
    }

    #[test]
    fn all_keys_are_invalidated_if_a_journal_is_too_short() {
        let invalidated = || {
            let mut cluster = Cluster::new();
            let key = "a".repeat(1_000_000);
            cluster.cut = Some(0);
            (6..46).for_each(|index| cluster.apply(&[1], at(1, index), &key));
            assert!(cluster.nodes[1].journals_len_bytes <= JOURNALS_LEN_MAX_BYTES);
            cluster.cut = None;
            cluster.pass(1_000);
            cluster.apply(&[1], at(1, 46), "b");
            cluster.apply(&[1], at(1, 47), &key.repeat(2));
            cluster.invalidated()
        };
        assert_eq!(invalidated(), "*b*");
        assert_eq!(bugs::MISSED_CHANGES_IGNORED.inject_into(invalidated).unwrap(), "b*");
    }

    #[test]
    fn all_keys_are_invalidated_if_the_log_has_lost_entries() {
        let mut cluster = Cluster::new();
        cluster.apply(&[1], at(1, 6), "a");
        cluster.apply(&[1], at(1, 7), "b");
        cluster.cut = Some(1);
        cluster.apply(&[2], at(2, 6), "c");
        cluster.lead(2, true);
        cluster.pass(1_000);
        cluster.apply(&[2], at(2, 7), "d");
        assert_eq!(cluster.invalidated(), "ab*d");
    }

    #[test]
    fn nothing_remains_after_the_last_client() {
        let mut cluster = Cluster::new();
        cluster.nodes[0].readers.remove(1);
        cluster.pass(LINGER.as_millis() as u64 + 500);
        cluster.apply(&[1, 2], at(1, 6), "a");
        cluster.pass(LINGER.as_millis() as u64);
        assert!(cluster.nodes.iter().all(|node| !node.is_active() && node.journals_len_bytes == 0));
    }
}
