//! One direction of a connection, and the toxics that act on it.
//!
//! **Problem.** A fault must be the same in each run, and its timing testable without waiting.
//! **Idea.** A link is a state machine: bytes go in with the time of their arrival, and come out
//! when the last toxic releases them. Each toxic is a queue whose entries have a time.
//! **Invariant.** Bytes keep their order, and only toxics that say so lose any.

use crate::matcher::Matcher;
use crate::toxic::{ALL, Kind, Toxic};
use quorate_types::{Bytes, Rng, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// A link takes no more input while this many bytes wait in it.
const BUFFERED_LEN_BYTES: usize = 64 << 10;
/// The limit instead if a toxic delays the bytes: otherwise, the delay would limit the throughput.
const DELAYED_LEN_BYTES: usize = 4 << 20;
/// A limited bandwidth passes data on in these intervals.
const INTERVAL: Duration = Duration::from_millis(100);
/// The delay of something that never happens.
const NEVER: Time = Time(u64::MAX);

/// What passes through a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Item {
    Data(Bytes),
    /// The sender will send no more.
    End,
    /// A toxic closes the whole connection.
    Close,
    /// A toxic resets the connection.
    Reset,
}

/// A toxic at work.
struct Stage {
    toxic: Toxic,
    /// Finds the data that the toxic acts on, unless those are all.
    matcher: Option<Matcher>,
    /// Whether this connection is one of those that it acts on.
    acts: bool,
    has_acted: bool,
    queue: VecDeque<(Time, Item)>,
    /// The time of the last entry, so that none overtakes another.
    last: Time,
    /// The bytes that have passed.
    passed: u64,
    /// When it closes the connection, unless data arrive before.
    closes_at: Time,
}

/// One direction of a connection, as a state machine.
pub(crate) struct Link {
    stages: Vec<Stage>,
    out: VecDeque<Item>,
    waiting_len_bytes: usize,
    rng: Rng,
}

impl Link {
    /// `rng` decides everything that is random on this link.
    pub(crate) fn new(rng: Rng) -> Link {
        Link { stages: Vec::new(), out: VecDeque::new(), waiting_len_bytes: 0, rng }
    }

    /// Changes the toxics. Those that stay the same keep their state. Data that wait in removed
    /// ones continue at once.
    pub(crate) fn set_toxics(&mut self, now: Time, toxics: impl Iterator<Item = Toxic>) {
        let mut old: Vec<Option<Stage>> =
            std::mem::take(&mut self.stages).into_iter().map(Some).collect();
        // The new positions of the toxics that stay.
        let mut positions = vec![None; old.len()];
        for (new_place, toxic) in toxics.enumerate() {
            let is_same = |stage: &Option<Stage>| {
                stage.as_ref().is_some_and(|stage| {
                    stage.toxic.name == toxic.name && stage.toxic.version == toxic.version
                })
            };
            let stage = match old.iter().position(is_same) {
                Some(position) => {
                    positions[position] = Some(new_place);
                    old[position].take()
                }
                None => None,
            };
            self.stages.push(stage.unwrap_or_else(|| Stage::new(now, toxic, &mut self.rng)));
        }
        // The last toxic has the oldest data. They continue at the next one that stays.
        for (position, stage) in old.into_iter().enumerate().rev() {
            let Some(stage) = stage else { continue };
            let next =
                positions[position..].iter().flatten().next().copied().unwrap_or(self.stages.len());
            // A connection without its data is of no use.
            let has_lost_data = stage.acts && matches!(stage.toxic.kind, Kind::Timeout { .. });
            let close = has_lost_data.then_some((now, Item::Close));
            stage.queue.into_iter().chain(close).for_each(|(_, item)| self.put(now, next, item));
        }
        self.advance(now);
    }

