//! Checks that the unprotected shop collapsed and stayed down, and that the protected one did
//! neither.

use super::{Phases, Second};

/// The shop stays down if it serves less than this percentage after the cause is gone.
const DOWN_PERCENT: u64 = 20;
/// Percentage of requests that the protected shop must serve while the query is slow.
pub(super) const SLOW_PERCENT: u64 = 80;
/// Percentage of requests that the protected shop must serve after it has recovered.
const RECOVERED_PERCENT: u64 = 95;
/// Seconds that a shop may take to recover after the repair.
const RECOVERY_S: u64 = 6;

/// The percentage of requests that got a response in time, in each phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
pub(super) struct Goodput {
    pub(super) before: u64,
    pub(super) slow: u64,
    /// After the repair, with some time for the recovery.
    pub(super) after: u64,
}

impl Goodput {
    pub(super) fn of(seconds: &[Second], phases: &Phases) -> Goodput {
        let percent = |from: u64, to: u64| {
            let phase = &seconds[from as usize..to as usize];
            let sum = |metric: fn(&Second) -> u64| phase.iter().map(metric).sum::<u64>();
            100 * sum(|second| second.served) / sum(|second| second.requests).max(1)
        };
        Goodput {
            before: percent(0, phases.slow),
            slow: percent(phases.slow, phases.repaired),
            after: percent(phases.repaired + RECOVERY_S, phases.end),
        }
    }
}

/// Compares the shops without and with policies.
///
/// # Errors
/// What did not happen as it should.
pub(super) fn check(usual: Goodput, protected: Goodput) -> Result<(), String> {
    let expect = |holds: bool, what: String| if holds { Ok(()) } else { Err(what) };
    let healthy = usual.before.min(protected.before);
    expect(
        healthy >= RECOVERED_PERCENT,
        format!("only {healthy} % were served before the failure"),
    )?;
    expect(
        usual.after < DOWN_PERCENT,
        format!(
            "the shop without policies recovered by itself: {} % were served at the end",
            usual.after
        ),
    )?;
    expect(
        protected.slow >= SLOW_PERCENT,
        format!("with policies, only {} % were served while the query was slow", protected.slow),
    )?;
    expect(
        protected.after >= RECOVERED_PERCENT,
        format!("with policies, only {} % were served at the end", protected.after),
    )
}

#[cfg(test)]
mod tests {
    use super::{Goodput, check};

    #[test]
    fn each_deviation_is_named() {
        let verdict = |usual: [u64; 3], protected: [u64; 3]| {
            let goodput = |[before, slow, after]: [u64; 3]| Goodput { before, slow, after };
            check(goodput(usual), goodput(protected)).err().unwrap_or_default()
        };
        assert_eq!(verdict([100, 3, 0], [100, 90, 100]), "");
        assert!(verdict([90, 3, 0], [100, 90, 100]).contains("before the failure"));
        assert!(verdict([100, 3, 30], [100, 90, 100]).contains("recovered by itself"));
        assert!(verdict([100, 3, 0], [100, 79, 100]).contains("only 79 %"));
        assert!(verdict([100, 3, 0], [100, 90, 94]).contains("only 94 %"));
    }
}
