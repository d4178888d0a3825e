//! Clients that block on lists and sorted sets are served in the same order, and with the same
//! elements, as in Redis.

use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs, Waiting};
use quorate_redis_oracle::{Connection, Server};
use quorate_resp::{Protocol, Reply};
use quorate_types::Rng;

const CLIENTS: u64 = 4;
/// How often the test polls Redis for all clients to be blocked before it gives up.
const POLLS_MAX: u32 = 100_000;

const WAITS: [&str; 20] = [
    "BLPOP a 0",
    "BRPOP b a 0",
    "BLPOP c b 0",
    "BLMOVE a b LEFT RIGHT 0",
    "BLMOVE b c RIGHT LEFT 0",
    "BRPOPLPUSH c a 0",
    "BLMPOP 0 2 a b LEFT COUNT 2",
    "BLMPOP 0 1 c RIGHT",
    "BLMOVE a s LEFT LEFT 0",
    "BZPOPMIN a 0",
    "BZPOPMAX b a 0",
    "BZPOPMIN c b 0",
    "BZMPOP 0 2 a b MIN COUNT 2",
    "BZMPOP 0 1 c MAX",
    "XREAD BLOCK 0 STREAMS x $",
    "XREAD COUNT 1 BLOCK 0 STREAMS y x $ 1-1",
    "XREADGROUP GROUP g one BLOCK 0 STREAMS x >",
    "XREADGROUP GROUP g two BLOCK 0 COUNT 1 STREAMS x >",
    "XREADGROUP GROUP g one BLOCK 0 NOACK STREAMS x >",
    "XREADGROUP GROUP h one BLOCK 0 STREAMS x >",
];
const PUSHES: [&str; 21] = [
    "RPUSH a 1",
    "RPUSH b 1 2",
    "LPUSH c 1 2 3",
    "RPUSH a 1 2 3 4",
    "SADD a 1",
    "DEL a b c",
    "RENAME other b",
    "COPY other c",
    "ZADD a 1 x",
    "ZADD b 1 x 2 y 3 z",
    "ZADD c 1 x 2 y",
    "ZUNIONSTORE a 2 z s",
    "ZRANGESTORE b z 0 -1",
    "COPY z c",
    "XADD x 1-* field 1",
    "XADD x 1-* field 2",
    "XADD y 2-* field 3",
    "DEL x",
    "XGROUP DESTROY x h",
    "XGROUP CREATE x g $ MKSTREAM",
    "XGROUP CREATE x h 0 MKSTREAM",
];

fn args(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect()
}

fn command(line: &str) -> Command {
    Command::parse(args(line), 0).unwrap()
}

/// The reply that a client gets, as text.
fn sent(reply: &Reply) -> String {
    let mut out = Vec::new();
    reply.write(Protocol::Resp2, &mut out);
    String::from_utf8(out).unwrap()
}

/// How many clients wait in Redis.
fn blocked(control: &mut Connection) -> usize {
    let Reply::Bulk(text) = control.send_request(&args("INFO clients")) else {
        panic!("INFO returns a string")
    };
    let text = String::from_utf8(text.to_vec()).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("blocked_clients:")).unwrap();
    line.trim().parse().unwrap()
}

struct Scene {
    control: Connection,
    clients: Vec<Connection>,
    dataset: Dataset,
    waiting: Waiting,
    history: Vec<String>,
}

impl Scene {
    fn new(server: &Server) -> Scene {
        let mut control = server.connect(Protocol::Resp2);
        control.send_request(&args("FLUSHALL"));
        let clients = (0..CLIENTS).map(|_| server.connect(Protocol::Resp2)).collect();
        Scene {
            control,
            clients,
            dataset: Dataset::new(16),
            waiting: Waiting::new(CLIENTS as usize),
            history: Vec::new(),
        }
    }

