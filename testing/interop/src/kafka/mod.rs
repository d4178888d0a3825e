//! `cargo xtask compat kafka`: scores go from a database through Kafka into a leaderboard, while
//! all programs on the way are killed.
//!
//! **Idea.** Some game servers write their scores to Kafka. Others write them into an outbox table,
//! and `quorate service relay` publishes them. `quorate service consume` adds all of them to a
//! leaderboard on three nodes. In turn, the relay, a broker, the consumer and a node are lost.
//! Kafka's clients use TLS and a login. Meanwhile, sagas call a service over two other topics.
//!
//! **Invariants.** In the end, each player has exactly the sum of their scores. All events of a
//! player are in the partition that a Java client would choose. Each saga has ended as its reply
//! says.

mod tansu;

use crate::cluster::empty_dir;
use crate::libraries::Libraries;
use crate::process::output;
use quorate_processes::{Launcher, Process, Supervisor, postgres_database};
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use quorate_types::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{File, write};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;
use xtask::{binary, packages};

/// It contains the brokers.
const LIBRARY: &str = "confluent-kafka==2.16.2";
const TOPIC: &str = "scores";
const LOGIN: [&str; 2] = ["game", "secret"];
const PLAYERS: usize = 50;
/// Each fault happens several times.
const ROUNDS: usize = 16;
/// How many scores the game servers write in a round: half of them into the database before the
/// fault, and half of them to Kafka after it.
const SCORES: usize = 1_000;
/// How many sagas start in a round, just before the fault.
const SAGAS: usize = 4;
/// After each half of the scores.
const PAUSE: Duration = Duration::from_millis(400);
/// How long a killed node stays down.
const DOWNTIME: Duration = Duration::from_secs(5);

/// Runs the test with the program given with `--binary`, or with one that it builds.
///
/// # Errors
/// The violated invariant, or what could not be prepared.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let with_tansu = arguments.first().is_some_and(|first| first == "--tansu");
    let binary = match &arguments[usize::from(with_tansu)..] {
        [] => binary::build(root)?,
        [option, binary] if option == "--binary" => binary.into(),
        _ => return Err("options: [--tansu] [--binary FILE]".to_owned()),
    };
    if with_tansu {
        return tansu::run(root, &binary);
    }
    let dir = root.join("target/kafka");
    let libraries = Libraries::install(&dir.join("libraries"), &[LIBRARY], &[])?;
    packages::need(&["postgresql"])?;
    let data = dir.join("data");
    empty_dir(&data)?;
    output(Command::new(&binary).args(["init", "127.0.0.1", "--dir"]).arg(data.join("tls")))?;
    let brokers = Brokers::start(root, &libraries, &data)?;
    let credentials = data.join("credentials.toml");
    let [user, password] = LOGIN;
    write(
        &credentials,
        format!(
            "['*']\nkeyspace = 'default'\ncacert = 'tls/ca.pem'\nuser = '{user}'\npassword = '{password}'"
        ),
    )
    .map_err(|error| error.to_string())?;
    let launcher = Launcher::new(&binary).without_logins().dir(data.join("nodes"));
    let cluster = launcher.flags(&["--saga-credentials", &credentials.to_string_lossy()]).start();
    let nodes = Supervisor::start(cluster, DOWNTIME);
    let database = postgres_database().ok_or("PostgreSQL is not installed")?;
    let mut pipeline = Pipeline { binary, data, database, brokers, nodes };
    pipeline.sql(&output(Command::new(&pipeline.binary).args([
        "service",
        "relay",
        "--print-sql",
    ]))?)?;
    pipeline.command(&["LB.CREATE", "weekly", "MERGE", "sum"]);
    pipeline.define_saga()?;
    pipeline.run_with_faults()?;
    pipeline.check_sagas()?;
    pipeline.finish_and_check()
}

/// The program with the brokers. It ends with its standard input.
struct Brokers {
    process: Child,
    responses: BufReader<ChildStdout>,
    addresses: String,
}

