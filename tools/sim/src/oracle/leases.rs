//! **Leases:** a lease lasts at least for its time to live after the last request to renew it, and
//! then expires (ADR 0005; Gray and Cheriton, "Leases: An Efficient Fault-Tolerant Mechanism for
//! Distributed File Cache Consistency").
//!
//! The lower limit in simulated time holds only without clock faults, and clocks may drift apart.
//! With any clock, this holds: only an expiry from the term of its own log entry ends a lease, and
//! only if the expiry includes the last renewal. The upper limit is checked at the end of the run.
//! Group time advances only while the group has a leader, so the check starts with the last leader.

use super::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_kv::{Command, Outcome, View};
use quorate_types::{LeaseId, LogIndex, Term, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum delay of an expiry while the group has a leader. A new leader does not count some of the
/// time, and a lost expiry is proposed again after a while.
const GRACE: Duration = Duration::from_secs(3);
/// Maximum rounding error of a lease.
const ROUNDING: Duration = Duration::from_micros(1);

struct Lease {
    ttl: Duration,
    /// When the last renewal, or the grant, was requested.
    since: Time,
    /// When the last renewal, or the grant, was first applied.
    applied_at: Time,
    renewal: u64,
}

/// An applied entry.
pub(super) struct Done<'a> {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) command: &'a Command,
    pub(super) outcome: Option<&'a Outcome>,
    /// When its client sent the request.
    pub(super) requested_at: Option<Time>,
}

pub(super) struct Leases {
    leases: BTreeMap<LeaseId, Lease>,
    clocks_are_true: bool,
    drift_ppm: u64,
}

impl Leases {
    /// The leases of `view` count as granted at the start of the run.
    pub(super) fn new(view: &View, clocks_are_true: bool, drift_ppm: u64) -> Self {
        let mut leases = BTreeMap::new();
        for (id, renewal) in view.due_leases(u64::MAX, usize::MAX) {
            if let Ok(Some(status)) = view.lease(id, false, 0) {
                let ttl = Duration::from_secs(status.granted_ttl_s.unsigned_abs());
                leases.insert(id, Lease { ttl, since: Time(0), applied_at: Time(0), renewal });
            }
        }
        Leases { leases, clocks_are_true, drift_ppm }
    }

    /// A node is the first to apply an entry. `view` is the state after it.
    pub(super) fn on_done(&mut self, now: Time, done: &Done<'_>, view: &View) -> Check {
        let since = done.requested_at.unwrap_or(now);
        match (done.command, done.outcome) {
            (_, Some(Outcome::LeaseGranted { id, ttl_s })) => {
                let ttl = Duration::from_secs(ttl_s.unsigned_abs());
                self.leases.insert(*id, Lease { ttl, since, applied_at: now, renewal: 0 });
            }
            (Command::LeaseRenew { ids }, Some(Outcome::LeaseRenewed { ttls_s })) => {
                for (id, ttl_s) in ids.iter().zip(ttls_s) {
                    self.on_renewed(now, *id, ttl_s.is_some(), since, done.index)?;
                }
            }
            (Command::LeaseRevoke { id }, Some(Outcome::LeaseRevoked)) => {
                self.leases.remove(id);
            }
            (Command::LeaseExpire { leases, term }, _) => {
                for (id, renewal) in leases {
                    let incarnations = !matches!(view.lease(*id, false, 0), Ok(None));
                    if !incarnations && let Some(lease) = self.leases.remove(id) {
                        self.check_end(now, *id, &lease, done, Term(*term), *renewal)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_renewed(
        &mut self,
        now: Time,
        id: LeaseId,
        incarnations: bool,
        since: Time,
        index: LogIndex,
    ) -> Check {
        match self.leases.get_mut(&id) {
            Some(lease) if incarnations => {
                lease.since = lease.since.max(since);
                lease.applied_at = now;
                lease.renewal += 1;
                Ok(())
            }
            None if !incarnations => Ok(()),
            known => {
                let description = format!(
                    "The renewal of lease {id} at log index {index} reports that it is {}, but it is {}.",
                    if incarnations { "alive" } else { "expired" },
                    if known.is_some() { "alive" } else { "expired" }
                );
                broken(Invariant::Leases, description)
            }
        }
    }

    fn check_end(
        &self,
        now: Time,
        id: LeaseId,
        lease: &Lease,
        done: &Done<'_>,
        proposed_in: Term,
        seen: u64,
    ) -> Check {
        let index = done.index;
        if proposed_in != done.term {
            let description = format!(
                "Lease {id} expires at log index {index} in term {}, but the expiry was proposed in term {proposed_in}.",
                done.term
            );
            return broken(Invariant::Leases, description);
        }
        if seen != lease.renewal {
            let description = format!(
                "Lease {id} expires at log index {index}. The expiry includes {seen} renewals, but there were {}.",
                lease.renewal
            );
            return broken(Invariant::Leases, description);
        }
        let age = now.since(lease.since);
        if self.clocks_are_true && age + self.slack(lease.ttl) < lease.ttl {
            let description = format!(
                "Lease {id} expires at log index {index}, {age:?} after it was last requested at {}, but its time to live is {:?}.",
                lease.since, lease.ttl
            );
            return broken(Invariant::Leases, description);
        }
        Ok(())
    }

    /// The maximum effect of clock drift and rounding on `ttl`.
    fn slack(&self, ttl: Duration) -> Duration {
        let ns = ttl.as_nanos().saturating_mul(u128::from(self.drift_ppm)) / 1_000_000;
        Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX)) + ROUNDING
    }

    /// Checks at the end of the run that no lease has outlived its time to live. One node has led
    /// since `led_since`.
    pub(super) fn check_ended(&self, now: Time, led_since: Time) -> Check {
        if !self.clocks_are_true {
            return Ok(());
        }
        for (id, lease) in &self.leases {
            let counted = now.since(lease.applied_at.max(led_since));
            let limit = lease.ttl.saturating_add(self.slack(lease.ttl) * 2).saturating_add(GRACE);
            if counted > limit {
                let description = format!(
                    "Lease {id} has a time to live of {:?} and was last renewed at {}, but still exists at {now}, after {counted:?} with the same leader.",
                    lease.ttl, lease.applied_at
                );
                return broken(Invariant::Leases, description);
            }
        }
        Ok(())
    }
}
