//! The facts of a node that need a memory: rates, recent refusals, and when its findings began.
//!
//! **Invariant:** it keeps one observation per call for [`RECENT_MS`], and one onset per finding.

use crate::assess::findings_of;
use crate::cluster::{DOWN_MS, STARTING_MS, is_cut_off};
use crate::events;
use crate::finding::{Finding, Kind, Severity};
use crate::growth::Growth;
use crate::last_minute::LastMinute;
use crate::status::{
    ClientLoad, ClientName, Event, EventKind, KeyLoad, KeyspaceStatus, NodeStatus, Onset,
    RefusalCause, RefusalStatus,
};
use crate::user_history::{UserCounters, UserHistories};
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;

/// The period of rates and refusals.
const RECENT_MS: u64 = 10_000;
/// The age of [`earlier_index`](crate::status::ReplicaStatus::earlier_index).
const EARLIER_MS: u64 = 8_000;
const BUSIEST_CLIENTS_MAX: usize = 100;
/// Fewer segments give no meaningful share.
const SEGMENTS_MIN: u64 = 200;

/// What a node has counted.
#[derive(Clone, Default, Debug)]
pub struct Counters {
    /// Syncs of the log since the start, and their total duration.
    pub syncs: u64,
    pub sync_us: u64,
    /// Backups since the start.
    pub backups: u64,
    /// In the order of [`NodeStatus::keyspaces`].
    pub keyspaces: Vec<KeyspaceCounters>,
    /// The requests of each client since the last observation.
    pub clients: Vec<(ClientName, u64)>,
    /// The users that had requests since the last observation.
    pub users: Vec<UserCounters>,
    /// The TCP segments that the machine has sent, and those that it has sent again.
    pub segments: u64,
    pub retransmitted: u64,
}

#[derive(Clone, Default, Debug)]
pub struct KeyspaceCounters {
    /// For each shard, since the start.
    pub requests: Vec<u64>,
    /// Since the last observation.
    pub refusals: BTreeMap<RefusalCause, (u64, String)>,
    /// Successful requests since the last observation.
    pub reads: u64,
    pub writes: u64,
    /// The shards and keys of a random part of the requests since the last observation.
    pub sampled_keys: Vec<(u32, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Also if it has become more severe.
    Began(Finding),
    Ended(Finding),
}

/// Observes the status of one node, about once per second.
#[derive(Default)]
pub struct Tracker {
    /// Oldest first. The first one is the base for the counters of the others.
    observations: VecDeque<Observation>,
    /// The keyspaces of the last observation. The lists of all observations are in this order.
    keyspaces: Vec<Identity>,
    /// For each keyspace and shard: the leader, and the uptime at which it was first seen.
    leaders: Vec<Vec<(Option<String>, u64)>>,
    /// The uptime at which each split was first seen, by its keyspace and its new shard.
    splits: BTreeMap<(u32, u32), u64>,
    last_backup_unix_s: Option<u64>,
    /// The last uptimes at which it waited for initial members, and at which it was cut off.
    forming_ms: Option<u64>,
    cut_off_ms: Option<u64>,
    /// The last uptime at which each member was down or shut down, for [`STARTING_MS`].
    absences: BTreeMap<String, u64>,
    /// The names of the members that had started at the last observation, by their ids.
    members: BTreeMap<String, String>,
    /// Each one has a start.
    findings: Vec<Finding>,
    /// Oldest first.
    events: Vec<Event>,
    last_minute: LastMinute,
    growth: Growth,
    users: UserHistories,
}

/// The name, the id and the number of shards of a keyspace.
type Identity = (String, u32, usize);

fn identity(keyspace: &KeyspaceStatus) -> Identity {
    (keyspace.name.clone(), keyspace.declaration.id.0, keyspace.shards.len())
}

struct Observation {
    uptime_ms: u64,
    counters: Counters,
    /// For each keyspace and shard.
    commit_indexes: Vec<Vec<u64>>,
}

impl Tracker {
    /// The node `name` has started. `earlier` has the [events](Tracker::events) of its previous
    /// runs.
    pub fn start(&mut self, name: &str, unix_s: u64, has_crashed: bool, earlier: Vec<Event>) {
        let (kind, text) = match has_crashed {
            true => (EventKind::Crash, format!("{name} has started after a crash.")),
            false => (EventKind::Start, format!("{name} has started.")),
        };
        let start = Event { unix_s, kind, topic: name.to_owned(), text, keyspaces: Vec::new() };
        earlier.into_iter().chain([start]).for_each(|event| events::add(&mut self.events, event));
    }

