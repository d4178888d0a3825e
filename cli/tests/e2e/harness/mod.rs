//! Starts processes and clusters, and runs clients against them.

pub(crate) mod cluster;
pub(crate) mod etcd_key;
pub(crate) mod history;
pub(crate) mod load;
pub(crate) mod process;
pub(crate) mod redis;
pub(crate) mod s3;
pub(crate) mod web;
