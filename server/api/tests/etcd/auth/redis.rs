//! Permissions for Redis data and for other clients' connections.

use super::*;
use quorate_api::RedisStore;
use quorate_redis_data::pubsub::{Kind, Message, Topic};
use quorate_redis_data::{Command, Request, Response};
use quorate_redis_server::{Client, CommandFailure, Config, Session, Store};
use quorate_resp::Reply;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const REDIS: &str = "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\n";

#[tokio::test]
async fn administration_needs_root_and_watching_needs_read_permission() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let mut session = redis.session(&Client {
        id: 1,
        address: quorate_tls::ClientAddress::Tcp(address),
        certificate_name: None,
    });
    assert!(session.user().is_none() && !session.may_administer());
    session.authenticate(&"ann".into(), &"annpw".into()).await.unwrap();
    assert!(session.user() == Some("ann") && !session.may_administer());
    session.execute(Request::Watch(vec![(0, "a".into())])).await.unwrap();
    let refused =
        session.execute(Request::Watch(vec![(0, "a".into()), (0, "z".into())])).await.unwrap_err();
    assert_eq!(refused, CommandFailure::KeyNotPermitted);
    session.authenticate(&"root".into(), &"rootpw".into()).await.unwrap();
    assert!(session.may_administer());
    session.execute(Request::Watch(vec![(0, "z".into())])).await.unwrap();
    guarded.close().await;
}

#[tokio::test]
async fn a_user_lists_and_compares_only_keys_with_a_permitted_prefix() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let header = format!("authorization: {}\r\n", guarded.ann);
    let check = async |body: &str, status: u16| {
        let line = "POST /v1/keyspaces/redis/commands";
        let response = crate::json_api::send(guarded.front.address, line, &header, body).await;
        assert_eq!(response.status, status, "{body}: {}", response.body);
    };
    let root = format!("authorization: {}\r\n", guarded.root);
    let line = "POST /v1/keyspaces/redis/commands";
    crate::json_api::send(guarded.front.address, line, &root, r#"["MSET","a1",1,"z1",1]"#).await;
    for body in [
        r#"["KEYS","*"]"#,
        r#"["SCAN",0]"#,
        r#"[["GET","b"],["KEYS","?1"]]"#,
        r#"["EVAL","return redis.call('keys','*')",0]"#,
        r#"{"compare":[],"success":[["SCAN",0]]}"#,
    ] {
        let listed = crate::json_api::send(guarded.front.address, line, &header, body).await.body;
        assert!(listed.contains("a1") && !listed.contains("z1"), "{body}: {listed}");
    }
    for (read, written, status) in [("a", "b", 200), ("z", "b", 403), ("a", "z", 403)] {
        let compare = format!(r#"[{{"command":["GET","{read}"],"result":null}}]"#);
        check(&format!(r#"{{"compare":{compare},"success":[["SET","{written}",1]]}}"#), status)
            .await;
    }
    guarded.close().await;
}

/// Notifications have the permissions of their keys.
#[tokio::test]
async fn channels_have_the_permissions_of_keys() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let mut session = redis.session(&Client {
        id: 1,
        address: quorate_tls::ClientAddress::Tcp(address),
        certificate_name: None,
    });
    session.authenticate(&"ann".into(), &"annpw".into()).await.unwrap();
    let keyspace = session.use_channels(0).await.unwrap();
    let check = |kind, names: &[&'static str], expect| {
        for name in names {
            let topic = Topic { keyspace, kind, name: (*name).into() };
            assert_eq!(session.may_subscribe(&topic), expect, "{topic:?}");
        }
    };
    check(Kind::Channel, &["a", "b1", "__keyspace@0__:a"], true);
    check(Kind::Channel, &["z", "", "__keyspace@0__:z", "__keyevent@0__:del"], false);
    check(Kind::Pattern, &["a*", "b?c", "__keyspace@0__:a*"], true);
    check(Kind::Pattern, &["*", "z*", "[ab]*", "_*", "__key*", "__keyspace@0__:*"], false);
    let message = |channel: &'static str| Message {
        keyspace,
        kind: Kind::Channel,
        channel: channel.into(),
        payload: "".into(),
    };
    assert!(session.may_publish(&message("a")) && !session.may_publish(&message("z")));
    guarded.close().await;
}

/// Its scores are under `a@…`, which may belong to another user.
#[tokio::test]
async fn permission_for_one_key_does_not_allow_a_leaderboard_there() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let one_key = by(&guarded.root, grant("a", Type::Readwrite, "a", ""));
    guarded.auth().await.role_grant_permission(one_key).await.unwrap();
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let certificate_name = Some("someone".to_owned());
    let mut session = redis.session(&Client {
        id: 1,
        address: quorate_tls::ClientAddress::Tcp(address),
        certificate_name,
    });
    let send_request = |line: &str| {
        let word = |word: &str| {
            if word == "RULES" {
                quorate_redis_data::RULES_FIELD.into()
            } else {
                word.to_owned().into()
            }
        };
        Request::Commands(vec![Command::parse(line.split(' ').map(word).collect(), 0).unwrap()])
    };
    let create = || send_request("LB.CREATE a");
    // The rules are in a hash, which a backup's loader writes.
    for line in ["LB.CREATE a", "HSET a field 1 RULES weekly", "HSETNX a RULES weekly"] {
        let refused = session.execute(send_request(line)).await.unwrap();
        assert_eq!(
            refused,
            Response::Replies(vec![CommandFailure::KeyNotPermitted.reply()]),
            "{line}"
        );
    }
    session.authenticate(&"ann".into(), &"annpw".into()).await.unwrap();
    assert_eq!(session.execute(create()).await.unwrap(), Response::Replies(vec![Reply::OK]));
    guarded.close().await;
}

