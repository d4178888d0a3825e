//! `cargo xtask redis-speed`: runs `redis-benchmark` against Redis and against one durable node, and prints Markdown
//! tables.
//!
//! All servers are started with the same sorted set. Then they are measured in turn, never at the same time, because
//! the speed of a machine changes. There is Redis with data in memory only, which is its usual setup, and Redis with a
//! log that it writes to disk before it responds. By default, a Quorate node also writes to disk first; in one column,
//! the keyspace is declared with `durability = "memory"`.

use crate::cluster::{Cluster, Launcher, empty_dir};
use crate::compare::{self, median, readable_ratio};
use quorate_processes::free_address;
use quorate_redis_oracle::{Connection, Server};
use quorate_resp::{Protocol, Reply};
use quorate_types::{Bytes, Rng};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use xtask::packages;

const CONNECTIONS: &str = "50";
/// Commands that a connection sends before it waits for the responses, and the factor for the number of requests.
const PIPELINES: [(&str, usize); 2] = [("1", 1), ("16", 8)];
/// The measured commands. `__rand_int__` is replaced with a number below the number of members, with twelve digits.
const COMMANDS: [&str; 10] = [
    "ZADD board __rand_int__ m:__rand_int__",
    "ZINCRBY board 1 m:__rand_int__",
    "ZREVRANK board m:__rand_int__",
    "ZREVRANGE board 0 99 WITHSCORES",
    "SET key:__rand_int__ eight888",
    "GET key:__rand_int__",
    "INCR counter:__rand_int__",
    "HSET hash:__rand_int__ field eight888",
    "XADD stream MAXLEN ~ 100000 * field eight888",
    "EVAL LIMITER 1 limit:__rand_int__ 1000 60",
];
/// A rate limiter: the text of `LIMITER`.
const LIMITER: &str = "local count = redis.call('GET', KEYS[1]); \
    if count and tonumber(count) >= tonumber(ARGV[1]) then return 0 end; \
    if redis.call('INCR', KEYS[1]) == 1 then redis.call('EXPIRE', KEYS[1], ARGV[2]) end; \
    return 1";
/// Members in one loading command, and number of commands that are sent together.
const LOADED_TOGETHER: (u64, usize) = (1_000, 16);

const USAGE: &str = "options:
  --members N      size of the sorted set (1000000)
  --requests N     requests without a pipeline; eight times as many with one (200000)
  --rounds N       measurements of each command; the tables contain medians (1)
  --only TEXT,…    only commands that contain one of these texts
  --servers N,…    of redis, redis-always, quorate and quorate-memory (all)
  --binary FILE    use this binary instead of building one
  --baseline FILE  also measure this older binary";

/// The measured server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    RedisInMemory,
    RedisOnDisk,
    Baseline,
    Quorate,
    QuorateFromMemory,
}

/// The servers, with their names for `--servers` and in the table.
const SUBJECTS: [(Subject, &str, &str); 5] = [
    (Subject::RedisInMemory, "redis", "Redis, in memory only"),
    (Subject::RedisOnDisk, "redis-always", "Redis, `appendfsync always`"),
    (Subject::Baseline, "baseline", "Quorate before"),
    (Subject::Quorate, "quorate", "Quorate, one node"),
    (Subject::QuorateFromMemory, "quorate-memory", "the same, `durability = \"memory\"`"),
];

/// The declaration of the Redis keyspace for the last column.
const FROM_MEMORY: &str =
    "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\ndurability = \"memory\"\n";

struct Options {
    members: u64,
    requests: usize,
    rounds: usize,
    only: Vec<String>,
    servers: Vec<String>,
    binary: Option<PathBuf>,
    baseline: Option<PathBuf>,
}

impl Options {
    /// The measured commands with each pipeline, and the factor for the number of requests.
    fn rows(&self) -> Vec<Row> {
        let is_measured = |command: &&str| {
            self.only.is_empty() || self.only.iter().any(|text| command.contains(text.as_str()))
        };
        let all = |command| PIPELINES.iter().map(move |(pipeline, times)| (command, *pipeline, *times));
        COMMANDS.into_iter().filter(is_measured).flat_map(all).collect()
    }

