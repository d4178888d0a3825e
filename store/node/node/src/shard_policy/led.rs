//! The usage of one shard over time.

use crate::{RedisRequest, RedisStatus, ShardStatus};
use quorate_membership::{ClusterMetadata, Usage};
use quorate_redis_data::{Command, ShardRequest, bucket};
use quorate_types::{GroupId, Rng, Time};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Load is the mean of such a period.
const PERIOD: Duration = Duration::from_secs(60);
/// A script that spans the halves of a shard prevents splits for this long. Some applications run
/// theirs once a night.
pub const SPANNING_SCRIPTS_KEPT_S: u64 = 25 * 3600;
/// The end of that period is rounded up to this, so that it is rarely reported.
const WHOLE_STEP_S: u64 = 3600;
/// A smaller load counts as none, and a smaller change is not reported.
const LOAD_MIN_PERMILLE: u16 = 3;
/// A load is reported if it has changed by one part in this many.
const LOAD_STEPS: u16 = 4;
/// A size is reported if it has changed by more than one in this many bytes.
const SIZE_STEPS: u64 = 16;
/// A decline is reported when it has lasted this long.
const DECLINE: Duration = Duration::from_secs(300);
/// At this age, a smaller size is reported at once, because a split has only estimated it.
const CORRECTION: Range<Duration> = Duration::from_secs(2)..Duration::from_secs(20);
/// With fewer samples, a few slow commands cause the load, and it is unknown whether a split would
/// help.
const SAMPLES_MIN: u64 = 32;

/// A shard with `replicas` that this node leads.
#[derive(Clone, Default, Debug)]
pub struct Observation {
    pub group: GroupId,
    pub len_bytes: u64,
    /// Since the last observation.
    pub load: Load,
    /// Whether it still moves, shares pages with its other half, or has a memory limit and uneven
    /// halves.
    pub must_stay_whole: bool,
    /// When this replica has last run a script whose keys a split would separate.
    pub spanning_script_ms: Option<i64>,
}

impl Observation {
    /// `None` unless this node leads the shard.
    #[must_use]
    pub fn of(
        status: &ShardStatus,
        data: &RedisStatus,
        load: Load,
        list: &ClusterMetadata,
    ) -> Option<Observation> {
        let group = status.group;
        let is_placed = list
            .configuration(group)
            .is_some_and(|target| target.voters() == status.members.voters());
        let must_stay_whole = data.shares_pages || data.split_needs_bytes > 0 || !is_placed;
        status.is_leader().then_some(Observation {
            group,
            len_bytes: data.memory_bytes,
            load,
            must_stay_whole,
            spanning_script_ms: data.spanning_script.map(|script| script.at_ms),
        })
    }
}

/// The work of a shard's state machine in some period.
#[derive(Clone, Default, Debug)]
pub struct Load {
    pub busy: Duration,
    /// A random part of the requests, counted by their buckets.
    pub samples: BTreeMap<u8, u64>,
}

impl Load {
    /// The bucket of a random request, and in a pipeline that of a random command. `None` if that
    /// has no key.
    pub fn sample(rng: &mut Rng, requests: &[RedisRequest]) -> Option<u8> {
        let mut below = |count: usize| rng.below(count.max(1) as u64) as usize;
        let key = match &requests.get(below(requests.len()))?.body {
            ShardRequest::Commands(commands) => commands.get(below(commands.len()))?.first_key(),
            ShardRequest::Transaction { commands, .. } => {
                commands.iter().find_map(Command::first_key)
            }
            across_shards => across_shards.client_commands()?.find_map(Command::first_key),
        };
        key.map(|key| bucket(key))
    }

    /// Records one step of the state machine.
    pub fn note(&mut self, took: Duration, sample: Option<u8>) {
        self.busy += took;
        if let Some(bucket) = sample {
            *self.samples.entry(bucket).or_default() += 1;
        }
    }
}

/// A shard since it has had this leader and these buckets.
pub(super) struct Led {
    buckets: Range<u16>,
    since: Time,
    period: (Time, Load),
    /// The load of the last whole period in thousandths, and its samples.
    last: Option<(u16, Load)>,
    /// Since when it is smaller, and less busy, than recorded.
    declines: [Option<Time>; 2],
}

impl Led {
    pub fn new(now: Time, buckets: Range<u16>) -> Led {
        Led { buckets, since: now, period: (now, Load::default()), last: None, declines: [None; 2] }
    }

    pub fn buckets(&self) -> Range<u16> {
        self.buckets.clone()
    }

    /// Returns what the list should have instead of `recorded`.
    pub fn observe(&mut self, now: Time, shard: &Observation, recorded: Usage) -> Usage {
        self.add(now, &shard.load);
        let is_young = CORRECTION.contains(&now.since(self.since));
        let mut usage = recorded;
        let [size, was] =
            [shard.len_bytes, recorded.len_bytes].map(|size| size.max(Usage::LEN_MIN_BYTES));
        let has_changed = size.abs_diff(was) > was / SIZE_STEPS;
        let has_shrunk = lasts(&mut self.declines[0], now, has_changed && size < was);
        if has_shrunk || has_changed && (size > was || is_young) {
            usage.len_bytes = size;
        }
        if let Some((busy, _)) = self.last {
            let busy = if busy < LOAD_MIN_PERMILLE { 0 } else { busy };
            let was = recorded.busy_permille;
            let has_changed =
                busy == 0 || busy.abs_diff(was) >= LOAD_MIN_PERMILLE.max(was / LOAD_STEPS);
            if lasts(&mut self.declines[1], now, has_changed && busy < was)
                || has_changed && busy > was
            {
                usage.busy_permille = busy;
            }
            usage.hot_bucket = self.overload().and_then(hot_bucket);
        }

        // A new leader has not seen the scripts of earlier ones, so it keeps their record.
        if let Some(at_ms) = shard.spanning_script_ms {
            let until_s = at_ms.unsigned_abs() / 1000 + SPANNING_SCRIPTS_KEPT_S;
            usage.whole_until_unix_s =
                until_s.next_multiple_of(WHOLE_STEP_S).max(recorded.whole_until_unix_s);
        }
        usage
    }

    fn overload(&self) -> Option<&Load> {
        let (permille, load) = self.last.as_ref()?;
        (*permille >= 10 * Usage::OVERLOADED_PERCENT
            && load.samples.values().sum::<u64>() >= SAMPLES_MIN)
            .then_some(load)
    }

    fn add(&mut self, now: Time, more: &Load) {
        let (begun_at, load) = &mut self.period;
        load.busy += more.busy;
        more.samples
            .iter()
            .for_each(|(bucket, count)| *load.samples.entry(*bucket).or_default() += count);
        if now.since(*begun_at) >= PERIOD {
            let permille = load.busy.as_millis() * 1000 / now.since(*begun_at).as_millis();
            self.last = Some((permille.min(1000) as u16, std::mem::take(load)));
            *begun_at = now;
        }
    }
}

/// The bucket with more than half of the requests.
fn hot_bucket(load: &Load) -> Option<u8> {
    let all: u64 = load.samples.values().sum();
    load.samples.iter().find(|(_, count)| 2 * **count > all).map(|(bucket, _)| *bucket)
}

/// Whether a decline has lasted long enough.
fn lasts(since: &mut Option<Time>, now: Time, is_lower: bool) -> bool {
    *since = is_lower.then(|| since.unwrap_or(now));
    since.is_some_and(|since| now.since(since) >= DECLINE)
}
