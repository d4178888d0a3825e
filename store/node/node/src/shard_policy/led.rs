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
/// From this load on, a shard should split. The node needs the rest of the core to receive and
/// replicate its requests.
const OVERLOADED_PERCENT: u16 = 60;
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
/// Further keys of a request would cost time, and rarely change its sample.
const SAMPLED_KEYS_MAX: usize = 8;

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
        })
    }
}

/// The work of a shard's state machine in some period.
#[derive(Clone, Default, Debug)]
pub struct Load {
    pub busy: Duration,
    /// A random part of the requests, counted by their buckets.
    pub samples: BTreeMap<u8, u64>,
    /// How many of them use keys of several buckets together. A split can make these many times
    /// slower.
    pub joint_samples: u64,
}

/// The keys of one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    bucket: u8,
    is_joint: bool,
}

impl Sample {
    /// Looks at a random request, and in a pipeline at a random command. `None` if that has no key.
    pub fn draw(rng: &mut Rng, requests: &[RedisRequest]) -> Option<Sample> {
        let mut below = |count: usize| rng.below(count.max(1) as u64) as usize;
        let commands = match &requests.get(below(requests.len()))?.body {
            ShardRequest::Commands(commands) => {
                std::slice::from_ref(commands.get(below(commands.len()))?)
            }
            ShardRequest::Transaction { commands, .. } => commands,
            across_shards => {
                let key = across_shards.client_commands()?.find_map(Command::first_key)?;
                return Some(Sample { bucket: bucket(key), is_joint: true });
            }
        };
        let mut buckets =
            commands.iter().flat_map(Command::keys).take(SAMPLED_KEYS_MAX).map(|key| bucket(key));
        let first = buckets.next()?;
        Some(Sample { bucket: first, is_joint: buckets.any(|other| other != first) })
    }
}

impl Load {
    /// Records one step of the state machine.
    pub fn note(&mut self, took: Duration, sample: Option<Sample>) {
        self.busy += took;
        if let Some(Sample { bucket, is_joint }) = sample {
            *self.samples.entry(bucket).or_default() += 1;
            self.joint_samples += u64::from(is_joint);
        }
    }

    fn is_mostly_joint(&self) -> bool {
        2 * self.joint_samples > self.samples.values().sum()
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
        usage
    }

    /// Whether its leader was too busy in the last period, with requests that splits can divide.
    pub fn is_overloaded(&self) -> bool {
        self.overload().is_some_and(|load| hot_bucket(load).is_none() && !load.is_mostly_joint())
    }

    fn overload(&self) -> Option<&Load> {
        let (permille, load) = self.last.as_ref()?;
        (*permille >= 10 * OVERLOADED_PERCENT && load.samples.values().sum::<u64>() >= SAMPLES_MIN)
            .then_some(load)
    }

    fn add(&mut self, now: Time, more: &Load) {
        let (begun_at, load) = &mut self.period;
        load.busy += more.busy;
        load.joint_samples += more.joint_samples;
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