    fn subjects(&self) -> impl Iterator<Item = (Subject, &'static str)> {
        let is_measured = |subject, name: &str| match subject {
            Subject::Baseline => self.baseline.is_some(),
            _ => self.servers.is_empty() || self.servers.iter().any(|server| server == name),
        };
        SUBJECTS
            .into_iter()
            .filter(move |(subject, name, _)| is_measured(*subject, name))
            .map(|(subject, _, title)| (subject, title))
    }
}

type Row = (&'static str, &'static str, usize);

/// A running server; it is stopped when this is dropped.
pub(crate) enum Running {
    Redis(Server),
    Quorate { _cluster: Cluster, address: SocketAddr, pid: u32 },
}

impl Running {
    pub(crate) fn start(subject: Subject, binary: &Path, dir: &Path) -> Result<Running, String> {
        empty_dir(dir)?;
        let dir_text = dir.display().to_string();
        let settings: &[&str] = match subject {
            Subject::RedisInMemory => &["--dir", &dir_text],
            Subject::RedisOnDisk => &["--appendonly", "yes", "--appendfsync", "always", "--dir", &dir_text],
            Subject::Baseline | Subject::Quorate | Subject::QuorateFromMemory => {
                let addresses = [free_address(), free_address()];
                let address = addresses[1].parse().map_err(|_| "a free address is none".to_owned())?;
                let mut arguments = vec!["--listen-redis".to_owned(), addresses[1].clone()];
                if subject == Subject::QuorateFromMemory {
                    let file = dir.join("keyspaces.toml");
                    std::fs::write(&file, FROM_MEMORY)
                        .map_err(|source| format!("{}: {source}", file.display()))?;
                    arguments.extend(["--config".to_owned(), file.display().to_string()]);
                }
                let cluster =
                    Cluster::start(&Launcher::new(binary.to_owned()), dir, &addresses[..1], &arguments);
                let pid = cluster.pids()[0];
                return Ok(Running::Quorate { _cluster: cluster, address, pid });
            }
        };
        let server =
            Server::start_with(settings).ok_or("the installed redis-server is not of version 7.0")?;
        Ok(Running::Redis(server))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        match self {
            Running::Redis(server) => server.address(),
            Running::Quorate { address, .. } => *address,
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        match self {
            Running::Redis(server) => server.pid(),
            Running::Quorate { pid, .. } => *pid,
        }
    }

    fn resident_mib(&self) -> Result<f64, String> {
        let memory = quorate_os::Process::with_id(self.pid()).memory();
        let memory = memory.map_err(|error| format!("cannot measure process {}: {error}", self.pid()))?;
        Ok(memory.resident_bytes as f64 / f64::from(1 << 20))
    }
}

/// A server with its results.
struct Column {
    subject: Subject,
    title: &'static str,
    server: Running,
    /// The cells of the first two rows.
    loading: [String; 2],
    /// All results of each other row.
    results: Vec<Vec<Measured>>,
}

/// Requests per second, and the latencies p50 and p99 in milliseconds.
type Measured = [f64; 3];

impl Column {
    fn start(
        subject: Subject,
        title: &'static str,
        options: &Options,
        binary: &Path,
        dir: &Path,
    ) -> Result<Column, String> {
        eprintln!("{title}: loading");
        let binary = options.baseline.as_deref().filter(|_| subject == Subject::Baseline).unwrap_or(binary);
        let server = Running::start(subject, binary, dir)?;
        let started = Instant::now();
        load(server.address(), options.members)?;
        let time = format!("{:.1} s", started.elapsed().as_secs_f64());
        let loading = [time, format!("{:.0} MiB", server.resident_mib()?)];
        let results = options.rows().iter().map(|_| Vec::new()).collect();
        Ok(Column { subject, title, server, loading, results })
    }

