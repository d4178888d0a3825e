//! The requests of front ends and embedding programs.

pub(crate) mod activity;
pub(crate) mod catalog;
pub(crate) mod defragment;
pub(crate) mod jobs;
pub(crate) mod keyspace;
pub(crate) mod member_statuses;
pub(crate) mod quota;
pub(crate) mod redis;
pub(crate) mod watch_stream;
