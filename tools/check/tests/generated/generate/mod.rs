//! Generates histories of correct systems and of systems with a known fault.
//!
//! **Problem.** Tests and benchmarks of a checker need histories with a known verdict. **Idea.** Simulated clients call
//! an object. Each operation takes effect atomically at one hidden point between its call and its return, so the
//! history is linearizable by construction. [`mutate`] then changes a result, and a [`Fault`] adds a few transactions
//! as a faulty system would execute them.
//!
//! **Invariant:** equal options result in equal histories. The objects here share no code with the models in
//! `quorate_check::model`.

mod collections;
mod mutate;
mod numbers;
mod object;
mod objects;
mod registers;
mod rng;
mod transactions;

pub use mutate::mutate;
pub use objects::{Objects, objects};
pub use rng::Rng;
pub use transactions::{Fault, Transactions, transactions};
