//! `cargo xtask bench redis-memory`: the memory of Redis data in Quorate and in Valkey, for each
//! type.
//!
//! Each data set gets a new server that syncs its writes. It is loaded in two halves. The bytes per
//! key are the growth of the resident memory during the second half, so that buffers of a fixed
//! size do not count.

use super::redis_servers::{Durability, RedisServers};
use super::session::{MIB, resident_bytes};
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use quorate_types::Bytes;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;
use xtask::conda;

const USAGE: &str =
    "usage: cargo xtask bench redis-memory [--binary FILE] [PART OF THE NAME OF A DATA SET]";
/// How long the servers are idle after loading, and after deleting.
const LOADED_IDLE: Duration = Duration::from_secs(20);
const DELETED_IDLE: Duration = Duration::from_secs(60);
const PIPELINE: usize = 1000;

/// Keys of one type and size.
struct DataSet {
    name: &'static str,
    keys: u64,
    command: &'static str,
    /// The arguments for each element. `#` stands for the eight digits of the key, and `@` for the
    /// element's number.
    element: &'static str,
    /// The elements of each key.
    count: usize,
}

const DATA_SETS: [DataSet; 8] = [
    DataSet {
        name: "string of 16 bytes",
        keys: 2_000_000,
        command: "SET",
        element: "abcdefgh#",
        count: 1,
    },
    DataSet {
        name: "the same with a time to live",
        keys: 2_000_000,
        command: "SET",
        element: "abcdefgh# PX 1#",
        count: 1,
    },
    DataSet {
        name: "hash of 10 fields",
        keys: 600_000,
        command: "HSET",
        element: "field@ v@#",
        count: 10,
    },
    DataSet { name: "list of 10", keys: 600_000, command: "RPUSH", element: "v@#", count: 10 },
    DataSet { name: "set of 10", keys: 600_000, command: "SADD", element: "v@#", count: 10 },
    DataSet {
        name: "sorted set of 10",
        keys: 600_000,
        command: "ZADD",
        element: "@ v@#",
        count: 10,
    },
    DataSet {
        name: "hash of 1,000 fields",
        keys: 4_000,
        command: "HSET",
        element: "field@ v@#",
        count: 1000,
    },
    DataSet { name: "list of 1,000", keys: 10_000, command: "RPUSH", element: "v@#", count: 1000 },
];

/// Prints a table.
///
/// # Errors
/// If a server could not be installed or started, or refused a command.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (quorate, filter) = match arguments[..] {
        ["--binary", file, ref rest @ ..] if rest.len() < 2 => (PathBuf::from(file), rest.first()),
        ref rest @ ([] | [_]) if !rest.iter().any(|arg| arg.starts_with('-')) => {
            (xtask::binary::build_optimized(root, "release")?, rest.first())
        }
        _ => return Err(USAGE.to_owned()),
    };
    let valkey = conda::install(root, conda::VALKEY)?.join("valkey-server");
    let dir = root.join("target/redis-memory");
    let mut all = Vec::new();
    for data in DATA_SETS.iter().filter(|data| filter.is_none_or(|part| data.name.contains(part))) {
        // Lists need a leader.
        for name in ["Valkey", "linearizable", "causal"]
            .into_iter()
            .filter(|name| (*name, data.command) != ("causal", "RPUSH"))
        {
            let dir = dir.join(all.len().to_string());
            let server = match name {
                "Valkey" => RedisServers::peer(&valkey, Durability::Disk, &dir),
                level => RedisServers::at_level(&quorate, level, &dir),
            };
            all.push((data, name, server?));
        }
    }
    // All servers wait together.
    let phase = |what: &str, idle, work: &dyn Fn(&DataSet, &RedisServers) -> Result<(), String>| {
        eprintln!("{what}");
        all.iter().try_for_each(|(data, _, server)| work(data, server))?;
        thread::sleep(idle);
        all.iter()
            .map(|(.., server)| Ok((resident_bytes(&server.pids())?, counted_bytes(server)?)))
            .collect::<Result<Vec<_>, String>>()
    };
    let empty = phase("starting", Duration::from_secs(2), &|_, _| Ok(()))?;
    let half = phase("loading the first half", LOADED_IDLE, &|data, server| {
        send(server, data, 0..data.keys / 2)
    })?;
    let full = phase("loading the second half", LOADED_IDLE, &|data, server| {
        send(server, data, data.keys / 2..data.keys)
    })?;
    let deleted = phase("deleting", DELETED_IDLE, &|data, server| {
        send(
            server,
            &DataSet { name: "", keys: 0, command: "DEL", element: "", count: 0 },
            0..data.keys,
        )
    })?;
    println!(
        "| data | server | bytes per key | times Valkey's | `used_memory_dataset` per key | MiB with all keys | MiB left after deleting |"
    );
    println!("|---|---|---:|---:|---:|---:|---:|");
    let mut valkey_bytes = 0.0;
    for (at, (DataSet { name: data, keys, .. }, name, _)) in all.iter().enumerate() {
        let [bytes, counted] =
            [full[at].0 - half[at].0, full[at].1 - half[at].1].map(|sum| sum / (keys / 2) as f64);
        let is_first = *name == "Valkey";
        valkey_bytes = if is_first { bytes } else { valkey_bytes };
        let [with_keys, left] =
            [full[at].0, deleted[at].0].map(|bytes| (bytes - empty[at].0) / MIB);
        let data = if is_first { data } else { "" };
        let ratio = bytes / valkey_bytes;
        println!(
            "| {data} | {name} | {bytes:.0} | {ratio:.2} | {counted:.0} | {with_keys:.0} | {left:.0} |"
        );
    }
    drop(all);
    crate::cluster::empty_dir(&dir)
}

