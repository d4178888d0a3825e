//! Searches for short requests that need much more memory or work than their budget allows.
//!
//! The requests come from the table of commands, so a new command is included. The budget is scaled
//! down, and the data with it. The search counts allocated bytes and the stored elements that a
//! request reads, never time.

mod requests;

use crate::server::Server;
use bytes::Bytes;
use quorate_crdt::{MergedData, UPDATE_LEN_MAX_BYTES, update_len_bytes};
use quorate_redis_data::{
    Command, Dataset, Evaluated, Group, Outcome, RequestLimit, Spec, Transaction, UnixMs, commands,
    elements_read,
};
use quorate_resp::{Protocol, Reply};
use quorate_testkit::sample;
use quorate_types::{Dot, NodeId, ReplicaId};
use requests::{Args, LIBRARY, SCRIPT, requests};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

const LIMIT: RequestLimit = RequestLimit { memory_bytes: 1 << 20, steps: 200_000 };
/// A list that grows allocates up to twice what it uses, and more while it moves.
const ALLOCATED_PER_USED: u64 = 3;
/// What a command may allocate and read without charging it.
const UNCHARGED: Cost = Cost { allocated_bytes: 96 << 10, reads: 300, steps: 0, removed_bytes: 0 };
/// The number of elements in a key with many, and the size of an element in a key with long ones.
const MANY: usize = 2_000;
const LONG_LEN_BYTES: usize = 128 << 10;
/// How many requests are tried for each command, and how often a transaction or a script repeats
/// one.
const TRIES: u64 = 80;
const REPEATS: usize = 200;
const NOW: UnixMs = UnixMs(1_800_000_000_000);
const KINDS: [&str; 8] = ["text", "hll", "list", "set", "hash", "zset", "stream", "board"];

#[derive(Clone, Copy, Debug)]
struct Cost {
    /// The most memory at one time.
    allocated_bytes: u64,
    reads: u64,
    /// The steps that the request has charged.
    steps: u64,
    /// The size of the data that it has removed. Removing is always allowed, and copies it at most
    /// once.
    removed_bytes: u64,
}

fn args(text: &str) -> Vec<Bytes> {
    text.split(' ').map(|arg| Bytes::from(arg.to_owned())).collect()
}

fn command(args: Vec<Bytes>) -> Command {
    Command::parse(args, 0).unwrap()
}

/// For each type, a key with many elements and one with long elements.
fn content() -> Vec<Command> {
    let mut all = vec![
        format!("set text:many {}", "1".repeat(4_000)),
        format!("setrange text:long {LONG_LEN_BYTES} x"),
    ];
    all.push(format!("set text:1 {}", "a".repeat(LONG_LEN_BYTES)));
    for (size, count, filler) in
        [("many", MANY, String::new()), ("long", 2, "a".repeat(LONG_LEN_BYTES))]
    {
        all.push(format!("lb.create board:{size} season 60 keep 1000"));
        all.push(format!("xgroup create stream:{size} g 0 mkstream"));
        let members: Vec<String> = (0..count).map(|number| format!("{filler}{number}")).collect();
        all.push(format!("pfadd hll:{size} {}", members.join(" ")));
        for (number, member) in members.iter().enumerate() {
            all.extend([
                format!("rpush list:{size} {member}"),
                format!("sadd set:{size} {member}"),
                format!("hset hash:{size} {number} {member}"),
                format!("zadd zset:{size} {} {member}", 3_377_699_720_527_872 + number),
                format!("lb.add board:{size} {number} {member}"),
                format!("xadd stream:{size} 1-{} 1 {member}", number + 1),
            ]);
            if number % 2 == 0 {
                all.push(format!(
                    "xreadgroup group g {filler}{} count 1 streams stream:{size} >",
                    number % 200
                ));
            }
        }
    }
    all.extend((0..MANY).map(|number| format!("set key:{number} 1")));
    let mut all: Vec<Command> = all.iter().map(|text| command(args(text))).collect();
    all.push(command(vec!["function".into(), "load".into(), LIBRARY.into()]));
    all
}

