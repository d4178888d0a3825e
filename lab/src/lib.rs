//! Clusters on one machine, for development and for learning: `quorate up`, the demos, and the
//! interactive lab with its tour.

#![forbid(unsafe_code)]

mod children;
pub mod demo;
mod interactive;
mod levels;
pub mod local_cluster;
mod node_log;
mod pace;
mod regions;
mod svg;
pub mod up;
