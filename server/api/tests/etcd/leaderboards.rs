//! Leaderboards: as JSON, and in several shards.

use super::json_api::send;
use super::{Fixture, serve_with};
use quorate_api::{RedisSession, RedisStore, ServerOptions};
use quorate_client::leaderboard::{Ended, Merge, NotTaken, Ranked, Rules, Standing, Ties};
use quorate_client::{Config, Error};
use quorate_redis_data::{Command, Request, Response};
use quorate_redis_server::{Client, Memory, Session, Store};
use quorate_resp::Reply;
use quorate_types::Rng;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};

const KEYSPACES: &str = r#"
    [[keyspace]]
    name = "redis"
    level = "linearizable"
    data = "redis"
    [[keyspace]]
    name = "shard1"
    level = "linearizable"
    data = "redis"
    select = 1
    [[keyspace]]
    name = "shard2"
    level = "linearizable"
    data = "redis"
    select = 2
    [[keyspace]]
    name = "shards"
    level = "linearizable"
    data = "redis"
    select = 3
    shards = 8
"#;

async fn request(address: SocketAddr, line: &str, body: &str) -> (u16, Value) {
    let response = send(address, line, "", body).await;
    (
        response.status,
        serde_json::from_str(&response.body)
            .unwrap_or_else(|_| panic!("{line}: {}", response.body)),
    )
}

