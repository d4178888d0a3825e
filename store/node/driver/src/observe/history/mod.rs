//! The last day of samples of all members, for operators.
//!
//! **Problem:** when an operator inspects a cluster, the interesting moment is usually over.
//!
//! **Idea:** each node writes a [`Sample`] per second into a bounded buffer, and one per minute
//! into another. It sends nothing. Only while a client reads such a series does its node request
//! the samples of the other members.
//!
//! **Invariant:** a series never exceeds [`OWN_LEN_MAX_BYTES`] and [`OTHERS_LEN_MAX_BYTES`].

mod outcomes;
mod sample;

pub use outcomes::OutcomeCounts;
pub(crate) use outcomes::Outcomes;
pub use sample::{Availability, KeyspaceSample, Sample};

use quorate_types::codec::{Codec, Reader, decode_whole};
use quorate_types::{Bytes, Lock, NodeId, Time, layout};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

const OWN_LEN_MAX_BYTES: usize = 2 << 20;
const OTHERS_LEN_MAX_BYTES: usize = 16 << 20;
/// Approximate maximum size of a message with samples. The next request gets the rest.
const MESSAGE_LEN_MAX_BYTES: usize = 256 << 10;
/// The samples of other members are requested and kept for this long after the last read of the
/// history.
const WANTED_FOR: Duration = Duration::from_secs(30);
/// If the clocks were set back by more than this, the older samples are dropped.
const SET_BACK_MAX_S: u64 = 5;

/// The period of one sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resolution {
    /// These samples are kept for ten minutes.
    Second,
    /// These are kept for a day. Each has the time at which its minute began.
    Minute,
}

layout! {
    enum Resolution: "resolution" {
        0 = Second,
        1 = Minute,
    }
}

impl Resolution {
    pub const ALL: [Resolution; 2] = [Resolution::Second, Resolution::Minute];

    #[must_use]
    pub fn period_s(self) -> u64 {
        match self {
            Resolution::Second => 1,
            Resolution::Minute => 60,
        }
    }

    fn samples_max(self) -> usize {
        match self {
            Resolution::Second => 600,
            Resolution::Minute => 1440,
        }
    }
}

pub struct History {
    seconds: Series,
    minutes: Series,
    /// The sum of the seconds of the current minute.
    minute: Mutex<Option<Sample>>,
}

/// The samples of all members with one resolution.
pub(crate) struct Series {
    resolution: Resolution,
    own: Mutex<Samples>,
    others: Mutex<Others>,
}

/// Encoded samples with their times, oldest first.
#[derive(Default)]
struct Samples {
    encoded: VecDeque<(u64, Bytes)>,
    len_bytes: usize,
}

#[derive(Default)]
struct Others {
    samples: BTreeMap<NodeId, Samples>,
    /// `None` if the history is not being read.
    wanted_until: Option<Time>,
}

impl Samples {
    fn last_s(&self) -> u64 {
        self.encoded.back().map_or(0, |(unix_s, _)| *unix_s)
    }

    fn push(&mut self, unix_s: u64, encoded: Bytes, count_max: usize, len_max_bytes: usize) {
        if unix_s + SET_BACK_MAX_S < self.last_s() {
            *self = Samples::default();
        }
        if unix_s <= self.last_s() {
            return;
        }
        self.len_bytes += encoded.len();
        self.encoded.push_back((unix_s, encoded));
        while self.encoded.len() > count_max || self.len_bytes > len_max_bytes {
            let Some((_, oldest)) = self.encoded.pop_front() else { return };
            self.len_bytes -= oldest.len();
        }
    }

    fn after(&self, after_s: u64) -> impl Iterator<Item = &Bytes> {
        let first = self.encoded.partition_point(|(unix_s, _)| *unix_s <= after_s);
        self.encoded.range(first..).map(|(_, encoded)| encoded)
    }

    fn decoded_after(&self, after_s: u64) -> Vec<Sample> {
        let decode = |encoded: &Bytes| decode_whole(encoded.clone());
        self.after(after_s).filter_map(|encoded| decode(encoded).ok()).collect()
    }
}