    /// Runs a command on the control connection. The clients that it unblocks get the same reply on
    /// both sides.
    fn act(&mut self, line: &str) {
        self.history.push(line.to_owned());
        let theirs = self.control.send_request(&args(line));
        let evaluated = self.dataset.evaluate(UnixMs(0), 0, &command(line));
        let Outcome::Reply(ours) = &evaluated.outcome else { panic!("{line} waits") };
        assert_eq!(sent(&theirs), sent(ours), "{:?}", self.history);
        for served in self.waiting.serve(&mut self.dataset, UnixMs(0), 0, &evaluated.effects) {
            let Outcome::Reply(ours) = served.evaluated.outcome else {
                panic!("a served client has its reply")
            };
            let theirs = self.clients[served.client as usize].receive();
            assert_eq!(
                sent(&theirs),
                sent(&ours),
                "client {} after {:?}",
                served.client,
                self.history
            );
        }
        assert_eq!(blocked(&mut self.control), self.waiting.len(), "{:?}", self.history);
    }

    /// A client sends a command that may block.
    fn send_request(&mut self, client: u64, line: &str) {
        self.history.push(format!("{client}: {line}"));
        let connection = &mut self.clients[client as usize];
        connection.send(&[&args(line)]);
        let evaluated = self.dataset.evaluate(UnixMs(0), 0, &command(line));
        match evaluated.outcome {
            Outcome::Reply(ours) => {
                assert_eq!(sent(&connection.receive()), sent(&ours), "{:?}", self.history);
                assert!(
                    self.waiting
                        .serve(&mut self.dataset, UnixMs(0), 0, &evaluated.effects)
                        .iter()
                        .all(|served| {
                            let Outcome::Reply(ours) = &served.evaluated.outcome else {
                                return false;
                            };
                            sent(&self.clients[served.client as usize].receive()) == sent(ours)
                        })
                );
            }
            Outcome::WouldBlock { .. } => {
                assert!(self.waiting.wait(&self.dataset, client, command(line)));
                let all = self.waiting.len();
                let is_waiting = (0..POLLS_MAX).any(|_| blocked(&mut self.control) == all);
                assert!(is_waiting, "{:?}", self.history);
            }
        }
    }

    /// Serves all clients, so that the next scene begins without blocked ones.
    fn end(mut self) {
        for key in ["a", "b", "c"] {
            self.act(&format!("DEL {key}"));
            self.act(&format!("RPUSH {key} 1 2 3 4 5 6 7 8 9"));
            self.act(&format!("DEL {key}"));
            self.act(&format!("ZADD {key} 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i"));
        }
        self.act("DEL x");
        self.act("XADD x 99-0 field 4");
        assert!(self.waiting.is_empty(), "{:?}", self.history);
    }
}

pub fn check(server: &Server, seed: u64) {
    let mut rng = Rng::new(seed);
    let mut scene = Scene::new(server);
    scene.act("SADD s 1");
    scene.act("ZADD z 1 x 2 y");
    scene.act("XGROUP CREATE x g 0 MKSTREAM");
    let mut is_blocked = [false; CLIENTS as usize];
    for _ in 0..12 {
        if rng.chance(1, 2) {
            let client = rng.below(CLIENTS);
            let waits = scene.waiting.len();
            if !is_blocked[client as usize] || waits == 0 {
                scene.send_request(client, WAITS[rng.below(WAITS.len() as u64) as usize]);
                is_blocked[client as usize] = scene.waiting.len() > waits;
            }
        } else {
            let line = PUSHES[rng.below(PUSHES.len() as u64) as usize];
            if line.contains("other") {
                scene.act("DEL other");
                scene.act("RPUSH other x y");
            }
            if line.contains("STORE") {
                // Redis misses clients that wait for a sorted set if that replaces a value of
                // another type.
                scene.act(&format!("DEL {}", line.split(' ').nth(1).unwrap()));
            }
            scene.act(line);
            if scene.waiting.is_empty() {
                is_blocked = [false; CLIENTS as usize];
            }
        }
    }
    scene.end();
}
