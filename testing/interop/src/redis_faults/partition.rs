//! `cargo xtask compat redis-partition`: Redis client libraries write to both sides of a partition.
//!
//! **Idea.** Three members run in network namespaces, and one of them is cut off from the others.
//! `redis-cli`, redis-py and ioredis each add elements to a set and increment a counter of a causal
//! keyspace, on every member. Afterwards, all members must return the same to each client, and
//! nothing that was acknowledged may be missing.

use super::MEMBERS;
use crate::cluster::empty_dir;
use crate::libraries::Libraries;
use crate::namespaces::{self, INSIDE};
use crate::network::{self, address};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use xtask::interop::EXIT_SKIPPED;
use xtask::{binary, packages};

const REDIS_PY: &str = "redis==8.2.1";
const IOREDIS: &str = "ioredis@6.2.0";
const KEYSPACES: &str =
    "[[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 2\n";
/// Elements that each client adds on each member.
const ELEMENTS: usize = 30;
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(30);
const AGREEMENT_POLL: Duration = Duration::from_millis(200);

/// Executes the commands on standard input, one per line, and prints each reply as JSON.
const PYTHON: &str = "
import json, sys, redis
client = redis.Redis(host=sys.argv[1], db=2, decode_responses=True)
for line in sys.stdin:
    command, *arguments = line.split()
    reply = getattr(client, command)(*arguments)
    print(json.dumps(list(reply) if isinstance(reply, (set, list)) else reply))
";
const JAVASCRIPT: &str = "
const { Redis } = require('ioredis');
const client = new Redis({ host: process.argv[1], db: 2 });
async function run() {
  for (const line of require('fs').readFileSync(0, 'utf8').trim().split('\\n')) {
    const [command, ...args] = line.split(' ');
    console.log(JSON.stringify(await client[command](...args)));
  }
  client.disconnect();
}
run().catch((error) => { console.error(error.message); process.exit(1); });
";

#[derive(Clone, Copy, Debug)]
enum Library {
    RedisCli,
    RedisPy,
    Ioredis,
}

/// Runs the test.
///
/// # Errors
/// If something is missing afterwards, or the test could not be run. Exits with [`EXIT_SKIPPED`] if
/// this machine does not support it.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let libraries = root.join("target/redis-clients");
    let quorate = match arguments {
        [inside, option, binary] if inside == INSIDE && option == "--binary" => {
            return test(root, &libraries, Path::new(binary));
        }
        [option, binary] if option == "--binary" => PathBuf::from(binary),
        [] => binary::build(root)?,
        _ => return Err("options: --binary FILE   test this binary (a new build)".to_owned()),
    };
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    install(&libraries)?;
    match namespaces::enter("redis-partition", &[OsString::from("--binary"), quorate.into()])? {
        0 => Ok(()),
        _ => Err("a client did not get what it should; see above".to_owned()),
    }
}

fn install(dir: &Path) -> Result<(), String> {
    packages::need(&["redis-tools"])?;
    Libraries::install(dir, &[REDIS_PY], &[IOREDIS]).map(drop)
}

fn python(libraries: &Path) -> PathBuf {
    libraries.join("environment/bin/python")
}

fn test(root: &Path, libraries: &Path, quorate: &Path) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(MEMBERS)?;
    let dir = root.join("target/redis-partition");
    empty_dir(&dir)?;
    let _nodes = super::start(quorate, &dir, KEYSPACES)?;

    let mut written = BTreeSet::new();
    write(libraries, "before", &mut written)?;
    network::partition(&[(0, 1), (0, 2), (1, 0), (2, 0)], MEMBERS)?;
    write(libraries, "during", &mut written)?;
    let sides = [0, 1].map(|at| Library::RedisCli.read(libraries, at));
    if sides[0] == sides[1] {
        return Err(format!("the members were not separated: both return {:?}", sides[0]));
    }
    network::partition(&[], MEMBERS)?;
    let (elements, visits) = agreement(libraries)?;
    if elements != written || visits != written.len() {
        let lost: Vec<_> = written.difference(&elements).collect();
        return Err(format!(
            "{} writes were acknowledged, the counter is {visits}, and these elements are missing: {lost:?}",
            written.len()
        ));
    }
    println!(
        "{visits} writes by three clients on both sides of a partition: all members return all of them"
    );
    Ok(())
}