fn keys_of(kinds: &[&str]) -> Vec<Bytes> {
    kinds
        .iter()
        .flat_map(|kind| ["many", "many", "long"].map(|size| format!("{kind}:{size}").into()))
        .collect()
}

fn reply(evaluated: Evaluated) -> Reply {
    if let Outcome::Reply(reply) = evaluated.outcome { reply } else { Reply::Null }
}

/// Data, and the arguments for requests about it.
struct Search {
    dataset: Dataset,
    args: Args,
    /// The requests that exceed the budget.
    found: Vec<String>,
}

impl Search {
    fn new() -> Search {
        let mut dataset = Dataset::new(2);
        let mut run = |command: &Command| {
            let reply = reply(dataset.evaluate(NOW, 1, command));
            assert!(!reply.is_error(), "{}: {reply:?}", command.spec().name);
            if let Reply::Bulk(text) = reply { text } else { Bytes::new() }
        };
        content().iter().for_each(|command| drop(run(command)));
        let digest = run(&command(vec!["script".into(), "load".into(), SCRIPT.into()]));
        let dumps = keys_of(&KINDS[..7])
            .into_iter()
            .map(|key| run(&command(vec!["dump".into(), key])))
            .collect();
        let long = Bytes::from(vec![b'a'; 2 << 10]);
        let all_keys = [keys_of(&KINDS), vec!["missing".into(), long.clone()]].concat();
        dataset.set_request_limit(LIMIT);
        dataset.record();
        Search {
            dataset,
            args: Args { keys: (Vec::new(), all_keys), long, digest, dumps },
            found: Vec::new(),
        }
    }

    fn choose_keys(&mut self, spec: &Spec) {
        self.args.keys.0 = match spec.group {
            Group::String | Group::Bitmap => [keys_of(&["text"]), vec!["key:1".into()]].concat(),
            Group::HyperLogLog => keys_of(&["hll"]),
            Group::List => keys_of(&["list"]),
            Group::Set => keys_of(&["set"]),
            Group::Hash => keys_of(&["hash"]),
            Group::SortedSet | Group::Geo => keys_of(&["zset"]),
            Group::Stream => keys_of(&["stream"]),
            Group::Leaderboard => keys_of(&["board"]),
            _ => self.args.keys.1.clone(),
        };
    }

    /// The commands that the search tries, if they have the right number of arguments.
    fn commands(&mut self, spec: &Spec) -> Vec<Command> {
        self.choose_keys(spec);
        let mut all: Vec<_> = requests(spec.name, &self.args, TRIES).collect();
        all.sort();
        all.dedup();
        all.into_iter().filter_map(|args| Command::parse(args, 0).ok()).collect()
    }

    /// Measures a request, and undoes it.
    fn measure(&mut self, request: impl FnOnce(&mut Dataset) -> Evaluated) -> (Reply, Cost) {
        let dataset = &mut self.dataset;
        let savepoint = dataset.savepoint();
        let hash = dataset.state_hash();
        let len_bytes = dataset.memory_bytes();
        let reads = elements_read();
        let steps = dataset.steps();
        let mut evaluated = None;
        let allocated_bytes =
            allocation_counter::measure(|| evaluated = Some(request(dataset))).bytes_max;
        let removed_bytes = len_bytes.saturating_sub(dataset.memory_bytes());
        let cost = Cost {
            allocated_bytes,
            reads: elements_read() - reads,
            steps: dataset.steps() - steps,
            removed_bytes,
        };
        let reply = reply(evaluated.unwrap());
        if is_refusal(&reply) {
            assert_eq!(dataset.state_hash(), hash, "{reply:?}, but the data has changed");
        }
        dataset.retract(savepoint);
        (reply, cost)
    }

    /// Notes a request that has used more than `memory_bytes`, or has read more than it has
    /// charged.
    fn check(&mut self, how: &str, command: &Command, cost: Cost, memory_bytes: u64) {
        let own_bytes = command.arguments().iter().map(Bytes::len).sum::<usize>() as u64;
        let allowed_bytes = ALLOCATED_PER_USED * (memory_bytes + own_bytes + cost.removed_bytes);
        if cost.allocated_bytes > allowed_bytes + UNCHARGED.allocated_bytes
            || cost.reads > 2 * cost.steps + cost.removed_bytes + UNCHARGED.reads
        {
            self.found.push(format!("{how}: {}: {cost:?}", shown(command)));
        }
    }