impl Brokers {
    fn start(root: &Path, libraries: &Libraries, data: &Path) -> Result<Brokers, String> {
        let failed = |error: std::io::Error| format!("cannot start the Kafka brokers: {error}");
        let log = File::create(data.join("brokers.log")).map_err(failed)?;
        let mut command = Command::new(libraries.python());
        command
            .arg(root.join("testing/interop/src/kafka/brokers.py"))
            .arg(data.join("tls"))
            .arg(TOPIC)
            .args(LOGIN);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut process = command.spawn().map_err(failed)?;
        let responses = BufReader::new(process.stdout.take().expect("it is a pipe"));
        let mut brokers = Brokers { process, responses, addresses: String::new() };
        brokers.addresses = brokers.response()?;
        Ok(brokers)
    }

    fn send_request(&mut self, command: &str) -> Result<String, String> {
        let input = self.process.stdin.as_mut().expect("it is a pipe");
        writeln!(input, "{command}")
            .map_err(|error| format!("the Kafka brokers have ended: {error}"))?;
        self.response()
    }

    fn response(&mut self) -> Result<String, String> {
        let mut line = String::new();
        match self.responses.read_line(&mut line) {
            Ok(1..) => Ok(line.trim().to_owned()),
            _ => Err("the Kafka brokers have ended: see target/kafka/data/brokers.log".to_owned()),
        }
    }
}

struct Pipeline {
    binary: PathBuf,
    /// Everything that is kept: the nodes' data, certificates and logs.
    data: PathBuf,
    /// The URL of the database.
    database: String,
    brokers: Brokers,
    nodes: Supervisor,
}

impl Pipeline {
    fn sql(&self, text: &str) -> Result<String, String> {
        output(Command::new("psql").args([
            &self.database,
            "-qAt",
            "-v",
            "ON_ERROR_STOP=1",
            "-c",
            text,
        ]))
    }

