//! What a dataset does as one shard of several: requests of routers, and transactions across
//! shards.
//!
//! - Requests: `shard_request` defines them, and `request_codec` encodes them.
//! - Commands with keys in several shards: `in_shard`, `dry_run`, and `element_move` for `LMOVE`
//!   and similar commands.
//! - Two-phase commit: `prepare`. Its locks are in `databases::locks`.
//! - The steps of a [transfer](crate::transfer): `transfer_steps`.

pub(crate) mod dry_run;
pub(crate) mod element_move;
pub(crate) mod in_shard;
pub(crate) mod prepare;
pub(crate) mod request_codec;
pub(crate) mod shard_request;
pub(crate) mod transfer_steps;
