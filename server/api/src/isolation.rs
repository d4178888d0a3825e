//! A tenant tries every call, route and command, and learns nothing about another one.
//!
//! Everything that belongs to the other tenant has [`SECRET`] in its name or content. The lists of
//! requests come from the tables that serve them, so a new request is tried without a change here.

use crate::json_api::routes::PATHS;
use crate::{AuthOptions, RedisStore, ServerOptions, http_api, serve};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use quorate_client::{Client, Config, User, pb};
use quorate_driver::Quorate;
use quorate_front_end::counters::Method;
use quorate_node::declaration::Declarations;
use quorate_proto::authpb::KeyspacePermission;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Six bytes, so that its base64 does not depend on what follows.
const SECRET: &str = "covert";
const KEYSPACES: &str = r#"keyspace = [
    { name = "redis", level = "linearizable", data = "redis" },
    { name = "own", level = "linearizable" },
    { name = "own-cache", level = "linearizable", data = "redis" },
    { name = "covert", level = "linearizable" },
    { name = "covert-cache", level = "linearizable", data = "redis", select = 1 },
]"#;
/// Streams do not end, so a response is complete after this silence.
const SILENCE: Duration = Duration::from_millis(200);

struct World {
    node: Quorate,
    http: SocketAddr,
    redis: SocketAddr,
}

impl World {
    async fn start() -> World {
        let node = Quorate::open_with(None, Declarations::parse(KEYSPACES).unwrap()).unwrap();
        let [http, redis] =
            [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await]
                .map(Result::unwrap);
        let world =
            World { http: http.local_addr().unwrap(), redis: redis.local_addr().unwrap(), node };

        let auth = AuthOptions { bcrypt_cost: 4, ..AuthOptions::default() };
        let handle = world.node.handle();
        tokio::spawn(serve(
            http,
            handle.clone(),
            ServerOptions { auth, ..ServerOptions::default() },
            pending(),
        ));
        tokio::spawn(RedisStore::new(handle, 4).serve(
            redis,
            quorate_redis_server::Config::default(),
            pending(),
        ));

        let admin = world.client(None);
        for name in ["root", "own", SECRET] {
            let user = pb::AuthUserAddRequest {
                name: name.into(),
                password: "pw".into(),
                ..Default::default()
            };
            admin.user_add(user).await.unwrap();
            admin.role_add(pb::AuthRoleAddRequest { name: name.into() }).await.unwrap();
            admin
                .user_grant_role(pb::AuthUserGrantRoleRequest {
                    user: name.into(),
                    role: name.into(),
                })
                .await
                .unwrap();

            let homes: Vec<String> = [name.to_owned(), format!("{name}-cache")]
                .into_iter()
                .filter(|_| name != "root")
                .collect();
            for keyspace in homes.iter().cloned() {
                let perm = Some(KeyspacePermission { keyspace, perm: None, owner: true });
                admin
                    .role_grant_keyspace(pb::AuthRoleKeyspaceRequest { role: name.into(), perm })
                    .await
                    .unwrap();
            }
            admin
                .user_set_homes(pb::AuthUserSetHomesRequest { name: name.into(), homes })
                .await
                .unwrap();
        }

        admin.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        world
    }

    fn client(&self, user: Option<&str>) -> Client {
        let mut config = Config::new([self.http.to_string()]);
        config.user = user.map(|name| User { name: name.into(), password: "pw".into() });
        config.timeout = Duration::from_secs(60);
        Client::connect(config).unwrap()
    }

