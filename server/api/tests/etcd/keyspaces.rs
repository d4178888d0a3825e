//! Keys of a causal keyspace over HTTP.

use super::json_api::send;
use super::{Fixture, put, with};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use quorate_api::RedisStore;
use quorate_client::{Client, Config, Error};
use quorate_redis_data::{Command, Request, Response};
use quorate_redis_server::{Session, Store};
use quorate_resp::Reply;
use quorate_types::codec::{Codec, Write};
use quorate_types::{NodeId, ReplicaId, VersionVector};
use std::net::{Ipv4Addr, SocketAddr};

const KEYSPACES: &str = r#"
    [[keyspace]]
    name = "redis"
    level = "linearizable"
    data = "redis"
    [[keyspace]]
    name = "my-carts"
    level = "causal"
    data = "redis"
    select = 2
"#;

#[tokio::test]
async fn our_client_uses_a_causal_keyspace() {
    let fixture = Fixture::with(KEYSPACES).await;
    let client = Client::connect(Config::new([fixture.front.address.to_string()])).unwrap();
    let carts = client.keyspace("my-carts");
    assert_eq!(carts.get("a/b").await.unwrap(), None);
    for value in [&b"apples"[..], &[0xff, 0]] {
        carts.put("a/b", value.to_vec()).await.unwrap();
        assert_eq!(carts.get("a/b").await.unwrap().as_deref(), Some(value));
    }
    assert!(carts.delete("a/b").await.unwrap() && !carts.delete("a/b").await.unwrap());
    let refused = client.keyspace("default").get("a").await;
    assert!(matches!(&refused, Err(Error::Refused { .. })), "{refused:?}");
    fixture.close().await;
}

#[tokio::test]
async fn invalid_paths_and_options_are_refused() {
    let fixture = Fixture::with(KEYSPACES).await;
    let check = async |line: &str, status: u16| {
        let response = send(fixture.front.address, line, "", "").await;
        assert_eq!(response.status, status, "{line}: {}", response.body);
    };
    check("GET /v1/keyspaces/my-carts/unknown", 404).await;
    check("GET /v1/keyspaces/missing", 404).await;
    check("GET /v1/keyspaces/my-carts/delete", 405).await;
    check("POST /v1/keyspaces/my-carts/delete?keep_s=0", 400).await;
    check("POST /v1/keyspaces/my-carts/delete?id=7", 404).await;
    check("POST /v1/keyspaces/my-carts/alter?id=7", 409).await;
    check("POST /v1/keyspaces/default/delete", 400).await;
    check("POST /v1/keyspaces", 400).await;
    check("GET /v1/keyspaces/my-carts", 200).await;
    check("GET /v1/keyspaces/my-carts/keys/", 404).await;
    check("GET /v1/keyspaces/my-carts/keys/a?reads=0", 400).await;
    check("PUT /v1/keyspaces/my-carts/keys/a?writes=1", 200).await;
    check("DELETE /v1/keyspaces/my-carts/keys/a?writes=1", 200).await;
    check("POST /v1/keyspaces/my-carts/keys/a", 405).await;
    check("GET /v1/keyspaces/my-carts/keys/a", 404).await;
    fixture.close().await;
}

