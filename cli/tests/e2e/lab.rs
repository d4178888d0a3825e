//! `quorate up --lab`: what its page shows and does.

use crate::harness::process::{start, take_turn};
use crate::harness::web::{Reply, Web};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Lab {
    address: String,
}

impl Lab {
    /// The response to an action of the page at `origin`.
    fn act(&self, origin: &str, action: &Value) -> Reply {
        let page = Web::new(&self.address).with("origin", origin);
        page.send("POST /lab/actions", &action.to_string())
    }

    fn must(&self, action: &Value) {
        let response = self.act(&format!("http://{}", self.address), action);
        assert_eq!(response.status, 200, "{response:?}");
    }

    /// Waits until the page shows something.
    fn wait_until(&self, what: &str, is_shown: impl Fn(&Value) -> bool) -> Value {
        let mut socket = TcpStream::connect(&self.address).unwrap();
        write!(socket, "GET /lab/stream HTTP/1.1\r\nHost: {}\r\n\r\n", self.address).unwrap();
        let started = Instant::now();
        let mut last = Value::Null;
        for line in BufReader::new(socket).lines() {
            if let Some(event) = line.unwrap().strip_prefix("data: ") {
                last = serde_json::from_str(event).unwrap();
                if is_shown(&last) {
                    return last;
                }
            }
            assert!(started.elapsed() < TIMEOUT, "not {what}: {last}");
        }
        panic!("the lab has ended: {last}");
    }
}

/// What the clients of a node get, for each keyspace.
fn results(shown: &Value, node: usize) -> Vec<&str> {
    let keyspaces = shown["keyspaces"].as_array().unwrap();
    keyspaces.iter().map(|keyspace| keyspace["nodes"][node]["text"].as_str().unwrap()).collect()
}

#[test]
fn a_node_that_is_cut_off_does_what_each_level_promises() {
    let _turn = take_turn();
    cut_off_a_follower(Duration::ZERO);
}

/// Only after some seconds does a node know that it is cut off, and close connections.
#[test]
#[ignore = "slow"]
fn it_still_does_so_in_a_long_partition() {
    let _turn = take_turn();
    cut_off_a_follower(Duration::from_secs(12));
}

fn cut_off_a_follower(duration: Duration) {
    let dir = tempfile::tempdir().unwrap();
    let mut process = start(&["up", "--lab"], &dir.path().join("log"));
    let greeting = process.wait_for("The lab is ready");
    let address = greeting.split("http://").nth(1).and_then(|rest| rest.split('/').next()).unwrap();
    let lab = Lab { address: address.to_owned() };
    let all_work =
        |shown: &Value| (0..3).all(|node| results(shown, node) == ["reads and writes"; 4]);
    let shown = lab.wait_until("working", all_work);
    let refused = lab.act("http://evil.example", &json!({ "do": "kill", "node": 0 }));
    assert_eq!(refused.status, 403, "{refused:?}");
    let follows =
        |node: &usize| shown["nodes"][*node]["leads"].as_array().is_some_and(Vec::is_empty);
    let cut_off =
        (0..3).find(follows).expect("at most two nodes lead the two keyspaces with a leader");
    for other in (0..3).filter(|other| *other != cut_off) {
        lab.must(&json!({ "do": "link", "between": [cut_off, other], "cut": true }));
    }
    let is_as_declared = |shown: &Value| {
        let [balance, catalog, cart, visits] = results(shown, cut_off)[..] else { return false };
        let is_alone = balance == "refuses"
            && catalog.starts_with("reads only, ")
            && visits.starts_with("reads only");
        let others_work = (0..3)
            .filter(|node| *node != cut_off)
            .all(|node| results(shown, node)[0] == "reads and writes");
        is_alone && cart.starts_with("writes") && others_work
    };
    lab.wait_until("cut off", is_as_declared);
    std::thread::sleep(duration);
    lab.wait_until("still cut off", is_as_declared);
    lab.must(&json!({ "do": "check" }));
    let shown = lab.wait_until("checked", |shown| shown["verdict"]["state"] != "running");
    assert_eq!(shown["verdict"]["state"], "good", "{shown}");
    lab.wait_until("repaired", all_work);
    assert!(process.terminate().success());
}