impl Default for History {
    fn default() -> History {
        History {
            seconds: Series::new(Resolution::Second),
            minutes: Series::new(Resolution::Minute),
            minute: Mutex::default(),
        }
    }
}

impl History {
    pub(crate) fn series(&self, resolution: Resolution) -> &Series {
        match resolution {
            Resolution::Second => &self.seconds,
            Resolution::Minute => &self.minutes,
        }
    }

    /// Whether the next sample of this node is due, at `unix_s`.
    pub(crate) fn is_due(&self, unix_s: u64) -> bool {
        let last_s = self.seconds.own.hold().last_s();
        unix_s > last_s || unix_s + SET_BACK_MAX_S < last_s
    }

    /// Adds the sample of a second of this node.
    pub(crate) fn record(&self, second: &Sample) {
        self.seconds.record(second);

        let start_s = second.unix_s - second.unix_s % Resolution::Minute.period_s();
        let mut minute = self.minute.hold();
        if let Some(ended) = minute.take_if(|minute| minute.unix_s != start_s) {
            self.minutes.record(&ended);
        }
        minute.get_or_insert_with(|| Sample { unix_s: start_s, ..Sample::default() }).merge(second);
    }
}

impl Series {
    fn new(resolution: Resolution) -> Series {
        Series { resolution, own: Mutex::default(), others: Mutex::default() }
    }

    fn record(&self, sample: &Sample) {
        let mut encoded = Vec::new();
        sample.encode(&mut encoded);
        let count_max = self.resolution.samples_max();
        self.own.hold().push(sample.unix_s, encoded.into(), count_max, OWN_LEN_MAX_BYTES);
    }

    /// The encoded samples of this node after `after_s`, as many as fit into one message.
    pub(crate) fn response(&self, after_s: u64) -> Bytes {
        let own = self.own.hold();
        let mut samples = Vec::new();
        for encoded in own.after(after_s) {
            if samples.len() + encoded.len() > MESSAGE_LEN_MAX_BYTES && !samples.is_empty() {
                break;
            }
            samples.extend_from_slice(encoded);
        }
        samples.into()
    }

    /// The `members` to request samples from, and the time of the last known sample of each one.
    /// Must be called once per second.
    pub(crate) fn requests(&self, now: Time, members: &[NodeId]) -> Vec<(NodeId, u64)> {
        let mut others = self.others.hold();
        if others.wanted_until.is_none_or(|until| until < now) {
            *others = Others::default();
            return Vec::new();
        }
        others.samples.retain(|id, _| members.contains(id));
        let last_s = |id: &NodeId| others.samples.get(id).map_or(0, Samples::last_s);
        members.iter().map(|id| (*id, last_s(id))).collect()
    }

    /// Another member has sent samples.
    pub(crate) fn on_response(&self, from: NodeId, samples: &Bytes) {
        let mut others = self.others.hold();
        if others.wanted_until.is_none() {
            return;
        }
        let len_max_bytes = OTHERS_LEN_MAX_BYTES / (others.samples.len() + 1);
        let known = others.samples.entry(from).or_default();
        let mut reader = Reader::new(samples.clone());
        while reader.remaining() > 0 {
            let start = samples.len() - reader.remaining();
            let Ok(sample) = Sample::decode(&mut reader) else { return };
            let end = samples.len() - reader.remaining();
            let count_max = self.resolution.samples_max();
            known.push(sample.unix_s, samples.slice(start..end), count_max, len_max_bytes);
        }
    }

