//! Bounded staleness: whether a replica that does not lead can serve reads.
//!
//! **Problem:** a replica does not know how far it is behind. **Idea:** now and then, it requests a
//! read index from the leader. Once it has applied the log up to there, it shows everything that
//! was acknowledged before the request. From then on, its data is fresh enough until the bound of a
//! read has passed. Without such a proof, reads wait for the next one, or go to the leader.
//! **Invariant:** staleness counts from when the proof was requested, not from when it arrived.
//!
//! The keyspace declares the bound, and a read can request another one. In a linearizable keyspace,
//! this permits staleness. In a sequential one, it can only reduce it.

use crate::declaration::{Keyspace, Level};
use crate::staleness::Staleness;
use quorate_types::Time;
use std::time::Duration;

/// How often a proof is requested if the keyspace declares no bound. Operators can then see the
/// staleness.
const WITHOUT_BOUND: Duration = Duration::from_secs(1);

pub struct LocalReads {
    level: Level,
    /// The bound that the keyspace declares: zero in a linearizable keyspace, and `None` if there
    /// is no limit.
    max_staleness: Option<Duration>,
    staleness: Staleness,
    /// When a proof was requested last.
    requested: Option<Time>,
}

impl LocalReads {
    /// As `keyspace` declares.
    #[must_use]
    pub fn new(keyspace: &Keyspace) -> LocalReads {
        let is_linearizable = keyspace.level == Level::Linearizable;
        LocalReads {
            level: keyspace.level,
            max_staleness: if is_linearizable {
                Some(Duration::ZERO)
            } else {
                keyspace.max_staleness()
            },
            staleness: Staleness::default(),
            requested: None,
        }
    }

    /// The keyspace has another declaration. What was proved stays true.
    pub(crate) fn declare(&mut self, keyspace: &Keyspace) {
        quorate_types::bug!(OLD_LEVEL_KEPT, return);
        let LocalReads { level, max_staleness, .. } = LocalReads::new(keyspace);
        self.level = level;
        self.max_staleness = max_staleness;
    }

    /// The maximum staleness of a read that requests this one; `None` without a limit.
    fn bound(&self, requested: Option<Duration>) -> Option<Duration> {
        match (self.max_staleness, requested) {
            (_, Some(requested)) if self.level == Level::Linearizable => Some(requested),
            (Some(declared), Some(requested)) => Some(declared.min(requested)),
            (declared, requested) => declared.or(requested),
        }
    }

    /// Whether this replica can serve a read now that `requested` this maximum staleness.
    #[must_use]
    pub fn are_allowed(&self, now: Time, requested: Option<Duration>) -> bool {
        self.bound(requested).is_none_or(|max| self.staleness.is_within(now, max))
    }

    /// Whether such a read should request a new proof: before the last one expires, but not too
    /// often.
    #[must_use]
    pub fn need_proof(&self, now: Time, requested: Option<Duration>) -> bool {
        let bound = self.bound(requested);
        let pause = bound.map_or(WITHOUT_BOUND, |bound| bound / 2);
        let is_old = |at: Option<Time>| at.is_none_or(|at| now.since(at) > pause);
        bound != Some(Duration::ZERO) && is_old(self.up_to_date_at()) && is_old(self.requested)
    }

    /// This replica has everything that was acknowledged before this time.
    #[must_use]
    pub fn up_to_date_at(&self) -> Option<Time> {
        self.staleness.complete_until()
    }

    /// A proof is requested now.
    pub fn request_proof(&mut self, now: Time) {
        self.requested = Some(now);
    }

    /// The proof that was requested at `since` has arrived.
    pub fn on_proved(&mut self, now: Time, since: Time) {
        self.staleness.on_proved(now, since);
    }
}

#[cfg(test)]
mod tests {
    use super::LocalReads;
    use crate::declaration::Declarations;
    use quorate_types::Time;
    use std::time::Duration;

    fn reads(more: &str) -> LocalReads {
        let text = format!("[[keyspace]]\nname = \"a\"\ndata = \"redis\"\n{more}");
        LocalReads::new(Declarations::parse(&text).unwrap().get("a").unwrap())
    }

    #[test]
    fn staleness_counts_from_the_request_for_a_proof() {
        let at = Time::from_millis;
        let mut bounded = reads("level = \"sequential\"\nmax_staleness = '100ms'\n");
        assert!(!bounded.are_allowed(at(1), None) && bounded.need_proof(at(1), None));
        bounded.request_proof(at(1));
        assert!(!bounded.need_proof(at(51), None), "one is on its way");
        assert!(bounded.need_proof(at(52), None), "it may be lost");
        bounded.on_proved(at(80), at(1));
        assert!(bounded.are_allowed(at(100), None) && !bounded.are_allowed(at(101), None));
        bounded.request_proof(at(90));
        bounded.on_proved(at(95), at(90));
        bounded.on_proved(at(96), at(1));
        assert!(
            bounded.are_allowed(at(189), None)
                && !bounded.need_proof(at(140), None)
                && bounded.need_proof(at(141), None)
        );
    }

    #[test]
    fn without_a_bound_any_staleness_is_allowed() {
        let any_age = reads("level = \"sequential\"\n");
        assert!(
            any_age.are_allowed(Time(9), None) && any_age.need_proof(Time(9), None),
            "operators want to know"
        );
        let linearizable = reads("level = \"linearizable\"\n");
        assert!(
            !linearizable.are_allowed(Time(9), None) && !linearizable.need_proof(Time(9), None)
        );
    }

    #[test]
    fn a_read_can_request_another_bound() {
        let at = Time::from_millis;
        let ms = |ms| Some(Duration::from_millis(ms));
        let check = |more: &str, requested, expect_until: u64| {
            let mut reads = reads(more);
            assert!(
                !reads.are_allowed(at(1), requested) && reads.need_proof(at(1), requested),
                "{more}"
            );
            reads.on_proved(at(1), at(0));
            assert!(reads.are_allowed(at(expect_until - 1), requested), "{more}");
            assert!(!reads.are_allowed(at(expect_until), requested), "{more}");
        };
        check("level = \"linearizable\"\n", ms(100), 100);
        check("level = \"sequential\"\n", ms(100), 100);
        check("level = \"sequential\"\nmax_staleness = '50ms'\n", ms(100), 50);
        check("level = \"sequential\"\nmax_staleness = '200ms'\n", ms(100), 100);
        let mut linearizable = reads("level = \"linearizable\"\n");
        linearizable.on_proved(at(1), at(1));
        assert!(!linearizable.are_allowed(at(1), None) && !linearizable.are_allowed(at(1), ms(0)));
    }
}
