//! Clusters of failure detectors in virtual time.

mod beside_foca;
mod claims;
mod phi_threshold;
mod world;
