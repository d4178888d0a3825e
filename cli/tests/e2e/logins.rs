//! Passwords that change under load, and client ports that other machines can reach.

use crate::harness::cluster::{Cluster, NODES, launcher, steady};
use crate::harness::process::{free_address, run, start, survey, take_turn, wait_until};
use crate::harness::redis::Redis;
use crate::harness::web::Web;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_health::status::PasswordRotation;
use quorate_resp::Reply;
use serde_json::{Value, json};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The pause of each client, so that a debug build keeps up.
const PAUSE: Duration = Duration::from_millis(10);
/// A put of the key `a`.
const PUT: &str = r#"{"key":"YQ==","value":"YQ=="}"#;

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Redis,
    /// etcd's calls with a token.
    Etcd,
    /// Each request has the password.
    Http,
}

/// Sends one write. Unlike a library, it never repeats a request or a login.
type Writer = Box<dyn FnMut() -> Result<(), String>>;

fn connect(protocol: Protocol, (client, redis): &(String, String), password: &str) -> Writer {
    let send = |web: Web, line: &'static str, body: &'static str| -> Writer {
        Box::new(move || {
            let reply = web.send(line, body);
            if reply.status == 200 { Ok(()) } else { Err(reply.body) }
        })
    };
    match protocol {
        Protocol::Redis => {
            let mut redis = Redis::connect(redis);
            redis.check(&format!("AUTH app {password}"), "OK");
            Box::new(move || match redis.reply("SET a 1") {
                reply if reply == Reply::OK => Ok(()),
                reply => Err(format!("{reply:?}")),
            })
        }
        Protocol::Etcd => {
            let login = json!({ "name": "app", "password": password }).to_string();
            let reply = Web::new(client).send("POST /v3/auth/authenticate", &login);
            let reply: Value = serde_json::from_str(&reply.body).unwrap();
            let token = reply["token"].as_str().unwrap();
            send(Web::new(client).with("authorization", token), "POST /v3/kv/put", PUT)
        }
        Protocol::Http => {
            let login = format!("Basic {}", STANDARD.encode(format!("app:{password}")));
            let web = Web::new(client).with("authorization", &login);
            send(web, "POST /v1/keyspaces/redis/commands", r#"["SET","a",1]"#)
        }
    }
}

/// An application with a client for each protocol and node.
#[derive(Default)]
struct Application {
    /// When it changes, each client connects again after its current request.
    password: Mutex<&'static str>,
    /// The requests of each client.
    counts: [AtomicU64; 3 * NODES],
    failures: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

/// Stops the clients, also if the test fails.
struct Running<'a>(&'a Application);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

impl Application {
    fn run_client(&self, number: usize, addresses: &[(String, String)]) {
        let protocol = [Protocol::Redis, Protocol::Etcd, Protocol::Http][number / NODES];
        let deployed = || *self.password.lock().unwrap();
        let is_over = || self.is_over.load(Ordering::Relaxed);
        while !is_over() {
            let password = deployed();
            let mut write = connect(protocol, &addresses[number % NODES], password);
            while password == deployed() && !is_over() {
                if let Err(error) = write() {
                    self.failures.lock().unwrap().push(format!("{protocol:?}: {error}"));
                }
                self.counts[number].fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(PAUSE);
            }
        }
    }

    /// Returns when each client has begun and ended another request.
    fn make_progress(&self) {
        for count in &self.counts {
            let before = count.load(Ordering::Relaxed);
            wait_until("a client sends requests", || count.load(Ordering::Relaxed) > before + 1);
        }
    }
}

/// Waits until all nodes report two passwords, and `is_true` holds for each.
fn until_all_report(cluster: &Cluster, what: &str, is_true: fn(&PasswordRotation) -> bool) {
    wait_until(what, || {
        let survey = survey(&cluster.endpoints());
        let rotations = survey.statuses().flat_map(|status| &status.password_rotations);
        rotations.filter(|rotation| is_true(rotation)).count() == NODES
    });
}

/// Rotates the password of `app` to `next`. `change` adds it with `true`, and removes the old one
/// with `false`.
fn rotate(cluster: &Cluster, application: &Application, next: &'static str, change: &dyn Fn(bool)) {
    application.make_progress();
    change(true);
    until_all_report(cluster, "only the old password is used", |rotation| {
        rotation.old_idle_ms == Some(0) && rotation.new_idle_ms.is_none()
    });
    let status =
        String::from_utf8(run(&["status", "--endpoints", &cluster.endpoints()]).stdout).unwrap();
    assert!(
        status.contains("user app has two passwords: the old one is in use on n1, n2, n3"),
        "{status}"
    );
    application.make_progress();

    let old = std::mem::replace(&mut *application.password.lock().unwrap(), next);
    application.make_progress();
    until_all_report(cluster, "only the new password is used", |rotation| {
        rotation.old_idle_ms > Some(0) && rotation.new_idle_ms == Some(0)
    });

    change(false);
    application.make_progress();
    for node in cluster.iter() {
        Redis::connect(&node.addresses.redis).until(&format!("AUTH app {old}"), "WRONGPASS");
    }
}

#[test]
#[ignore = "slow"]
fn a_password_is_rotated_under_load_without_a_failed_request() {
    let cluster = Cluster::start(&steady());
    cluster.run("role create app");
    cluster.run("role grant app readwrite --prefix a");
    cluster.run("user create app:pw --role app");
    for at in 0..NODES {
        Redis::log_in(&cluster, at, "app").until("SET a 1", "OK");
    }
    let addresses: Vec<_> = cluster
        .iter()
        .map(|node| (node.addresses.client.clone(), node.addresses.redis.clone()))
        .collect();

    let application = Application { password: Mutex::new("pw"), ..Application::default() };
    std::thread::scope(|scope| {
        let _running = Running(&application);
        let application = &application;
        let addresses = &addresses;
        for number in 0..application.counts.len() {
            scope.spawn(move || application.run_client(number, addresses));
        }

        rotate(&cluster, application, "second", &|adds| {
            cluster.run(if adds {
                "user passwd app:second --add"
            } else {
                "user passwd app --remove-old"
            });
        });
        rotate(&cluster, application, "third", &|adds| {
            let rule = if adds { ">third" } else { "<second" };
            Redis::log_in(&cluster, 0, "root").check(&format!("ACL SETUSER app {rule}"), "OK");
        });
    });
    assert_eq!(application.failures.into_inner().unwrap(), [""; 0]);
}

#[test]
fn removing_a_password_closes_only_its_own_connections() {
    let cluster = Cluster::start(&launcher().nodes(1));
    cluster.run("user create app:pw");
    let address = &cluster[0].addresses.redis;
    let _old = Redis::log_in_at(address, "app");
    cluster.run("user passwd app:next --add");
    let mut new = Redis::connect(address);
    new.until("AUTH app next", "OK");

    // A user sees only its own connections.
    let mut count = || new.text("CLIENT LIST").matches("user=app").count();
    assert_eq!(count(), 2);
    cluster.run("user passwd app --remove-old");
    wait_until("the old connection is closed", || count() == 1);
}

#[test]
fn a_client_port_beyond_loopback_needs_access_control_or_a_setting() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let endpoint = free_address();
    let exposed = free_address().replace("127.0.0.1", "0.0.0.0");
    let serve = |more: &str| -> Vec<String> {
        let ports = format!("--listen-client {endpoint} --listen-redis {exposed}");
        let line = format!("serve --data-dir {} --bcrypt-cost 4 {ports} {more}", data.display());
        line.split_whitespace().map(str::to_owned).collect()
    };
    let check_refusal = || {
        let output = run(&serve(""));
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(&format!("refusing to listen for clients on {exposed}")), "{said}");
    };
    let start_trusting = |log: &str| {
        let mut node = start(&serve("--trust-client-network"), &dir.path().join(log));
        node.wait_for("the client port is not protected");
        node.wait_for("ready: node n1");
        node
    };

    check_refusal();
    assert!(!data.exists(), "a new cluster is refused before it is founded");
    drop(start_trusting("first.log"));
    check_refusal();

    // The node is killed, so it may have to apply its log before it knows the users.
    let node = start_trusting("second.log");
    for line in ["user create root:pw --role root", "user enable"] {
        let arguments: Vec<_> = line.split(' ').chain(["--endpoints", &endpoint]).collect();
        assert!(run(&arguments).status.success(), "{line}");
    }
    drop(node);
    let mut node = start(&serve(""), &dir.path().join("third.log"));
    node.wait_for("ready: node n1");
    Redis::connect(&exposed.replace("0.0.0.0", "127.0.0.1")).check("FLUSHALL", "NOAUTH");
}
