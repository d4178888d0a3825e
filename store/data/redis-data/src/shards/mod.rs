//! What a dataset does as one shard of several: requests of routers, and transactions across
//! shards.

pub(crate) mod dry_run;
pub(crate) mod element_move;
pub(crate) mod in_shard;
pub(crate) mod prepare;
pub(crate) mod request_codec;
pub(crate) mod shard_request;
pub(crate) mod transfer_steps;
