//! How often each command was executed on a port, and how long clients waited for it.
//!
//! Commands that arrive together are executed together. So they are counted together, and share the
//! time. Blocking commands count without any time.

use bytes::Bytes;
use quorate_redis_data::{Spec, commands};
use quorate_resp::Reply;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

struct Counter {
    name: &'static str,
    calls: AtomicU64,
    failed: AtomicU64,
    rejected: AtomicU64,
    micros: AtomicU64,
    /// Calls that took less than 1, 2, 4, … microseconds, and not less than half of it.
    by_time: [AtomicU64; TIMES],
}

/// The last one counts calls of half a minute and more.
const TIMES: usize = 26;

impl Counter {
    fn new(name: &'static str) -> Counter {
        let [calls, failed, rejected, micros] = std::array::from_fn(|_| AtomicU64::new(0));
        Counter {
            name,
            calls,
            failed,
            rejected,
            micros,
            by_time: [const { AtomicU64::new(0) }; TIMES],
        }
    }

    /// The time that this share of the calls has not exceeded.
    fn quantile_us(&self, permille: u64) -> u64 {
        let counts = self.by_time.each_ref().map(|count| count.load(Ordering::Relaxed));
        let needed = (counts.iter().sum::<u64>() * permille).div_ceil(1000);
        let has_enough = |index: &usize| counts[..=*index].iter().sum::<u64>() >= needed;
        1 << (0..TIMES).find(has_enough).unwrap_or(TIMES - 1)
    }

    /// Counts calls that took this long each.
    fn count(&self, calls: u64, each_micros: u64) {
        self.calls.fetch_add(calls, Ordering::Relaxed);
        self.micros.fetch_add(each_micros * calls, Ordering::Relaxed);
        let index = (u64::BITS - each_micros.leading_zeros()) as usize;
        self.by_time[index.min(TIMES - 1)].fetch_add(calls, Ordering::Relaxed);
    }
}

/// How many different errors are counted. Scripts can return any text.
const ERRORS_MAX: usize = 128;
const CODE_LEN_MAX_BYTES: usize = 64;

pub(crate) struct Statistics {
    /// For the data commands, then for the server commands.
    counters: Box<[Counter]>,
    /// Error replies, by their first word.
    errors: Mutex<BTreeMap<String, u64>>,
}

impl Statistics {
    /// With these server commands.
    pub(crate) fn new(server: impl Iterator<Item = &'static str>) -> Statistics {
        let counters =
            commands().iter().map(|spec| spec.name).chain(server).map(Counter::new).collect();
        Statistics { counters, errors: Mutex::default() }
    }

    fn of(&self, spec: &'static Spec) -> &Counter {
        let distance = std::ptr::from_ref(spec).addr() - commands().as_ptr().addr();
        &self.counters[distance / size_of::<Spec>()]
    }

    /// These data commands took this time together.
    pub(crate) fn executed(&self, specs: &[&'static Spec], took: Duration) {
        let each = took.as_micros() as u64 / specs.len().max(1) as u64;
        for same in specs.chunk_by(|previous, next| std::ptr::eq(*previous, *next)) {
            self.of(same[0]).count(same.len() as u64, each);
        }
    }

    /// A data command that was executed has returned an error.
    pub(crate) fn failed(&self, spec: &'static Spec) {
        self.of(spec).failed.fetch_add(1, Ordering::Relaxed);
    }

    /// A data command was not executed.
    pub(crate) fn rejected(&self, spec: &'static Spec) {
        self.of(spec).rejected.fetch_add(1, Ordering::Relaxed);
    }

    /// The server command at this position took this time.
    pub(crate) fn served(&self, position: usize, took: Duration, has_failed: bool) {
        let counter = &self.counters[commands().len() + position];
        counter.count(1, took.as_micros() as u64);
        counter.failed.fetch_add(has_failed.into(), Ordering::Relaxed);
    }

    pub(crate) fn reset(&self) {
        for counter in &self.counters {
            for number in [&counter.calls, &counter.failed, &counter.rejected, &counter.micros] {
                number.store(0, Ordering::Relaxed);
            }
            counter.by_time.iter().for_each(|number| number.store(0, Ordering::Relaxed));
        }
        self.errors.hold().clear();
    }

    /// Counts the reply if it is an error.
    pub(crate) fn replied(&self, reply: &Reply) {
        let Reply::Error(text) = reply else { return };
        let code = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        let code =
            String::from_utf8_lossy(&code[..code.len().min(CODE_LEN_MAX_BYTES)]).into_owned();
        let mut errors = self.errors.hold();
        if errors.len() < ERRORS_MAX || errors.contains_key(&code) {
            *errors.entry(code).or_default() += 1;
        }
    }

    /// The number of error replies.
    pub(crate) fn error_count(&self) -> u64 {
        self.errors.hold().values().sum()
    }

    /// The lines of `INFO errorstats`.
    pub(crate) fn error_lines(&self) -> String {
        self.errors
            .hold()
            .iter()
            .map(|(code, count)| format!("errorstat_{code}:count={count}\r\n"))
            .collect()
    }

    /// The reply to `LATENCY HISTOGRAM`: for each of these commands, or for all, the number of
    /// calls up to each bound in microseconds.
    pub(crate) fn histograms(&self, names: &[Bytes]) -> Reply {
        let is_wanted = |counter: &&Counter| {
            let is_named = |name: &Bytes| {
                let (container, _) = counter.name.split_once('|').unwrap_or((counter.name, ""));
                [counter.name, container]
                    .iter()
                    .any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
            };
            counter.calls.load(Ordering::Relaxed) > 0
                && (names.is_empty() || names.iter().any(is_named))
        };
        let histogram = |counter: &Counter| {
            let mut calls = 0;
            let mut pairs = Vec::new();
            for (index, count) in counter.by_time.iter().enumerate() {
                let count = count.load(Ordering::Relaxed).cast_signed();
                calls += count;
                if count > 0 {
                    pairs.push((Reply::Integer(1 << index), Reply::Integer(calls)));
                }
            }
            let fields = vec![
                (Reply::text("calls"), Reply::Integer(calls)),
                (Reply::text("histogram_usec"), Reply::Map(pairs)),
            ];
            (Reply::text(counter.name), Reply::Map(fields))
        };
        Reply::Map(self.counters.iter().filter(is_wanted).map(histogram).collect())
    }

    /// The lines of `INFO latencystats`. Each value is rounded up to a power of two.
    pub(crate) fn latency_lines(&self) -> String {
        let mut lines = String::new();
        for counter in
            self.counters.iter().filter(|counter| counter.calls.load(Ordering::Relaxed) > 0)
        {
            let [p50, p99, p999] = [500, 990, 999].map(|permille| counter.quantile_us(permille));
            let _ = write!(
                lines,
                "latency_percentiles_usec_{}:p50={p50}.000,p99={p99}.000,p99.9={p999}.000\r\n",
                counter.name
            );
        }
        lines
    }

    /// The lines of `INFO commandstats`.
    pub(crate) fn lines(&self) -> String {
        let mut lines = String::new();
        for Counter { name, calls, failed, rejected, micros, .. } in &self.counters {
            let [calls, failed, rejected, micros] =
                [calls, failed, rejected, micros].map(|number| number.load(Ordering::Relaxed));
            if calls + rejected > 0 {
                let each = micros as f64 / calls.max(1) as f64;
                let _ = write!(
                    lines,
                    "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={each:.2},rejected_calls={rejected},\
                     failed_calls={failed}\r\n"
                );
            }
        }
        lines
    }
}
