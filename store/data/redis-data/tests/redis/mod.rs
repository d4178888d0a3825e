//! Sends the same commands to Redis 8.8 and to a dataset: the replies are the same, byte for byte.
//!
//! The server is installed from conda-forge. Sequences of commands are drawn from a seed. Each is
//! sent to Redis as one batch, over both versions of the protocol, and also evaluated on a dataset.
//! Every effect is encoded as in the log and applied to a second dataset, which must end up equal.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod dumped;
mod waiting;
mod wire;

use bytes::Bytes;
use quorate_redis_data::Group;
use quorate_redis_oracle::{Pair, Server, Step, sequence};
use quorate_resp::{Protocol, Reply};
use quorate_testkit::{assert_coverage, seeds};

/// Sequences per version of the protocol.
const SEQUENCES: u64 = 500;

/// Scenes of waiting clients.
const WAITING_SCENES: u64 = 150;

/// Sequences whose values are dumped.
const DUMPED: u64 = 100;

/// Inputs for the parser of requests.
const WIRE_INPUTS: u64 = 1_000;

fn server() -> Option<Server> {
    Server::reference(&[])
}

#[test]
fn replies_are_those_of_redis() {
    let Some(server) = server() else { return };
    let mut compared = 0;
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut connection = server.connect(protocol);
        for seed in seeds(SEQUENCES) {
            let steps = sequence(seed);
            compared += steps.len();
            if let Err(difference) = Pair::new(&mut connection, protocol).run(&steps) {
                panic!(
                    "seed {seed}, {protocol:?}: {difference}\nrerun: TEST_SEED={seed} \
                     cargo test -p quorate-redis-data --test all redis::"
                );
            }
        }
    }
    println!("compared {compared} replies");
}

/// The commands of a file, one per line.
fn steps(text: &str) -> Vec<Step> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with(['#', ' ']));
    lines.map(|line| Step::One(quorate_resp::split_inline(line.as_bytes()).unwrap())).collect()
}

fn check(server: &Server, name: &str, steps: &[Step]) {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut connection = server.connect(protocol);
        if let Err(difference) = Pair::new(&mut connection, protocol).run(steps) {
            panic!("{name}, {protocol:?}: {difference}");
        }
    }
}

/// Errors that random commands rarely or never cause.
#[test]
fn refusals_are_those_of_redis() {
    let Some(server) = server() else { return };
    check(&server, "refusals", &steps(include_str!("refusals.txt")));
}

/// Redis gives the same replies as the scenarios, for all that do not set the time. Blocking would
/// hold the connection.
#[test]
fn scenarios_are_those_of_redis() {
    let (Some(server), Some(valkey)) = (server(), Server::valkey()) else { return };
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios")).unwrap()
    {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        if !text.contains("\n@") {
            let waiting: Vec<&str> = text.split("\n").collect();
            let waits =
                |at: usize| waiting.get(at + 1).is_some_and(|line| line.starts_with("  waits"));
            let lines =
                waiting.iter().enumerate().filter(|(at, _)| !waits(*at)).map(|(_, line)| *line);
            let server = if path.ends_with("valkey.txt") { &valkey } else { &server };
            check(
                server,
                &path.display().to_string(),
                &steps(&lines.collect::<Vec<_>>().join("\n")),
            );
        }
    }
}

#[test]
fn waiting_clients_are_served_as_by_redis() {
    let Some(server) = server() else { return };
    for seed in seeds(WAITING_SCENES) {
        println!("seed {seed}");
        waiting::check(&server, seed);
    }
}

#[test]
fn requests_are_understood_as_by_redis() {
    let Some(server) = server() else { return };
    let compared = wire::check(&server, WIRE_INPUTS);
    assert_coverage!(compared > 200, "too few inputs end in an error: {compared}");
}

#[test]
fn dumped_values_are_those_of_redis() {
    let Some(server) = server() else { return };
    let compared = dumped::check(&server, DUMPED);
    assert_coverage!(compared > 100, "too few values are there: {compared}");
}

/// Checks with Redis' own `WATCH` what counts as a change of a watched key.
#[test]
fn transactions_are_stopped_as_by_redis() {
    let Some(server) = server() else { return };
    let mut watcher = server.connect(Protocol::Resp2);
    let mut other = server.connect(Protocol::Resp2);
    for case in include_str!("../watch.txt").lines().filter(|line| !line.starts_with('#')) {
        let [before, between, verdict] = case.split('|').collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let mut run = |lines: &str| {
            for line in lines.split(';').map(str::trim).filter(|line| !line.is_empty()) {
                other.send_request(&quorate_resp::split_inline(line.as_bytes()).unwrap());
            }
        };
        run("FLUSHALL");
        run(before);
        watcher.send_request(&[Bytes::from_static(b"WATCH"), Bytes::from_static(b"k")]);
        run(between);
        watcher.send_request(&[Bytes::from_static(b"MULTI")]);
        let is_done = watcher.send_request(&[Bytes::from_static(b"EXEC")]) != Reply::NullArray;
        let expect = verdict.rsplit("in Redis").next().unwrap().trim();
        assert_eq!(is_done, expect == "done", "{case}");
    }
}

/// The table of commands says what `COMMAND INFO` says, where Redis has the command.
#[test]
fn the_table_is_that_of_redis() {
    let (Some(redis), Some(valkey)) = (server(), Server::valkey()) else { return };
    for spec in quorate_redis_data::commands()
        .iter()
        .filter(|spec| !matches!(spec.group, Group::Leaderboard | Group::Limiter | Group::Cache))
    {
        let mut connection =
            if spec.name == "delifeq" { &valkey } else { &redis }.connect(Protocol::Resp2);
        let request = ["COMMAND", "INFO", spec.name].map(|arg| arg.as_bytes().to_vec().into());
        let Reply::Array(rows) = connection.send_request(&request) else { panic!("no reply") };
        let Reply::Array(row) = &rows[0] else { panic!("{} is unknown", spec.name) };
        let Reply::Array(flags) = &row[2] else { panic!("no flags") };
        let mut flags: Vec<String> = flags
            .iter()
            .map(|flag| match flag {
                Reply::Status(text) => String::from_utf8(text.to_vec()).unwrap(),
                other => panic!("{other:?} is no flag"),
            })
            .collect();
        flags.sort();
        let mut own: Vec<String> = spec.flag_names().map(str::to_owned).collect();
        own.sort();
        assert_eq!(own, flags, "{}", spec.name);
        let (first, last, step) = spec.key_range();
        let own = [spec.arity, first, last, step].map(|number| Reply::Integer(number.into()));
        // Redis keeps the keys of these in the rows of their subcommands.
        let compared =
            if ["memory", "object", "xgroup", "xinfo"].contains(&spec.name) { 1 } else { 4 };
        let theirs = [&row[1], &row[3], &row[4], &row[5]].map(Clone::clone);
        assert_eq!(own[..compared], theirs[..compared], "{}", spec.name);
    }
}
