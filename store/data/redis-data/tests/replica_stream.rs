//! A dataset that executes the commands of a [`ReplicaStream`] has the keys of the one that has
//! applied the effects. So do a real Valkey and a real Redis.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::transfer::Pass;
use quorate_redis_data::{Command, Dataset, Effect, LocalExport, Outcome, ReplicaStream, UnixMs};
use quorate_redis_oracle::{Connection, Server, Step, sequence};
use quorate_resp::{Protocol, Reply, RequestLimits, RequestParser};
use quorate_testkit::seeds;
use quorate_types::Rng;

const DATABASES: u16 = 2;

struct Chain {
    leader: Dataset,
    follower: Dataset,
    stream: ReplicaStream,
    replica: Dataset,
    /// Gets the commands instead of `replica`, which then only holds a copy of its keys.
    server: Option<Connection>,
    ahead_ms: i64,
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
}

fn send(server: &mut Connection, request: &[Bytes]) -> Reply {
    let reply = server.send_request(request);
    assert!(!reply.is_error(), "{request:?}: {reply:?}");
    reply
}

impl Chain {
    fn new(server: Option<&Server>) -> Chain {
        let mut server = server.map(|server| server.connect(Protocol::Resp2));
        if let Some(server) = &mut server {
            send(server, &words("FLUSHALL"));
            send(server, &words("FUNCTION FLUSH"));
        }
        let [leader, follower, replica] = [(); 3].map(|()| Dataset::new(DATABASES));
        Chain { leader, follower, stream: ReplicaStream::new(7), replica, server, ahead_ms: 0 }
    }

    fn evaluate(&mut self, arguments: Vec<Bytes>, now: UnixMs, seed: u64) {
        if let Ok(command) = Command::parse(arguments, 0) {
            let effects = self.leader.evaluate(now, seed, &command).effects;
            self.follow(&effects);
        }
    }

    fn follow(&mut self, effects: &[Effect]) {
        for effect in effects {
            self.stream.apply(&mut self.follower, effect, self.ahead_ms);
        }
    }

    /// Nothing expires in a replica, so its commands run in 1970.
    fn replicate(&mut self) {
        self.stream.send_stale(&self.follower);
        let mut parser = RequestParser::new(RequestLimits::default());
        parser.feed(&self.stream.take_transaction());

        let mut database = None;
        while let Some(request) = parser.next_request().unwrap() {
            match &request[0][..] {
                b"MULTI" | b"EXEC" => {}
                _ if self.server.is_some() => _ = send(self.server.as_mut().unwrap(), &request),
                b"SELECT" => database = str::from_utf8(&request[1]).unwrap().parse().ok(),
                b"FUNCTION" => self.execute(request, 0),
                _ => self.execute(request, database.expect("each transaction selects a database")),
            }
        }
    }

    fn execute(&mut self, request: Vec<Bytes>, database: u16) {
        let command = Command::parse(request, database).unwrap();
        self.replica.begin_entry();
        let outcome = self.replica.evaluate(UnixMs(0), 0, &command).outcome;
        assert!(!matches!(outcome, Outcome::Reply(Reply::Error(_))), "{command:?}: {outcome:?}");
    }

    fn copy_keys_of(&mut self, server: &mut Connection) {
        self.replica = Dataset::new(DATABASES);
        for database in 0..DATABASES {
            send(server, &words(&format!("SELECT {database}")));
            let Reply::Array(keys) = send(server, &words("KEYS *")) else { panic!("no keys") };
            for key in keys {
                let Reply::Bulk(key) = key else { panic!("{key:?} is no key") };
                let [Reply::Bulk(value), Reply::Integer(at_ms)] = ["DUMP", "PEXPIRETIME"]
                    .map(|command| send(server, &[command.into(), key.clone()]))
                else {
                    panic!("{key:?} is gone")
                };
                let at_ms = at_ms.max(0).to_string().into();
                self.execute(vec!["RESTORE".into(), key, at_ms, value, "ABSTTL".into()], database);
            }
        }
    }

    fn compare(&mut self, context: &dyn std::fmt::Debug) {
        self.replicate();
        if let Some(mut server) = self.server.take() {
            self.copy_keys_of(&mut server);
            self.server = Some(server);
        } else {
            assert_eq!(self.replica.library_codes(), self.leader.library_codes());
        }
        assert!(self.replica.sizes().eq(self.leader.sizes()), "{context:?}");

        let mut expected = self.leader.clone();
        expected.set_wall_clock_ahead(self.ahead_ms);
        let mut export = LocalExport::begin(&mut expected);
        while let Some(page) = export.read(&mut expected, Pass::CopyChecked).unwrap() {
            for check in page.checks.iter().filter(|check| check.database < DATABASES) {
                assert!(self.replica.passes(check), "{check:?} after {context:?}");
            }
        }
    }
}