    /// Whether the link takes more input now.
    pub(crate) fn has_capacity(&self) -> bool {
        let delays = |stage: &Stage| stage.acts && matches!(stage.toxic.kind, Kind::Latency { .. });
        let max =
            if self.stages.iter().any(delays) { DELAYED_LEN_BYTES } else { BUFFERED_LEN_BYTES };
        self.waiting_len_bytes < max
    }

    pub(crate) fn push(&mut self, now: Time, item: Item) {
        self.waiting_len_bytes += len(&item);
        self.put(now, 0, item);
        self.advance(now);
    }

    /// The next item that is ready.
    pub(crate) fn pop(&mut self, now: Time) -> Option<Item> {
        self.advance(now);
        let item = self.out.pop_front()?;
        self.waiting_len_bytes = self.waiting_len_bytes.saturating_sub(len(&item));
        Some(item)
    }

    /// When the link has work to do, unless something arrives before.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let times = self.stages.iter().map(|stage| {
            let first = stage.queue.front().map_or(NEVER, |(at, _)| *at);
            first.min(stage.closes_at)
        });
        times.min().filter(|at| *at != NEVER)
    }

    fn advance(&mut self, now: Time) {
        for position in 0..self.stages.len() {
            let stage = &mut self.stages[position];
            if stage.closes_at <= now {
                let at = std::mem::replace(&mut stage.closes_at, NEVER);
                stage.act(0);
                self.put(at, position + 1, Item::Close);
            }
            while self.stages[position].queue.front().is_some_and(|(at, _)| *at <= now) {
                let (at, item) = self.stages[position].queue.pop_front().expect("it was there");
                self.put(at, position + 1, item);
            }
        }
    }

    /// Gives an item to a stage, or to the output after the last one.
    fn put(&mut self, now: Time, position: usize, item: Item) {
        match self.stages.get_mut(position) {
            None => self.out.push_back(item),
            Some(stage) => self.waiting_len_bytes -= stage.take(now, item, &mut self.rng),
        }
    }
}

fn len(item: &Item) -> usize {
    if let Item::Data(data) = item { data.len() } else { 0 }
}

impl Stage {
    fn new(now: Time, toxic: Toxic, rng: &mut Rng) -> Stage {
        let acts = rng.below(u64::from(ALL)) < u64::from(toxic.toxicity);
        let queue = VecDeque::new();
        let last = Time::default();
        let matcher = toxic.contains.as_deref().map(Matcher::new);
        let has_acted = false;
        let passed = 0;
        let closes_at = NEVER;
        let mut stage = Stage { toxic, matcher, acts, has_acted, queue, last, passed, closes_at };
        if acts && stage.matcher.is_none() {
            stage.restart_timeout(now);
        }
        stage
    }

    fn restart_timeout(&mut self, now: Time) {
        if let Kind::Timeout { timeout: timeout @ 1.. } = self.toxic.kind {
            self.closes_at = now + Duration::from_millis(timeout);
        }
    }

    /// Counts the bytes that the toxic acted on.
    fn act(&mut self, bytes: usize) {
        let is_first = !std::mem::replace(&mut self.has_acted, true);
        self.toxic.effects.add(is_first, bytes);
    }

