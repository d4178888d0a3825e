//! A leader that evaluates Redis commands, and a follower that applies their effects.

use quorate_redis_data::{
    Command, Dataset, Effect, Outcome, Supervisor, UnixMs, decode_effects, encode_effects,
};
use quorate_resp::{Protocol, Reply};
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_types::Bytes;
use quorate_types::codec::Reader;
use std::sync::Arc;

const DATABASES: u16 = 2;
/// Low enough that an endless script does not slow the fuzzer down.
const SCRIPT_STEPS_MAX: u64 = 100_000;
/// The time between two commands.
const PAUSE_MS: i64 = 300;

struct FewSteps;

impl Supervisor for FewSteps {
    fn steps_max(&self) -> u64 {
        SCRIPT_STEPS_MAX
    }

    fn may_continue(&self) -> bool {
        true
    }
}

pub(crate) struct Replicas {
    leader: Dataset,
    follower: Dataset,
    now: UnixMs,
}

impl Replicas {
    pub(crate) fn new() -> Replicas {
        let mut leader = Dataset::new(DATABASES);
        leader.set_supervisor(Some(Arc::new(FewSteps)));
        Replicas { leader, follower: Dataset::new(DATABASES), now: UnixMs(1_700_000_000_000) }
    }

    /// Executes a command. Returns its reply, unless it is invalid or would block.
    pub(crate) fn execute(&mut self, arguments: Vec<Bytes>) -> Option<Reply> {
        let command = Command::parse(arguments, 0).ok()?;
        self.now.0 += PAUSE_MS;
        let evaluated = self.leader.evaluate(self.now, self.now.0 as u64, &command);
        self.replicate(&evaluated.effects);
        let Outcome::Reply(reply) = evaluated.outcome else { return None };
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            reply.write(protocol, &mut Vec::new());
        }
        Some(reply)
    }

    /// Like `execute`, with borrowed arguments.
    pub(crate) fn call(&mut self, arguments: &[&[u8]]) -> Option<Reply> {
        self.execute(arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect())
    }

    fn replicate(&mut self, effects: &[Effect]) {
        let mut entry = Vec::new();
        encode_effects(effects, &mut entry);
        let effects =
            decode_effects(&mut Reader::new(entry.into())).expect("a follower can read the log");
        self.follower.apply_all(self.now, &effects);
    }

    /// Checks that both have the same data, also after a restart.
    pub(crate) fn check(mut self) {
        self.leader.check_invariants();
        assert_eq!(self.leader.state_hash(), self.follower.state_hash(), "the follower differs");
        let mut batch = Batch::default();
        let mut tables = MemoryTables::new();
        self.follower.stage(&mut batch, u64::MAX);
        tables.commit(batch).expect("memory does not fail");
        let loaded =
            Dataset::load(&tables, DATABASES).expect("a node can load what it has written");
        assert_eq!(
            self.leader.state_hash(),
            loaded.state_hash(),
            "the data differs after a restart"
        );
    }
}
