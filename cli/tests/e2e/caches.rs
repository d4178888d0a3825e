//! A cache stays writable when a node reaches its memory limit, and lets one client compute a
//! missing value.

use crate::harness::cluster::{Cluster, launcher, redis_as_root};
use bytes::Bytes;
use quorate_redis_oracle::Connection;
use quorate_resp::Reply;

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
    connection
        .send_request(&args.iter().map(|arg| Bytes::from((*arg).to_owned())).collect::<Vec<_>>())
}

/// The small node is over its limit from the start. It leads the shards, or follows them without
/// any client.
fn check(is_small_preferred: bool) {
    let mut cluster =
        Cluster::prepare(&launcher().nodes(2).config(KEYSPACE).config("leader_region = 'used'"));
    let limit = |is_small| if is_small { "8mb" } else { "0" };
    cluster[0].flag("--region", "used").flag("--memory-limit", limit(is_small_preferred));
    cluster[1].flag("--region", "other").flag("--memory-limit", limit(!is_small_preferred));
    cluster.start_all();
    let mut connection = redis_as_root(cluster[0].addresses.redis_socket());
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
#[ignore = "slow"]
fn a_cache_evicts_for_a_follower() {
    check(false);
}

#[test]
fn one_client_of_all_nodes_computes_a_missing_value() {
    let cluster = launcher().config(KEYSPACE).start();
    let open = |at: usize| redis_as_root(cluster[at].addresses.redis_socket());
    let mut first = open(0);
    // A blocking command would spend its timeout on the election.
    while send_request(&mut first, &["DBSIZE"]).is_error() {}

    // A wait that times out gives the other null.
    for at in 0..3 {
        let key = format!("first-{at}");
        assert_eq!(
            send_request(&mut open(at), &["CACHE.BGET", &key, "200", "5"]),
            Reply::Null,
            "node {at}"
        );
    }
    assert_eq!(send_request(&mut first, &["CACHE.BGET", "page", "200", "60"]), Reply::Null);

    let wait = ["CACHE.BGET", "page", "200", "60"].map(Bytes::from);
    let mut others = [0, 1, 2, 0, 1, 2].map(open);
    others.iter_mut().for_each(|other| other.send(&[&wait]));
    send_request(&mut first, &["SET", "page", "computed"]);
    for other in &mut others {
        assert_eq!(other.receive(), Reply::Bulk("computed".into()));
    }

    // Nobody computes this one.
    assert_eq!(send_request(&mut first, &["CACHE.BGET", "lost", "200", "60"]), Reply::Null);
    let late = send_request(&mut others[1], &["CACHE.BGET", "lost", "200", "0.5"]);
    assert!(matches!(late, Reply::Null | Reply::NullArray), "{late:?}");

    // A client must not keep a value that it has waited for, because the write has not told it.
    let mut caching = redis_as_root(cluster[0].addresses.redis_socket());
    send_request(&mut caching, &["HELLO", "3"]);
    send_request(&mut caching, &["CLIENT", "TRACKING", "on"]);
    assert_eq!(
        send_request(&mut caching, &["CACHE.BGET", "page", "0", "60"]),
        Reply::Bulk("computed".into())
    );
    assert!(matches!(caching.receive(), Reply::Push(_)));
}