    /// What this node has seen in the last day, oldest first.
    #[must_use]
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Records the current state, and [completes](Tracker::complete) its status. Returns how the
    /// findings have changed that this node can see by itself.
    pub fn observe(&mut self, status: &mut NodeStatus, mut counters: Counters) -> Vec<Change> {
        self.users.observe(status.uptime_ms / 1000, take(&mut counters.users));
        self.record(status, counters);
        self.record_rejoins(status);
        self.growth.observe(status);
        let is_restarting = status.uptime_ms < STARTING_MS || !self.absences.is_empty();
        if let Some(election) = self.last_minute.observe(status, is_restarting) {
            events::add(&mut self.events, election);
        }
        let mut findings = self.assessed(status);
        if is_cut_off(status) {
            self.cut_off_ms = Some(status.uptime_ms);
        }
        let is_over = |old: &&Finding| {
            let is_cause = old.severity == Severity::Critical && old.kind != Kind::RequestsFail;
            is_cause
                && !findings.iter().any(|new| is_same(old, new) && new.severity == old.severity)
        };
        let repaired: Vec<String> =
            self.findings.iter().filter(is_over).flat_map(|old| old.affects.clone()).collect();
        if !repaired.is_empty() {
            self.forget_refusals(status, &repaired);
            findings = self.assessed(status);
        }
        let mut changes = Vec::new();
        for new in &mut findings {
            let old = self.findings.iter().find(|old| is_same(old, new));
            new.since_unix_s =
                old.map_or(new.since_unix_s, |old| old.since_unix_s).or(Some(status.unix_s));
            if old.is_none_or(|old| old.severity < new.severity) {
                changes.push(Change::Began(new.clone()));
            }
        }
        let old = std::mem::replace(&mut self.findings, findings);
        let ended = old.into_iter().filter(|old| !self.findings.iter().any(|new| lasts(old, new)));
        changes.extend(ended.map(Change::Ended));
        self.add_events(status.unix_s, &changes);
        status.onsets = self.onsets();
        changes
    }

    /// A node that loses its disk also loses its events, so its peers record that.
    fn record_rejoins(&mut self, status: &NodeStatus) {
        // Without a catalog, the ids follow from the settings, which know of no earlier rejoin.
        if status.catalog_version == 0 {
            return;
        }

        let started = status.members.iter().filter(|member| member.has_started);
        let members = started.map(|member| (member.id.clone(), member.name.clone())).collect();
        let before = std::mem::replace(&mut self.members, members);

        for (id, name) in &self.members {
            // A disk that returns has an id that was listed before.
            if !before.contains_key(id) && before.values().any(|known| known == name) {
                let event = Event {
                    unix_s: status.unix_s,
                    kind: EventKind::Rejoin,
                    topic: name.clone(),
                    text: format!("{name} has lost its data, and has rejoined as a new member."),
                    keyspaces: Vec::new(),
                };
                events::add(&mut self.events, event);
            }
        }
    }

    fn add_events(&mut self, unix_s: u64, changes: &[Change]) {
        for change in changes {
            let (kind, finding) = match change {
                Change::Began(finding) => (EventKind::Problem, finding),
                Change::Ended(finding) => (EventKind::Resolved, finding),
            };
            if finding.severity > Severity::Note {
                events::add(&mut self.events, events::of_finding(unix_s, kind, finding));
            }
        }
    }

    fn busiest_clients(&self, period_ms: u64) -> Vec<ClientLoad> {
        let mut counts: BTreeMap<&ClientName, u64> = BTreeMap::new();
        for (client, requests) in
            self.observations.iter().skip(1).flat_map(|observation| &observation.counters.clients)
        {
            *counts.entry(client).or_default() += requests;
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, requests)| std::cmp::Reverse(*requests));
        let load = |(client, requests): (&ClientName, u64)| ClientLoad {
            client: client.clone(),
            requests_per_s: requests * 1000 / period_ms,
        };
        counts.into_iter().take(BUSIEST_CLIENTS_MAX).map(load).collect()
    }

