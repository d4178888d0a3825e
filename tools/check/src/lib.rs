//! Checks whether histories satisfy consistency models.
//!
//! A history is what clients of a system observed: which operations they called, when, and with
//! what results. This crate reads histories in the usual formats. For each consistency model it
//! decides whether an execution of the model could have produced the history.
//!
//! Each module uses only the modules above it in this table:
//!
//! | module | contents |
//! |---|---|
//! | [`history`] | operations, their values and their order; how to build and record histories |
//! | [`limits`] | limits for the time and memory of a decision |
//! | [`level`] | the consistency models, and which model implies which |
//! | [`verdict`] | the results (holds, violated, unknown) and their proofs |
//! | [`format`](mod@format) | reading and writing history files |
//! | [`model`] | sequential specifications: register, queue, lock, … |
//! | [`linear`] | linearizability |
//! | [`order`] | sequential consistency, causal consistency, PRAM, session guarantees |
//! | [`txn`] | transactions: anomalies and isolation levels |
//! | [`workload`] | checks of single invariants: bank, counter, set |
//! | [`subject`] | detects the model that fits a history |
//! | [`explain`] | finds, describes and draws the smallest part of a history that shows a violation; verifies proofs independently |
//! | [`judge`] | runs all checks for a history and finds the strongest level that holds |
//!
//! **Invariant:** every `Holds` or `Violated` has a proof. A check that reaches its time or memory
//! limit returns `Unknown`.
//!
//! **Invariant:** this crate reads no clocks, files or environment variables, and starts no
//! threads. The caller provides time, memory and parallelism ([`limits::Budget`],
//! [`limits::Runner`]).

#![forbid(unsafe_code)]

pub mod explain;
pub mod format;
pub mod history;
mod index;
pub mod judge;
pub mod level;
pub mod limits;
pub mod linear;
pub mod model;
pub mod order;
mod sort;
pub mod subject;
pub mod txn;
pub mod verdict;
pub mod workload;
