//! Executes requests on the tables, within their budgets.

pub(crate) mod auth_apply;
pub(crate) mod compact;
pub(crate) mod compare;
pub(crate) mod copy;
pub mod envelope;
pub(crate) mod fence;
pub(crate) mod lease_apply;
pub(crate) mod measure;
pub(crate) mod meter;
pub(crate) mod range;
pub(crate) mod session;
pub(crate) mod txn;
pub(crate) mod txn_apply;
