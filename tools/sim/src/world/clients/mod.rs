//! The requests of clients, on their way to the nodes and back.

pub(crate) mod backup;
pub(crate) mod bulk_load;
pub(crate) mod caches;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod probes;
pub(crate) mod requests;
pub(crate) mod routers;