    /// Tries each request alone. Returns the one with the highest cost that is not refused.
    fn alone(&mut self, spec: &Spec) -> Option<Command> {
        let mut costliest = None;
        for command in self.commands(spec) {
            let (reply, cost) = self.measure(|dataset| dataset.evaluate(NOW, 1, &command));
            // A step stands for 32 bytes.
            let charged_bytes = (32 * cost.steps).min(LIMIT.memory_bytes as u64);
            // A string that grows doubles its capacity now and then, and an interpreter has its own
            // limit.
            let is_other = matches!(spec.group, Group::String | Group::Bitmap | Group::Script);
            self.check(
                "alone",
                &command,
                cost,
                charged_bytes + u64::from(is_other) * LONG_LEN_BYTES as u64,
            );
            let own_steps =
                command.arguments().iter().map(|arg| 500 + arg.len() as u64).sum::<u64>();
            let own_steps = own_steps + cost.removed_bytes / 10;
            if cost.steps > LIMIT.steps + own_steps
                || !spec.may_be_costly() && cost.steps > 20 * own_steps
            {
                self.found.push(format!("too many steps: {}: {cost:?}", shown(&command)));
            }
            let rank = (cost.allocated_bytes / 32 + cost.reads + cost.steps)
                / command.arguments().len() as u64;
            if !reply.is_error() && costliest.as_ref().is_none_or(|(highest, _)| rank > *highest) {
                costliest = Some((rank, command));
            }
        }
        costliest.map(|(_, command)| command)
    }

    fn in_transaction(&mut self, command: &Command) {
        let transaction =
            Transaction { watched: Vec::new(), commands: vec![command.clone(); REPEATS] };
        let (_, cost) = self.measure(|dataset| dataset.evaluate_transaction(NOW, 1, &transaction));
        self.check("in MULTI", command, cost, LIMIT.memory_bytes as u64);
        if cost.steps > 2 * LIMIT.steps {
            self.found.push(format!("too many steps in MULTI: {}: {cost:?}", shown(command)));
        }
    }

    /// A script has its own limit for work, and frees the replies that it does not keep.
    fn in_script(&mut self, repeated: &Command) {
        let script = "for _ = 1, 20 do redis.pcall(unpack(ARGV)) collectgarbage() end";
        let script = command(
            [vec!["eval".into(), script.into(), "0".into()], repeated.arguments().to_vec()]
                .concat(),
        );
        let (_, cost) = self.measure(|dataset| dataset.evaluate(NOW, 1, &script));
        self.check("in a script", repeated, cost, LIMIT.memory_bytes as u64);
    }
}

fn is_refusal(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else { return false };
    text.starts_with(b"ERR nothing was done") || text.starts_with(b"TOOLARGE nothing was done")
}

fn shown(command: &Command) -> String {
    let arg = |arg: &Bytes| String::from_utf8_lossy(&arg[..arg.len().min(20)]).into_owned();
    let first: Vec<String> = command.arguments().iter().take(12).map(arg).collect();
    format!("{} ({} arguments)", first.join(" "), command.arguments().len())
}

#[test]
fn no_command_exceeds_its_budget_alone_in_a_transaction_or_in_a_script() {
    let mut search = Search::new();
    for spec in sample(commands()) {
        let Some(costliest) = search.alone(spec) else {
            search.found.push(format!(
                "no request for {} is valid: add values for its arguments",
                spec.name
            ));
            continue;
        };
        search.in_transaction(&costliest);
        search.in_script(&costliest);
    }
    assert!(search.found.is_empty(), "{}", search.found.join("\n"));
}

