//! The command that sends the data of an undo. As in production, [`plan_feed`] and [`Delivery`]
//! decide.
//!
//! Each request goes to another node. Its calls can stall like those of a controller, and arrive
//! after the command has given the attempt up. Meanwhile, another client writes the same keys.

use crate::oracle::undos::{EXCLUDED, LEASED, RESTORED, backup_of, redis_backup};
use crate::scenario;
use crate::world::clients::probes::{call, request};
use crate::world::clients::requests::FIRST_LINK_PROBE;
use crate::world::environment::timing_seed::Topic;
use crate::world::{Event, MS, World};
use quorate_control::jobs::{
    Delivery, Feed, FeedPlan, FeedRequest, RestoreLimits, Stop, plan_feed,
};
use quorate_control::{CallId, Effect, Input};
use quorate_kv::Copied;
use quorate_membership::{Job, JobId, Load, Merge, MergeMode, Phase, Selection, Task};
use quorate_node::declaration::{DEFAULT_GROUP, Keyspace};
use quorate_redis_data::transfer::{Counts, Pass, Values};
use quorate_redis_data::{Dataset, LocalExport};
use quorate_types::{Bytes, GroupId, NodeId, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The calls of the deliveries have ids from here on. Each one has `CALLS_MAX` of them.
const FIRST_CALL: u64 = 1 << 40;
const CALLS_MAX: u64 = 256;
const STEP_NS: u64 = 5 * MS;
const WAIT_NS: u64 = 25 * MS;
/// A proposal that has had no effect is repeated after this time.
const PROPOSAL_PAUSE: Duration = Duration::from_millis(500);
/// Until the healing, the command gives a page up after this time.
const TIMEOUT: Duration = Duration::from_millis(700);
const HEALED_TIMEOUT: Duration = Duration::from_secs(5);
/// The writes to the keys of undos have ids from here on. A run has at most this many.
const FIRST_WRITE: u64 = FIRST_LINK_PROBE + (1 << 38);
const WRITES_MAX: u64 = 150;

#[derive(Default)]
pub(crate) struct Undos {
    /// By their hidden keyspaces.
    attempts: BTreeMap<GroupId, Attempt>,
    deliveries: u64,
    writes: u64,
}

struct Attempt {
    change: usize,
    /// The last one ends the attempt.
    feeds: VecDeque<Feed>,
    page: Option<Page>,
    next_proposal_at: Time,
}

/// A page that a node is storing.
struct Page {
    delivery: Delivery,
    node: NodeId,
    first_call: u64,
    sent_at: Time,
}

/// The limits of one controller. With the small ones, a few keys need several writes, or are too
/// many to appear at once.
pub(super) fn limits(seed: u64) -> RestoreLimits {
    let default = RestoreLimits::DEFAULT;
    RestoreLimits {
        at_once_keys: if seed.is_multiple_of(3) { 1 } else { default.at_once_keys },
        write_len_bytes: if seed.is_multiple_of(4) { default.write_len_bytes } else { 20 },
        ..default
    }
}

/// Each effect is a page, as for large values. So a page that arrived twice would lengthen the
/// list.
fn feeds(mut backup: Dataset) -> VecDeque<Feed> {
    let mut export = LocalExport::begin(&mut backup);
    let mut pages = Vec::new();
    while let Some(values) =
        export.read(&mut backup, Pass::CopyChecked).expect("it does not change")
    {
        let Values { effects, checks, .. } = values;
        pages.extend(effects.into_iter().map(|effect| (vec![effect], Vec::new())));
        pages.push((Vec::new(), checks));
    }

    let feed = |(position, (effects, checks))| {
        Feed::Values(Values { effects, checks, is_absolute: true, position })
    };
    (0..).zip(pages).map(feed).chain([Feed::Seal(backup.counts())]).collect()
}

/// The same for etcd keys.
fn key_feeds(job: JobId) -> VecDeque<Feed> {
    let pairs = backup_of(job);
    let mut feeds = VecDeque::new();
    for pair in pairs.clone() {
        let leases = pair.lease.iter().map(|id| (*id, 1)).collect();
        feeds.push_back(Feed::Pairs(Copied {
            revision: pair.mod_revision,
            leases,
            pairs: vec![pair],
            ..Copied::default()
        }));
    }
    let counts = Counts { keys: vec![pairs.len() as u64], expiring: vec![0] };
    feeds.extend([Feed::Check(pairs.into()), Feed::Seal(counts)]);
    feeds
}

pub(crate) fn task(change: usize, keyspace: &Keyspace, is_missing: bool) -> Task {
    let mode = if is_missing { MergeMode::Missing } else { MergeMode::Undo };
    let leased = LEASED.into_iter().filter(|_| keyspace.id == DEFAULT_GROUP);
    let selection = Selection {
        databases: Vec::new(),
        prefixes: leased.chain([RESTORED]).map(Bytes::from).collect(),
        excluded: vec![Bytes::from(EXCLUDED)],
    };
    // An import is the load that replaces the shards, and keeps the keys of clients.
    let merge = if keyspace.id != DEFAULT_GROUP && change % 4 == 3 {
        Merge { mode: MergeMode::Import, selection: Selection::default() }
    } else {
        Merge { mode, selection }
    };
    Task::Load(Box::new(Load {
        source: String::new(),
        token: change as u64,
        declaration: keyspace.for_new_shards().encoded(),
        into: Some((keyspace.id, merge)),
        len_bytes: 0,
        sealed: None,
        is_approved: true,
        overwrites_nothing: false,
        is_standby: false,
    }))
}

impl Undos {
    /// Takes the result of a call of a delivery. Returns any other input.
    pub fn take_input(&mut self, now: Time, input: Input) -> Option<Input> {
        let Input::Done { call: CallId(call @ FIRST_CALL..), outcome } = input else {
            return Some(input);
        };
        let mut pages = self.attempts.values_mut().flat_map(|attempt| &mut attempt.page);
        let page = pages.find(|page| page.first_call == call - call % CALLS_MAX)?;
        page.delivery.on_done(now, CallId(call % CALLS_MAX), outcome);
        None
    }

    /// Whether the keys of a backup were loaded into this keyspace.
    pub fn has_loaded(&self, keyspace: GroupId) -> bool {
        self.attempts.contains_key(&keyspace)
    }
}

impl World {
    pub(crate) fn feed_undo(&mut self, change: usize) {
        let needs_data = |(id, job): (JobId, &Job)| {
            let Task::Load(load) = &job.task else { return None };
            let is_sealed = load.sealed.as_ref().is_some_and(|sealed| sealed.epoch == job.epoch);
            let hidden = job.hidden.filter(|_| {
                load.token == change as u64 && job.phase == Phase::Loading && !is_sealed
            })?;
            Some((id, job.epoch, hidden, load.into.clone()?))
        };
        let waiting = self.env.checks.members().running_jobs().find_map(needs_data);
        let is_writing = self.write_restored_keys(change);
        self.env.timeline.schedule(
            if waiting.is_some() || is_writing { STEP_NS } else { WAIT_NS },
            Event::FeedUndo { change },
        );
        let Some((id, epoch, hidden, (into, _))) = waiting else { return };
        let known = self.undos.attempts.remove(&hidden);
        let new = || Attempt {
            change,
            feeds: if into == DEFAULT_GROUP { key_feeds(id) } else { feeds(redis_backup()) },
            page: None,
            next_proposal_at: Time(0),
        };
        let mut attempt = known.unwrap_or_else(new);
        if attempt.page.is_none() && self.env.now() >= attempt.next_proposal_at {
            self.send_feed(id, epoch, &mut attempt);
        }
        self.advance_page(&mut attempt);
        self.undos.attempts.insert(hidden, attempt);
    }

    /// While the job of this change has all its Redis data, writes some of its keys. Returns
    /// whether it has.
    fn write_restored_keys(&mut self, change: usize) -> bool {
        let is_sealed = |(_, job): (JobId, &Job)| match &job.task {
            Task::Load(load) => {
                let is_of_redis = load.into.as_ref().is_some_and(|(id, _)| *id != DEFAULT_GROUP);
                load.token == change as u64 && load.sealed.is_some() && is_of_redis
            }
            _ => false,
        };
        let is_due = self.env.checks.members().running_jobs().any(is_sealed);
        if !is_due || self.undos.writes == WRITES_MAX || self.healed_at.is_some() {
            return false;
        }

        self.undos.writes += 1;
        let rng = &mut self.env.timeline.decide(Topic::Control, NodeId(1));
        let node = NodeId(1 + rng.below(self.env.scenario.nodes));
        let [key, other] = [(); 2].map(|()| format!("{RESTORED}{}", rng.below(6)));
        let list = format!("{RESTORED}list");
        let command = match rng.below(5) {
            0 => vec!["DEL", &key, &list],
            1 => vec!["RPUSH", &list, "new"],
            2 => vec!["SET", &key, "new"],
            _ => vec!["MSET", &key, "new", &other, "new"],
        };
        if self.can_feed(node) {
            let id = FIRST_WRITE + self.undos.writes;
            self.redis().request(node, id, call(scenario::Keyspace::Redis, request([command])));
        }
        true
    }

    fn can_feed(&self, node: NodeId) -> bool {
        self.hosts.running(node).is_some_and(|running| running.control.is_some())
            && !self.hosts.is_paused(node)
    }

    fn send_feed(&mut self, id: JobId, epoch: u32, attempt: &mut Attempt) {
        let now = self.env.now();
        let hosts = self.env.scenario.hosts();
        let node = NodeId(1 + self.env.timeline.decide(Topic::Control, NodeId(1)).below(hosts));
        if !self.can_feed(node) {
            return;
        }
        let request =
            FeedRequest { token: attempt.change as u64, epoch, feed: attempt.feeds[0].clone() };
        match self.with_cluster(node, |cluster| plan_feed(cluster, id, request)) {
            Ok(FeedPlan::Deliver(delivery)) => {
                self.undos.deliveries += 1;
                let first_call = FIRST_CALL + self.undos.deliveries * CALLS_MAX;
                attempt.page = Some(Page { delivery, node, first_call, sent_at: now });
            }
            Ok(FeedPlan::Change(change)) => {
                attempt.next_proposal_at = now + PROPOSAL_PAUSE;
                self.schedule_effects(
                    node,
                    vec![Effect::Propose { command: change.into(), notice: None }],
                );
            }
            // This node has old metadata, or a full disk. It has done nothing.
            Ok(FeedPlan::Nothing | FeedPlan::Report(_)) | Err(_) => {}
        }
    }

    fn advance_page(&mut self, attempt: &mut Attempt) {
        let Some(mut page) = attempt.page.take() else { return };
        let now = self.env.now();
        let timeout = if self.healed_at.is_some() { HEALED_TIMEOUT } else { TIMEOUT };
        let mut effects = Vec::new();
        let outcome = match self.can_feed(page.node) && now.since(page.sent_at) < timeout {
            true => page.delivery.advance(now, &mut effects),
            false => Err(Stop::Again("a node did not respond to the command".to_owned())),
        };
        match outcome {
            Ok(true) => drop(attempt.feeds.pop_front()),
            Err(stop) => attempt.feeds = [Feed::Stop(stop)].into(),
            Ok(false) => {
                for effect in &mut effects {
                    let Effect::Call { call, .. } = effect else {
                        unreachable!("a delivery only calls")
                    };
                    call.0 += page.first_call;
                }
                self.schedule_effects(page.node, effects);
                attempt.page = Some(page);
            }
        }
    }
}