    /// Takes an item that arrives at `now`. Returns how many bytes are lost.
    fn take(&mut self, now: Time, item: Item, rng: &mut Rng) -> usize {
        if !self.acts || !self.matches(&item) {
            self.release(now, item);
            return 0;
        }

        let arrived = len(&item);
        match (self.toxic.kind.clone(), item) {
            (Kind::SlowClose { delay }, Item::End) => {
                return self.delay(now, now, delay, Item::End);
            }
            // The toxic does nothing to these.
            (Kind::SlowClose { .. }, item)
            | (_, item @ (Item::End | Item::Close | Item::Reset)) => {
                self.release(now, item);
                return 0;
            }
            (Kind::Noop {}, item) => {
                self.act(arrived);
                self.release(now, item);
                return 0;
            }
            // Time begins with the connection.
            (Kind::SlowOpen { delay }, item) => {
                return self.delay(now, Time::default(), delay, item);
            }
            (Kind::Latency { latency, jitter }, item) => {
                let shift = rng.below(2 * jitter + 1);
                return self.delay(now, now, (latency + shift).saturating_sub(jitter), item);
            }
            (Kind::Bandwidth { rate }, Item::Data(data)) => self.throttle(now, rate, data),
            (Kind::Slicer { average_size, size_variation, delay }, Item::Data(data)) => {
                self.slice(now, average_size, size_variation, delay, data, rng);
            }
            (Kind::Timeout { .. }, Item::Data(_)) => {
                self.restart_timeout(now);
                self.act(arrived);
                return arrived;
            }
            (Kind::ResetPeer { timeout }, Item::Data(_)) => {
                // The time until the reset begins with the first data.
                if self.passed == 0 {
                    self.release(now + Duration::from_millis(timeout), Item::Reset);
                }
                self.passed += arrived as u64;
                self.act(arrived);
                return arrived;
            }
            (Kind::Corrupt { bytes }, Item::Data(data)) => {
                self.corrupt(now, bytes, &data, rng);
                return 0;
            }
            (Kind::LimitData { bytes }, Item::Data(mut data)) => {
                let left = bytes.saturating_sub(self.passed) as usize;
                data.truncate(left);
                let lost = arrived - data.len();
                self.passed += arrived as u64;
                if !data.is_empty() {
                    self.release(now, Item::Data(data));
                }
                if self.passed >= bytes {
                    self.act(lost);
                    self.release(now, Item::Close);
                }
                return lost;
            }
        }

        self.act(arrived);
        0
    }

    /// Lets an item pass `delay_ms` after `from`. If that is over, the toxic does not act. Nothing
    /// is lost.
    fn delay(&mut self, now: Time, from: Time, delay_ms: u64, item: Item) -> usize {
        let at = from + Duration::from_millis(delay_ms);
        if at > now {
            self.act(len(&item));
        }
        self.release(at.max(now), item);
        0
    }

    /// Whether the toxic acts on this item. It acts on the end of a stream if it has acted on its
    /// data.
    fn matches(&mut self, item: &Item) -> bool {
        match (&mut self.matcher, item) {
            (None, _) => true,
            (Some(matcher), Item::Data(data)) => matcher.find(data),
            (Some(_), _) => self.has_acted || matches!(self.toxic.kind, Kind::SlowClose { .. }),
        }
    }

    /// Changes a bit in one of `bytes` bytes, on average.
    fn corrupt(&mut self, now: Time, bytes: u64, data: &Bytes, rng: &mut Rng) {
        let mut data = data.to_vec();
        let mut changed = 0;
        for byte in &mut data {
            if rng.below(bytes.max(1)) == 0 {
                *byte ^= 1 << rng.below(8);
                changed += 1;
            }
        }
        if changed > 0 {
            self.act(changed);
        }
        self.release(now, Item::Data(data.into()));
    }

    /// Passes the data on in intervals, with `rate` bytes per millisecond.
    fn throttle(&mut self, now: Time, rate: u64, mut data: Bytes) {
        if rate == 0 {
            return self.release(NEVER, Item::Data(data));
        }
        let mut at = self.last.max(now);
        let interval_len = (rate * INTERVAL.as_millis() as u64) as usize;
        while !data.is_empty() {
            let part = data.split_to(data.len().min(interval_len));
            at = at + Duration::from_nanos(part.len() as u64 * 1_000_000 / rate);
            self.release(at, Item::Data(part));
        }
    }

    fn slice(
        &mut self,
        now: Time,
        average: u64,
        variation: u64,
        delay_us: u64,
        mut data: Bytes,
        rng: &mut Rng,
    ) {
        let mut at = self.last.max(now);
        while !data.is_empty() {
            let size = (average + rng.below(2 * variation + 1)).saturating_sub(variation).max(1);
            let part = data.split_to(data.len().min(size as usize));
            self.release(at, Item::Data(part));
            at = at + Duration::from_micros(delay_us);
        }
        // The next data wait, too.
        self.last = at;
    }

