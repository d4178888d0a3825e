//! A cluster that grows from one to five, loses its first member, shrinks and replaces a dead
//! member, while a client writes all the time. Its causal keyspace loses nothing either.

use crate::harness::cluster::{Cluster, launcher, redis_as_root};
use crate::harness::process::{POLL_INTERVAL, TIMEOUT, run, survey, wait_until};
use quorate_client::{Client, Keys, pb};
use quorate_health::NodeState;
use quorate_processes::Node;
use quorate_resp::Reply;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Generous, because the machine may be busy. The usual value is printed.
const MAX_GAP: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const KEYSPACES: &str =
    "[[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 2\n";

struct Growing {
    nodes: Cluster,
    /// How many elements there are in a set of the causal keyspace.
    in_cart: i64,
}

impl Growing {
    /// The positions of the members that run.
    fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| self.nodes[*at].is_started()).collect()
    }

    /// Runs `quorate member …`, and checks how it ends.
    fn member(&self, arguments: &[&str], succeeds: bool, expect: &str) {
        let endpoints = self.nodes.started_endpoints();
        let output =
            run(&[&["member"], arguments, &["--endpoints", &endpoints, "--timeout", "20s"]]
                .concat());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.success() == succeeds && text.contains(expect),
            "{arguments:?}: {text}"
        );
    }

    /// Adds a member and starts it; waits until it votes.
    async fn grow(&mut self) {
        let peer = self.nodes.add().addresses.peer.clone();
        self.member(&["add", &format!("http://{peer}")], true, "added member");
        self.member(&["add", &format!("https://{peer}/")], true, "was already added");
        self.nodes.last_mut().unwrap().start();
        self.wait_until_newest_votes().await;
    }

    /// Removes a member, whose process then shuts down cleanly by itself.
    fn shrink(&mut self, at: usize) {
        let name = &self.nodes[at].name.clone();
        self.member(&["remove", "--yes", name], true, "removed member");
        assert!(
            self.nodes[at].wait().success(),
            "{name} shuts down cleanly once it learns that it was removed"
        );
        self.member(&["remove", "--yes", name], true, "was already removed");
    }

    /// Replaces a member with n6. The first command ends early, and its job waits for the consent
    /// of the second one.
    async fn replace(&mut self, dead: &str) {
        let peer = self.nodes.add().addresses.peer.clone();
        let endpoints = self.nodes.started_endpoints();
        let new = format!("http://{peer}");
        let same = format!("https://{peer}/");
        let taken = format!("https://{}", self.nodes[self.running()[0]].addresses.peer);
        self.member(&["replace", "--yes", dead, &taken], false, "is already a member");
        self.member(&["add", &taken], false, "is already a member");
        self.member(&["remove", "--yes", "n7"], false, "no member has the name");
        let line = format!(
            "member replace {dead} {new} --yes --wait 1ms --endpoints {endpoints} --timeout 20s"
        );
        let interrupted = std::thread::spawn(move || run(&line.split(' ').collect::<Vec<_>>()));
        // It may be started before it is added: then it waits until it is a member.
        self.nodes.last_mut().unwrap().start();
        assert!(!interrupted.join().unwrap().status.success());
        self.wait_until_newest_votes().await;
        self.member(
            &["replace", "--yes", dead, &same, "--accept-lost-data"],
            true,
            "replaced member",
        );
        self.member(&["replace", "--yes", dead, &same], true, "was already replaced");
        self.member(&["promote", "n6"], true, "already a voting member");
    }

    /// Adds something to the cart on each member that runs. A new one must have copied the data
    /// first.
    fn fill_cart(&mut self) {
        for member in self.nodes.started() {
            self.in_cart += 1;
            let added = cart_command(member, &format!("SADD cart {}", self.in_cart));
            assert_eq!(added, Reply::Integer(1), "{}", member.name);
        }
    }

    /// All members that run have the same cart.
    fn check_cart(&self) {
        for member in self.nodes.started() {
            wait_until(&format!("{} has the whole cart", member.name), || {
                cart_command(member, "SCARD cart") == Reply::Integer(self.in_cart)
            });
        }
    }

    fn client(&self) -> Client {
        self.nodes.client(&self.running(), CALL_TIMEOUT)
    }

    async fn wait_until_newest_votes(&self) {
        let client = self.nodes.client(&[self.nodes.len() - 1], CALL_TIMEOUT);
        let deadline = Instant::now() + TIMEOUT;
        while !client.status().await.is_ok_and(|status| !status.is_learner && status.leader != 0) {
            assert!(Instant::now() < deadline, "the new member gets no vote");
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Sends a command to a member's causal keyspace, and retries while the member copies the data.
fn cart_command(member: &Node, line: &str) -> Reply {
    let mut connection = redis_as_root(member.addresses.redis_socket());
    let mut send_request = |line: &str| {
        connection.send_request(
            &line.split(' ').map(|word| word.to_owned().into()).collect::<Vec<bytes::Bytes>>(),
        )
    };
    assert_eq!(send_request("SELECT 2"), Reply::OK);
    loop {
        match send_request(line) {
            Reply::Error(text) if text.starts_with(b"LOADING") => std::thread::sleep(POLL_INTERVAL),
            reply => return reply,
        }
    }
}

/// One client that writes unique keys, one after another, to any running member.
struct Writer {
    client: Arc<tokio::sync::Mutex<Client>>,
    stop: Arc<AtomicBool>,
    longest_gap_ms: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<Vec<u64>>,
}

impl Writer {
    fn start(cluster: &Growing) -> Self {
        let client = Arc::new(tokio::sync::Mutex::new(cluster.client()));
        let stop = Arc::new(AtomicBool::new(false));
        let longest_gap_ms = Arc::new(AtomicU64::new(0));
        let own = client.clone();
        let stopped = stop.clone();
        let gap = longest_gap_ms.clone();
        let task = tokio::spawn(async move {
            let mut done = Vec::new();
            let mut last = Instant::now();
            for number in 1_u64.. {
                if stopped.load(Ordering::SeqCst) {
                    break;
                }
                let client = own.lock().await.clone();
                let written = client.put(format!("once/{number:08}"), "x").await;
                // A pause counts even if no write ends it.
                gap.fetch_max(last.elapsed().as_millis() as u64, Ordering::SeqCst);
                if written.is_ok() {
                    done.push(number);
                    last = Instant::now();
                }
            }
            done
        });
        Writer { client, stop, longest_gap_ms, task }
    }

    /// Switches to the members that are running now. Reports the longest pause so far, and restarts
    /// the measurement.
    async fn go_on_with(&self, cluster: &Growing, what: &str) {
        *self.client.lock().await = cluster.client();
        sleep(Duration::from_millis(300)).await;
        let gap = Duration::from_millis(self.longest_gap_ms.swap(0, Ordering::SeqCst));
        println!("{what}: the longest time between two acknowledged writes was {gap:?}");
        assert!(gap < MAX_GAP, "{what}: nothing was written for {gap:?}");
    }

    async fn stop(self) -> Vec<u64> {
        self.stop.store(true, Ordering::SeqCst);
        self.task.await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_grows_shrinks_and_replaces_a_dead_member_while_it_works() {
    let mut cluster =
        Growing { nodes: Cluster::start(&launcher().nodes(1).config(KEYSPACES)), in_cart: 0 };
    let writer = Writer::start(&cluster);
    for what in ["1 to 2", "2 to 3", "3 to 4", "4 to 5"] {
        cluster.grow().await;
        cluster.fill_cart();
        writer.go_on_with(&cluster, what).await;
    }

    // The leader leaves first: its clients wait for one election.
    let leader = cluster.nodes.leader().await;
    cluster.shrink(leader);
    writer.go_on_with(&cluster, "5 to 4, without the leader").await;
    let other = cluster.running()[0];
    cluster.shrink(other);
    cluster.fill_cart();
    writer.go_on_with(&cluster, "4 to 3").await;

    // A member dies, and one command replaces it.
    let dead = cluster.running()[0];
    cluster.nodes[dead].kill();
    writer.go_on_with(&cluster, "a member dies").await;
    cluster.replace(&cluster.nodes[dead].name.clone()).await;
    writer.go_on_with(&cluster, "a dead member is replaced").await;
    cluster.fill_cart();
    cluster.check_cart();

    // A removal that would leave no quorum is refused: one of the two remaining members is down.
    let running = cluster.running();
    assert_eq!(running.len(), 3);
    cluster.nodes[running[0]].kill();
    // The failure is not detected at once: a removal at that very moment would be accepted.
    cluster.nodes.leader().await;
    for at in &running[1..] {
        wait_until("the member is known to be down", || {
            survey(cluster.nodes.endpoint(*at))
                .health
                .nodes
                .iter()
                .any(|node| node.state == NodeState::Down)
        });
    }
    let endpoints = cluster.nodes.started_endpoints();
    let refused = || {
        run(&[
            "member",
            "remove",
            "--yes",
            &cluster.nodes[running[1]].name,
            "--endpoints",
            &endpoints,
        ])
    };
    let deadline = Instant::now() + TIMEOUT;
    let message = loop {
        let output = refused();
        assert!(!output.status.success(), "a member was removed that the quorum needs");
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        if message.contains("not enough started members") || Instant::now() > deadline {
            break message;
        }
        sleep(POLL_INTERVAL).await;
    };
    assert!(message.contains("writes would stop"), "{message}");

    let done = writer.stop().await;
    // Two of three run: enough to read.
    let client = cluster.client();
    let all = pb::RangeRequest { keys_only: true, ..of(Keys::prefix("once/")) };
    let kept: Vec<u64> =
        client.range(all).await.unwrap().kvs.iter().map(|kv| number(&kv.key)).collect();
    assert!(
        done.iter().all(|number| kept.binary_search(number).is_ok()),
        "an acknowledged write is lost"
    );
}

fn of(keys: Keys) -> pb::RangeRequest {
    let Keys { key, range_end } = keys;
    pb::RangeRequest { key, range_end, ..Default::default() }
}

fn number(key: &[u8]) -> u64 {
    str::from_utf8(key).unwrap().rsplit('/').next().unwrap().parse().unwrap()
}