#[tokio::test]
async fn a_leaderboard_is_kept_by_http() {
    let fixture = Fixture::with(KEYSPACES).await;
    let check = async |line: &str, body: &str, status: u16, expect: Value| {
        assert_eq!(
            request(fixture.front.address, line, body).await,
            (status, expect),
            "{line} {body}"
        );
    };
    let refused = async |line: &str, status: u16, code: &str, detail: &str| {
        let (found, error) = request(fixture.front.address, line, "").await;
        assert_eq!(
            (found, &error["code"], &error["detail"]),
            (status, &json!(code), &json!(detail)),
            "{line}"
        );
    };
    let missing = "no such leaderboard: create it with LB.CREATE";
    refused("GET /v1/leaderboards/game/top", 404, "leaderboard_not_found", missing).await;
    check(
        "PUT /v1/leaderboards/game",
        r#"{"merge": "max", "season": "week"}"#,
        200,
        json!({"ok": true}),
    )
    .await;
    check(
        "POST /v1/leaderboards/game/scores",
        r#"{"ann": 5, "bob": 7.5}"#,
        200,
        json!({"ann": 5, "bob": 7.5}),
    )
    .await;
    check("POST /v1/leaderboards/game/scores", r#"{"ann": 3}"#, 200, json!({"ann": 5})).await;
    let bob = json!({"rank": 1, "player": "bob", "score": 7.5});
    let ann = json!({"rank": 2, "player": "ann", "score": 5});
    check("GET /v1/leaderboards/game/top?count=1", "", 200, json!([bob])).await;
    check("GET /v1/leaderboards/game/players/ann/around", "", 200, json!([bob, ann])).await;
    let rank = json!({"rank": 1, "score": 7.5, "players": 2, "behind_percent": 50});
    check("GET /v1/leaderboards/game/players/bob", "", 200, rank).await;
    refused("GET /v1/leaderboards/game/players/eve", 404, "player_not_found", "no such player")
        .await;
    refused(
        "GET /v1/leaderboards/game/players/bob?season=-1",
        404,
        "player_not_found",
        "no such player",
    )
    .await;
    let estimate = json!({"rank": 2, "error": 0, "players": 2, "age_ms": 0});
    check("GET /v1/leaderboards/game/estimate?score=6", "", 200, estimate).await;
    check("DELETE /v1/leaderboards/game/players/bob", "", 200, json!({"removed": 1})).await;
    let (status, info) = request(fixture.front.address, "GET /v1/leaderboards/game", "").await;
    assert_eq!((status, &info["players"], &info["merge"]), (200, &json!(1), &json!("max")));
    refused(
        "GET /v1/leaderboards/game?database=99",
        400,
        "invalid_request",
        "this database does not exist",
    )
    .await;
    refused(
        "POST /v1/leaderboards/game",
        405,
        "method_not_allowed",
        "this path supports only DELETE, GET, PUT",
    )
    .await;
    check("DELETE /v1/leaderboards/game", "", 200, json!({"deleted": 1})).await;
    fixture.close().await;
}

#[tokio::test]
async fn scores_that_arrive_twice_count_once() {
    let fixture = Fixture::with(KEYSPACES).await;
    let add = async |key: &str, body: &str| {
        let header = format!("idempotency-key: {key}\r\n");
        let response =
            send(fixture.front.address, "POST /v1/leaderboards/points/scores", &header, body).await;
        (response.status, response.json())
    };
    let created =
        request(fixture.front.address, "PUT /v1/leaderboards/points", r#"{"merge": "sum"}"#).await;
    assert_eq!(created.0, 200);
    for _ in 0..2 {
        assert_eq!(add("\"e1\"", r#"{"ann": 5}"#).await, (200, json!({"ann": 5})));
    }
    assert_eq!(add("e2", r#"{"ann": 5}"#).await, (200, json!({"ann": 10})));
    assert_eq!(add("e1", r#"{"ann": 6}"#).await.0, 422);
    assert_eq!(add("", r#"{"ann": 6}"#).await.0, 400);
    fixture.close().await;
}

#[tokio::test]
async fn a_full_node_refuses_scores_but_serves_reads() {
    let fixture = Fixture::with(KEYSPACES).await;
    let options = ServerOptions { memory: Memory::new(1), ..ServerOptions::default() };
    let full = serve_with(fixture.node.handle().clone(), options).await;
    let (status, _) = request(fixture.front.address, "PUT /v1/leaderboards/game", "{}").await;
    assert_eq!(status, 200);
    let (status, why) =
        request(full.address, "POST /v1/leaderboards/game/scores", r#"{"ann": 5}"#).await;
    assert!(
        status == 507 && why["detail"].as_str().is_some_and(|why| why.starts_with("OOM")),
        "{why}"
    );
    let top = request(full.address, "GET /v1/leaderboards/game/top", "").await;
    assert_eq!(top, (200, json!([])));
    fixture.close().await;
}

#[tokio::test]
async fn our_client_keeps_a_leaderboard() {
    let fixture = Fixture::with(KEYSPACES).await;
    let client =
        quorate_client::Client::connect(Config::new([fixture.front.address.to_string()])).unwrap();
    let board = client.leaderboard("a/b c");
    assert!(matches!(board.rank("ann").await, Err(Error::Refused { .. })));
    let season = Some("day".to_owned());
    let rules = Rules {
        merge: Merge::Sum,
        ties: Ties::Member,
        season,
        shards: Some(2),
        ..Rules::default()
    };
    board.declare(&rules).await.unwrap();
    board.declare(&rules).await.unwrap();
    let scores = board.add([("ann", 5.0), ("b?b", 7.5), ("dan", 1.0)]).await.unwrap();
    assert_eq!(scores["b?b"].to_bits(), 7.5f64.to_bits());
    board.add([("ann", 3.0)]).await.unwrap();
    let standing = Standing { rank: 2, score: 7.5, players: 3, behind_percent: 100.0 / 3.0 };
    assert_eq!(board.rank("b?b").await.unwrap(), Some(standing));
    assert_eq!(board.rank("eve").await.unwrap(), None);
    let row = |rank, player: &str, score| Ranked { rank, player: player.to_owned(), score };
    assert_eq!(board.list(1, 2).await.unwrap(), [row(1, "ann", 8.0), row(2, "b?b", 7.5)]);
    assert_eq!(
        board.around("dan", 1).await.unwrap(),
        Some(vec![row(2, "b?b", 7.5), row(3, "dan", 1.0)])
    );
    assert_eq!(board.estimate(7.9).await.unwrap().rank, 2);
    assert_eq!(board.clone().in_season(-1).list(1, 9).await.unwrap(), []);
    assert!(board.remove("dan").await.unwrap() && !board.remove("dan").await.unwrap());
    let refused = board.declare(&Rules::default()).await.unwrap_err();
    assert!(refused.to_string().contains("LB.DROP deletes it"), "{refused}");
    board.delete().await.unwrap();
    assert!(board.add([("ann", 5.0)]).await.is_err());
    fixture.close().await;
}

#[tokio::test]
async fn scores_that_come_one_by_one_are_given_together() {
    let fixture = Fixture::with(KEYSPACES).await;
    let client =
        quorate_client::Client::connect(Config::new([fixture.front.address.to_string()])).unwrap();
    for (merge, expect) in
        [(Merge::Last, 999.0), (Merge::Max, 999.0), (Merge::Min, 0.0), (Merge::Sum, 499_500.0)]
    {
        let board = client.leaderboard(format!("{merge:?}"));
        board.declare(&Rules { merge, ..Rules::default() }).await.unwrap();
        let scores = board.ingest(merge);
        for score in 0..1000 {
            scores.give("ann", f64::from(score)).await.unwrap();
            scores.give(format!("p{score}"), f64::from(score)).await.unwrap();
        }
        scores.settle().await.unwrap();
        let standing = board.rank("ann").await.unwrap().unwrap();
        assert_eq!(
            (standing.score.to_bits(), standing.players),
            (f64::to_bits(expect), 1001),
            "{merge:?}"
        );
        scores.give("bob", 7.0).await.unwrap();
        scores.finish().await.unwrap();
        assert!(board.rank("bob").await.unwrap().is_some());
    }
    // The leaderboard's error reaches the caller.
    let scores = client.leaderboard("Max").in_database(99).ingest(Merge::Max);
    scores.give("ann", 1.0).await.unwrap();
    assert_eq!(scores.settle().await, Err(Ended));
    assert_eq!(scores.give("bob", 2.0).await, Err(NotTaken::Ended(Ended)));
    assert_eq!(scores.give("bob", f64::NAN).await, Err(NotTaken::NotFinite));
    let undelivered = scores.finish().await.unwrap_err();
    assert_eq!(undelivered.scores.into_iter().collect::<Vec<_>>(), [("ann".to_owned(), 1.0)]);
    assert!(
        undelivered.error.to_string().contains("this database does not exist"),
        "{}",
        undelivered.error
    );
    fixture.close().await;
}

async fn send_request(session: &mut RedisSession, line: &str) -> Reply {
    send_in(session, 0, line).await
}

async fn send_in(session: &mut RedisSession, database: u16, line: &str) -> Reply {
    let args = line.split(' ').map(|arg| arg.to_owned().into()).collect();
    let command = Command::parse(args, database).unwrap();
    match session.execute(Request::Commands(vec![command])).await.unwrap() {
        Response::Replies(mut replies) => replies.remove(0),
        _ => panic!("nothing was watched"),
    }
}

/// One leaderboard has one key, another one has two shards in an ordinary keyspace, and the third
/// one is in several shards of a keyspace. All give the same replies.
#[tokio::test]
async fn a_leaderboard_with_shards_replies_like_others() {
    let fixture = Fixture::with(KEYSPACES).await;
    let redis = RedisStore::new(fixture.node.handle(), 4);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let mut session = redis.session(&Client {
        id: 1,
        address: quorate_tls::ClientAddress::Tcp(address),
        certificate_name: None,
    });
    let mut rng = Rng::new(7);
    for merge in ["max", "min"] {
        assert_eq!(
            send_request(&mut session, &format!("LB.CREATE one MERGE {merge}")).await,
            Reply::OK
        );
        assert_eq!(
            send_in(&mut session, 1, &format!("LB.CREATE two MERGE {merge} SHARDS 2")).await,
            Reply::OK
        );
        assert_eq!(
            send_in(&mut session, 3, &format!("LB.CREATE two MERGE {merge}")).await,
            Reply::OK
        );
        let mut questions = Vec::new();
        for _ in 0..60 {
            let mut player = || format!("{} p{}", rng.below(50), rng.below(200));
            questions.push(format!("LB.ADD {{}} {} {} {}", player(), player(), player()));
        }
        for score in [5, 5, 6] {
            questions.push(format!("LB.ADD {{}} ONCE {merge} {score} p1 {score} p2 {score} p3"));
        }
        for player in 0..60 {
            questions.push(format!("LB.RANK {{}} p{player}"));
            questions.push(format!("LB.AROUND {{}} p{player} {}", 1 + player % 7));
            questions.push(format!("LB.AHEAD {{}} {player} p{player}"));
        }
        questions
            .extend(["LB.TOP {} 1000", "LB.TOP {} 10 FROM 20", "LB.TOP {} 0"].map(str::to_owned));
        questions.extend(
            ["LB.REM {} p1 p2 p3 p4 nobody", "LB.ADD {} x p1", "LB.TOP {} 3"].map(str::to_owned),
        );
        for question in questions {
            let one = send_request(&mut session, &question.replace("{}", "one")).await;
            for database in [1, 3] {
                let reply = send_in(&mut session, database, &question.replace("{}", "two")).await;
                assert_eq!(reply, one, "{merge} {question} in {database}");
            }
        }
        // Each shard has fewer players than steps, so nothing is estimated.
        for score in 0..50 {
            let one = send_request(&mut session, &format!("LB.ESTIMATE one {score}")).await;
            let Reply::Array(one) = one else { panic!("{one:?}") };
            for database in [1, 3] {
                let two =
                    send_in(&mut session, database, &format!("LB.ESTIMATE two {score}")).await;
                let Reply::Array(two) = two else { panic!("{two:?}") };
                assert_eq!(one[..3], two[..3], "{merge} {score} in {database}");
            }
        }
        assert_eq!(
            send_in(&mut session, 3, &format!("LB.CREATE two MERGE {merge}")).await,
            Reply::OK
        );
        // This deletes only the rules.
        assert_eq!(send_in(&mut session, 3, "DEL two").await, Reply::Integer(1));
        let refused = send_in(&mut session, 3, "LB.CREATE two").await;
        assert!(
            matches!(&refused, Reply::Error(text) if text.ends_with(b"create it again")),
            "{refused:?}"
        );
        assert_eq!(send_in(&mut session, 3, "LB.DROP two").await, Reply::Integer(1));
        assert_eq!(send_request(&mut session, "LB.DROP one").await, Reply::Integer(1));
        assert_eq!(send_in(&mut session, 1, "LB.DROP two").await, Reply::Integer(1));
        assert!(matches!(send_in(&mut session, 1, "LB.INFO two").await, Reply::Error(_)));
    }
    let create = "LB.CREATE both SHARDS 2".split(' ').map(|arg| arg.to_owned().into()).collect();
    let commands = vec![Command::parse(create, 0).unwrap()];
    let response = session
        .execute(Request::Transaction { watched: Vec::new(), commands, is_strict: false })
        .await
        .unwrap();
    let is_refusal =
        |reply: &Reply| matches!(reply, Reply::Error(text) if text.ends_with(b"outside of MULTI"));
    assert!(
        matches!(&response, Response::Replies(replies) if replies.iter().all(is_refusal)),
        "{response:?}"
    );
    let refused = send_in(&mut session, 3, "LB.CREATE far} TIES time").await;
    assert!(
        matches!(&refused, Reply::Error(text) if text.ends_with(b"call it '{far}'")),
        "{refused:?}"
    );
    assert_eq!(send_in(&mut session, 3, "LB.CREATE {one}").await, Reply::OK);
    assert_eq!(send_in(&mut session, 3, "ZADD {one} 5 ann").await, Reply::Integer(1));
    let left = send_request(&mut session, "DBSIZE").await;
    assert_eq!(left, Reply::Integer(2), "only the two ids of ONCE are remembered");
    fixture.close().await;
}
