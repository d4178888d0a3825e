//! Which hosts to avoid for a moment, because they do not respond.
//!
//! **Problem.** A host that is silent costs each caller all of its time, and one that is down costs
//! each an attempt. A breaker needs many calls to see that. Until then, every second caller of two
//! hosts tries the broken one. **Idea.** After one call without a response, other hosts are
//! preferred for a moment. Then a single call tries the host again. If that fails, the next pause
//! is twice as long. A wrong guess does no harm: the host still gets the calls that no other one
//! can take. **Invariant.** Calls that waited together count once.

use crate::outcome::Outcome;
use quorate_types::Time;
use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// How often the pause can double.
const DOUBLINGS_MAX: u32 = 6;
/// A caller that leaves after this time says as much as a timeout.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What is known about the silence of a host.
#[derive(Clone, Default, Debug)]
pub(crate) struct SilenceState {
    /// Calls in a row that got no response.
    calls: u32,
    /// When the last pause or the last trial began. Calls from before prove nothing.
    since: Time,
    /// Other hosts are preferred until then.
    until: Time,
}

impl SilenceState {
    pub(crate) fn is_avoided(&self, now: Time) -> bool {
        self.calls > 0 && now < self.until
    }

    /// Whether its last call got a response.
    pub(crate) fn responds(&self) -> bool {
        self.calls == 0
    }

    pub(crate) fn on_start(&mut self, now: Time) {
        if self.calls > 0 && now >= self.until {
            self.pause(now);
        }
    }

    pub(crate) fn on_end(&mut self, now: Time, started: Time, outcome: Outcome) {
        let is_silent = match outcome {
            Outcome::Canceled if now.since(started) < TIMEOUT => return,
            Outcome::Canceled | Outcome::TimedOut | Outcome::Unreached | Outcome::Disconnected => {
                true
            }
            Outcome::Succeeded | Outcome::Failed | Outcome::Rejected => false,
        };
        if started < self.since {
            return;
        }
        if is_silent {
            self.calls = self.calls.saturating_add(1);
            self.pause(now);
        } else {
            self.calls = 0;
        }
    }

    fn pause(&mut self, now: Time) {
        self.since = now;
        self.until = now + FIRST_PAUSE * (1 << (self.calls - 1).min(DOUBLINGS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::SilenceState;
    use crate::outcome::Outcome;
    use quorate_types::Time;

    #[test]
    fn one_call_at_a_time_tries_a_silent_host_again() {
        let mut silence = SilenceState::default();
        let at = Time::from_millis;
        let is_avoided = |silence: &SilenceState, now| silence.is_avoided(at(now));
        // Three calls that waited together count once.
        (0..3).for_each(|_| silence.on_end(at(500), at(0), Outcome::TimedOut));
        assert!(is_avoided(&silence, 749) && !is_avoided(&silence, 750));
        // While one call tries it, others are preferred.
        silence.on_start(at(800));
        assert!(is_avoided(&silence, 801));
        silence.on_end(at(1_300), at(800), Outcome::TimedOut);
        assert!(is_avoided(&silence, 1_799) && !is_avoided(&silence, 1_800));
        // A late response proves nothing.
        silence.on_end(at(1_400), at(0), Outcome::Succeeded);
        assert!(is_avoided(&silence, 1_500));
        silence.on_start(at(1_900));
        silence.on_end(at(1_901), at(1_900), Outcome::Succeeded);
        assert!(!is_avoided(&silence, 1_902));
    }

    #[test]
    fn callers_count_only_if_they_waited_long_enough() {
        let at = Time::from_millis;
        for (left_ms, expect) in [(900, false), (1_100, true)] {
            let mut silence = SilenceState::default();
            silence.on_end(at(left_ms), at(0), Outcome::Canceled);
            assert_eq!(silence.is_avoided(at(left_ms)), expect);
        }
    }
}
