//! Measures Quorate, Valkey and Redis with the same commands from `valkey-benchmark`: speed and
//! shards.

use super::redis_servers::{Durability, RedisServers};
use super::results::{CPU, P50, P99, QUORATE, RESIDENT, THROUGHPUT};
use super::session::{MIB, Session, cpu_us, limited, resident_bytes};
use crate::process::output;
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use quorate_types::{Bytes, Rng};
use std::net::SocketAddr;
use std::process::Command;
use std::thread;

pub const VALKEY: &str = "Valkey";
pub const ONE_SHARD: &str = "1 shard";
pub const PIPELINED_SET: &str = "`SET`, pipelined";
pub const PLAIN_SET: &str = "`SET`";
const PIPELINED_ZADD: &str = "`ZADD`, pipelined";
const SERVERS: [&str; 3] = [QUORATE, VALKEY, "Redis"];

// `valkey-benchmark` replaces `__rand_int__` with twelve digits, and each `__rand_1st__` with the
// same twelve digits.
const GET: &[&str] = &["GET", "key:__rand_int__"];
const SET: &[&str] = &["SET", "key:__rand_1st__", "text__rand_int__"];
const ZADD: &[&str] = &["ZADD", "board", "__rand_int__", "m:__rand_int__"];
const ZREVRANK: &[&str] = &["ZREVRANK", "board", "m:__rand_int__"];
const LIMITER: &str = "local count = redis.call('GET', KEYS[1]); \
    if count and tonumber(count) >= tonumber(ARGV[1]) then return 0 end; \
    if redis.call('INCR', KEYS[1]) == 1 then redis.call('EXPIRE', KEYS[1], ARGV[2]) end; \
    return 1";

/// One command that the benchmark repeats.
#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    command: &'static [&'static str],
    /// The connections to each server.
    connections: u32,
    /// The commands in a pipeline.
    pipeline: u32,
}

const LOADS: [Load; 9] = [
    Load { name: "`GET`", command: GET, connections: 50, pipeline: 1 },
    Load { name: "`GET`, pipelined", command: GET, connections: 50, pipeline: 16 },
    Load { name: "`SET`, 1 connection", command: SET, connections: 1, pipeline: 1 },
    Load { name: PLAIN_SET, command: SET, connections: 50, pipeline: 1 },
    Load { name: PIPELINED_SET, command: SET, connections: 50, pipeline: 16 },
    Load { name: "`ZREVRANK`, pipelined", command: ZREVRANK, connections: 50, pipeline: 16 },
    Load { name: "`ZADD`", command: ZADD, connections: 50, pipeline: 1 },
    Load { name: PIPELINED_ZADD, command: ZADD, connections: 50, pipeline: 16 },
    Load {
        name: "Lua script",
        command: &["EVAL", LIMITER, "1", "limit:__rand_int__", "1000", "60"],
        connections: 50,
        pipeline: 1,
    },
];
const SHARD_LOADS: [Load; 2] = [
    Load { name: PLAIN_SET, command: SET, connections: 16, pipeline: 1 },
    Load { name: PIPELINED_SET, command: SET, connections: 16, pipeline: 16 },
];
const MEMBERS_PER_COMMAND: u64 = 1000;

/// The commands that create a sorted set with random scores.
pub fn board(members: u64) -> Vec<Vec<Bytes>> {
    let mut rng = Rng::new(1);
    let command = |first: u64| {
        let mut command = vec![Bytes::from_static(b"ZADD"), Bytes::from_static(b"board")];
        for member in first..members.min(first + MEMBERS_PER_COMMAND) {
            command
                .extend([rng.below(members).to_string().into(), format!("m:{member:012}").into()]);
        }
        command
    };
    (0..members).step_by(MEMBERS_PER_COMMAND as usize).map(command).collect()
}

/// Measures one round.
///
/// # Errors
/// As [`Session::step`].
pub fn measure(session: &mut Session<'_>, board: &[Vec<Bytes>]) -> Result<(), String> {
    for (section, durability) in
        [("syncing", Durability::Disk), ("not-syncing", Durability::Memory)]
    {
        for name in session.in_turn(SERVERS) {
            session.step(&format!("Redis commands, {section}, {name}"), |session| {
                let server = start(session, name, durability)?;
                add_members(&server, board)?;
                add_keys(session, &server, SET, session.scale.redis_keys())?;
                for load in LOADS {
                    let values = benchmark(session, &server, load, session.scale.redis_requests)?;
                    session.record(section, load.name, name, &values);
                }
                Ok(())
            })?;
        }
    }

    for (shards, name) in session.in_turn([(1, ONE_SHARD), (16, "16 shards"), (128, "128 shards")])
    {
        session.step(name, |session| sharded(session, shards, name))?;
    }
    Ok(())
}

fn start(
    session: &Session<'_>,
    name: &str,
    durability: Durability,
) -> Result<RedisServers, String> {
    let programs = session.programs;
    let dir = session.data.join("speed");
    match name {
        QUORATE => RedisServers::quorate(&programs.binaries.quorate, durability, &dir),
        VALKEY => RedisServers::peer(&programs.valkey, durability, &dir),
        _ => RedisServers::peer(&programs.redis, durability, &dir),
    }
}

