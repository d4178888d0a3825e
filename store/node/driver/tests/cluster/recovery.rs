//! A forced recovery from a copy that has missed splits.

use super::{configs, default_of};
use quorate_driver::{Handle, RedisOptions, Running, start};
use quorate_node::declaration::{Change, Declarations};
use quorate_node::forced_recovery::{INDEX_GAP, Recovery};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::time::{Duration, Instant};

const DECLARED: &str =
    "[[keyspace]]\nname = 'players'\nlevel = 'linearizable'\ndata = 'redis'\nreplicas = 3";
const TIMEOUT: Duration = Duration::from_secs(60);

async fn until(what: &str, is_true: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true().await {
        assert!(Instant::now() < deadline, "never true: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Repeats a command until it has this reply.
async fn expect(node: &Running, line: &str, reply: Reply) {
    let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
    let command = Command::parse(args, 0).expect("a command");
    let expected = [reply];
    let players = crate::served(node, "players");
    until(line, async || {
        let response = players
            .execute_redis(Request::Commands(vec![command.clone()]), RedisOptions::default())
            .await;
        response.is_ok_and(
            |response| matches!(response.body, Response::Replies(replies) if replies == expected),
        )
    })
    .await;
}

/// Takes the next step. Returns whether none is left.
async fn recover(node: &Handle, recovery: &Recovery) -> bool {
    let default = node.default_keyspace();
    let reports = node.recovery_reports(false).await;
    let reports = reports.into_iter().map(|(id, report)| (id, report.groups)).collect();
    let plan = recovery.plan(default.local_view().members(), &reports).unwrap_or_default();
    if let Some(command) = plan.command {
        let _ = default.execute_own(command).await;
    }
    plan.orders.into_iter().for_each(|order| node.order_recovery(order));
    plan.is_fenced && plan.shards.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_copy_from_before_two_splits_gives_its_keys_to_all_three_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 5);
    for config in &mut configs {
        config.declarations = Declarations::parse(DECLARED).expect("valid");
        // All shards stay on the last three nodes.
        config.members[2..].iter_mut().for_each(|member| member.weight = 1000);
    }
    let mut nodes: Vec<Running> =
        configs.iter().map(|config| start(config).expect("starts")).collect();
    let keys: Vec<String> = (0..64).map(|key| format!("key{key}")).collect();
    expect(&nodes[0], &format!("MSET {} 1", keys.join(" 1 ")), Reply::OK).await;
    until("the copy is complete", async || {
        crate::served(&nodes[4], "players").first_shard().redis_key_count() == 64
    })
    .await;
    nodes.truncate(4);
    for at in [128, 192] {
        until("the split is complete", async || {
            let _ = nodes[0]
                .handle()
                .change_keyspace(|_| Ok(Change::Split { name: "players".to_owned(), at }))
                .await;
            let list = default_of(&nodes[0]).local_view().members().clone();
            list.catalog
                .keyspaces
                .values()
                .any(|entry| entry.splits.contains(at.into()) && entry.splitting.is_none())
        })
        .await;
    }
    expect(&nodes[0], "FLUSHALL", Reply::OK).await;
    let lost = nodes.drain(2..).map(|node| node.handle().node_id()).collect();
    nodes.push(start(&configs[4]).expect("starts again"));
    let handle = nodes[0].handle();
    let recovery = Recovery { lost, allows_empty: false, index_gap: INDEX_GAP };
    until("all shards work", async || recover(handle, &recovery).await).await;
    for node in &nodes {
        let players = crate::served(node, "players");
        until("each key is in one shard", async || {
            players.shards().map(|shard| shard.redis_key_count()).sum::<u64>() == 64
        })
        .await;
        expect(node, &format!("EXISTS {}", keys.join(" ")), Reply::Integer(64)).await;
    }
}
