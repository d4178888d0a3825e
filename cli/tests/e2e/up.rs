//! `quorate up` and related commands, as a first-time user runs them.

use crate::harness::process::{
    self, Process, free_address, run, start, survey, take_turn, wait_until,
};
use quorate_health::NodeStatus;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// The last line that `up` prints at startup.
const GREETED: &str = "Ctrl-C stops the cluster";
/// etcd's port.
const USUAL_ENDPOINT: &str = "127.0.0.1:2379";

/// Runs `quorate` with arguments that are separated by blanks, until it has ended.
fn quorate(arguments: &str) -> Output {
    run(&arguments.split(' ').collect::<Vec<_>>())
}

fn printed(arguments: &str) -> String {
    let output = quorate(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments} fails: {said}");
    String::from_utf8(output.stdout).unwrap()
}

/// The command must fail with one line that holds `reason`.
fn refused(arguments: &str, reason: &str) {
    let output = quorate(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{arguments}: {said}");
    assert!(said.contains(reason), "{arguments} says {said}");
    assert!(!said.contains("panicked"), "{said}");
}

/// The same where `dir` is the current directory.
fn printed_in(dir: &Path, arguments: &str) -> String {
    let output = process::quorate().current_dir(dir).args(arguments.split(' ')).output().unwrap();
    assert!(
        output.status.success(),
        "{arguments} fails: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Starts `quorate up` with more arguments, and returns the process and its greeting.
fn up(dir: &Path, arguments: &str) -> (Process, String) {
    let all: Vec<&str> = ["up"].into_iter().chain(arguments.split(' ')).collect();
    let mut process = start(&all, &dir.join("up.log"));
    let greeting = process.wait_for(GREETED);
    (process, greeting)
}

/// An address for `up`, whose nodes also take the next ports. These tests ask for at most five
/// nodes.
fn first_address() -> String {
    format!("127.0.0.1:{}", quorate_processes::free_ports(5).unwrap())
}

fn port(address: &str) -> &str {
    address.split_once(':').unwrap().1
}

#[test]
#[ignore = "slow"]
fn up_resumes_its_data_and_guards_it() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data").to_str().unwrap().to_owned();
    let endpoint = first_address();
    let arguments = format!("--port {} --data-dir {data}", port(&endpoint));
    let keyspaces = dir.path().join("orders.toml");
    std::fs::write(&keyspaces, "[[keyspace]]\nname = \"orders\"\nlevel = \"linearizable\"\n")
        .unwrap();
    let (process, greeting) =
        up(dir.path(), &format!("{arguments} --config {}", keyspaces.display()));
    assert!(greeting.starts_with("A cluster of 3 nodes is ready ("), "{greeting}");
    assert!(
        greeting.contains(&format!("http://{endpoint}")) && greeting.contains("  leader"),
        "{greeting}"
    );
    assert!(greeting.contains(&format!("data in {data}")), "{greeting}");
    printed(&format!("kv put greeting hello --endpoints {endpoint} --keyspace orders"));
    check_status(&endpoint);

    refused(
        &format!("up --port {} --data-dir {data}", port(&first_address())),
        "in use by another `quorate up`",
    );
    let beside = dir.path().join("beside");
    refused(
        &format!("up --port {} --data-dir {}", port(&endpoint), beside.display()),
        "is in use; choose another one with --port",
    );
    let redis = greeting.split_once("Redis clients ").unwrap().1.split(' ').next().unwrap();
    assert_eq!(redis_response(redis, "SELECT 1\r\nSET k v\r\n"), "+OK\r\n+OK\r\n+OK\r\n");
    assert!(process.terminate().success());
    refused(&format!("up {arguments} --nodes 5"), "contains a cluster of 3 nodes, not 5");
    let players = "[[keyspace]]\nname = \"players\"\nlevel = \"linearizable\"\ndata = \"redis\"\nselect = 1\n";
    let more = std::fs::read_to_string(&keyspaces).unwrap() + players;
    std::fs::write(&keyspaces, more).unwrap();
    refused(&format!("up {arguments} --config {}", keyspaces.display()), "would hide the keys");

    let (process, _) = up(dir.path(), &arguments);
    let found = printed(&format!("kv get greeting --endpoints {endpoint} --keyspace orders"));
    assert!(
        found.contains("hello"),
        "the second run has the first one's keyspaces and data: {found}"
    );
    check_backup(&endpoint, dir.path());
    assert!(process.terminate().success());
}

/// All keyspaces are saved, and a new cluster has their data again.
fn check_backup(endpoint: &str, dir: &Path) {
    let [client, peer, redis] = std::array::from_fn(|_| free_address());
    printed(&format!("kv put place here --endpoints {endpoint}"));
    let save = format!("snapshot save --all --json --endpoints {endpoint}");
    printed_in(dir, &format!("{save} older"));
    let saved = printed_in(dir, &format!("{save} backup --keep-last 1 --yes"));
    assert!(!dir.join("older").exists());
    let saved: Value = serde_json::from_str(&saved).unwrap();
    let names: Vec<&str> =
        saved.as_array().unwrap().iter().filter_map(|file| file["keyspace"].as_str()).collect();
    assert_eq!(names, ["default", "orders", "redis"]);
    let node = format!("--data-dir restored --cluster n1={peer} --cluster-token other");
    printed_in(dir, &format!("snapshot restore backup {node}"));
    let data = dir.join("restored");
    let node = node.replace("restored", data.to_str().unwrap());
    // On Kubernetes, a node must be able to join again if it loses its data, and a restored one has
    // the same options.
    let serve = format!(
        "serve {node} --cluster-state existing --join {peer} --listen-client {client} --listen-redis {redis}"
    );
    let mut process = start(&serve.split(' ').collect::<Vec<_>>(), &dir.join("restored.log"));
    process.wait_for("ready: ");
    assert!(
        printed(&format!("kv get greeting --endpoints {client} --keyspace orders"))
            .contains("hello")
    );
    assert!(printed(&format!("kv get place --endpoints {client}")).contains("here"));
    assert_eq!(redis_response(&redis, "SELECT 1\r\nGET k\r\n"), "+OK\r\n$1\r\nv\r\n+OK\r\n");
    let elsewhere = quorate(&format!("kv get greeting --endpoints {client}"));
    assert!(String::from_utf8_lossy(&elsewhere.stderr).contains("key 'greeting' does not exist"));
    let records_members = || survey(&client).statuses().any(|status| status.cluster_version > 0);
    wait_until("the node records its members, so that they can be changed", records_members);
    assert!(process.terminate().success());
}

fn check_status(endpoint: &str) {
    let survey = survey(endpoint);
    let nodes: Vec<&NodeStatus> =
        survey.endpoints.iter().filter_map(|endpoint| endpoint.status.as_ref()).collect();
    assert_eq!(nodes.len(), 3, "one endpoint leads to all nodes: {survey:#?}");
    let replicas = nodes.iter().filter_map(|node| node.keyspaces[0].shards[0].replica.as_ref());
    assert_eq!(replicas.filter(|replica| replica.is_leader()).count(), 1, "{survey:#?}");
    assert!(nodes.iter().all(|node| node.failure.is_none()), "{survey:#?}");
}

#[test]
fn up_takes_another_port_than_a_taken_one_and_forgets_what_is_ephemeral() {
    let _turn = take_turn();
    // Another process may already use the port, which works as well.
    let _taken = TcpListener::bind(USUAL_ENDPOINT);
    let dir = tempfile::tempdir().unwrap();
    let (process, greeting) = up(dir.path(), "--nodes 1 --ephemeral");
    assert!(greeting.contains("A cluster of 1 node is ready ("), "{greeting}");
    assert!(!greeting.contains(&format!("{USUAL_ENDPOINT}\n")), "{greeting}");
    assert!(greeting.contains("data in memory"), "{greeting}");
    assert!(
        greeting.contains("Port 2379 is used by another server: `etcdctl` without a port"),
        "{greeting}"
    );
    let endpoint =
        greeting.lines().find_map(|line| Some(line.split_once("quorate status --endpoints ")?.1));
    printed(&format!(
        "kv put greeting hello --endpoints {}",
        endpoint.expect("it prints how to go on")
    ));
    assert!(process.terminate().success());
    let left: Vec<_> =
        std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["up.log"], "nothing but its log is left");
}

#[test]
fn a_killed_process_comes_back_and_nobody_misses_it() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("quorate-data").to_str().unwrap().to_owned();
    let endpoint = first_address();
    let redis = first_address();
    let (mut process, _) = up(
        dir.path(),
        &format!(
            "--processes --port {} --redis-port {} --data-dir {data}",
            port(&endpoint),
            port(&redis)
        ),
    );
    let pid = || std::fs::read_to_string(dir.path().join("quorate-data/n1/pid"));
    let first = pid().unwrap();
    printed_in(dir.path(), "kv put greeting hello");
    let printed = process.wait_for("To kill a node: ");
    let (_, kill) = printed.lines().last().unwrap().split_once(": ").unwrap();
    assert!(Command::new("sh").args(["-c", kill]).status().unwrap().success());
    process.wait_for("n1 was killed");
    assert!(pid().is_err(), "another process may get its id");
    // Commands find the other nodes although nobody names them.
    // The exit code depends on how long an election takes.
    let status = process::quorate().current_dir(&dir).arg("status").output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    let is_down = |line: &str| line.contains(&endpoint) && line.contains("does not respond");
    assert!(status.lines().any(is_down), "{status}");
    assert!(status.contains("n2") && status.contains("n3"), "{status}");
    let found = printed_in(dir.path(), "kv get greeting");
    assert!(found.contains("hello"), "{found}");
    process.wait_for("n1 is running again");
    assert_ne!(pid().unwrap(), first);
    let [terminal, log] = ["up.log", "quorate-data/logs/n1.log"]
        .map(|file| std::fs::read_to_string(dir.path().join(file)).unwrap());
    assert!(!terminal.contains("WARN") && log.contains("ready to serve"), "{terminal}\n{log}");
    redis_response(&redis, "SET visits 1 EX 1000\r\nSET a b\r\n");
    // The node counts keys once it has applied them, which may be a moment after the leader has.
    let deadline = Instant::now() + Duration::from_secs(30);
    while !redis_response(&redis, "INFO keyspace\r\n").contains("db0:keys=2,expires=1") {
        assert!(Instant::now() < deadline, "the node never counts two keys");
    }
    // An import finds the Redis ports, too.
    printed_in(dir.path(), "snapshot save dump.rdb --keyspace redis");
    let import = ["import", "dump.rdb", "--replace", "--yes"];
    let imported = process::without_login().current_dir(&dir).args(import).output().unwrap();
    assert!(imported.status.success(), "{imported:?}");
    assert!(process.terminate().success());
    assert!(pid().is_err());
}

