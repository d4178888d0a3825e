//! Each service of a team goes through each event that could lose its state.
//! `docs/operating/services.md` has the results as a table, and this test compares it.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{run, wait_until};
use crate::harness::redis::Redis;
use crate::harness::web::{Reply, Web};
use crate::teams::{check, root};
use quorate_resp::Reply as RedisReply;
use serde_json::{Value, json};

const MANUAL: &str = include_str!("../../../../docs/operating/services.md");
const APPROVAL: &str = "[saga]\nname = 'approval'\n[[step]]\nname = 'approve'\nkind = 'wait'\nsignal = true\n\
                        [[step]]\nname = 'end'\nkind = 'wait'\nsignal = true";
const ONCE_A_MONTH: &str =
    "[[descriptors]]\nkey = 'user'\nrate_limit = { unit = 'month', requests_per_unit = 1 }";

/// A team as in `docs/operating/teams.md`. Its Redis data is a small cache.
fn add_team(cluster: &Cluster, name: &str) {
    root(cluster, &format!("keyspace create {name} --level linearizable --quota-bytes 1mb"));
    let cache = "--data redis --replicas 3 --maxmemory 1mb --eviction allkeys-lru";
    root(cluster, &format!("keyspace create {name}-data --level linearizable {cache}"));
    root(cluster, &format!("user add {name}:pw --home {name} --home {name}-data --owner"));
}

/// A tenant that uses the first node.
struct Team<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    web: Web,
}

