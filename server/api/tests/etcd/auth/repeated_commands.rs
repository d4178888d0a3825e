//! Redis commands over HTTP with an `Idempotency-Key`.

use super::*;
use crate::all;
use crate::json_api::{TestResponse, open, send};
use serde_json::json;

const KEYSPACES: &str = r#"
    [[keyspace]]
    name = "redis"
    level = "linearizable"
    data = "redis"
    shards = 4
    [[keyspace]]
    name = "carts"
    level = "causal"
    data = "redis"
    select = 2
"#;
const COMMANDS: &str = "POST /v1/keyspaces/redis/commands";

fn headers(token: &str, key: &str) -> String {
    format!("Authorization: {token}\r\nIdempotency-Key: {key}\r\nquorate-session: \r\n")
}

async fn run(guarded: &Guarded, token: &str, key: &str, body: &str) -> TestResponse {
    send(guarded.front.address, COMMANDS, &headers(token, key), body).await
}

async fn records(guarded: &Guarded) -> Vec<(Vec<u8>, Vec<u8>)> {
    let found = guarded.kv().await.range(by(&guarded.root, all())).await.unwrap().into_inner().kvs;
    found.into_iter().map(|entry| (entry.key.to_vec(), entry.value.to_vec())).collect()
}

/// Starts a command that waits for data, and returns its connection once its key is claimed.
async fn begin_waiting(guarded: &Guarded, body: &str) -> tokio::net::TcpStream {
    let socket = open(guarded.front.address, COMMANDS, &headers(&guarded.ann, "waits"), body).await;
    while !records(guarded).await.iter().any(|(key, _)| key.ends_with(b"/waits")) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    socket
}