    /// The status, and the body as far as it arrives.
    async fn http(&self, line: &str, headers: &str, body: &str) -> String {
        let mut socket = TcpStream::connect(self.http).await.unwrap();
        let head =
            format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}", body.len());
        socket
            .write_all(format!("{line} HTTP/1.1\r\n{head}\r\n{headers}\r\n{body}").as_bytes())
            .await
            .unwrap();
        let mut response = Vec::new();
        socket.read_buf(&mut response).await.unwrap();
        while matches!(
            tokio::time::timeout(SILENCE, socket.read_buf(&mut response)).await,
            Ok(Ok(1..))
        ) {}
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        format!("{} {body}", &head[9..12])
    }

    /// A connection that has sent these commands.
    async fn send(&self, user: &str, lines: &str) -> TcpStream {
        let mut socket = TcpStream::connect(self.redis).await.unwrap();
        socket.write_all(format!("AUTH {user} pw\r\n{lines}\r\n").as_bytes()).await.unwrap();
        socket
    }

    /// The replies to these commands.
    async fn redis(&self, user: &str, lines: &str) -> String {
        let mut socket = self.send(user, &format!("{lines}\r\nQUIT")).await;
        let mut replies = Vec::new();
        drop(socket.read_to_end(&mut replies).await);
        String::from_utf8_lossy(&replies).into_owned()
    }

    /// Gives root and the other tenant data, a script, a function, and a connection with a name and
    /// a subscription.
    async fn fill(&self) -> Vec<TcpStream> {
        let mut connections = Vec::new();
        for user in ["root", SECRET] {
            for key in ["k", SECRET] {
                self.client(Some(user)).put(key, SECRET).await.unwrap();
            }
            let library =
                r##""#!lua name=covert\nredis.register_function('covert', function() end)""##;
            let lines = format!(
                "MSET k covert covert 1\r\nFUNCTION LOAD {library}\r\nCLIENT SETNAME covert\r\nSUBSCRIBE k covert"
            );
            let mut connection = self.send(user, &lines).await;
            assert!(!until(&mut connection, "covert\r\n:2\r\n").await.contains('-'));
            connections.push(connection);
        }
        connections
    }
}

/// What a connection receives until `end`.
async fn until(connection: &mut TcpStream, end: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) {
        assert!(
            connection.read_buf(&mut received).await.unwrap() > 0,
            "{}",
            received.escape_ascii()
        );
    }
    String::from_utf8(received).unwrap()
}

fn check_hides(request: &str, response: &str) {
    assert!(
        !response.contains(SECRET) && !response.contains(&BASE64.encode(SECRET)),
        "{request}: {response}"
    );
}

/// Sends a request that names the other tenant's things, and one that names things that do not
/// exist.
async fn check_alike(request: &str, send: impl AsyncFn(&str) -> String) {
    let [other, missing] = [send(SECRET).await, send("absent").await];
    assert_eq!(other.replace(SECRET, "absent"), missing, "{request}");
}