    /// The samples of all members after `after_s`, oldest first. The first call only begins to
    /// request those of the others.
    pub(crate) fn read(
        &self,
        now: Time,
        me: NodeId,
        after_s: u64,
    ) -> BTreeMap<NodeId, Vec<Sample>> {
        let mut others = self.others.hold();
        others.wanted_until = Some(now + WANTED_FOR);
        let mut all: BTreeMap<_, _> = others
            .samples
            .iter()
            .map(|(id, samples)| (*id, samples.decoded_after(after_s)))
            .collect();
        drop(others);
        let own = self.own.hold();
        all.insert(me, own.decoded_after(after_s));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::{
        History, KeyspaceSample, OWN_LEN_MAX_BYTES, OutcomeCounts, Resolution, Sample, Series,
        WANTED_FOR,
    };
    use quorate_types::{NodeId, Time};
    use std::time::Duration;

    fn sample(unix_s: u64) -> Sample {
        Sample { unix_s, ..Sample::default() }
    }

    fn times(series: &Series, now: Time, id: u64) -> Vec<u64> {
        let all = series.read(now, NodeId(1), 0);
        all.get(&NodeId(id)).into_iter().flatten().map(|sample| sample.unix_s).collect()
    }

    #[test]
    fn members_exchange_samples_only_while_the_history_is_read() {
        let here = Series::new(Resolution::Second);
        let there = Series::new(Resolution::Second);
        (10..13).for_each(|unix_s| there.record(&sample(unix_s)));
        let members = [NodeId(2)];
        let polled_at = Time::from_millis(1);
        assert!(here.requests(polled_at, &members).is_empty());
        here.on_response(NodeId(2), &there.response(0));
        assert!(times(&here, polled_at, 2).is_empty(), "nobody had read the history");
        assert_eq!(here.requests(polled_at, &members), [(NodeId(2), 0)]);
        here.on_response(NodeId(2), &there.response(0));
        assert_eq!(times(&here, polled_at, 2), [10, 11, 12]);
        assert_eq!(here.requests(polled_at, &members), [(NodeId(2), 12)]);
        there.record(&sample(13));
        here.on_response(NodeId(2), &there.response(12));
        assert_eq!(times(&here, polled_at, 2), [10, 11, 12, 13]);
        let later = polled_at + WANTED_FOR + Duration::from_millis(1);
        assert!(here.requests(later, &members).is_empty());
        assert!(times(&here, later, 2).is_empty(), "they are no longer kept");
    }

    #[test]
    fn a_minute_has_the_requests_and_the_peak_memory_of_its_seconds() {
        let history = History::default();
        let keyspace = |name: &'static str, succeeded| KeyspaceSample {
            name: name.into(),
            outcomes: OutcomeCounts { succeeded, ..OutcomeCounts::default() },
            ..KeyspaceSample::default()
        };
        for unix_s in 110..=185 {
            let keyspaces = vec![keyspace("idle", 0), keyspace("orders", 2)];
            history.record(&Sample { memory_bytes: 200 - unix_s, keyspaces, ..sample(unix_s) });
        }

        let minute = |unix_s, memory_bytes, requests| Sample {
            memory_bytes,
            keyspaces: vec![keyspace("orders", requests)],
            ..sample(unix_s)
        };
        let minutes = history.minutes.read(Time(0), NodeId(1), 0);
        assert_eq!(minutes[&NodeId(1)], [minute(60, 90, 20), minute(120, 80, 120)]);
    }

    #[test]
    fn a_day_is_kept_if_it_fits() {
        let history = Series::new(Resolution::Minute);
        (1..=1500).for_each(|unix_s| history.record(&sample(unix_s)));
        assert_eq!(times(&history, Time(0), 1).len(), 24 * 60);
        let large = |unix_s| Sample {
            silent: vec![NodeId(u64::MAX); OWN_LEN_MAX_BYTES / 35],
            ..sample(unix_s)
        };
        (5000..5009).for_each(|unix_s| history.record(&large(unix_s)));
        assert_eq!(times(&history, Time(0), 1), [5006, 5007, 5008]);
    }

    #[test]
    fn clocks_that_are_set_back_do_not_stop_the_history() {
        let history = History::default();
        [100, 99, 101].iter().for_each(|unix_s| history.record(&sample(*unix_s)));
        assert_eq!(times(&history.seconds, Time(0), 1), [100, 101]);
        assert!(
            !history.is_due(101)
                && !history.is_due(97)
                && history.is_due(102)
                && history.is_due(50)
        );
        history.record(&sample(50));
        assert_eq!(times(&history.seconds, Time(0), 1), [50]);
    }
}
