//! End to end: real `quorate` processes on real disks and sockets, ended by real signals.
//!
//! **Problem.** The cores are tested under every fault that the simulator can inject, but it cannot
//! find a wrong thread, file or socket. **Idea.** Start the binary as an operator would, kill
//! processes while clients work, and compare the clients' responses with what every node holds
//! afterwards.
//!
//! Each test takes seconds, and mostly waits. So they run at the same time, except those that
//! measure. Those that take more than about five seconds are marked as slow, and need
//! `-- --include-ignored`. `cargo test -p quorate-cli --test e2e -- --nocapture` shows what they
//! measured, and which tools are missing.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod advice;
mod applications;
mod caches;
mod check;
mod combinations;
mod command_line;
mod diagnosis;
mod etcdctl;
mod faults;
mod harness;
mod json_api;
mod keyspaces;
mod lab;
mod launcher;
mod logins;
mod maintenance;
#[path = "../../../base/tls/tests/pki/mod.rs"]
#[expect(dead_code, reason = "these tests give options on command lines, not as values")]
mod pki;
mod production;
mod redis_command;
mod serve;
mod sim;
mod symptoms;
mod teams;
mod tls;
mod transfers;
mod unix_sockets;
mod up;
