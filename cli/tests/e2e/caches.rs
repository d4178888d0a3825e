//! A cache stays writable when the process of a node reaches its memory limit first.

use crate::process::{free_address, start, take_turn};
use bytes::Bytes;
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};

const KEYSPACE: &str = r#"
[[keyspace]]
name = "cache"
level = "linearizable"
data = "redis"
shards = 2
maxmemory = "100gb"
eviction = "allkeys-lru"
"#;
const VALUE_LEN_BYTES: usize = 10_000;
/// Enough for the cluster to start, and for the limit to take effect.
const ROUNDS_MAX: usize = 20_000;

fn send_request(connection: &mut Connection, args: &[&str]) -> Reply {
    connection.send_request(&args.iter().map(|arg| Bytes::from((*arg).to_owned())).collect::<Vec<_>>())
}

/// The small node is over its limit from the start. It leads the shards, or follows them without any client.
fn check(is_small_preferred: bool) {
    let (_turn, dir) = (take_turn(), tempfile::tempdir().unwrap());
    let config = dir.path().join("quorate.toml");
    std::fs::write(&config, format!("{KEYSPACE}leader_region = \"used\"")).unwrap();
    let (members, redis) = (format!("used={},other={}", free_address(), free_address()), free_address());
    let node = |name: &str, redis: &str, is_small: bool| {
        let (data, clients, limit) =
            (dir.path().join(name), free_address(), if is_small { "8mb" } else { "0" });
        let own =
            ["--name", name, "--region", name, "--data", data.to_str().unwrap(), "--redis-maxmemory", limit];
        let all = ["serve", "--config", config.to_str().unwrap(), "--cluster", &members];
        let ports = ["--listen-client", &clients, "--listen-redis", redis];
        start(&[&all[..], &own, &ports].concat(), &data.with_extension("log"))
    };
    let mut nodes =
        [node("used", &redis, is_small_preferred), node("other", &free_address(), !is_small_preferred)];
    for node in &mut nodes {
        node.wait_for("ready: ");
    }
    let mut connection = Connection::open(redis.parse().unwrap(), Protocol::Resp2);
    let value = "v".repeat(VALUE_LEN_BYTES);
    let has_evicted_many = (0..ROUNDS_MAX).any(|round| {
        let key = round.to_string();
        let script = ["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", &key, &value];
        let set = ["SET", &key, &value];
        let reply = send_request(&mut connection, if round % 2 == 0 { &script } else { &set });
        assert!(!format!("{reply:?}").contains("OOM"), "{reply:?}");
        let Reply::Integer(keys) = send_request(&mut connection, &["DBSIZE"]) else { return false };
        keys > 0 && keys + 500 < round as i64
    });
    assert!(has_evicted_many);
}

#[test]
fn a_cache_evicts_for_its_leader() {
    check(true);
}

#[test]
fn a_cache_evicts_for_a_follower() {
    check(false);
}