fn sharded(session: &mut Session<'_>, shards: u32, name: &str) -> Result<(), String> {
    let servers = RedisServers::sharded(&session.programs.binaries.quorate, shards, session.data)?;
    // This also waits until each shard has a leader.
    add_keys(session, &servers, SET, session.scale.redis_keys())?;
    for load in SHARD_LOADS {
        let [throughput, _, _, cpu] = benchmark(session, &servers, load, None)?;
        let resident = (RESIDENT, resident_bytes(&servers.pids())? / MIB);
        session.record("shards", load.name, name, &[throughput, cpu, resident]);
    }
    Ok(())
}

fn add_members(server: &RedisServers, board: &[Vec<Bytes>]) -> Result<(), String> {
    let mut connection = Connection::open(server.addresses()[0], Protocol::Resp2);
    for commands in board.chunks(16) {
        connection.send(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>());
        if let Some(error) = commands.iter().map(|_| connection.receive()).find(Reply::is_error) {
            return Err(format!("cannot load the sorted set: {error:?}"));
        }
    }
    Ok(())
}

/// Sends the command once for each key, and checks that the keys exist.
fn add_keys(
    session: &Session<'_>,
    servers: &RedisServers,
    command: &[&str],
    keys: u64,
) -> Result<(), String> {
    let address = servers.addresses()[0];
    let mut connection = Connection::open(address, Protocol::Resp2);
    let mut size = || match connection.send_request(&[Bytes::from_static(b"DBSIZE")]) {
        Reply::Integer(size) => Ok(size),
        other => Err(format!("unexpected reply to DBSIZE: {other:?}")),
    };
    let before = size()?;
    let mut generator = generator(session, address, 1, 1000, keys);
    output(generator.args(["--sequential", "-n", &keys.to_string()]).args(command))?;
    let added = size()? - before;
    if added == keys as i64 {
        Ok(())
    } else {
        Err(format!("{added} keys were added instead of {keys}"))
    }
}

/// Loads all servers at once, for a number of requests or else for a second. The latencies are
/// those of the first.
fn benchmark(
    session: &Session<'_>,
    servers: &RedisServers,
    load: Load,
    requests: Option<u64>,
) -> Result<[(&'static str, f64); 4], String> {
    let Load { command, connections, pipeline, .. } = load;
    let range =
        if command[1] == "board" { session.scale.items } else { session.scale.redis_keys() };
    let before_us = cpu_us(&servers.pids())?;
    let reports = thread::scope(|scope| {
        let run = |(seed, address): (usize, &SocketAddr)| {
            let mut generator = generator(session, *address, connections, pipeline, range);
            match requests {
                Some(requests) => generator.args(["-n", &requests.to_string()]),
                None => generator.args(["--duration", "1"]),
            };
            // With equal seeds, a `ZADD` would repeat the scores of the one before, and change
            // nothing.
            generator.args(["--seed", &(seed + 100 * pipeline as usize).to_string()]).args(command);
            scope.spawn(move || {
                let text = output(&mut generator)?;
                parse(&text).ok_or_else(|| format!("unexpected output of valkey-benchmark: {text}"))
            })
        };
        let running: Vec<_> = servers.addresses().iter().enumerate().map(run).collect();
        let reports = running
            .into_iter()
            .map(|thread| thread.join().expect("running a command does not panic"));
        reports.collect::<Result<Vec<_>, String>>()
    })?;
    let per_second: f64 = reports.iter().map(|report| report[0]).sum();
    let requests = requests.map_or(per_second, |requests| requests as f64 * reports.len() as f64);
    let cpu = (cpu_us(&servers.pids())? - before_us) / requests;
    Ok([(THROUGHPUT, per_second), (P50, reports[0][1]), (P99, reports[0][2]), (CPU, cpu)])
}

fn generator(
    session: &Session<'_>,
    address: SocketAddr,
    connections: u32,
    pipeline: u32,
    range: u64,
) -> Command {
    let mut command = limited(&session.programs.valkey_benchmark);
    command.args([
        "--csv",
        "-h",
        "127.0.0.1",
        "-p",
        &address.port().to_string(),
        "-r",
        &range.to_string(),
    ]);
    command.args(["-c", &connections.to_string(), "-P", &pipeline.to_string()]);
    command
}

/// Returns requests per second, p50 and p99 from CSV with names in the first line, and values in
/// the second.
fn parse(text: &str) -> Option<[f64; 3]> {
    let mut lines = text.lines().map(|line| line.trim_matches('"').split("\",\""));
    let columns: Vec<(&str, &str)> = lines.next()?.zip(lines.next()?).collect();
    let number =
        |name: &str| columns.iter().find(|(column, _)| *column == name)?.1.parse::<f64>().ok();
    Some([number("rps")?, number("p50_latency_ms")?, number("p99_latency_ms")?])
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_report_is_parsed() {
        let names = "\"test\",\"rps\",\"avg_latency_ms\",\"p50_latency_ms\",\"p99_latency_ms\"\n";
        let values = "\"INCR a\",\"50000.00\",\"0.5\",\"0.479\",\"1.751\"\n";
        assert_eq!(super::parse(&format!("{names}{values}")), Some([50000.0, 0.479, 1.751]));
        assert_eq!(super::parse(names), None);
    }
}
