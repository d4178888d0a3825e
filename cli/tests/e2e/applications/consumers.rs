//! `quorate service consume` and `quorate service relay` with a cluster: shards, killed nodes and
//! sagas.

use crate::harness::cluster::{Cluster, redis_as_root, steady};
use crate::harness::process::{run, start, wait_until};
use crate::harness::web::Web;
use quorate_processes::free_address;
use quorate_redis_oracle::Connection;
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::process::Command;

const PLAYERS: usize = 100;
const SCORES: usize = 6_000;

fn connect(cluster: &Cluster, database: u16) -> Connection {
    let mut connection = redis_as_root(cluster[0].addresses.redis_socket());
    assert_eq!(send(&mut connection, &format!("SELECT {database}")), Reply::OK);
    connection
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
}

fn send(connection: &mut Connection, line: &str) -> Reply {
    connection.send_request(&words(line))
}

/// Adds these scores to the stream. One in 500 is no number.
fn add_scores(source: &mut Connection, scores: std::ops::Range<usize>) {
    let line = |score: usize| match score % 500 {
        7 => "XADD scores * player p0 score many".to_owned(),
        _ => format!("XADD scores * player p{} score {score}", score % PLAYERS),
    };
    let requests: Vec<Vec<Bytes>> = scores.map(|score| words(&line(score))).collect();
    source.send(&requests.iter().map(Vec::as_slice).collect::<Vec<_>>());
    assert!(requests.iter().all(|_| !source.receive().is_error()));
}

#[test]
#[ignore = "slow"]
fn a_leaderboard_with_shards_gets_each_score_once_through_a_split_and_a_killed_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&steady());
    cluster.run("keyspace create game --level linearizable --data redis --select 1 --replicas 3");
    cluster.run("keyspace split game --shards 2 --yes");
    let mut game = connect(&cluster, 1);
    assert_eq!(send(&mut game, "LB.CREATE weekly MERGE sum"), Reply::OK);
    let mut source = connect(&cluster, 0);
    add_scores(&mut source, 0..SCORES);

    // The consumer begins with the node that dies.
    let nodes = [2, 1, 0].map(|at| cluster[at].addresses.redis.clone()).join(",");
    let line = format!(
        "service consume redis://root:pw@{nodes} --to redis://root:pw@{nodes}/1 --stream scores --name ranks --dead-letters bad --until-end \
         LB.ADD weekly {{value.score}} {{value.player}}"
    );
    let consumer = start(&line.split(' ').collect::<Vec<_>>(), &dir.path().join("log"));
    wait_until("the consumer has begun", || send(&mut game, "EXISTS bad") == Reply::Integer(1));
    cluster.run("keyspace split game --shards 3 --yes");
    cluster[2].kill();
    assert!(consumer.wait().success());

    let total = |player: usize| {
        (player..SCORES).step_by(PLAYERS).filter(|score| score % 500 != 7).sum::<usize>()
    };
    let mut ranking: Vec<usize> = (0..PLAYERS).collect();
    ranking.sort_by_key(|player| std::cmp::Reverse(total(*player)));
    let row = |(rank, player): (i64, usize)| {
        let texts =
            [format!("p{player}"), total(player).to_string()].map(|text| Reply::Bulk(text.into()));
        Reply::Array([Reply::Integer(rank)].into_iter().chain(texts).collect())
    };
    let mut top = Reply::Null;
    wait_until("all shards have a leader", || {
        top = send(&mut game, "LB.TOP weekly 200");
        !top.is_error()
    });
    assert_eq!(top, Reply::Array((1..).zip(ranking).map(row).collect()));
    assert_eq!(send(&mut game, "LLEN bad"), Reply::count(SCORES / 500));
}

#[test]
fn a_strict_transaction_does_nothing_if_a_command_fails() {
    let cluster = Cluster::start(&steady().nodes(1));
    cluster.run("keyspace create game --level linearizable --data redis --select 1 --shards 4");
    for database in [0, 1] {
        let mut redis = connect(&cluster, database);
        let mut execute = |lines: &[&str]| {
            let replies = lines.iter().map(|line| send(&mut redis, line));
            format!("{:?}", replies.last().unwrap())
        };
        execute(&["SET text x", "SET foo 1"]);
        for failing in ["INCR text", "RENAME missing other"] {
            let reply =
                execute(&["MULTI", "INCR foo", "INCR bar", failing, "INCR b", "EXEC.STRICT"]);
            assert!(reply.starts_with("Error"), "{failing}: {reply}");
        }
        let reply = execute(&["MULTI", "INCR foo", "INCR bar", "INCR b", "EXEC.STRICT"]);
        assert_eq!(reply, "Array([Integer(2), Integer(1), Integer(1)])", "database {database}");
    }
}

#[test]
fn one_relay_starts_a_saga_for_each_order() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let cluster = Cluster::start(&steady().nodes(1));
    let web = Web::as_root(cluster.endpoint(0));
    let definition = "[saga]\nname = 'order'\n[[step]]\nname = 'pay'\nkind = 'wait'\nsignal = true";
    assert_eq!(web.send("PUT /v1/sagas/definitions/order", definition).status, 200);
    let sql =
        |sql: &str| Command::new("psql").args([&database, "-qAtc", sql]).output().unwrap().stdout;
    sql(&format!(
        "{} INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
         VALUES ('order', 'o7', 'Placed', '{{\"amount\": 30}}'), ('order', 'o8', 'Shipped', '{{}}')",
        quorate_relay::OUTBOX_SQL
    ));

    // Nothing listens at the first address.
    let to = format!(
        "http://root:pw@{},{}/v1/sagas/order?id={{aggregateid}}",
        free_address(),
        cluster.endpoint(0)
    );
    let relayed =
        run(&["service", "relay", &database, "--type", "Placed", "--to", &to, "--until-empty"]);
    assert!(relayed.status.success(), "{relayed:?}");
    assert!(web.send("GET /v1/sagas/o7", "").body.contains(r#""input":{"amount":30}"#));
    assert_eq!(web.send("GET /v1/sagas/o8", "").status, 404);
    assert_eq!(sql("SELECT type FROM outbox"), b"Shipped\n");

    // The other event takes the way through a stream.
    let redis = format!("redis://root:pw@{}", cluster[0].addresses.redis);
    let relay =
        ["service", "relay", &database, "--to", &redis, "--stream", "events", "--until-empty"];
    assert!(!run(&relay).status.success(), "it would also take the events of the first relay");
    assert!(run(&[&relay[..], &["--type", "Shipped"]].concat()).status.success());
    for (kind, status) in [("Placed", 404), ("Shipped", 200)] {
        let line = format!(
            "service consume {redis} --to {redis} --stream events --name {kind} --type {kind} --until-end --post {to}"
        );
        assert!(run(&line.split(' ').collect::<Vec<_>>()).status.success());
        assert_eq!(web.send("GET /v1/sagas/o8", "").status, status);
    }
    assert!(web.send("GET /v1/sagas/o8", "").body.contains(r#""input":{}"#));
}