/// The times are so late that nothing expires in a real server.
fn run(seed: u64, server: Option<&Server>) {
    let mut chain = Chain::new(server);
    let mut rng = Rng::new(seed);
    let mut now = UnixMs(4_000_000_000_000 - 1_000_000);

    for step in sequence(seed) {
        now.0 += rng.below(100_000) as i64;
        let commands = match step.clone() {
            Step::One(arguments) => vec![arguments],
            Step::Together(commands) => commands,
        };
        for arguments in commands {
            chain.evaluate(arguments, now, rng.next_u64());
        }

        if rng.chance(1, 5) {
            let due = chain.leader.due(now, 2);
            due.iter().for_each(|effect| _ = chain.leader.apply(effect));
            chain.follow(&due);
        }
        if rng.chance(1, 20) {
            chain.stream.send_stale(&chain.follower);
            chain.ahead_ms = rng.below(60_000) as i64;
            chain.stream.renew_deadlines(&chain.follower, chain.ahead_ms);
        }
        chain.compare(&(seed, step));
    }
}

#[test]
fn a_replica_equals_the_dataset() {
    seeds(300).for_each(|seed| run(seed, None));
    run_rare_commands(None);
}

#[test]
#[ignore = "slow"]
fn valkey_and_redis_equal_the_dataset() {
    for server in [Server::valkey(), Server::reference(&[])].iter().flatten() {
        seeds(50).for_each(|seed| run(seed, Some(server)));
        run_rare_commands(Some(server));
    }
}

/// Random sequences rarely or never have these commands.
fn run_rare_commands(server: Option<&Server>) {
    let many: Vec<String> = (0..3_000).map(|number| number.to_string()).collect();
    let many = many.join(" ");
    let lines = format!(
        "SADD set {many}, SREM set 1 2, ZADD scores {many}, ZREMRANGEBYRANK scores 5 1400, \
         RPUSH list a b a c a, LREM list -2 a, LINSERT list AFTER b a, LINSERT list AFTER c d, \
         HSETEX hash PXAT 4000000000000 FIELDS 2 a 1 b 2, HINCRBY hash a 1, HSET hash b 3, \
         XGROUP CREATE events workers $ MKSTREAM, XADD events 1-1 a b, XADD events 2-1 a b, \
         XREADGROUP GROUP workers ann STREAMS events >, XDEL events 1-1, \
         XREADGROUP GROUP workers ann STREAMS events 0, XSETID events 9-9, \
         LB.CREATE board, LB.ADD board 5 ann, RENAME board other, \
         SET quorate:position 1, COPY list list DB 1, MOVE set 1, FLUSHDB"
    );

    let mut chain = Chain::new(server);
    for line in lines.split(", ") {
        chain.evaluate(words(line), UnixMs(1_000), 0);
        chain.compare(&&line[..line.len().min(60)]);
    }

    // Each first command makes its key stale, and the others are in the same transaction.
    for lines in [
        "XGROUP CREATE a g $ MKSTREAM, XADD a 1-1 x y, COPY a b DB 1, RENAME a c, RPUSH a 1",
        "XSETID c 5-5, MOVE c 1, SET c 1",
        "XGROUP CREATE d g $ MKSTREAM, RENAME c d, APPEND d 2",
        "XGROUP CREATE e g $ MKSTREAM, DEL e",
    ] {
        lines.split(", ").for_each(|line| chain.evaluate(words(line), UnixMs(1_000), 0));
        chain.compare(&lines);
    }
}

#[test]
fn a_transaction_has_a_whole_value_at_most_once() {
    let mut chain = Chain::new(None);
    let value = "x".repeat(100_000);
    chain.evaluate(words(&format!("XADD s0 1-1 field {value}")), UnixMs(0), 0);
    chain.replicate();

    for number in 0..50 {
        chain.evaluate(words(&format!("XSETID s{number} 2-{number}")), UnixMs(0), 0);
        chain.evaluate(words(&format!("RENAME s{number} s{}", number + 1)), UnixMs(0), 0);
    }
    chain.stream.send_stale(&chain.follower);

    assert!(chain.stream.clone().take_transaction().len() < 2 * value.len());
    chain.compare(&"the renames");
}
