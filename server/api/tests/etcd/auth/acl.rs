//! The rules of `ACL SETUSER` for users without a home, and what they never reach.

use super::*;
use quorate_api::RedisStore;
use quorate_redis_oracle::Connection;
use quorate_redis_server::Config;
use quorate_resp::Protocol;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpListener;

const KEYSPACES: &str = r#"
keyspace = [
    { name = "redis", level = "linearizable", data = "redis" },
    { name = "pages", level = "linearizable", data = "redis", select = 3 },
    { name = "shop", level = "linearizable", data = "redis", select = 4 },
]"#;
/// The SHA-256 hash of `abc`.
const HASH: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

struct Redis(Connection);

impl Redis {
    fn log_in(address: SocketAddr, user: &str, password: &str) -> Redis {
        let mut redis = Redis(Connection::open(address, Protocol::Resp2));
        redis.check(&format!("AUTH {user} {password}"), "OK");
        redis
    }

    fn text(&mut self, line: &str) -> String {
        let arguments: Vec<_> = line.split(' ').map(|word| word.to_owned().into()).collect();
        format!("{:?}", self.0.send_request(&arguments))
    }

    #[track_caller]
    fn check(&mut self, line: &str, expect: &str) {
        let reply = self.text(line);
        assert!(reply.contains(expect), "{line}: {reply}");
    }
}

/// Runs a test with a connection of `root`. The keyspace `shop` is the home of the user `tenant`.
async fn with_root(test: fn(SocketAddr, Redis)) {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let mut auth = guarded.auth().await;
    auth.user_add(by(&guarded.root, user("tenant", "pw"))).await.unwrap();
    let homes = pb::AuthUserSetHomesRequest { name: "tenant".into(), homes: vec!["shop".into()] };
    auth.user_set_homes(by(&guarded.root, homes)).await.unwrap();

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let serving = tokio::spawn(redis.serve(listener, Config::default(), std::future::pending()));
    let run = move || {
        let mut root = Redis::log_in(address, "root", "rootpw");
        root.check("ACL SETUSER tenant ~* +@all", "OK");
        root.check("ACL SETUSER app on >pw ~* &* +@all", "OK");
        test(address, root);
    };
    tokio::task::spawn_blocking(run).await.unwrap();
    serving.abort();
    guarded.close().await;
}

#[tokio::test]
async fn patterns_count_in_each_numbered_database_that_is_no_tenants() {
    with_root(|address, mut root| {
        let mut app = Redis::log_in(address, "app", "pw");
        for (database, expect) in [(0, "OK"), (3, "OK"), (4, "NOPERM")] {
            app.check(&format!("SELECT {database}"), "OK");
            app.check("SET a 1", expect);
            app.check("CONFIG SET notify-keyspace-events Egx", expect);
        }

        app.check("KEYSPACE shop", "NOPERM");
        app.check("KEYSPACE pages", "OK");
        app.check("GET a", "1");

        // A role stays in its keyspace.
        root.check("ACL SETUSER ann >next", "OK");
        let mut ann = Redis::log_in(address, "ann", "next");
        ann.check("CONFIG SET notify-keyspace-events K", "NOPERM");
        ann.check("SELECT 3", "OK");
        ann.check("GET a", "NOPERM");
    })
    .await;
}

#[tokio::test]
async fn a_monitor_sees_all_but_tenants() {
    with_root(|address, mut root| {
        root.check("ACL SETUSER monitor on >pw +slowlog +client|list", "OK");
        root.check("ACL SETUSER ann -flushall", "OK");
        root.check("CONFIG SET slowlog-log-slower-than 0", "OK");
        let mut app = Redis::log_in(address, "app", "pw");
        let mut tenant = Redis::log_in(address, "tenant", "pw");
        app.check("SET public 1", "OK");
        tenant.check("SET private 1", "OK");
        root.check("SELECT 4", "OK");
        root.check("SET private 2", "OK");

        let mut monitor = Redis::log_in(address, "monitor", "pw");
        let mut ann = Redis::log_in(address, "ann", "annpw");
        let seen = |redis: &mut Redis| {
            let text = redis.text("SLOWLOG GET -1") + &redis.text("CLIENT LIST");
            ["public", "user=app", "private", "user=tenant"].map(|part| text.contains(part))
        };
        assert_eq!(seen(&mut root), [true; 4]);
        assert_eq!(seen(&mut monitor), [true, true, false, false]);
        assert_eq!(seen(&mut tenant), [false, false, true, true]);
        assert_eq!(seen(&mut ann), [false; 4], "no rule grants her these commands");

        monitor.check("SLOWLOG RESET", "OK");
        app.check("CLIENT KILL USER tenant", "Integer(0)");
        assert_eq!(seen(&mut root), [false, true, true, true]);
        app.check("CLIENT KILL USER monitor", "Integer(1)");
    })
    .await;
}

#[tokio::test]
async fn the_users_of_a_redis_server_load_with_their_hashes() {
    with_root(|address, mut root| {
        let line = format!(
            "ACL SETUSER old reset on sanitize-payload #{HASH} ~* resetchannels alldbs +@all"
        );
        root.check(&line, "OK");
        root.check("ACL SETUSER default off nopass skip-sanitize-payload ~* &* +@all", "OK");
        let mut old = Redis::log_in(address, "old", "abc");
        old.check(&format!("AUTH old {HASH}"), "WRONGPASS");

        // The same password keeps its logins, in either spelling.
        root.check(&line, "OK");
        root.check("ACL SETUSER old >abc >next", "OK");
        old.check("SET a 1", "OK");

        let mut next = Redis::log_in(address, "old", "next");
        root.check(&format!("ACL SETUSER old !{HASH}"), "OK");
        next.check("AUTH old abc", "WRONGPASS");
        next.check("SET a 2", "OK");
    })
    .await;
}

#[tokio::test]
async fn a_removed_password_stops_working_however_often_it_is_stored() {
    with_root(|address, mut root| {
        // This user has a hash of etcd's kind, which cannot be compared with a SHA-256 hash.
        let hash_of_pw = "30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4";
        root.check(&format!("ACL SETUSER tenant #{hash_of_pw}"), "OK");
        root.check(&format!("ACL SETUSER tenant !{hash_of_pw}"), "remove it with `<password`");

        root.check("ACL SETUSER tenant <pw >next", "OK");
        Redis::log_in(address, "tenant", "next").check("AUTH tenant pw", "WRONGPASS");
    })
    .await;
}