    /// The medians of a row.
    fn medians(&self, row: usize) -> Measured {
        let all = &self.results[row];
        [0, 1, 2].map(|at| median(&all.iter().map(|measured| measured[at]).collect::<Vec<_>>()))
    }
}

/// Runs the measurements, and prints the tables.
///
/// # Errors
/// If something could not be prepared, started or measured.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let options = parse(arguments)?;
    packages::need(&["redis-server", "redis-tools"])?;
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => compare::build(root)?,
    };
    let dir = root.join("target/redis-speed");
    let started = options.subjects().enumerate().map(|(at, (subject, title))| {
        Column::start(subject, title, &options, &binary, &dir.join(at.to_string()))
    });
    let mut columns = started.collect::<Result<Vec<_>, _>>()?;
    for round in 0..options.rounds {
        for (at, row) in options.rows().into_iter().enumerate() {
            columns.rotate_left(1);
            for column in &mut columns {
                let measured = benchmark(column.server.address(), &options, row)?;
                eprintln!(
                    "round {}: {} × {}, {}: {:.0}/s",
                    round + 1,
                    row.0,
                    row.1,
                    column.title,
                    measured[0]
                );
                column.results[at].push(measured);
            }
        }
    }
    columns.sort_by_key(|column| SUBJECTS.iter().position(|(subject, ..)| *subject == column.subject));
    println!("{}\n{}", figures(&options, &columns), ratios(&options, &columns));
    drop(columns);
    empty_dir(&dir)
}

/// The table of all results.
fn figures(options: &Options, columns: &[Column]) -> String {
    let line = |name: String, cell: &dyn Fn(&Column) -> String| {
        columns.iter().fold(name, |line, column| line + &format!(" {} |", cell(column))) + "\n"
    };
    let mut table = line("| | pipeline |".to_owned(), &|column| column.title.to_owned());
    table += &format!("|---|---:|{}\n", "---:|".repeat(columns.len()));
    table += &line("| load all members | |".to_owned(), &|column| column.loading[0].clone());
    table += &line("| memory then | |".to_owned(), &|column| column.loading[1].clone());
    for (at, (command, pipeline, _)) in options.rows().into_iter().enumerate() {
        table += &line(format!("| `{command}` | {pipeline} |"), &|column| {
            let [rate, half, most] = column.medians(at);
            format!("{rate:.0}/s ({half:.1}, {most:.1} ms)")
        });
    }
    table
}

/// Quorate's throughput, divided by that of Redis.
fn ratios(options: &Options, columns: &[Column]) -> String {
    let is_redis = |column: &&Column| matches!(column.subject, Subject::RedisInMemory | Subject::RedisOnDisk);
    let pairs: Vec<(&Column, &Column)> = columns
        .iter()
        .filter(is_redis)
        .flat_map(|redis| columns.iter().filter(|column| !is_redis(column)).map(move |own| (own, redis)))
        .collect();
    let titles: String =
        pairs.iter().map(|(own, redis)| format!(" {} / {} |", own.title, redis.title)).collect();
    let mut table = format!("| throughput | pipeline |{titles}\n|---|---:|{}\n", "---:|".repeat(pairs.len()));
    for (at, (command, pipeline, _)) in options.rows().into_iter().enumerate() {
        let ratio = |(own, redis): &(&Column, &Column)| {
            format!(" {} |", readable_ratio(own.medians(at)[0] / redis.medians(at)[0]))
        };
        table += &format!("| `{command}` | {pipeline} |{}\n", pairs.iter().map(ratio).collect::<String>());
    }
    table
}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options {
        members: 1_000_000,
        requests: 200_000,
        rounds: 1,
        only: Vec::new(),
        servers: Vec::new(),
        binary: None,
        baseline: None,
    };
    for pair in arguments.chunks(2) {
        let [name, value] = pair else { return Err(format!("{} needs a value\n{USAGE}", pair[0])) };
        let number = || match value.parse::<u64>() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(format!("{name} must be a number from 1")),
        };
        let texts = || value.split(',').map(str::to_owned).collect();
        match name.as_str() {
            "--members" => options.members = number()?,
            "--requests" => options.requests = number()? as usize,
            "--rounds" => options.rounds = number()? as usize,
            "--only" => options.only = texts(),
            "--servers" => options.servers = texts(),
            "--binary" => options.binary = Some(value.into()),
            "--baseline" => options.baseline = Some(value.into()),
            other => return Err(format!("unknown option {other:?}\n{USAGE}")),
        }
    }
    let is_unknown = |name: &&String| !SUBJECTS.iter().any(|(_, known, _)| known == name);
    if let Some(unknown) = options.servers.iter().find(is_unknown) {
        return Err(format!("there is no server {unknown:?}\n{USAGE}"));
    }
    if options.rows().is_empty() {
        return Err(format!("--only: no command contains {}", options.only.join(" or ")));
    }
    Ok(options)
}

