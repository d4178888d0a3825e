//! Fuzz targets for everything that parses bytes from outside.
//!
//! **Problem.** libFuzzer needs a C++ compiler, but every test run should repeat the inputs that
//! have found a bug.
//! **Idea.** The targets are plain functions. `cargo xtask fuzz` links them with libFuzzer in
//! `runner/`, which is outside the workspace. The test of this crate calls them with their seeds,
//! and with the files in `found/`.
//!
//! A target panics if it finds a bug. If a format has checksums, the target computes them, because
//! a fuzzer cannot.

#![forbid(unsafe_code)]

mod bolt;
mod grpc;
mod log;
mod lua;
mod peer;
mod rdb;
mod replicas;
mod repository;
mod resp;
mod saga;

/// The stack that a target needs: as large as that of a thread of a node.
pub const STACK_LEN_BYTES: usize = 16 << 20;

/// A function that takes any bytes, with seeds and a dictionary for the fuzzer.
pub struct Target {
    pub name: &'static str,
    /// Panics if the input shows a bug.
    pub run: fn(&[u8]),
    /// Valid inputs to start with.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The dictionary: tokens that the fuzzer inserts.
    pub words: fn() -> Vec<String>,
}

pub const TARGETS: [Target; 8] = [
    Target { name: "resp", run: resp::run, seeds: resp::seeds, words: resp::words },
    Target { name: "lua", run: lua::run, seeds: lua::seeds, words: lua::words },
    Target { name: "grpc", run: grpc::run, seeds: grpc::seeds, words: grpc::words },
    Target { name: "rdb", run: rdb::run, seeds: rdb::seeds, words: Vec::new },
    Target { name: "bolt", run: bolt::run, seeds: bolt::seeds, words: bolt::words },
    Target { name: "peer", run: peer::run, seeds: peer::seeds, words: Vec::new },
    Target { name: "log", run: log::run, seeds: log::seeds, words: Vec::new },
    Target { name: "saga", run: saga::run, seeds: saga::seeds, words: saga::words },
];

#[cfg(test)]
mod tests {
    use super::{STACK_LEN_BYTES, TARGETS, repository};

    /// How many seeds of each target are run. This shows that the target still works.
    const SEEDS_MAX: usize = 20;

    #[test]
    fn inputs_that_have_found_a_bug_pass() {
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", target.name);
            let some = seeds.iter().step_by(seeds.len().div_ceil(SEEDS_MAX)).cloned();
            let found = repository::files("testing/fuzz/found", &format!("{}-", target.name));
            for input in some.chain(found) {
                let shown = input.escape_ascii().to_string();
                let thread = std::thread::Builder::new().stack_size(STACK_LEN_BYTES);
                let result = thread.spawn(move || (target.run)(&input)).unwrap().join();
                assert!(result.is_ok(), "{} fails with {shown:.2000}", target.name);
            }
        }
    }

    #[test]
    fn each_input_belongs_to_a_target() {
        let count = |prefix: &str| repository::files("testing/fuzz/found", prefix).len();
        assert_eq!(
            TARGETS.iter().map(|target| count(&format!("{}-", target.name))).sum::<usize>(),
            count("")
        );
    }

    #[test]
    fn xtask_knows_all_targets() {
        assert_eq!(TARGETS.map(|target| target.name), xtask::fuzz::TARGETS.map(|(name, _)| name));
    }
}