impl<'a> Team<'a> {
    fn log_in(cluster: &'a Cluster, name: &'static str) -> Team<'a> {
        let web = Web::new(cluster.endpoint(0));
        let mut token = None;
        wait_until("the team can log in", || {
            let login = web.send(
                "POST /v3/auth/authenticate",
                &json!({ "name": name, "password": "pw" }).to_string(),
            );
            token = json_of(&login)["token"].as_str().map(str::to_owned);
            token.is_some()
        });
        Team { cluster, name, web: web.with("authorization", &token.unwrap()) }
    }

    /// Repeats a request while its keyspace has no leader.
    fn send(&self, line: &str, key: &str, body: &str) -> Reply {
        let web = self.web.with("idempotency-key", key);
        let mut reply = None;
        wait_until(line, || ![503, 504].contains(&reply.insert(web.send(line, body)).status));
        reply.unwrap()
    }

    fn redis(&self) -> Redis {
        Redis::log_in(self.cluster, 0, self.name)
    }

    /// Adds a message to a stream in another keyspace, and returns all that the consumer applies
    /// then.
    fn consume(&self, message: &str) -> RedisReply {
        let address = &self.cluster[0].addresses.redis;
        let name = self.name;
        let mut source = Redis::log_in(self.cluster, 0, "root");
        source.until("SET ready 1", "OK");
        source.check(&format!("XADD {name} * text {message}"), "Bulk");
        self.redis().until("DEL applied", "Integer");
        let line = format!(
            "service consume redis://root:pw@{address} --stream {name} --to redis://{name}:pw@{address} --name c --until-end \
             RPUSH applied {{value.text}}"
        );
        let output = run(&line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        self.redis().reply("LRANGE applied 0 -1")
    }

    /// Gives each service a state with this name.
    fn begin(&self, id: &str) {
        assert_eq!(self.send("PUT /v1/sagas/definitions/approval", id, APPROVAL).status, 200);
        assert_eq!(self.send(&format!("POST /v1/sagas/approval?id={id}"), id, "").status, 202);

        let begun = json_of(&self.send("POST /v1/idempotency/pay", id, r#"{"fingerprint": "f"}"#));
        assert_eq!(begun["state"], "run", "{begun}");
        let end = json!({ "attempt": begun["attempt"], "response": { "status": 201, "body": self.name } });
        assert_eq!(self.send("PUT /v1/idempotency/pay", id, &end.to_string()).status, 200);

        assert_eq!(self.send("PUT /v1/limits/api", id, ONCE_A_MONTH).status, 200);
        assert_eq!(self.send(&format!("POST /v1/limits/api/user={id}"), id, "").status, 200);

        let lease = json_of(&self.send("POST /v3/lease/grant", id, r#"{"TTL": 600}"#));
        // The name is `job`.
        let lock = json!({ "name": "am9i", "lease": lease["ID"] });
        if self.lock_holders() == 0 {
            assert_eq!(self.send("POST /v3/lock/lock", id, &lock.to_string()).status, 200);
        }

        assert_eq!(self.consume("before"), RedisReply::Array(vec![RedisReply::text("before")]));
    }

    fn lock_holders(&self) -> usize {
        json_of(&self.send("GET /v1/locks", "none", ""))["locks"].as_array().unwrap().len()
    }

    /// What has become of each state, as a row of the table.
    fn row(&self, event: &str, id: &str) -> String {
        self.send(&format!("POST /v1/sagas/{id}/signal/approve"), id, "");
        let saga = json_of(&self.send(&format!("GET /v1/sagas/{id}"), id, ""));
        let saga = match saga["steps"][1]["state"].as_str() {
            _ if saga["parked"] == true => "parked",
            Some("started") => "continues",
            _ => "LOST",
        };
        let repeated =
            json_of(&self.send("POST /v1/idempotency/pay", id, r#"{"fingerprint": "f"}"#));
        let key = if repeated["response"]["body"] == self.name { "kept" } else { "LOST" };
        let counted = self.send(&format!("POST /v1/limits/api/user={id}"), id, "");
        let limit = if counted.status == 429 { "kept" } else { "RESET" };
        let lock = if self.lock_holders() == 1 { "kept" } else { "LOST" };
        let is_exact = self.consume("after") == RedisReply::Array(vec![RedisReply::text("after")]);
        let consumer = if is_exact { "continues" } else { "REPEATS" };
        format!("| {event} | {saga} | {key} | {limit} | {lock} | {consumer} |")
    }

    fn check_row(&self, event: &str, id: &str) {
        let row = self.row(event, id);
        assert!(MANUAL.contains(&row), "the manual lacks {row}");
    }
}

fn json_of(reply: &Reply) -> Value {
    serde_json::from_str(&reply.body).unwrap_or_default()
}

fn start(launcher: &quorate_processes::Launcher) -> Cluster {
    let cluster = Cluster::start(launcher);
    add_team(&cluster, "shop");
    cluster
}

fn fill_cache(team: &Team<'_>) {
    let mut redis = team.redis();
    let value = "x".repeat(20_000);
    for number in 0..300 {
        redis.until(&format!("SET filler{number} {value}"), "OK");
    }
    // The positions and the counters are older than this key.
    redis.check("EXISTS filler0 applied", "Integer(0)");
}

fn restore(backup: &str) -> Cluster {
    let mut cluster = Cluster::prepare(&steady());
    let members: Vec<String> =
        (0..3).map(|at| format!("n{}={}", at + 1, cluster[at].addresses.peer)).collect();
    let members = members.join(",");
    for at in 0..3 {
        let data = cluster[at].data.display();
        let line = format!(
            "snapshot restore {backup} --cluster-token e2e --name n{} --data-dir {data} --cluster {members}",
            at + 1
        );
        let restored = run(&line.split(' ').collect::<Vec<_>>());
        assert!(restored.status.success(), "{restored:?}");
    }
    cluster.start_all();
    cluster
}

#[test]
#[ignore = "slow"]
fn each_service_keeps_its_state_through_each_event() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let mut cluster = start(&steady());
    add_team(&cluster, "blog");
    let shop = Team::log_in(&cluster, "shop");

    shop.begin("same");
    Team::log_in(&cluster, "blog").begin("same");
    shop.check_row("another team uses the same names", "same");

    shop.begin("split");
    root(&cluster, "keyspace split shop-data --shards 4 --yes");
    shop.check_row("a split", "split");

    shop.begin("flush");
    shop.redis().until("FLUSHALL", "OK");
    shop.check_row("`FLUSHALL`", "flush");

    shop.begin("evict");
    fill_cache(&shop);
    shop.check_row("eviction", "evict");

    shop.begin("down");
    shop.begin("restore");
    root(&cluster, &format!("snapshot save --all {backup}"));
    cluster[1].kill();
    Team::log_in(&cluster, "shop").check_row("a node is down", "down");

    drop(cluster);
    let cluster = restore(&backup);
    let shop = Team::log_in(&cluster, "shop");
    wait_until("health names the keyspace", || {
        let doctor =
            run(&["status", "--check", "--user", "root:pw", "--endpoints", cluster.endpoint(0)]);
        String::from_utf8_lossy(&doctor.stdout).contains("--needs-operator --keyspace shop")
    });
    check(&cluster, "root", "saga list --keyspace shop --because restored", true, "restore");
    shop.check_row("a restore of the cluster", "restore");
}

#[test]
fn the_services_of_a_team_count_for_its_quota() {
    let cluster = start(&steady().nodes(1));
    let shop = Team::log_in(&cluster, "shop");
    assert_eq!(shop.send("PUT /v1/sagas/definitions/approval", "a", APPROVAL).status, 200);
    let input = json!("x".repeat(50_000)).to_string();
    let start = |number: u32| {
        shop.send(&format!("POST /v1/sagas/approval?id={number}"), "a", &input).status
    };
    let started = (0..40).take_while(|number| start(*number) == 202).count();
    assert!((10..20).contains(&started), "{started} sagas of 50 kB in 1 MB");
    assert_eq!(start(99), 507);
    let large = json!("x".repeat(50_000)).to_string();
    assert_eq!(shop.send("POST /v1/sagas/0/signal/end", "a", &large).status, 507);
    assert_eq!(
        shop.send("POST /v1/sagas/0/signal/approve", "a", "").status,
        200,
        "running sagas can end"
    );
    assert!(
        !root(&cluster, "saga list").contains("approval"),
        "the default keyspace has none of them"
    );
}

#[test]
#[ignore = "slow"]
fn a_copy_in_the_place_of_a_home_parks_its_sagas_and_so_does_the_return_of_the_original() {
    let cluster = start(&steady().nodes(1));
    let shop = Team::log_in(&cluster, "shop");
    assert_eq!(shop.send("PUT /v1/sagas/definitions/approval", "a", APPROVAL).status, 200);
    assert_eq!(shop.send("POST /v1/sagas/approval?id=a", "a", "").status, 202);
    let is_parked = || json_of(&shop.send("GET /v1/sagas/a", "a", ""))["parked"] == true;
    let shown: Value = serde_json::from_str(&root(&cluster, "keyspace show shop --json")).unwrap();

    root(&cluster, "keyspace copy shop copy");
    root(&cluster, "keyspace delete shop --yes");
    root(&cluster, "keyspace copy copy shop --keep-rights");
    wait_until("the copy of the saga is parked", is_parked);
    root(&cluster, "saga cancel a --yes --reason test --keyspace shop");

    root(&cluster, "keyspace delete shop --yes");
    root(&cluster, &format!("keyspace undelete shop --id {}", shown["id"]));
    wait_until("the original is parked", is_parked);
}