/// The elements of a list can be the names of keys that the user may not read.
#[tokio::test]
async fn sorting_by_other_keys_needs_permission_to_read_all() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let mut session = redis.session(&Client {
        id: 1,
        address: quorate_tls::ClientAddress::Tcp(address),
        certificate_name: None,
    });
    let mut check = async |user: &'static str, password: &'static str, line: &str, expect| {
        session.authenticate(&user.into(), &password.into()).await.unwrap();
        let args = line.split(' ').map(|arg| arg.to_owned().into()).collect();
        let replies = session
            .execute(Request::Commands(vec![Command::parse(args, 0).unwrap()]))
            .await
            .unwrap();
        assert_eq!(replies, Response::Replies(vec![expect]), "{user}: {line}");
    };
    let refused = || CommandFailure::KeyNotPermitted.reply();
    let array =
        |texts: &[&'static str]| Reply::Array(texts.iter().map(|text| Reply::text(text)).collect());
    check("root", "rootpw", "SET z secret", Reply::OK).await;
    check("ann", "annpw", "RPUSH a z", Reply::Integer(1)).await;
    for line in [
        "SORT a BY nosort GET *",
        "SORT_RO a GET # GET *",
        "SORT a ALPHA BY *",
        "SORT a GET * STORE b",
    ] {
        check("ann", "annpw", line, refused()).await;
    }
    check("ann", "annpw", "SORT a BY nosort GET #", array(&["z"])).await;
    check("root", "rootpw", "SORT a BY nosort GET *", array(&["secret"])).await;
    guarded.close().await;
}

/// A connection of a Redis client.
struct Line(TcpStream);

impl Line {
    async fn open(address: SocketAddr, login: &str) -> Line {
        let mut line = Line(TcpStream::connect(address).await.unwrap());
        assert_eq!(line.send_request(login).await, "+OK\r\n");
        line
    }

    async fn send(&mut self, command: &str) {
        self.0.write_all(format!("{command}\r\n").as_bytes()).await.unwrap();
    }

    /// The next reply, which is short; empty if the connection was closed.
    async fn reply(&mut self) -> String {
        let mut reply = vec![0; 1024];
        let read = self.0.read(&mut reply).await.unwrap_or(0);
        String::from_utf8_lossy(&reply[..read]).into_owned()
    }