/// Adds all members to the sorted set.
fn load(address: SocketAddr, members: u64) -> Result<(), String> {
    let (members_together, commands_together) = LOADED_TOGETHER;
    let mut connection = Connection::open(address, Protocol::Resp2);
    let mut rng = Rng::new(1);
    let mut requests = Vec::new();
    for first in (0..members).step_by(members_together as usize) {
        let mut request = vec![Bytes::from_static(b"ZADD"), Bytes::from_static(b"board")];
        for member in first..members.min(first + members_together) {
            request.extend([rng.below(members).to_string().into(), format!("m:{member:012}").into()]);
        }
        requests.push(request);
        if requests.len() == commands_together || first + members_together >= members {
            let sent: Vec<&[Bytes]> = requests.iter().map(Vec::as_slice).collect();
            connection.send(&sent);
            for _ in 0..requests.len() {
                if let Reply::Error(why) = connection.receive() {
                    return Err(format!("loading failed: {}", String::from_utf8_lossy(&why)));
                }
            }
            requests.clear();
        }
    }
    Ok(())
}

fn benchmark(
    address: SocketAddr,
    options: &Options,
    (command, pipeline, times): Row,
) -> Result<Measured, String> {
    let (port, requests) = (address.port().to_string(), (options.requests * times).to_string());
    let mut benchmark = Command::new("redis-benchmark");
    benchmark.args([
        "--csv",
        "-h",
        "127.0.0.1",
        "-p",
        &port,
        "-c",
        CONNECTIONS,
        "-P",
        pipeline,
        "-n",
        &requests,
    ]);
    let words = command.split(' ').map(|word| if word == "LIMITER" { LIMITER } else { word });
    benchmark.args(["-r", &options.members.to_string()]).args(words);
    let output = benchmark.output().map_err(|source| format!("cannot run redis-benchmark: {source}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    read(&text).ok_or_else(|| {
        format!("unexpected output of redis-benchmark: {text}{}", String::from_utf8_lossy(&output.stderr))
    })
}

/// Parses the output of `redis-benchmark --csv`: names in the first line, values in the second.
fn read(text: &str) -> Option<Measured> {
    let mut lines = text.lines().map(|line| line.trim_matches('"').split("\",\""));
    let (names, values) = (lines.next()?, lines.next()?);
    let columns: Vec<(&str, &str)> = names.zip(values).collect();
    let number = |name: &str| columns.iter().find(|(columns, _)| *columns == name)?.1.parse::<f64>().ok();
    Some([number("rps")?, number("p50_latency_ms")?, number("p99_latency_ms")?])
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_report_is_read() {
        let text = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
                    \"INCR a\",\"50000.00\",\"0.5\",\"0.1\",\"0.479\",\"0.9\",\"1.751\",\"2.0\"\n";
        assert_eq!(super::read(text), Some([50000.0, 0.479, 1.751]));
        assert_eq!(super::read("ERR"), None);
    }
}
