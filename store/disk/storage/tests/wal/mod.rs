//! Tests of the write-ahead log with a failing disk, silent corruption, and golden files.

mod crash;
mod damage;
mod golden;
mod retention;
mod script;