    async fn send_request(&mut self, command: &str) -> String {
        self.send(command).await;
        self.reply().await
    }

    /// Returns when this many clients wait.
    async fn until_waiting(&mut self, count: usize) {
        while !self
            .send_request("INFO clients")
            .await
            .contains(&format!("blocked_clients:{count}\r\n"))
        {}
    }
}

#[tokio::test]
async fn a_blocked_client_gets_nothing_once_the_permission_or_the_user_is_gone() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let serving = tokio::spawn(redis.serve(listener, Config::default(), std::future::pending()));
    let mut root = Line::open(address, "AUTH root rootpw").await;
    let mut ann = Line::open(address, "AUTH ann annpw").await;
    let mut auth = guarded.auth().await;

    let mut subscriber = Line::open(address, "AUTH ann annpw").await;
    assert!(subscriber.send_request("SUBSCRIBE a").await.contains("subscribe"));
    ann.send("BLPOP a 0").await;
    root.until_waiting(1).await;
    let user = || "ann".to_owned();
    let role = pb::AuthUserRevokeRoleRequest { name: user(), role: "ab".into() };
    auth.user_revoke_role(by(&guarded.root, role)).await.unwrap();
    assert_eq!(subscriber.reply().await, "", "it is closed without a message");
    let refusal = ann.reply().await;
    assert_eq!(root.send_request("RPUSH a x").await, ":1\r\n");
    assert!(refusal.starts_with("-NOPERM"), "{refusal}");
    assert_eq!(root.send_request("LRANGE a 0 -1").await, "*1\r\n$1\r\nx\r\n");

    let role = pb::AuthUserGrantRoleRequest { user: user(), role: "ab".into() };
    auth.user_grant_role(by(&guarded.root, role)).await.unwrap();
    let mut idle = Line::open(address, "AUTH ann annpw").await;
    ann.send("BLPOP b 0").await;
    root.until_waiting(1).await;
    auth.user_delete(by(&guarded.root, pb::AuthUserDeleteRequest { name: user() })).await.unwrap();
    assert_eq!(root.send_request("RPUSH b x").await, ":1\r\n");
    assert!(!ann.reply().await.contains('x') && ann.reply().await.is_empty(), "it is closed");
    assert_eq!(idle.reply().await, "");
    assert_eq!(root.send_request("LRANGE b 0 -1").await, "*1\r\n$1\r\nx\r\n");
    serving.abort();
    guarded.close().await;
}

