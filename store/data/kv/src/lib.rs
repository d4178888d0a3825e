//! The state machine of linearizable keyspaces: the data model of etcd on ordered tables.
//!
//! A replicated log passes entries to [`Kv`]. They stage their changes in a batch, which later
//! entries see. [`Kv::commit`] publishes the batch atomically together with the applied index. It
//! returns an immutable [`View`] that any thread can read, and the [`Event`]s for watchers.
//!
//! Each write of a client creates a new revision of the whole store. One table contains the newest
//! pairs, so that a single scan can read them. A history contains the replaced values. With it, any
//! revision since the last compaction can be read, and a compaction deletes only the oldest rows of
//! the history. Module `row` describes all tables.
//!
//! **Invariant:** applying is deterministic and cannot fail after the checks of an entry. Replicas
//! that applied the same entries have the same rows, whatever their batches were. A rejected entry
//! changes only the applied index and the clock.

#![forbid(unsafe_code)]

mod alarm;
mod alarm_rows;
mod alarm_rule;
mod auth;
mod auth_apply;
mod auth_rows;
mod backup_settings;
pub mod bugs;
mod codec;
mod compact;
mod compare;
mod copy;
mod count;
mod count_cache;
mod count_tree;
mod coverage_points;
pub mod envelope;
mod event;
mod fence;
mod hash;
mod history;
mod import;
#[cfg(test)]
mod injected_bugs;
mod key_range;
mod keys;
mod kv;
mod lease;
mod lease_apply;
mod measure;
mod members;
mod merge;
mod meta;
mod meter;
mod old_revisions;
mod quota;
mod range;
mod request;
mod revision_floor;
mod revision_times;
mod rights;
mod row;
mod session;
mod session_rows;
mod staged_rows;
mod state;
mod store;
mod txn;
mod txn_apply;
mod validate;
mod verify;
mod view;
pub mod watch;

pub use alarm::{Alarm, AlarmCommand, AlarmKind, RaisedBy};
pub use alarm_rule::ALARMS_MAX;
pub use auth::{Access, Auth, AuthCommand, By, Permission, ROOT, Role, Scope, User};
pub use auth_apply::{ImportedAuth, ImportedUser};

pub use coverage_points::COVERAGE_POINTS;
pub use envelope::{Envelope, SessionWrite};
pub use event::{Event, EventKind, History, HistoryError};
pub use hash::HistoryHash;
pub use import::{Import, ImportError, ImportedLease, Record};
pub use kv::{Applied, Committed, Kv, KvOptions, OpenError};
pub use merge::MergeState;
pub use meter::{
    Cost, ENTRY_LEN_MAX_BYTES, PAIR_LEN_BYTES, REPEATED_LEN_MAX_BYTES, REPEATED_STEPS_MAX,
};
pub use quota::{Quota, deleted_len_bytes, growth_len_bytes};
pub use request::{
    Command, Compare, CompareResult, CompareTarget, Copied, DeleteRequest, KeyRange, KeyValue,
    LeaseStatus, MergeStep, Operation, OperationResponse, Outcome, PutRequest, RangeRequest,
    RangeResponse, Refusal, SortOrder, SortTarget, TxnRequest, TxnResponse,
};
pub use rights::{KeySpan, Need, needs, txn_needs};
pub use session::{KEPT_LEN_MAX_BYTES, WINDOW as SESSION_WINDOW};
pub use session_rows::SESSIONS_MAX;
pub use state::ReadError;
pub use validate::{
    KEY_LEN_MAX_BYTES, LEASE_TTL_MAX_S, OPERATIONS_MAX, has_at_most, is_read_only, validate,
    validate_range, validate_txn,
};
pub use verify::{Damage, VerifyError, verify};
pub use view::View;
