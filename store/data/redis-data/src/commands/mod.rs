//! The implementation of the commands by type. Each function checks errors in Redis' order, because
//! this decides which error a client gets. It changes data only after all checks.

pub(crate) mod algebra;
mod bit_field;
pub(crate) mod bits;
pub(crate) mod cache;
pub(crate) mod compare;
pub(crate) mod draw;
pub(crate) mod dump;
pub(crate) mod expiry;
pub(crate) mod geo;
pub(crate) mod hash;
pub(crate) mod hash_expiry;
pub(crate) mod hyper_log_log;
pub(crate) mod key;
pub(crate) mod lcs;
pub(crate) mod leaderboard;
pub(crate) mod list;
pub(crate) mod object;
pub(crate) mod pop;
pub(crate) mod scan;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod sorted_set;
pub(crate) mod stream;
pub(crate) mod string;
pub(crate) mod string_edit;
pub(crate) mod throttle;