#[tokio::test]
async fn a_repetition_gets_the_first_response() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let ann = &guarded.ann;
    let root = &guarded.root;
    let transaction = r#"{"compare": [], "success": [["INCR", "a"], ["INCR", "b"]]}"#;
    for (key, body, expect) in [
        ("one", r#"["INCR", "a"]"#, json!({ "result": 1 })),
        ("many", r#"[["INCR", "a"], ["INCR", "b"]]"#, json!([{ "result": 2 }, { "result": 1 }])),
        ("together", transaction, json!([{ "result": 3 }, { "result": 2 }])),
    ] {
        for is_repeated in [false, true] {
            let response = run(&guarded, ann, key, body).await;
            assert_eq!(response.json(), expect, "{key}");
            assert_eq!(response.head.contains("idempotent-replayed: true"), is_repeated, "{key}");
            assert!(!response.session().is_empty(), "{key}");
        }
    }
    assert_eq!(run(&guarded, ann, "one", r#"["INCR", "b"]"#).await.json()["code"], "key_reused");
    assert_eq!(run(&guarded, ann, "", r#"["INCR", "a"]"#).await.status, 400);
    // Each user and each keyspace has its own keys.
    assert_eq!(run(&guarded, root, "one", r#"["INCR", "a"]"#).await.json()["result"], 4);
    for _ in 0..2 {
        let line = "POST /v1/keyspaces/carts/commands";
        let body = r#"["INCRBY", "a", 7]"#;
        assert_eq!(
            send(guarded.front.address, line, &headers(root, "one"), body).await.json()["result"],
            7
        );
    }
    let at_once = (0..20).map(|_| run(&guarded, ann, "at once", r#"["INCR", "a"]"#));
    for response in futures_util::future::join_all(at_once).await {
        assert!(
            response.json()["result"] == 5 || response.json()["code"] == "in_progress",
            "{}",
            response.body
        );
    }
    assert_eq!(run(&guarded, ann, "read", r#"["GET", "a"]"#).await.json()["result"], "5");
    let records = records(&guarded).await;
    assert!(!records.iter().any(|(key, _)| key.ends_with(b"/read")), "a read needs no record");
    let mut of_services = records.iter().filter(|(key, _)| key.starts_with(b"idempotency/"));
    assert!(of_services.all(|(_, value)| !String::from_utf8_lossy(value).contains("result")));
    guarded.close().await;
}

#[tokio::test]
async fn a_request_that_wrote_nothing_leaves_its_key_free() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let failing =
        r#"{"compare": [{"command": ["GET", "a"], "result": "x"}], "success": [["INCR", "a"]]}"#;
    for (body, status) in
        [(r#"["INCR", "z"]"#, 403), (r#"[["INCR", "z"]]"#, 200), (failing, 412), ("?", 400)]
    {
        assert_eq!(run(&guarded, &guarded.ann, "k", body).await.status, status, "{body}");
    }
    assert_eq!(run(&guarded, &guarded.ann, "k", r#"["INCR", "a"]"#).await.json()["result"], 1);
    guarded.close().await;
}

#[tokio::test]
async fn a_client_that_gave_up_gets_the_response_later() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let pop = r#"["BLPOP", "a", 0]"#;
    drop(begin_waiting(&guarded, pop).await);
    assert_eq!(run(&guarded, &guarded.ann, "waits", pop).await.json()["code"], "in_progress");
    run(&guarded, &guarded.ann, "push", r#"["RPUSH", "a", "first", "second"]"#).await;
    let response = loop {
        let response = run(&guarded, &guarded.ann, "waits", pop).await;
        if response.status != 409 {
            break response;
        }
    };
    assert_eq!(response.json()["result"], json!(["a", "first"]));
    guarded.close().await;
}

#[tokio::test]
async fn a_request_whose_response_is_lost_does_not_run_again() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let ann = &guarded.ann;
    let waiting = r#"["BLPOP", "a", 0]"#;
    let _socket = begin_waiting(&guarded, waiting).await;
    // This happens when a node dies, and its lease expires.
    let key = "idempotency-commands/periods/".into();
    let range_end = "idempotency-commands/periods0".into();
    let expire = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
    guarded.kv().await.delete_range(by(&guarded.root, expire)).await.unwrap();
    for _ in 0..2 {
        assert_eq!(run(&guarded, ann, "waits", waiting).await.json()["code"], "response_lost");
    }
    let long = r#"[["SETRANGE", "b", 100000, "x"], ["GET", "b"], ["INCR", "bb"]]"#;
    assert_eq!(run(&guarded, ann, "long", long).await.status, 200);
    assert_eq!(run(&guarded, ann, "long", long).await.json()["code"], "response_lost");
    assert_eq!(run(&guarded, ann, "read", r#"["GET", "bb"]"#).await.json()["result"], "1");
    guarded.close().await;
}

#[tokio::test]
async fn a_waiting_command_ends_with_its_permission() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let mut socket = begin_waiting(&guarded, r#"["BLPOP", "a", 60]"#).await;
    let role = pb::AuthUserRevokeRoleRequest { name: "ann".into(), role: "ab".into() };
    guarded.auth().await.user_revoke_role(by(&guarded.root, role)).await.unwrap();
    run(&guarded, &guarded.root, "push", r#"["RPUSH", "a", "secret"]"#).await;
    let mut start = [0; 12];
    tokio::io::AsyncReadExt::read_exact(&mut socket, &mut start).await.unwrap();
    assert_eq!(&start, b"HTTP/1.0 403");
    assert!(run(&guarded, &guarded.root, "pop", r#"["LPOP", "a"]"#).await.body.contains("secret"));
    guarded.close().await;
}

#[tokio::test]
async fn the_records_count_for_the_quota_of_their_keyspace() {
    const QUOTA_BYTES: usize = 1 << 20;
    let keyspace = "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"";
    let guarded = Guarded::with(&format!("{keyspace}\nquota_bytes = {QUOTA_BYTES}"), TTL).await;
    let body = r#"[["SETRANGE", "a", 10000, "x"], ["GET", "a"]]"#;
    let mut statuses = Vec::new();
    for number in 0..30 {
        // All users share the quota.
        let token = [&guarded.ann, &guarded.root][number % 2];
        statuses.push(run(&guarded, token, &number.to_string(), body).await.status);
    }
    assert_eq!((statuses[10], statuses[28], statuses[29]), (200, 429, 429), "{statuses:?}");

    let saved = records(&guarded).await.into_iter().map(|(key, value)| key.len() + value.len());
    assert!(saved.sum::<usize>() < QUOTA_BYTES / 4 * 5);
    assert_eq!(run(&guarded, &guarded.ann, "0", body).await.status, 200, "a repetition is free");
    guarded.close().await;
}