    /// The findings of the last observation.
    #[must_use]
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Fills in the fields of a status that depend on the past.
    pub fn complete(&self, status: &mut NodeStatus) {
        let (Some(first), Some(last)) = (self.observations.front(), self.observations.back())
        else {
            return;
        };

        status.disk.syncs = last.counters.syncs.saturating_sub(first.counters.syncs);
        status.disk.sync_us =
            last.counters.sync_us.saturating_sub(first.counters.sync_us) / status.disk.syncs.max(1);
        status.last_backup_unix_s = self.last_backup_unix_s;
        status.onsets = self.onsets();
        status.absent_members = self.absences.keys().cloned().collect();

        let since = |uptime_ms: u64| status.uptime_ms.saturating_sub(uptime_ms);
        status.rejoined_ms = self.forming_ms.max(self.cut_off_ms).map(since);
        // Nodes send each other nothing until all initial members have started.
        if let Some(formed_ms) = self.forming_ms.map(since) {
            for member in &mut status.members {
                member.silent_ms = member.silent_ms.min(formed_ms);
            }
            status.cut_off_ms = status.cut_off_ms.map(|ms| ms.min(formed_ms));
        }

        let period_ms = last.uptime_ms.saturating_sub(first.uptime_ms).max(1000);
        let segments =
            last.counters.segments.saturating_sub(first.counters.segments).max(SEGMENTS_MIN);
        status.retransmitted_permille = 1000
            * last.counters.retransmitted.saturating_sub(first.counters.retransmitted)
            / segments;
        status.busiest_clients = self.busiest_clients(period_ms);
        status.users = self.users.statuses(last.uptime_ms / 1000);

        // Jobs are facts of the catalog.
        status.events.retain(|event| event.kind == EventKind::Job);
        status.events.extend_from_slice(&self.events);
        self.last_minute.complete(status);
        self.growth.complete(status);

        let earlier = self
            .observations
            .iter()
            .rfind(|observation| observation.uptime_ms + EARLIER_MS <= status.uptime_ms);
        let positions = self.positions();
        for keyspace in &mut status.keyspaces {
            if let Some(split) = &mut keyspace.split {
                let since_ms = self.splits.get(&(keyspace.declaration.id.0, split.new_shard));
                split.lasted_s = since_ms
                    .map_or(0, |since_ms| status.uptime_ms.saturating_sub(*since_ms) / 1000);
            }

            // It can be newer than the last observation.
            let Some(&at) = positions.get(&identity(keyspace)) else { continue };
            let [before, after] =
                [first, last].map(|observation| &observation.counters.keyspaces[at].requests);
            for (number, shard) in keyspace.shards.iter_mut().enumerate() {
                shard.requests_per_s =
                    after[number].saturating_sub(before[number]) * 1000 / period_ms;
                let (leader, since_ms) = &self.leaders[at][number];
                let lasted_ms = if *leader == shard.leader {
                    status.uptime_ms.saturating_sub(*since_ms)
                } else {
                    0
                };
                shard.leader_for_s = lasted_ms / 1000;
                if let Some(replica) = &mut shard.replica {
                    replica.earlier_index =
                        earlier.map_or(0, |earlier| earlier.commit_indexes[at][number]);
                }
            }

            keyspace.refusals = self.refusals(at);
            keyspace.reads = self.counters_of(at).map(|counters| counters.reads).sum();
            keyspace.writes = self.counters_of(at).map(|counters| counters.writes).sum();
            keyspace.busiest_key = self.busiest_key(at, keyspace);
        }
    }

    fn positions(&self) -> BTreeMap<&Identity, usize> {
        self.keyspaces.iter().zip(0..).collect()
    }

    /// Adapts the past to other keyspaces. The counters of a new one start at their current values.
    fn rearrange(&mut self, status: &NodeStatus, counters: &Counters) {
        let keyspaces: Vec<Identity> = status.keyspaces.iter().map(identity).collect();
        if keyspaces == self.keyspaces {
            return;
        }
        let positions = self.positions();
        let before: Vec<Option<usize>> =
            keyspaces.iter().map(|keyspace| positions.get(keyspace).copied()).collect();
        for old in &mut self.observations {
            let moved = before.iter().zip(&counters.keyspaces).map(|(before, now)| match *before {
                Some(at) => {
                    (take(&mut old.counters.keyspaces[at]), take(&mut old.commit_indexes[at]))
                }
                None => {
                    let start =
                        KeyspaceCounters { requests: now.requests.clone(), ..Default::default() };
                    (start, vec![0; now.requests.len()])
                }
            });
            (old.counters.keyspaces, old.commit_indexes) = moved.unzip();
        }
        let mut leaders = take(&mut self.leaders);
        let of_keyspace =
            |before: &Option<usize>| before.and_then(|at| leaders.get_mut(at).map(take));
        self.leaders = before.iter().map(of_keyspace).map(Option::unwrap_or_default).collect();
        self.keyspaces = keyspaces;
    }