/// The response to a Redis client that sends these lines.
fn redis_response(node: &str, lines: &str) -> String {
    let mut client = TcpStream::connect(node).unwrap();
    client.write_all(format!("{lines}QUIT\r\n").as_bytes()).unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn followers_may_send_redis_clients_to_the_leader() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let endpoint = first_address();
    let redis = first_address();
    let ports = format!("--port {} --redis-port {}", port(&endpoint), port(&redis));
    let (process, greeting) =
        up(dir.path(), &format!("--ephemeral --redis-followers redirect {ports}"));
    let after =
        |line: &str| Some(line.split_once("Redis clients ")?.1.split(' ').next()?.to_owned());
    let nodes: Vec<String> = greeting.lines().filter_map(after).collect();
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let response: Vec<String> =
            nodes.iter().map(|node| redis_response(node, "SET foo 1\r\n")).collect();
        let leader =
            response.iter().position(|response| response.starts_with("+OK")).unwrap_or_default();
        let moved = format!("-MOVED 12182 {}\r\n+OK\r\n", nodes[leader]);
        if response.iter().filter(|response| **response == moved).count() == 2 {
            break;
        }
        // Until the nodes have exchanged their addresses, they forward requests.
        assert!(Instant::now() < deadline, "{nodes:?} answer {response:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(process.terminate().success());
}

#[test]
fn a_leaderboard_survives_the_loss_of_its_leader() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let chart = dir.path().join("latency.svg");
    let response = printed(&format!(
        "demo leaderboard --players 2000 --rate 500 --duration 4s --json --chart {}",
        chart.display()
    ));
    let response: Value = serde_json::from_str(&response).unwrap();
    assert!(response["lost"] == 0 && response["updates"].as_u64() > Some(500), "{response}");
    assert!(std::fs::read_to_string(chart).unwrap().contains("killing"));
}

#[test]
fn levels_are_planned_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keyspaces.toml");
    let declare = |level: &str| {
        std::fs::write(&file, format!("[[keyspace]]\nname = \"carts\"\nlevel = \"{level}\"\n"))
            .unwrap();
    };
    let name = file.to_str().unwrap();
    declare("sequential");
    let plan: Value =
        serde_json::from_str(&printed(&format!("keyspace explain {name} --json"))).unwrap();
    let text = plan.to_string();
    assert!(text.contains("\"carts\"") && text.contains("\"default\""), "{plan:#}");
    assert!(printed(&format!("keyspace explain {name}")).contains("carts"));
    declare("causal");
    let reason = "keyspace \"carts\": level causal needs `data = \"redis\"`";
    refused(&format!("keyspace explain {name}"), reason);
    refused(&format!("up --ephemeral --config {name}"), reason);
    refused(&format!("serve --config {name}"), reason);
}
