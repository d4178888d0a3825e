//! Idempotency keys: a request that is repeated takes effect once, and gets the first response
//! again.
//!
//! **Problem.** A client that got no response repeats its payment. The service must recognize it,
//! even if the first attempt is still running, or if it died halfway. Most implementations let an
//! attempt that stalled finish although another one has taken its place. **Idea.** Each attempt has
//! an epoch, the revision at which it began. It can save a response only if no later attempt has
//! begun.
//!
//! **Invariant.** For each key, at most one response is ever saved, and everybody who repeats the
//! request gets it.
//!
//! **Source.** The draft "The Idempotency-Key HTTP Header Field"
//! (draft-ietf-httpapi-idempotency-key-header).
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), quorate_idempotency::RecordStoreError> {
//! use quorate_idempotency::{Begun, Keys, Response, fingerprint};
//! use quorate_record_store::MemoryRecordStore;
//! use std::sync::Arc;
//!
//! let keys = Keys::new(Arc::new(MemoryRecordStore::default()));
//! let payment = fingerprint(&["POST", "/payments"], br#"{"amount": 30}"#);
//! let Begun::Run(attempt) = keys.begin("shop-7", "8e03978e", &payment).await? else { panic!("it is new") };
//! // Charge the card here.
//! keys.complete(&attempt, Response::text(201, "charged")).await?;
//! assert!(matches!(keys.begin("shop-7", "8e03978e", &payment).await?, Begun::Repeated(_)));
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

pub mod api;
pub mod bugs;
mod fingerprint;
mod group;
mod keys;
mod layer;
mod leases;
mod operation;
mod periods;
mod response;
#[cfg(test)]
mod simulation;

pub use fingerprint::fingerprint;
pub use keys::{Attempt, Begun, Completed, KEY_LEN_MAX_BYTES, Keys, Times};
pub use layer::{IdempotencyLayer, Idempotent, Problem, key_of, optional_key_of};
pub use leases::{LEASE_KEYS_MAX, Leases};
pub use operation::{Operation, is_refusal};
pub use quorate_record_store::RecordStoreError;
pub use response::{Response, is_kept};
