//! Sagas: several services are called one after another, and in the end either all of it happened
//! or none.
//!
//! **Problem.** An order reserves goods, charges a card and confirms, in three services without a
//! common transaction. Each call can fail, or succeed without the caller hearing of it, and the
//! caller can crash in between. **Idea.** A [`Definition`] lists the calls, and how to undo them.
//! The [`Coordinator`] records each call before it makes it, so that any other node can continue
//! from the record. If a service refuses, the earlier steps are undone.
//!
//! **Invariants.**
//! - A step is called only after the record says that it was started.
//! - Nothing is undone before the outcome of every started step is known. Until then, the step is
//!   called again with the same idempotency key. Only a step with `attempts_max` is undone without
//!   its outcome.
//! - From the pivot on, a saga only goes forward, unless the pivot itself is refused.
//! - A change is saved only over the version of the record that it was made from. So a node that
//!   lost a saga to another one can change it no more.
//!
//! **Source.** Garcia-Molina and Salem, "Sagas", 1987. Pivots and retriable steps: Mehrotra et al.,
//! "The concurrency control problem in multidatabases", 1992.

#![forbid(unsafe_code)]

pub mod bugs;
mod choreography;
mod coordinator;
mod definition;
pub mod driver;
mod filter;
mod index;
mod json;
mod keys;
mod record;
mod response;
mod signal;
mod sizes;
mod step;
mod template;
mod timeline;
#[cfg(test)]
mod world;

pub use choreography::{Choreography, ChoreographyError, Instance, Missing, ObservedEvent};
pub use coordinator::{Coordinator, Effect, Input, Order, Refusal, ServiceCall, StoredDefinition};
pub use definition::{Definition, DefinitionError, Kind, Method, Seconds, Step, StepProblem};
pub use filter::{Filter, Group, Summary};
pub use json::Json;
pub use keys::{
    CHOREOGRAPHIES, DEFINITIONS, DRIVEN, DRIVERS, DUE, ENDED, INSTANCES, RUNNING, STORE,
    definition_key, driver_key, ended_key, is_valid_id, running_key,
};
pub use record::{Driver, Note, Origin, Saga, Status, Waiting};
pub use response::CallResult;
pub use signal::{NoSignal, Reply, Signal};
pub use step::{CannotCompensate, Operation, StepRecord, StepState};
pub use template::HeaderPart;
pub use timeline::Moment;