    fn record(&mut self, status: &NodeStatus, counters: Counters) {
        self.rearrange(status, &counters);
        let uptime_ms = status.uptime_ms;

        let splits = status
            .keyspaces
            .iter()
            .filter_map(|keyspace| Some((keyspace.declaration.id.0, keyspace.split?.new_shard)));
        self.splits = splits
            .map(|split| (split, self.splits.get(&split).copied().unwrap_or(uptime_ms)))
            .collect();

        if counters.backups > self.observations.back().map_or(0, |last| last.counters.backups) {
            self.last_backup_unix_s = Some(status.unix_s);
        }
        if !status.awaited_members.is_empty() {
            self.forming_ms = Some(uptime_ms);
            self.leaders.clear();
        }

        let members = status.members.iter();
        let absent = members.filter(|member| {
            member.shut_down_ms.is_some() || member.is_suspected && member.silent_ms >= DOWN_MS
        });
        self.absences.extend(absent.map(|member| (member.name.clone(), uptime_ms)));
        self.absences.retain(|_, last_ms| *last_ms + STARTING_MS > uptime_ms);

        self.leaders.resize_with(status.keyspaces.len(), Vec::new);
        for (known, keyspace) in self.leaders.iter_mut().zip(&status.keyspaces) {
            known.resize(keyspace.shards.len(), (None, uptime_ms));
            for (known, shard) in known.iter_mut().zip(&keyspace.shards) {
                if known.0 != shard.leader {
                    *known = (shard.leader.clone(), uptime_ms);
                }
            }
        }

        let commit_indexes = |keyspace: &KeyspaceStatus| {
            keyspace
                .shards
                .iter()
                .map(|shard| shard.replica.as_ref().map_or(0, |replica| replica.commit_index))
                .collect()
        };
        let commit_indexes = status.keyspaces.iter().map(commit_indexes).collect();
        self.observations.retain(|old| old.uptime_ms + RECENT_MS >= uptime_ms);
        self.observations.push_back(Observation { uptime_ms, counters, commit_indexes });
    }

    fn assessed(&self, status: &mut NodeStatus) -> Vec<Finding> {
        self.complete(status);
        findings_of(status)
    }

    /// Their cause is repaired, so they must not be reported as unexplained.
    fn forget_refusals(&mut self, status: &NodeStatus, keyspaces: &[String]) {
        for observation in &mut self.observations {
            let all = observation.counters.keyspaces.iter_mut().zip(&status.keyspaces);
            all.filter(|(_, keyspace)| keyspaces.contains(&keyspace.name))
                .for_each(|(counters, _)| counters.refusals.clear());
        }
    }

    fn onsets(&self) -> Vec<Onset> {
        let onset = |finding: &Finding| {
            let kind = finding.kind.name().to_owned();
            let subject = finding.subject.clone();
            Some(Onset { kind, subject, unix_s: finding.since_unix_s? })
        };
        self.findings.iter().filter_map(onset).collect()
    }

    fn counters_of(&self, keyspace: usize) -> impl Iterator<Item = &KeyspaceCounters> {
        self.observations.iter().map(move |observation| &observation.counters.keyspaces[keyspace])
    }

    fn refusals(&self, keyspace: usize) -> Vec<RefusalStatus> {
        let mut by_cause = BTreeMap::new();
        for (&cause, (count, error)) in
            self.counters_of(keyspace).flat_map(|counters| &counters.refusals)
        {
            let sum = by_cause.entry(cause).or_insert(RefusalStatus {
                cause,
                requests: 0,
                seconds: 0,
                error: String::new(),
            });
            sum.requests += count;
            sum.seconds += 1;
            sum.error.clone_from(error);
        }
        by_cause.into_values().filter(|refusals| refusals.requests > 0).collect()
    }

    fn busiest_key(&self, keyspace: usize, status: &KeyspaceStatus) -> Option<KeyLoad> {
        let mut counts: BTreeMap<&(u32, String), u64> = BTreeMap::new();
        for sample in self.counters_of(keyspace).flat_map(|counters| &counters.sampled_keys) {
            *counts.entry(sample).or_default() += 1;
        }
        let samples: u64 = counts.values().sum();
        let ((shard, key), count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let all: u64 = status.shards.iter().map(|shard| shard.requests_per_s).sum();
        Some(KeyLoad {
            key: Some(key.clone()),
            shard: *shard,
            requests_per_s: all * count / samples,
        })
    }
}

/// Whether `new` continues `old`. A problem has ended when only a note is left of it.
fn lasts(old: &Finding, new: &Finding) -> bool {
    is_same(old, new) && (new.severity > Severity::Note || old.severity == Severity::Note)
}

fn is_same(one: &Finding, other: &Finding) -> bool {
    let is_same_link = one.subject.peer == other.subject.peer;
    // The errors of a user and the refusals in a keyspace are two findings of one kind.
    let is_same_source = one.kind != Kind::RequestsFail
        || one.subject.user == other.subject.user
            && one.subject.keyspace.is_some() == other.subject.keyspace.is_some();
    one.kind == other.kind && is_same_link && is_same_source && one.subject.overlaps(&other.subject)
}