/// Lets each client write on each member, and adds the elements to `written`.
fn write(libraries: &Path, phase: &str, written: &mut BTreeSet<String>) -> Result<(), String> {
    for library in Library::ALL {
        for at in 0..MEMBERS {
            let name = |number| format!("{phase}:{library:?}:n{}:{number}", at + 1);
            let elements: Vec<String> = (0..ELEMENTS).map(name).collect();
            let commands = elements
                .iter()
                .flat_map(|element| [format!("sadd cart {element}"), "incr visits".to_owned()]);
            let replies = library.execute(libraries, at, &commands.collect::<Vec<_>>())?;
            let is_done = |reply: &[Value]| reply[0] == 1 && reply[1].as_u64().is_some();
            if replies.len() != 2 * ELEMENTS || !replies.chunks(2).all(is_done) {
                return Err(format!(
                    "{library:?} got other replies from n{} {phase} the partition: {replies:?}",
                    at + 1
                ));
            }
            written.extend(elements);
        }
    }
    Ok(())
}

/// Waits until every client gets the same data from every member.
fn agreement(libraries: &Path) -> Result<(BTreeSet<String>, usize), String> {
    let begun = Instant::now();
    loop {
        // Starting nine programs can take longer than the members need.
        let is_last = begun.elapsed() > AGREEMENT_TIMEOUT;
        let reads =
            (0..MEMBERS).flat_map(|at| Library::ALL.map(|library| library.read(libraries, at)));
        let reads = reads.collect::<Result<Vec<_>, String>>()?;
        if reads.windows(2).all(|pair| pair[0] == pair[1]) {
            return Ok(reads.into_iter().next().unwrap_or_default());
        }
        if is_last {
            let sizes: Vec<_> =
                reads.iter().map(|(elements, visits)| (elements.len(), visits)).collect();
            return Err(format!("the members still return different data: {sizes:?}"));
        }
        thread::sleep(AGREEMENT_POLL);
    }
}

impl Library {
    const ALL: [Library; 3] = [Library::RedisCli, Library::RedisPy, Library::Ioredis];

    /// The elements and the counter on a member.
    fn read(self, libraries: &Path, at: usize) -> Result<(BTreeSet<String>, usize), String> {
        let replies =
            self.execute(libraries, at, &["smembers cart".to_owned(), "get visits".to_owned()])?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let elements = replies
            .first()
            .and_then(Value::as_array)
            .map(|all| all.iter().filter_map(text).collect());
        let visits = replies.get(1).and_then(Value::as_str).and_then(|number| number.parse().ok());
        elements.zip(visits).ok_or_else(|| format!("{self:?} read {replies:?} from n{}", at + 1))
    }

    /// Executes commands on a member in order, and returns their replies.
    fn execute(
        self,
        libraries: &Path,
        at: usize,
        commands: &[String],
    ) -> Result<Vec<Value>, String> {
        let host = address(at);
        let mut command = match self {
            Library::RedisCli => {
                let mut command = Command::new("redis-cli");
                command.args(["--json", "-n", "2", "-h", &host]);
                command
            }
            Library::RedisPy => {
                let mut command = Command::new(python(libraries));
                command.args(["-c", PYTHON, &host]);
                command
            }
            Library::Ioredis => {
                let mut command = Command::new("node");
                command.args(["-e", JAVASCRIPT, &host]).current_dir(libraries);
                command
            }
        };
        let failed = |source: std::io::Error| format!("{self:?}: {source}");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = command.spawn().map_err(failed)?;
        if let Some(mut input) = running.stdin.take() {
            input.write_all((commands.join("\n") + "\n").as_bytes()).map_err(failed)?;
        }
        let output = running.wait_with_output().map_err(failed)?;
        if !output.status.success() {
            return Err(format!(
                "{self:?} on n{}: {}",
                at + 1,
                String::from_utf8_lossy(&output.stderr).trim()
            ));
        }
        let replies = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        replies
            .collect::<Result<_, _>>()
            .map_err(|error| format!("{self:?} printed no JSON: {error}"))
    }
}