    fn release(&mut self, at: Time, item: Item) {
        self.last = self.last.max(at);
        self.queue.push_back((self.last, item));
    }
}

#[cfg(test)]
mod tests {
    use super::{Item, Link};
    use crate::toxic::Toxic;
    use quorate_types::{Bytes, Rng, Time};
    use serde_json::{Value, json};
    use std::sync::atomic::Ordering;

    fn toxic(kind: &str, attributes: &Value) -> Toxic {
        Toxic::parse(&json!({ "type": kind, "attributes": attributes })).expect("valid")
    }

    fn link(toxics: &[Toxic]) -> Link {
        let mut link = Link::new(Rng::new(1));
        link.set_toxics(Time::default(), toxics.iter().cloned());
        link
    }

    /// What comes out before `end`, with the time in milliseconds.
    fn output(link: &mut Link, mut now: Time, end: Time) -> String {
        let mut text = String::new();
        loop {
            while let Some(item) = link.pop(now) {
                let what = match item {
                    Item::Data(data) => String::from_utf8_lossy(&data).into_owned(),
                    other => format!("{other:?}").to_lowercase(),
                };
                text += &format!("{}:{what} ", now.0 / 1_000_000);
            }
            match link.next_deadline() {
                Some(next) if next < end => now = next,
                _ => return text,
            }
        }
    }

