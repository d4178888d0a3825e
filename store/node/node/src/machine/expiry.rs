//! Selects the leases that expire in one log entry.
//!
//! **Problem:** an expiry moves all values of a lease into the history, so it first needs as much
//! disk space as they have. A node that cannot apply an entry must stop. **Idea:** the leader
//! proposes only as many expiries as its disk has space for. **Invariant:** a lease may expire
//! late, and it delays no smaller one.

use crate::machine::input::MachineEffect;
use quorate_kv::{Command, View, deleted_len_bytes};
use quorate_table::TableError;
use quorate_types::{LeaseId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_EXPIRED_PER_ENTRY: usize = 1000;
/// One entry may use this fraction (1/n) of the spare disk space, because that does not reflect the
/// previous entry yet.
const SPARE_SHARE: u64 = 2;
/// A lease that is too large is measured again after this time.
const POSTPONED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Expiry {
    /// The leases that are too large, and when that was found.
    postponed: BTreeMap<LeaseId, Time>,
}

impl Expiry {
    /// The leases in `view` that are due at `log_time_ns`, as far as `spare_bytes` on the disk
    /// allow.
    pub(super) fn select(
        &mut self,
        now: Time,
        log_time_ns: u64,
        view: &View,
        spare_bytes: u64,
        out: &mut Vec<MachineEffect>,
    ) -> Result<Vec<(LeaseId, u64)>, TableError> {
        let limit_len_bytes = spare_bytes / SPARE_SHARE;
        if view.live_len_bytes() <= limit_len_bytes {
            self.postponed.clear();
            return Ok(view.due_leases(log_time_ns, MAX_EXPIRED_PER_ENTRY));
        }
        self.postponed.retain(|_, since| now.since(*since) < POSTPONED_FOR);
        let mut due = view.due_leases(log_time_ns, MAX_EXPIRED_PER_ENTRY + self.postponed.len());
        due.retain(|(id, _)| !self.postponed.contains_key(id));
        let mut selected = Vec::new();
        let mut left_len_bytes = limit_len_bytes;
        for (id, renewal) in due.into_iter().take(MAX_EXPIRED_PER_ENTRY) {
            match deleted_len_bytes(view, &Command::LeaseRevoke { id }, limit_len_bytes)? {
                Some(len_bytes) if len_bytes > left_len_bytes => break,
                Some(len_bytes) => {
                    left_len_bytes -= len_bytes;
                    selected.push((id, renewal));
                }
                None => {
                    self.postponed.insert(id, now);
                    out.push(MachineEffect::ExpiryPostponed { lease: id, limit_len_bytes });
                }
            }
        }
        Ok(selected)
    }
}

#[cfg(test)]
mod tests {
    use super::{Expiry, POSTPONED_FOR};
    use quorate_kv::{Command, Kv, PutRequest};
    use quorate_table::MemoryTables;
    use quorate_types::{LeaseId, Time};

    #[test]
    fn leases_expire_as_far_as_the_disk_has_space() {
        let mut kv = Kv::open(Box::new(MemoryTables::new())).unwrap();
        for (id, len_bytes) in [(1, 5_000), (2, 600), (3, 300), (4, 600)] {
            let key = id.to_string().into();
            let value = vec![0; len_bytes].into();
            let lease = Some(LeaseId(id));
            let put = Command::Put(PutRequest { key, value, lease, ..PutRequest::default() });
            for command in [Command::LeaseGrant { id: LeaseId(id), ttl_s: 5 }, put] {
                let (index, term) = kv.applied();
                kv.apply(index.next(), term, Some(&command.into())).unwrap().outcome.unwrap();
            }
        }
        let view = kv.commit().unwrap().view;
        let mut expiry = Expiry::default();
        let mut check = |now, spare_bytes, expect: &[i64], reports| {
            let mut out = Vec::new();
            let selected = expiry.select(now, u64::MAX, &view, spare_bytes, &mut out).unwrap();
            let selected: Vec<i64> = selected.iter().map(|(id, _)| id.0).collect();
            assert_eq!((&selected[..], out.len()), (expect, reports));
        };
        check(Time(0), 2_000, &[2, 3], 1);
        check(Time(1), 2_000, &[2, 3], 0);
        check(Time(0) + POSTPONED_FOR, 11_000, &[1], 0);
        check(Time(0) + POSTPONED_FOR, u64::MAX, &[1, 2, 3, 4], 0);
    }
}
