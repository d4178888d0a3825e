//! Clusters of failure detectors in virtual time.

mod beside_foca;
mod claims;
mod world;