/// `cargo xtask bench snapshot-memory`: prints the table of `snapshot_memory.py`.
///
/// # Errors
/// If a server could not be installed or started, or no control group can be created.
pub fn snapshots(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] if flag == "--binary" => (PathBuf::from(file), options),
        options => (xtask::binary::build_optimized(root, "release")?, options),
    };
    let dir = root.join("target/snapshot-memory");
    crate::cluster::empty_dir(&dir)?;

    let mut python = crate::launcher::python(root, "python3");
    python.arg(root.join("testing/interop/src/performance/snapshot_memory.py"));
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    python.arg(conda::install(root, conda::VALKEY)?);
    xtask::steps::run(python.args(options).current_dir(dir))
}

/// Sends the command for each of these keys.
fn send(server: &RedisServers, data: &DataSet, keys: Range<u64>) -> Result<(), String> {
    let DataSet { command, element, count, .. } = data;
    let elements = (0..*count).map(|at| element.replace('@', &at.to_string()));
    let template =
        [format!("{command} key:#")].into_iter().chain(elements).collect::<Vec<_>>().join(" ");
    let mut connection = Connection::open(server.addresses()[0], Protocol::Resp2);
    let step = (PIPELINE / count.max(&1)).max(1);
    for first in keys.clone().step_by(step) {
        let lines = (first..keys.end)
            .take(step)
            .map(|key| Bytes::from(template.replace('#', &format!("{key:08}"))));
        let words = |line: Bytes| {
            line.split(|byte| *byte == b' ').map(|word| line.slice_ref(word)).collect()
        };
        let commands: Vec<Vec<Bytes>> = lines.map(words).collect();
        connection.send(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>());
        if let Some(error) = commands.iter().map(|_| connection.receive()).find(Reply::is_error) {
            return Err(format!("{command} was refused: {error:?}"));
        }
    }
    Ok(())
}

/// The memory that the server counts for its data.
fn counted_bytes(server: &RedisServers) -> Result<f64, String> {
    let mut connection = Connection::open(server.addresses()[0], Protocol::Resp2);
    let reply = connection.send_request(&["INFO", "memory"].map(Bytes::from));
    let text =
        if let Reply::Bulk(text) = &reply { String::from_utf8_lossy(text) } else { "".into() };
    let found =
        text.lines().find_map(|line| line.strip_prefix("used_memory_dataset:")?.parse().ok());
    found.ok_or_else(|| format!("unexpected reply to INFO: {reply:?}"))
}