    /// Executes a Redis command on a node that is not killed last.
    fn command(&self, args: &[&'static str]) -> Reply {
        let address = self.nodes.cluster()[1].addresses.redis_socket();
        let args: Vec<Bytes> = args.iter().map(|arg| Bytes::from_static(arg.as_bytes())).collect();
        Connection::open(address, Protocol::Resp2).send_request(&args)
    }

    fn start(&self, name: &str, arguments: &[&str]) -> Process {
        let mut command = Command::new(&self.binary);
        command
            .args(["service", name])
            .arg("--cacert")
            .arg(self.data.join("tls/ca.pem"))
            .args(arguments);
        Process::start(&mut command, &self.data.join(format!("{name}.log")))
    }

    fn topic(&self) -> String {
        let [user, password] = LOGIN;
        format!("kafkas://{user}:{password}@{}/{TOPIC}?sasl=scram-sha-256", self.brokers.addresses)
    }

    fn relay(&self, more: &[&str]) -> Process {
        self.start("relay", &[&[&self.database, "--to", &self.topic()], more].concat())
    }

    fn consumer(&self, more: &[&str]) -> Process {
        let nodes: Vec<String> =
            self.nodes.cluster().iter().map(|node| node.addresses.redis.clone()).collect();
        let to = format!("redis://{}", nodes.join(","));
        // A relay that was killed publishes some events again.
        let command =
            ["LB.ADD", "weekly", "ONCE", "{header.id}", "{value.score}", "{value.player}"];
        let own = [&self.topic()[..], "--name", "ranks", "--to", &to];
        self.start("consume", &[&own, more, &["--"], &command].concat())
    }

    fn saga(&self, arguments: &[&str]) -> Result<String, String> {
        let connection = ["--endpoints", &self.nodes.cluster().endpoints()];
        output(Command::new(&self.binary).arg("saga").args(arguments).args(connection))
    }

    /// Its step waits for longer than the test, so no reply may be lost.
    fn define_saga(&self) -> Result<String, String> {
        let [call, replies] = ["charges", "payments"]
            .map(|topic| format!("kafkas://{}/{topic}?sasl=scram-sha-256", self.brokers.addresses));
        let definition = format!(
            "saga.name = 'order'\n[[step]]\nname = 'charge'\nkind = 'pivot'\ncall = '{call}'\nreplies = '{replies}'\n\
             reply_types = ['Paid']\nrefusals = ['Declined']\nwait_s = 3600"
        );
        let file = self.data.join("order.toml");
        write(&file, definition).map_err(|error| error.to_string())?;
        self.saga(&["definition", "apply", &file.to_string_lossy()])
    }

    fn start_saga(&self, amount: usize, more: &[&str]) -> Result<String, String> {
        let input = json!({ "amount": amount }).to_string();
        let id = amount.to_string();
        self.saga(&[&["start", "order", &input, "--id", &id], more].concat())
    }

    fn check_sagas(&self) -> Result<(), String> {
        for amount in 0..ROUNDS * SAGAS {
            // This only waits. It fails if the saga was undone.
            let _ = self.start_saga(amount, &["--wait", "60s"]);
            let text = self.saga(&["show", &amount.to_string(), "--json"])?;
            let saga: Value =
                serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
            let is_right = match amount % 2 {
                0 => {
                    saga["status"] == "completed"
                        && saga["steps"][0]["result"] == json!({ "Paid": amount })
                }
                _ => saga["status"] == "compensated",
            };
            if !is_right {
                return Err(format!("a saga has not ended as its reply says: {text}"));
            }
        }
        println!("{} sagas have ended as their replies say", ROUNDS * SAGAS);
        Ok(())
    }

    fn run_with_faults(&mut self) -> Result<(), String> {
        let mut relay = self.relay(&[]);
        let mut consumer = self.consumer(&[]);
        for round in 0..ROUNDS {
            let first = round * SCORES;
            let half = SCORES / 2;
            self.sql(&format!(
                "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
                 SELECT 'player', player, 'Scored', jsonb_build_object('player', player, 'score', score)
                 FROM generate_series({first}, {first} + {half} - 1) AS score, concat('p', score % {PLAYERS}) AS player"
            ))?;
            sleep(PAUSE);
            for amount in round * SAGAS..(round + 1) * SAGAS {
                // The first attempt can fail during an election.
                self.start_saga(amount, &[]).or_else(|_| self.start_saga(amount, &[]))?;
            }
            let fault = round % 4;
            let lost = round / 4 % 3 + 1;
            match fault {
                0 => {
                    drop(relay);
                    relay = self.relay(&[]);
                }
                1 => drop(self.brokers.send_request(&format!("down {lost}"))?),
                2 => {
                    drop(consumer);
                    consumer = self.consumer(&[]);
                }
                _ => {
                    self.nodes.cluster()[lost - 1].signal("KILL");
                    self.brokers.send_request(&format!("up {lost}"))?;
                }
            }
            println!("{} is lost", ["the relay", "a broker", "the consumer", "a node"][fault]);
            self.brokers.send_request(&format!("write {} {half} {PLAYERS}", first + half))?;
            sleep(PAUSE);
        }
        Ok(())
    }

    /// Waits until all scores have arrived, and compares them with those that were written.
    fn finish_and_check(mut self) -> Result<(), String> {
        // The consumer stops at the end of the topic, so it may start only when the relay has
        // published everything.
        if !self.relay(&["--until-empty"]).wait().success() {
            return Err("the relay has failed: see target/kafka/data/relay.log".to_owned());
        }
        if !self.consumer(&["--until-end"]).wait().success() {
            return Err("the consumer has failed: see target/kafka/data/consume.log".to_owned());
        }
        let total = ROUNDS * SCORES;
        let mut expect: BTreeMap<String, usize> = BTreeMap::new();
        (0..total)
            .for_each(|score| *expect.entry(format!("p{}", score % PLAYERS)).or_default() += score);
        let Reply::Array(replies) = self.command(&["ZRANGE", "weekly", "0", "-1", "WITHSCORES"])
        else {
            return Err("the leaderboard cannot be read".to_owned());
        };
        let text = |reply: &Reply| match reply {
            Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
            other => format!("{other:?}"),
        };
        let (pairs, _) = replies.as_chunks::<2>();
        let found: BTreeMap<_, _> =
            pairs.iter().map(|[player, score]| (text(player), text(score))).collect();
        let expect =
            expect.into_iter().map(|(player, score)| (player, score.to_string())).collect();
        if found != expect {
            return Err(format!(
                "the leaderboard has {found:?}, but the game servers wrote {expect:?}"
            ));
        }
        let read = self.brokers.send_request("read")?;
        let numbers: Vec<usize> =
            read.split(' ').filter_map(|number| number.parse().ok()).collect();
        let [messages, different, elsewhere] = numbers[..] else { return Err(read) };
        if different != total || elsewhere > 0 {
            return Err(format!(
                "the topic has {different} events of {total}, and {elsewhere} are in another partition than Java chooses"
            ));
        }
        println!(
            "{total} scores count once each. The topic has {} of them twice",
            messages - total
        );
        Ok(())
    }
}
