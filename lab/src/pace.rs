//! Adapts demos to a busy machine.
//!
//! **Problem.** Demos draw conclusions from timeouts. On a busy machine, requests and elections
//! also time out without a fault. **Idea.** A demo measures which share of a core it gets, and
//! stretches its times by that factor. It measures before it starts its cluster, so its own load
//! does not count. Clients also slow down when the cluster falls behind, and [`lowered_rate`]
//! reports that.

use quorate_command::output::grouped;
use quorate_os::thread_cpu_time;
use std::time::{Duration, Instant};

/// Many time slices of the scheduler.
const PROBE: Duration = Duration::from_millis(250);
/// Beyond this, people would not wait for the end of a demo.
const FACTOR_MAX: u32 = 4;
/// A failover also costs some requests, so a rate above this share counts as reached.
const REACHED_SHARE: f64 = 0.9;
/// A failover can lower the rate of two seconds in a row.
const SLOW_SECONDS_MIN: u32 = 3;

/// How many times longer work takes than on an idle machine, from 1 to 4.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Slowdown(pub(crate) u32);

impl Slowdown {
    pub(crate) const NONE: Slowdown = Slowdown(1);

    /// Keeps this thread busy for a quarter of a second.
    pub(crate) fn measure() -> Slowdown {
        let started = Instant::now();
        let cpu_before = thread_cpu_time();
        while started.elapsed() < PROBE {
            std::hint::spin_loop();
        }
        Slowdown::of(started.elapsed(), thread_cpu_time().saturating_sub(cpu_before))
    }

    fn of(elapsed: Duration, cpu_time: Duration) -> Slowdown {
        Slowdown((elapsed.div_duration_f64(cpu_time).round() as u32).clamp(1, FACTOR_MAX))
    }

    pub(crate) fn stretch(self, time: Duration) -> Duration {
        time * self.0
    }

    /// A sentence that says which `times` are stretched. `None` on an idle machine.
    pub(crate) fn notice(self, times: &str) -> Option<String> {
        let factor = self.0;
        (factor > 1).then(|| {
            format!("Other programs keep this machine busy, so {times} are {factor} times as long.")
        })
    }

    /// Prints the [`Slowdown::notice`], if there is one.
    pub(crate) fn announce(self, times: &str) {
        if let Some(notice) = self.notice(times) {
            eprintln!("{notice}");
        }
    }
}

/// Watches the rate of a running demo, to say when its clients begin to slow down.
#[derive(Default)]
pub(crate) struct RateWatch {
    slow_seconds: u32,
    has_reported: bool,
}

impl RateWatch {
    /// Takes the rate of the last second. Returns a line for the story of the demo, at most once.
    pub(crate) fn on_second(&mut self, reached: f64, wanted: f64) -> Option<&'static str> {
        let is_slow = reached < wanted * REACHED_SHARE;
        self.slow_seconds = if is_slow { self.slow_seconds + 1 } else { 0 };
        if self.slow_seconds < SLOW_SECONDS_MIN || self.has_reported {
            return None;
        }

        self.has_reported = true;
        Some("the cluster does not keep up on this machine, so the clients slow down")
    }
}

/// A sentence that says that clients have slowed down. `None` if they have reached the `wanted`
/// rate.
pub(crate) fn lowered_rate(reached: f64, wanted: u32, unit: &str) -> Option<String> {
    if reached >= f64::from(wanted) * REACHED_SHARE {
        return None;
    }

    let build =
        if quorate_command::SLOW_BUILD.is_some() { " with a development build" } else { "" };
    Some(format!(
        "The demo lowered its rate from {} to {} {unit}: the cluster did not keep up on this machine{build}.",
        grouped(wanted.into()),
        grouped(reached as u64)
    ))
}

#[cfg(test)]
mod tests {
    use super::{RateWatch, Slowdown, lowered_rate};
    use std::time::Duration;

    #[test]
    fn the_slowdown_follows_the_share_of_a_core() {
        let factor =
            |cpu_ms| Slowdown::of(Duration::from_millis(300), Duration::from_millis(cpu_ms)).0;
        assert_eq!([300, 240, 150, 100, 10, 0].map(factor), [1, 1, 2, 3, 4, 4]);
        assert_eq!(Slowdown::NONE.notice("timeouts"), None);
    }

    #[test]
    fn a_lasting_slowdown_is_reported_once() {
        let mut watch = RateWatch::default();
        let rates = [0.0, 50.0, 100.0, 50.0, 50.0, 50.0, 50.0];
        let reported = rates.map(|rate| watch.on_second(rate, 100.0).is_some());
        assert_eq!(reported, [false, false, false, false, false, true, false]);
    }

    #[test]
    fn only_a_lower_rate_is_reported() {
        assert_eq!(lowered_rate(4_900.0, 5_000, "orders"), None);
        assert!(
            lowered_rate(1_200.5, 5_000, "orders").unwrap().contains("from 5,000 to 1,200 orders")
        );
    }
}
