//! Scripts on three nodes. The leader runs them.

use super::redis::send_request;
use super::{configs, leader_position};
use quorate_driver::{Keyspace, RedisOptions, RequestFailure, Running, Timing, start};
use quorate_node::declaration::{Declarations, REDIS_KEYSPACE};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Admits as many requests as the second argument says.
const LIMITER: &str = "local count = tonumber(redis.call('GET', KEYS[1]) or 0)
    if count >= tonumber(ARGV[1]) then return 0 end
    if redis.call('INCR', KEYS[1]) == 1 then redis.call('EXPIRE', KEYS[1], 3600) end
    return 1";
const LIMIT: usize = 100;
/// The number of requests before and during the failure of the leader.
const REQUESTS: [usize; 2] = [30, 150];

/// Whether a request was admitted. `None` if this is unknown.
async fn is_admitted(keyspace: Keyspace) -> Option<bool> {
    let args = ["EVAL", LIMITER, "1", "limit", &LIMIT.to_string()];
    let args = args.map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
    let command = Command::parse(args.to_vec(), 0).expect("a command");
    match keyspace
        .execute_redis(Request::Commands(vec![command]), RedisOptions::default())
        .await
        .map(|response| response.body)
    {
        Ok(Response::Replies(replies)) => match replies[..] {
            [Reply::Integer(admitted)] => Some(admitted == 1),
            _ => panic!("{replies:?}"),
        },
        Ok(_) => unreachable!("nothing was watched"),
        Err(RequestFailure::TimedOut) => None,
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limiter_stays_exact_during_a_failover() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    for config in &mut configs {
        config.declarations = Declarations::default().with_redis().expect("there is room");
    }
    let mut nodes: Vec<Option<Running>> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    let leader = leader_position(&nodes).await;
    let followers = nodes
        .iter()
        .enumerate()
        .filter(|(at, _)| *at != leader)
        .filter_map(|(_, node)| node.as_ref().map(|node| crate::served(node, REDIS_KEYSPACE)));
    let followers: Vec<Keyspace> = followers.collect();
    let mut responses = Vec::new();
    for (round, count) in REQUESTS.into_iter().enumerate() {
        let keyspace = |at: usize| followers[at % followers.len()].clone();
        let requests: JoinSet<_> = (0..count).map(|at| is_admitted(keyspace(at))).collect();
        if round == 1 {
            drop(nodes[leader].take());
        }
        responses.extend(requests.join_all().await);
    }
    let count = |response| responses.iter().filter(|other| **other == response).count();
    let admitted = count(Some(true));
    let unknown = count(None);
    assert!(
        (admitted..=admitted + unknown).contains(&LIMIT),
        "{admitted} admitted, {unknown} unknown"
    );
    assert!(
        admitted > REQUESTS[0],
        "the new leader admits requests: {admitted} admitted, {unknown} unknown"
    );
}

/// An endless script of a follower's client runs until somebody stops it, although the request has
/// timed out long before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_long_script_makes_others_busy_until_it_is_killed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    for config in &mut configs {
        config.declarations = Declarations::default().with_redis().expect("there is room");
        config.script_instructions_max = Some(u64::MAX);
    }
    let nodes: Vec<Option<Running>> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    let leader = leader_position(&nodes).await;
    let node = |after: usize| nodes[(leader + after) % 3].as_ref().expect("all run");
    let is_error = |replies: &[Reply], start: &str| match replies {
        [Reply::Error(text)] => text.starts_with(start.as_bytes()),
        _ => false,
    };
    assert_eq!(send_request(node(1), &["SET a 1"]).await, Ok(vec![Reply::OK]));

    let began_at = Instant::now();
    let script = async {
        send_request(node(1), &["EVAL redis.call('SET','a',2)while(true)do\tend 0"]).await
    };
    let others = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (here, there) =
            tokio::join!(send_request(node(0), &["INCR a"]), send_request(node(2), &["INCR a"]));
        for replies in [here, there] {
            let replies = replies.expect("a response in time");
            assert!(is_error(&replies, "BUSY"), "{replies:?}");
        }
        let timeout = Timing::default().request_timeout() + Duration::from_millis(500);
        tokio::time::sleep(timeout.saturating_sub(began_at.elapsed())).await;
        assert_eq!(send_request(node(2), &["SCRIPT KILL"]).await, Ok(vec![Reply::OK]));
    };
    let (killed, ()) = tokio::join!(script, others);
    let replies = killed.expect("its client waits as long as it runs");
    assert!(is_error(&replies, "ERR Script killed"), "{replies:?}");
    for after in 0..3 {
        let expect = Reply::Integer(2 + after as i64);
        assert_eq!(
            send_request(node(after), &["INCR a"]).await,
            Ok(vec![expect]),
            "the script changed nothing"
        );
    }
}