    fn run(toxics: &[Toxic], arrivals: &[(u64, &'static str)]) -> String {
        let mut link = link(toxics);
        let mut text = String::new();
        let mut last = Time::default();
        for (at_ms, sent) in arrivals {
            let now = Time::from_millis(*at_ms);
            text += &output(&mut link, last, now);
            last = now;
            let item = if sent.is_empty() {
                Item::End
            } else {
                Item::Data(Bytes::from_static(sent.as_bytes()))
            };
            link.push(now, item);
        }
        text + &output(&mut link, last, Time(u64::MAX))
    }

    #[test]
    fn each_toxic_does_what_its_name_says() {
        let check = |kind, attributes: Value, expect: &str| {
            let arrivals = [(0, "abcd"), (10, "ef"), (20, "")];
            let all = run(&[toxic(kind, &attributes)], &arrivals);
            assert_eq!(all.trim_end(), expect, "{kind} {attributes}");
        };
        check("latency", json!({ "latency": 100 }), "100:abcd 110:ef 110:end");
        check("noop", json!({}), "0:abcd 10:ef 20:end");
        check("slow_open", json!({ "delay": 15 }), "15:abcd 15:ef 20:end");
        check("slow_close", json!({ "delay": 50 }), "0:abcd 10:ef 70:end");
        check("slicer", json!({ "average_size": 3, "delay": 5000 }), "0:abc 5:d 10:ef 20:end");
        check("limit_data", json!({ "bytes": 5 }), "0:abcd 10:e 10:close 20:end");
        check("reset_peer", json!({ "timeout": 30 }), "30:reset 30:end");
        check("timeout", json!({ "timeout": 0 }), "20:end");
        check("bandwidth", json!({ "rate": 0 }), "");
        check("corrupt", json!({ "bytes": 1_000_000 }), "0:abcd 10:ef 20:end");
    }

    #[test]
    fn a_toxic_that_delays_nothing_has_no_effect() {
        let reached = |kind, attributes: Value| {
            let toxic = toxic(kind, &attributes);
            run(std::slice::from_ref(&toxic), &[(10, "ab"), (20, "")]);
            toxic.effects.connections.load(Ordering::Relaxed)
        };
        assert_eq!(reached("latency", json!({ "latency": 1 })), 1);
        for (kind, attributes) in [
            ("latency", json!({ "latency": 0 })),
            ("slow_open", json!({ "delay": 10 })),
            ("slow_close", json!({ "delay": 0 })),
        ] {
            assert_eq!(reached(kind, attributes), 0, "{kind}");
        }
    }

    #[test]
    fn a_toxic_can_wait_for_a_text() {
        let slow =
            json!({ "type": "latency", "attributes": { "latency": 100 }, "contains": "pay" });
        let toxic = Toxic::parse(&slow).expect("valid");
        let arrivals = [(0, "get"), (10, "pay"), (20, "get"), (200, "get")];
        assert_eq!(run(&[toxic], &arrivals).trim_end(), "0:get 110:pay 110:get 200:get");
    }

    #[test]
    fn corrupt_data_have_wrong_bits() {
        let mut link = link(&[toxic("corrupt", &json!({ "bytes": 10 }))]);
        link.push(Time::default(), Item::Data(Bytes::from(vec![0; 10_000])));
        let Some(Item::Data(data)) = link.pop(Time::default()) else { panic!("they pass") };
        let wrong = data.iter().filter(|byte| byte.count_ones() == 1).count();
        assert!((800..1_200).contains(&wrong) && data.len() == 10_000, "{wrong}");
    }

    #[test]
    fn a_limited_bandwidth_passes_chunks_in_intervals() {
        let mut link = link(&[toxic("bandwidth", &json!({ "rate": 1 }))]);
        let data = Bytes::from(vec![0; 250]);
        link.push(Time::default(), Item::Data(data));
        let mut lens = Vec::new();
        while let Some(now) = link.next_deadline() {
            while let Some(Item::Data(part)) = link.pop(now) {
                lens.push((now.0 / 1_000_000, part.len()));
            }
        }
        assert_eq!(lens, [(100, 100), (200, 100), (250, 50)]);
    }

    #[test]
    fn a_timeout_begins_again_with_each_data() {
        let mut link = link(&[toxic("timeout", &json!({ "timeout": 100 }))]);
        link.push(Time::from_millis(80), Item::Data(Bytes::from_static(b"x")));
        assert_eq!(link.pop(Time::from_millis(179)), None);
        assert_eq!(link.pop(Time::from_millis(180)), Some(Item::Close));
    }

    #[test]
    fn changed_toxics_keep_the_order_of_the_data() {
        let slow = toxic("latency", &json!({ "latency": 100 }));
        let slower = Toxic { name: "b".into(), ..toxic("latency", &json!({ "latency": 100 })) };
        for kept in [vec![], vec![slow.clone()], vec![slower.clone()]] {
            let mut link = link(&[slow.clone(), slower.clone()]);
            link.push(Time::default(), Item::Data(Bytes::from_static(b"1")));
            link.push(Time::from_millis(100), Item::Data(Bytes::from_static(b"2")));
            link.set_toxics(Time::from_millis(150), kept.into_iter());
            let all = output(&mut link, Time::from_millis(150), Time(u64::MAX));
            assert!(all.find(":1") < all.find(":2"), "{all}");
        }
    }

    #[test]
    fn toxicity_is_drawn_for_each_connection() {
        let half = Toxic { toxicity: 500_000, ..toxic("limit_data", &json!({ "bytes": 0 })) };
        let closed = |seed| {
            let mut link = Link::new(Rng::new(seed));
            link.set_toxics(Time::default(), [half.clone()].into_iter());
            link.push(Time::default(), Item::Data(Bytes::from_static(b"x")));
            link.pop(Time::default()) == Some(Item::Close)
        };
        let count = (0..1000).filter(|seed| closed(*seed)).count();
        assert!((400..600).contains(&count), "{count}");
        assert_eq!(
            half.effects.connections.load(std::sync::atomic::Ordering::Relaxed),
            count as u64
        );
        assert_eq!(closed(7), closed(7));
    }
}
