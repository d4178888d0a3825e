//! The state machine of linearizable keyspaces: the data model of etcd on ordered tables.
//!
//! A replicated log passes entries to [`Kv`]. They stage their changes in a batch, which later
//! entries see. [`Kv::commit`] publishes the batch atomically together with the applied index. It
//! returns an immutable [`View`] that any thread can read, and the [`Event`]s for watchers.
//!
//! Each write of a client creates a new revision of the whole store. One table contains the newest
//! pairs, so that a single scan can read them. A history contains the replaced values. With it, any
//! revision since the last compaction can be read, and a compaction deletes only the oldest rows of
//! the history.
//!
//! | module | content |
//! |---|---|
//! | `kv` | the state machine: start here to follow a write |
//! | `view` | committed states: start here to follow a read |
//! | `requests` | the types of requests, responses and events, their validation and encoding |
//! | `operations` | what each request does: puts, ranges, transactions, leases, compaction |
//! | `tables` | the stored rows and their indexes; `tables::row` describes all tables |
//! | `auth`, `rights` | users and roles; the checks of their permissions |
//! | [`watch`], `history` | the delivery of events to watchers; past events |
//! | `maintenance` | quotas, alarms, hashes and consistency checks |
//! | `import` | fills an empty store from a backup |
//!
//! **Invariant:** applying is deterministic and cannot fail after the checks of an entry. Replicas
//! that applied the same entries have the same rows, whatever their batches were. A rejected entry
//! changes only the applied index and the clock.

#![forbid(unsafe_code)]

mod auth;
pub mod bugs;
mod coverage_points;
mod history;
mod import;
#[cfg(test)]
mod injected_bugs;
mod keys;
mod kv;
mod maintenance;
mod operations;
mod requests;
mod rights;
mod tables;
mod view;
pub mod watch;

pub use auth::{Access, Auth, AuthCommand, By, PASSWORDS_MAX, Permission, ROOT, Role, Scope, User};
pub use maintenance::alarm_rule::ALARMS_MAX;
pub use operations::auth_apply::{ImportedAuth, ImportedUser};
pub use operations::envelope;
pub use requests::alarm::{Alarm, AlarmCommand, AlarmKind, RaisedBy};

pub use coverage_points::COVERAGE_POINTS;
pub use import::{Import, ImportError, ImportedLease, Record};
pub use kv::{Applied, Committed, Kv, KvOptions, OpenError};
pub use maintenance::hash::HistoryHash;
pub use maintenance::merge::MergeState;
pub use maintenance::quota::{Quota, deleted_len_bytes, growth_len_bytes};
pub use maintenance::verify::{Damage, VerifyError, verify};
pub use operations::envelope::{Envelope, SessionWrite};
pub use operations::meter::{
    Cost, ENTRY_LEN_MAX_BYTES, PAIR_LEN_BYTES, REPEATED_LEN_MAX_BYTES, REPEATED_STEPS_MAX,
    change_len_bytes,
};
pub use operations::session::{KEPT_LEN_MAX_BYTES, WINDOW as SESSION_WINDOW};
pub use requests::event::{Event, EventKind, History, HistoryError};
pub use requests::request::{
    Command, Compare, CompareResult, CompareTarget, Copied, DeleteRequest, KeyRange, KeyValue,
    LeaseStatus, MergeStep, Operation, OperationResponse, Outcome, PutRequest, RangeRequest,
    RangeResponse, Refusal, SortOrder, SortTarget, TxnRequest, TxnResponse,
};
pub use requests::validate::{
    KEY_LEN_MAX_BYTES, LEASE_TTL_MAX_S, OPERATIONS_MAX, has_at_most, is_read_only, validate,
    validate_range, validate_txn,
};
pub use rights::{KeySpan, Need, needs, txn_needs};
pub use tables::session_rows::SESSIONS_MAX;
pub use tables::state::ReadError;
pub use view::View;
