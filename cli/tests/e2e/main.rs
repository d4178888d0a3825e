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

mod backups;
mod caches;
mod check;
mod cluster;
mod combinations;
mod command_line;
mod consumers;
mod crashes;
mod diagnosis;
mod etcd_key;
mod etcdctl;
mod events;
mod experiments;
mod full_disk;
mod history;
mod imports;
mod jobs;
mod json_api;
mod keyspaces;
mod lab;
mod launcher;
mod load;
mod loads;
mod maintenance;
mod membership;
mod once;
mod orders;
mod pauses;
#[path = "../../../base/tls/tests/pki/mod.rs"]
#[expect(dead_code, reason = "these tests give options on command lines, not as values")]
mod pki;
mod process;
mod production;
mod proxy;
mod redis_command;
mod redis_files;
mod releases;
mod repair;
mod restored_sagas;
mod sagas;
mod serve;
mod services;
mod sim;
mod snapshots;
mod teams;
mod tls;
mod unix_sockets;
mod up;
mod web;