#[test]
fn no_command_exceeds_its_budget_without_a_leader() {
    let mut search = Search::new();
    let accepts = |command: &Command| {
        quorate_crdt::refusal(command, quorate_crdt::Terms::of("causal")).is_none()
    };
    let dot = |sequence| Dot { replica: ReplicaId { node: NodeId(1), incarnation: 1 }, sequence };
    let mut data = MergedData::new(2, "causal");
    let tables = quorate_table::MemoryTables::new();
    data.evaluate(
        &tables,
        dot(1),
        NOW.0,
        1,
        &Vec::from_iter(content().into_iter().filter(accepts)),
    )
    .unwrap();
    data.set_request_limit(LIMIT);
    for spec in sample(commands()) {
        let all = search.commands(spec).into_iter().filter(accepts);
        // The test before has covered the cost of a single read.
        let Some(command) = all.max_by_key(|command| match spec.is_read() {
            true => data.dataset().read(NOW, 1, command).memory_bytes(),
            false => update_len_bytes(command),
        }) else {
            continue;
        };
        let repeats = if spec.is_read() { REPEATS } else { 2 };
        let mut copy = None;
        let commands = vec![command.clone(); repeats];
        let data = if spec.is_read() { &mut data } else { copy.insert(data.clone()) };
        let len_bytes = data.dataset().memory_bytes();
        let update_bytes = repeats * update_len_bytes(&command);
        assert!(update_bytes < UPDATE_LEN_MAX_BYTES || spec.is_read());
        let allocated = allocation_counter::measure(|| {
            if data.transaction_refusal(NOW.0, 1, &commands).is_none() {
                data.evaluate(&tables, dot(2), NOW.0, 1, &commands).unwrap();
            }
        });
        // An element needs several times as much for merging as for reading.
        let removed_bytes = 8 * len_bytes.saturating_sub(data.dataset().memory_bytes());
        let cost = Cost { allocated_bytes: allocated.bytes_max, removed_bytes, ..UNCHARGED };
        let charged_bytes = LIMIT.memory_bytes + if spec.is_read() { 0 } else { update_bytes };
        search.check("without a leader", &command, cost, charged_bytes as u64);
    }
    assert!(search.found.is_empty(), "{}", search.found.join("\n"));
}

/// These loop over the bytes of strings, which the search does not count.
#[test]
fn work_on_long_strings_is_charged() {
    let mut search = Search::new();
    for text in [
        "bitcount text:long",
        "bitpos text:long 1",
        "bitop or new text:long text:long",
        "lcs text:many text:many",
        "pfcount hll:many",
        "dump text:long",
        "incrbyfloat new 1e4000",
        "sort list:long alpha",
        "lmove list:long list:long left right",
        "keys *1*2*3*4*x",
    ] {
        let transaction =
            Transaction { watched: Vec::new(), commands: vec![command(args(text)); REPEATS] };
        let (reply, _) =
            search.measure(|dataset| dataset.evaluate_transaction(NOW, 1, &transaction));
        assert!(is_refusal(&reply), "{text}");
    }
}

#[test]
fn no_command_of_the_server_has_a_much_longer_reply_than_request() {
    let server = Server::open();
    let mut args = Search::new().args;
    args.keys.0 = keys_of(&["text"]);
    let is_own = |name: &&str| {
        quorate_redis_data::find(name.split('|').next().unwrap().as_bytes()).is_none()
    };
    // These wait, or let other clients wait.
    for name in
        requests::names().filter(is_own).filter(|name| !["wait", "client|pause"].contains(name))
    {
        let longest = requests(name, &args, 16).max_by_key(Vec::len).unwrap();
        let last = longest.last().cloned().filter(|_| longest.len() > 100);
        let arguments = longest.into_iter().chain(last.into_iter().cycle().take(2_000));
        let mut request = Vec::new();
        Reply::Array(arguments.map(Reply::Bulk).collect()).write(Protocol::Resp2, &mut request);
        let mut stream = TcpStream::connect(server.address).unwrap();
        let mut reply = Vec::new();
        stream.write_all(&request).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        stream.read_to_end(&mut reply).unwrap();
        assert!(reply.len() <= 10 * request.len() + (512 << 10), "{name}: {} bytes", reply.len());
    }
}
