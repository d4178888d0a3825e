//! All tests of this crate are one program, so that it is linked once.

mod corpus;
mod formats;
mod formats_random;
mod generated;
mod linear;
mod linear_models;
mod order;
mod unique;