async fn try_calls(world: &World, token: &str) {
    let range = r#""key":"AA==","range_end":"AA==""#;
    let bodies = [
        "{}".to_owned(),
        format!(r#"{{{range},"prev_kv":true,"create_request":{{{range},"start_revision":1}}}}"#),
    ];
    for (path, method) in PATHS {
        let line = format!("POST /v3/{path}");
        for body in &bodies {
            let response = world.http(&line, token, body);
            // These respond only when something happens.
            let waits =
                matches!(method, Method::Watch | Method::Observe | Method::Lock | Method::Campaign);
            let limit = if waits { 5 * SILENCE } else { Duration::from_secs(60) };
            let response = tokio::time::timeout(limit, response).await;
            assert!(waits || response.is_ok(), "{line} gets no response");
            check_hides(&line, &response.unwrap_or_default());
        }
        let denied = async |keyspace: &str, name: &str| {
            let body = format!(r#"{{"name":"{name}","role":"{name}",{range}}}"#);
            world
                .http(
                    &line,
                    &format!("{token}quorate-keyspace: {keyspace}\r\n"),
                    if method.is_about_cluster() { &body } else { "{}" },
                )
                .await
        };
        check_alike(&line, async |name| denied(name, name).await).await;
        check_alike(&line, async |name| denied(&format!("{name}-cache"), name).await).await;
        assert!(
            method.is_about_cluster() || denied("default", "").await.starts_with("403"),
            "{line}"
        );
    }
}

async fn try_routes(world: &World, token: &str) {
    let rests = [
        "",
        "NAME",
        "NAME-cache",
        "NAME/alter",
        "NAME/delete",
        "NAME/copy",
        "NAME-cache/keys/k",
        "NAME-cache/commands",
        "NAME/user=a",
    ];
    for path in http_api::routes::prefixes() {
        let paths = rests
            .iter()
            .filter(|rest| path.ends_with('*') || rest.is_empty())
            .map(|rest| path.replace('*', rest));
        for line in paths.flat_map(|path| {
            ["GET", "POST", "PUT", "DELETE"].map(|method| format!("{method} {path}"))
        }) {
            // These are `own:pw`, and no login at all.
            for login in [token, "Authorization: Basic b3duOnB3\r\n", ""] {
                let send = async |name: &str| {
                    world.http(&line.replace("NAME", name), login, r#"["KEYS","*"]"#).await
                };
                if line.contains("NAME") {
                    check_alike(&line, send).await;
                } else if !line.contains("/console/") {
                    check_hides(&line, &send("").await);
                }
            }
        }
    }
}

async fn try_commands(world: &World) {
    let listed = world.redis("own", "COMMAND LIST").await;
    let names: Vec<&str> =
        listed.lines().filter(|line| line.starts_with(char::is_alphabetic)).collect();
    assert!(names.len() > 300, "{listed}");
    for name in names.iter().map(|name| name.replace('|', " ")) {
        let lines =
            ["", "*", "k", "1", "all"].map(|arguments| format!("{name} {arguments}\r\n")).concat();
        check_hides(&name, &world.redis("own", &format!("{lines}SELECT 1\r\n{lines}")).await);
    }
    check_alike("KEYSPACE", async |name| {
        world.redis("own", &format!("KEYSPACE {name}-cache\r\nGET k")).await
    })
    .await;
    let counts = world
        .redis(
            "own",
            "FLUSHALL\r\nPUBLISH k 1\r\nCLIENT KILL TYPE pubsub\r\nPUBSUB NUMPAT\r\nDBSIZE",
        )
        .await;
    assert_eq!(counts, "+OK\r\n+OK\r\n:0\r\n:0\r\n:0\r\n:0\r\n+OK\r\n");
    let info = world.redis("own", "INFO everything").await;
    assert!(
        !info.contains("keys=") && info.contains("pubsub_channels:0") && !info.contains("cmdstat"),
        "{info}"
    );
}

/// Messages arrive in order. So if the first ones are about the tenant's own change, there was no
/// other.
async fn listen(world: &World) {
    assert!(
        world
            .redis("root", "CONFIG SET notify-keyspace-events KEA")
            .await
            .ends_with("+OK\r\n+OK\r\n+OK\r\n")
    );
    let mut listener =
        world.send("own", "HELLO 3\r\nCLIENT TRACKING on BCAST\r\nPSUBSCRIBE *").await;
    until(&mut listener, "*\r\n:1\r\n").await;
    for user in ["root", SECRET] {
        world
            .redis(
                user,
                "SET covert 2\r\nPUBLISH k covert\r\nEVAL \"redis.call('publish', 'k', 'covert')\" 0",
            )
            .await;
    }
    world.redis("own", "SET mine 1\r\nPUBLISH k done").await;
    let mut received = String::new();
    while !["invalidate", "done", "__keyspace@0__:mine"].iter().all(|part| received.contains(part))
    {
        received += &until(&mut listener, "\r\n").await;
    }
    check_hides("messages", &received);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_tenant_learns_nothing_about_another_one_and_changes_nothing_there() {
    let world = World::start().await;
    let _connections = world.fill().await;
    let login =
        world.http("POST /v3/auth/authenticate", "", r#"{"name":"own","password":"pw"}"#).await;
    let login: serde_json::Value = serde_json::from_str(login.split_at(4).1).unwrap();
    let token = format!("Authorization: {}\r\n", login["token"].as_str().unwrap());
    world.client(Some("own")).put("k", "mine").await.unwrap();
    assert!(
        world
            .http("POST /v3/kv/range", &token, r#"{"key":"aw=="}"#)
            .await
            .contains(&BASE64.encode("mine"))
    );
    tokio::join!(try_calls(&world, &token), try_routes(&world, &token), try_commands(&world));
    listen(&world).await;
    for user in ["root", SECRET] {
        assert_eq!(world.client(Some(user)).get("k").await.unwrap().unwrap().value, SECRET);
        assert!(world.redis(user, "GET k\r\nFUNCTION LIST").await.matches(SECRET).count() > 1);
    }
    world.node.close().await;
}