/// Messages about changed keys arrive in order. So if the first one is about the last change, there
/// was no other.
#[tokio::test]
async fn a_user_learns_nothing_about_keys_and_channels_that_it_may_not_read() {
    const FLUSH: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";
    let guarded = Guarded::with(REDIS, TTL).await;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let serving = tokio::spawn(redis.serve(listener, Config::default(), std::future::pending()));
    let mut root = Line::open(address, "AUTH root rootpw").await;
    let mut ann = Line::open(address, "AUTH ann annpw").await;
    let mut subscriber = Line::open(address, "AUTH root rootpw").await;
    for channel in ["a", "z"] {
        subscriber.send_request(&format!("SUBSCRIBE {channel}")).await;
    }
    assert_eq!(ann.send_request("PUBSUB CHANNELS").await, "*1\r\n$1\r\na\r\n");
    assert_eq!(ann.send_request("PUBSUB NUMSUB z").await, "*2\r\n$1\r\nz\r\n:0\r\n");

    ann.send_request("HELLO 3").await;
    for line in ["CLIENT TRACKING on BCAST", "CLIENT TRACKING on BCAST PREFIX z"] {
        assert!(ann.send_request(line).await.starts_with("-NOPERM"), "{line}");
    }
    let id = root.send_request("CLIENT ID").await;
    let redirect = format!("CLIENT TRACKING on REDIRECT {}", id[1..].trim_end());
    assert!(ann.send_request(&redirect).await.ends_with("must have the same user\r\n"));
    assert_eq!(ann.send_request("CLIENT TRACKING on").await, "+OK\r\n");
    for line in ["GET z", "MGET a z", "EVAL_RO x 1 z", "WATCH z", "MONITOR"] {
        assert!(ann.send_request(line).await.starts_with("-NOPERM"), "{line}");
    }
    for line in ["MULTI", "SET a 1"] {
        ann.send_request(line).await;
    }
    assert!(ann.send_request("EXEC").await.starts_with("-EXECABORT"), "its WATCH was refused");
    for line in ["MULTI", "GET a", "GET z"] {
        ann.send_request(line).await;
    }
    assert!(ann.send_request("EXEC").await.starts_with("-NOPERM"));
    assert_eq!(ann.send_request("GET b").await, "_\r\n");
    for key in ["z", "a", "b"] {
        assert_eq!(root.send_request(&format!("SET {key} 1")).await, "+OK\r\n");
    }
    assert_eq!(ann.reply().await, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nb\r\n");

    assert_eq!(ann.send_request("GET b").await, "$1\r\n1\r\n");
    let role = pb::AuthUserRevokeRoleRequest { name: "ann".into(), role: "ab".into() };
    guarded.auth().await.user_revoke_role(by(&guarded.root, role)).await.unwrap();
    assert_eq!(ann.reply().await, FLUSH);
    assert_eq!(root.send_request("SET b 2").await, "+OK\r\n");
    assert_eq!(ann.send_request("PING").await, "+PONG\r\n");
    assert_eq!(ann.send_request("PING").await, "+PONG\r\n");
    serving.abort();
    guarded.close().await;
}

#[tokio::test]
async fn rules_of_acl_restrict_commands_scripts_and_logins() {
    let guarded = Guarded::with(REDIS, TTL).await;
    let redis = RedisStore::new(guarded.node.handle(), 4);
    let address = quorate_tls::ClientAddress::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
    let [mut root, mut app] = [1, 2]
        .map(|id| redis.session(&Client { id, address: address.clone(), certificate_name: None }));
    let words = |line: &'static str| line.split(' ').map(Into::into).collect::<Vec<_>>();
    root.authenticate(&"root".into(), &"rootpw".into()).await.unwrap();
    assert_eq!(
        root.manage_users(0, &words("SETUSER app on >pw ~app:* ~one +@all -del -info")).await,
        Reply::OK
    );
    for refused in [
        "SETUSER app >second >third",
        "SETUSER app <other",
        "SETUSER app #abc",
        "SETUSER app nopass",
        "SETUSER root -get",
        "SETUSER ann resetkeys",
        "SETUSER app +del ~a?",
        "DELUSER root",
    ] {
        assert!(root.manage_users(0, &words(refused)).await.is_error(), "{refused}");
    }
    app.authenticate(&"app".into(), &"pw".into()).await.unwrap();
    assert!(app.may_run(0, "ping") && !app.may_run(0, "info"));
    for (line, is_permitted) in [
        ("SET app:1 1", true),
        ("SET other 1", false),
        ("DEL app:1", false),
        ("EVAL redis.call('DEL','app:1') 0", false),
        ("EVAL redis.call('PUBLISH','app:1',1) 0", false),
        ("LB.CREATE app:top", true),
        ("RENAME app:top one", false),
        ("EVAL redis.call('RENAME','app:top','one') 0", false),
        ("RENAME app:top app:old", true),
        ("RENAME app:1 one", true),
    ] {
        let response = app
            .execute(Request::Commands(vec![Command::parse(words(line), 0).unwrap()]))
            .await
            .unwrap();
        assert!(
            format!("{response:?}").contains(if is_permitted { "OK" } else { "NOPERM" }),
            "{line}: {response:?}"
        );
    }
    assert_eq!(root.manage_users(0, &words("SETUSER app off")).await, Reply::OK);
    assert!(
        format!("{:?}", root.manage_users(0, &words("LIST")).await)
            .contains("user app off ~app:* ~one resetchannels +@all -del -info")
    );
    assert!(app.authenticate(&"app".into(), &"pw".into()).await.is_err());
    assert_eq!(root.manage_users(0, &words("DELUSER app nobody")).await, Reply::Integer(1));
    guarded.close().await;
}
