//! Runs chaos experiments in the format of Chaos Toolkit.
//!
//! **Problem.** "It survives the loss of the cache" is a belief until somebody tries it, and trying
//! it by hand leaves faults behind. **Idea.** An experiment is a file: what must hold, what to
//! break, and how to repair it.
//! **Invariants.** The repair runs whenever something was broken. An experiment whose fault reached
//! nobody does not pass.

mod declaration;
mod effects;
mod probe;
mod provider;
mod run;
mod syntax;
mod templates;
mod tolerance;

pub use declaration::{Experiment, InvalidExperiment};
pub use probe::{Measurement, probe};
pub use run::{Journal, Run, Status, SteadyState, SteadyStates, run};
pub use syntax::SyntaxError;
pub use templates::TEMPLATES;