#[tokio::test]
async fn commands_can_be_binary_and_conditional_in_any_database() {
    let fixture = Fixture::with(KEYSPACES).await;
    let check = async |path: &str, body: &str, status: u16, expect: &str| {
        let response =
            send(fixture.front.address, &format!("POST /v1/keyspaces/{path}"), "", body).await;
        assert!(
            response.status == status && response.body.contains(expect),
            "{body}: {}",
            response.body
        );
    };
    let last = "redis/commands?database=15";
    let key = r#"{"base64":"/w=="}"#;
    let set_if = |old: &str| {
        format!(
            r#"{{"compare":[{{"command":["GET",{key}],"result":{old}}}],"success":[["SET",{key},{key}]]}}"#
        )
    };
    check(last, &set_if(r#""a""#), 412, "nothing was written").await;
    check(last, &set_if("null"), 200, r#"[{"result":"OK"}]"#).await;
    check(last, &set_if("null"), 412, "nothing was written").await;
    check(last, &set_if(key), 200, r#"[{"result":"OK"}]"#).await;
    check(last, r#"["KEYS","*"]"#, 200, key).await;
    check("redis/commands", r#"["DBSIZE"]"#, 200, r#"{"result":0}"#).await;
    check(last, &set_if("1").replace("GET", "DEL"), 400, "only read").await;
    check("my-carts/commands", &set_if("null"), 400, "linearizable keyspace").await;
    check("redis/commands?database=2", r#"["DBSIZE"]"#, 404, "has no database").await;
    let listed = send(fixture.front.address, "GET /v1/keyspaces", "", "").await.body;
    assert!(
        listed.contains(r#""databases":[0,1,3,"#) && listed.contains(r#""databases":[2]"#),
        "{listed}"
    );
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_concurrent_conditional_writes_one_succeeds() {
    let fixture = Fixture::with(KEYSPACES).await;
    let body = r#"{"compare":[{"command":["EXISTS","a"],"result":0}],"success":[["INCR","a"]]}"#;
    let write = |_| send(fixture.front.address, "POST /v1/keyspaces/redis/commands", "", body);
    let responses = futures_util::future::join_all((0..20).map(write)).await;
    let count = |status| responses.iter().filter(|response| response.status == status).count();
    assert_eq!([200, 412].map(count), [1, 19]);
    fixture.close().await;
}

#[tokio::test]
async fn commands_run_over_http() {
    let fixture = Fixture::with(KEYSPACES).await;
    let check = async |body: &str, status: u16, expect: &str| {
        let response =
            send(fixture.front.address, "POST /v1/keyspaces/my-carts/commands", "", body).await;
        assert_eq!((response.status, response.body.trim()), (status, expect), "{body}");
    };
    check(r#"["SET", "a", 1]"#, 200, r#"{"result":"OK"}"#).await;
    check(r#"[["GET", "a"], ["HGET", "a", "b"], ["TTL", "a"]]"#, 200, concat!(
        r#"[{"result":"1"},{"error":"WRONGTYPE Operation against a key holding the wrong kind of value"},"#,
        r#"{"result":-1}]"#
    ))
    .await;
    check("[[]]", 200, r#"[{"error":"a command needs a name"}]"#).await;
    check("[]", 200, "[]").await;
    let refused = async |body: &str, status: u16, code: &str, detail: &str| {
        let response =
            send(fixture.front.address, "POST /v1/keyspaces/my-carts/commands", "", body).await;
        assert!(
            response.head.contains("content-type: application/problem+json"),
            "{}",
            response.head
        );
        let error = response.json();
        assert_eq!(
            (response.status, &error["code"], &error["detail"]),
            (status, &code.into(), &detail.into())
        );
    };
    let wrong_type = "WRONGTYPE Operation against a key holding the wrong kind of value";
    refused(r#"["HGET", "a", "b"]"#, 409, "wrong_type", wrong_type).await;
    let malformed =
        r#"send a command as a JSON array, such as ["GET", "key"], or an array of commands"#;
    refused("GET a", 400, "invalid_request", malformed).await;
    fixture.close().await;
}

#[tokio::test]
async fn concurrent_values_stay_until_a_client_has_seen_them() {
    let fixture = Fixture::with(KEYSPACES).await;
    let path = "/v1/keyspaces/my-carts/siblings/list";
    let send_request = async |method: &str, context: &str, body: &str, status: u16| {
        let header = if context.is_empty() {
            String::new()
        } else {
            format!("quorate-context: {context}\r\n")
        };
        let response =
            send(fixture.front.address, &format!("{method} {path}"), &header, body).await;
        assert_eq!(response.status, status, "{method}: {}", response.body);
        let json = response.json();
        let values = json["siblings"].as_array().cloned().unwrap_or_default();
        let mut values: Vec<String> =
            values.iter().map(|value| value["value"].as_str().expect("text").to_owned()).collect();
        values.sort_unstable();
        (values, json["context"].as_str().unwrap_or_default().to_owned())
    };
    send_request("GET", "", "", 404).await;
    let (_, first) = send_request("PUT", "", "apples", 200).await;
    for _ in 0..2 {
        let header = "idempotency-key: e1\r\n";
        let response = send(fixture.front.address, &format!("PUT {path}"), header, "pears").await;
        assert_eq!(response.status, 200, "a repetition adds no value");
    }
    let (values, both) = send_request("GET", "", "", 200).await;
    assert_eq!(values, ["apples", "pears"]);
    // A third client has seen only the first value.
    send_request("PUT", &first, "plums", 200).await;
    send_request("PUT", &both, "apples and pears", 200).await;
    let (values, all) = send_request("GET", "", "", 200).await;
    assert_eq!(values, ["apples and pears", "plums"]);
    send_request("DELETE", "", "", 428).await;
    send_request("DELETE", "what?", "", 400).await;
    send_request("DELETE", &all, "", 200).await;
    send_request("GET", "", "", 404).await;
    send(fixture.front.address, "PUT /v1/keyspaces/my-carts/keys/list", "", "a string").await;
    for method in ["GET", "PUT"] {
        send_request(method, "", "apples", 409).await;
        send_request(method, &all, "apples", 409).await;
    }
    send_request("DELETE", &all, "", 409).await;
    fixture.close().await;
}

#[tokio::test]
async fn a_session_goes_from_http_to_the_redis_protocol_and_back() {
    let fixture = Fixture::with(KEYSPACES).await;
    let http = async |line: &str, token: &str| {
        let response =
            send(fixture.front.address, line, &format!("quorate-session: {token}\r\n"), "apples")
                .await;
        assert_eq!(response.status, 200, "{line}: {}", response.body);
        (response.session().to_owned(), response.body)
    };
    // What was seen of a keyspace for etcd clients stays in the token wherever it goes.
    let written = fixture.kv().await.put(with(put("a", "1"), "quorate-session", "")).await.unwrap();
    let token = written.metadata().get("quorate-session").unwrap().to_str().unwrap().to_owned();
    let first = BASE64_URL_SAFE_NO_PAD.decode(&token).unwrap();
    // The only entry is between the cluster with the count, and the checksum.
    let entry = &first[first.iter().position(|byte| *byte < 0x80).unwrap() + 2..first.len() - 4];
    let has_default = |token: &str| {
        BASE64_URL_SAFE_NO_PAD
            .decode(token)
            .unwrap()
            .windows(entry.len())
            .any(|other| other == entry)
    };
    let (token, _) = http("PUT /v1/keyspaces/my-carts/keys/a", &token).await;
    assert!(has_default(&token));
    let redis = RedisStore::new(fixture.node.handle(), 4);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let client = |id| quorate_redis_server::Client {
        id,
        address: quorate_tls::ClientAddress::Tcp(address),
        certificate_name: None,
    };
    let mut first = redis.session(&client(1));
    let mut second = redis.session(&client(2));
    let send_request = |line: &str, database| {
        let args = line.split(' ').map(|arg| arg.to_owned().into()).collect();
        Request::Commands(vec![Command::parse(args, database).unwrap()])
    };
    first.resume(token.as_bytes()).unwrap();
    first.execute(send_request("SET a pears", 2)).await.unwrap();
    first.execute(send_request("INCR orders", 0)).await.unwrap();
    let token = first.token().await.unwrap();
    assert!(has_default(std::str::from_utf8(&token).unwrap()));
    assert!(second.resume(b"nonsense").is_err_and(|refusal| refusal.is_error()));
    second.resume(&token).unwrap();
    let read = second.execute(send_request("GET a", 2)).await.unwrap();
    assert_eq!(read, Response::Replies(vec![Reply::text("pears")]));
    let (_, body) =
        http("GET /v1/keyspaces/my-carts/keys/a", std::str::from_utf8(&token).unwrap()).await;
    assert!(body.contains("pears"), "{body}");
    fixture.close().await;
}

#[tokio::test]
async fn a_session_continues_after_one_error_for_lost_writes() {
    let fixture = Fixture::with(KEYSPACES).await;
    let handle = fixture.node.handle();
    let carts = handle.keyspaces().find(|keyspace| !keyspace.level().has_leader()).unwrap().id();
    let removed = ReplicaId { node: NodeId(77), incarnation: 1 };
    let mut token = Vec::new();
    token.put_varint(handle.cluster_id().0);
    token.put_varint(1);
    carts.encode(&mut token);
    // The updates of one shard, the first.
    token.extend([2, 1, 0]);
    VersionVector::from_iter([(removed, 5)]).encode(&mut token);
    token.extend(crc32c::crc32c(&token).to_le_bytes());
    let http = async |method: &str, token: &str| {
        let line = format!("{method} /v1/keyspaces/my-carts/keys/a");
        send(fixture.front.address, &line, &format!("quorate-session: {token}\r\n"), "apples").await
    };
    for method in ["GET", "PUT", "DELETE"] {
        let refused = http(method, &BASE64_URL_SAFE_NO_PAD.encode(&token)).await;
        assert!(refused.status == 409 && refused.body.contains("session_lost"), "{}", refused.body);
        assert_eq!(http("GET", refused.session()).await.status, 404);
    }
    fixture.close().await;
}
