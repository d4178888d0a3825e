//! A refused write has the same count, audit record and finding over each protocol, with and
//! without a login.

use super::*;
use crate::json_api::send;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_api::{Connections, RedisStore};
use quorate_driver::{AuditKind, Member, NodeConfig, ResponseOutcome, Running, node_id, start};
use quorate_health::NodeStatus;
use quorate_node::RefusalCause;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const QUOTA_BYTES: usize = 64 << 10;
/// More connections than any test opens.
const MANY: usize = 1000;
/// How often the test repeats what takes effect later, and how long it waits in between.
const ATTEMPTS_MAX: usize = 2400;
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Protocol {
    Grpc,
    Json,
    Http,
    Redis,
}

const PROTOCOLS: [Protocol; 4] = [Protocol::Grpc, Protocol::Json, Protocol::Http, Protocol::Redis];

/// A name and a password.
type Login = (&'static str, &'static str);
const ROOT: Login = ("root", "rootpw");

/// A reason to refuse a write, and what follows from it.
#[derive(Clone, Copy, Debug)]
struct Case {
    /// Whether it exists only with access control.
    needs_users: bool,
    /// The client, if access control is enabled.
    login: Option<Login>,
    /// `None`: the keyspace of users without a home.
    keyspace: Option<&'static str>,
    /// How it counts in metrics and for health.
    counted: Option<(ResponseOutcome, RefusalCause)>,
    is_failed_login: bool,
    is_audited: bool,
    /// A part of its finding.
    finding: Option<&'static str>,
}

const ANONYMOUS: Case = Case {
    needs_users: true,
    login: None,
    keyspace: None,
    counted: None,
    is_failed_login: false,
    is_audited: true,
    finding: None,
};
const BY_ROOT: Case =
    Case { needs_users: false, login: Some(ROOT), is_audited: false, ..ANONYMOUS };

const CASES: [Case; 6] = [
    ANONYMOUS,
    Case { login: Some(("root", "wrong")), is_failed_login: true, ..ANONYMOUS },
    Case {
        login: Some(("ann", "annpw")),
        counted: Some((ResponseOutcome::ClientError, RefusalCause::Client)),
        ..ANONYMOUS
    },
    Case {
        keyspace: Some("frozen"),
        counted: Some((ResponseOutcome::ServerError, RefusalCause::ReadOnly)),
        finding: Some("because it is read-only"),
        ..BY_ROOT
    },
    // Its finding depends on how full the keyspace is, which etcd and Redis measure differently.
    Case {
        keyspace: Some("small"),
        counted: Some((ResponseOutcome::ServerError, RefusalCause::Quota)),
        ..BY_ROOT
    },
    Case {
        keyspace: Some("narrow"),
        counted: Some((ResponseOutcome::ServerError, RefusalCause::TrafficQuota)),
        ..BY_ROOT
    },
];

/// What a node has recorded, without successes.
#[derive(Clone, PartialEq, Default, Debug)]
struct Records {
    /// By keyspace and outcome.
    errors: BTreeMap<(String, ResponseOutcome), u64>,
    failed_logins: u64,
    /// The user of each refusal in the audit log, and whether that names the key.
    refusals: Vec<(Option<String>, bool)>,
}

/// A node with an audit log, and the protocol of its client.
struct Node {
    running: Running,
    front: Front,
    redis_address: SocketAddr,
    redis_task: tokio::task::JoinHandle<()>,
    protocol: Protocol,
    has_users: bool,
    _audit_dir: tempfile::TempDir,
}

impl Protocol {
    /// The kind of data that it reaches, and the keyspace that users without a home have for it.
    fn data_and_keyspace(self) -> (&'static str, &'static str) {
        match self {
            Protocol::Grpc | Protocol::Json => ("etcd", "default"),
            Protocol::Http | Protocol::Redis => ("redis", "redis"),
        }
    }

    fn declarations(self) -> Declarations {
        let (data, _) = self.data_and_keyspace();
        let keyspace = |name: &str, data: &str, select: u16, setting: &str| {
            let data = match (data, select) {
                ("redis", 0) => "data = 'redis'".to_owned(),
                ("redis", _) => format!("data = 'redis'\nselect = {select}"),
                _ => String::new(),
            };
            format!("[[keyspace]]\nname = '{name}'\nlevel = 'linearizable'\n{data}\n{setting}\n")
        };
        let all = [
            keyspace("redis", "redis", 0, ""),
            keyspace("frozen", data, 1, "read_only = true"),
            keyspace("small", data, 2, &format!("quota_bytes = {QUOTA_BYTES}")),
            keyspace("narrow", data, 3, "quota_connections = 1\naudit = 'writes'"),
        ];
        Declarations::parse(&all.concat()).unwrap()
    }
}

fn basic((name, password): Login) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}")))
}

fn authorization(login: Option<Login>) -> String {
    login.map(|login| format!("Authorization: {}\r\n", basic(login))).unwrap_or_default()
}

/// Sends a Redis command, and returns whether it has succeeded.
async fn redis(socket: &mut BufReader<TcpStream>, arguments: &[&str]) -> bool {
    let mut request = format!("*{}\r\n", arguments.len());
    for argument in arguments {
        request += &format!("${}\r\n{argument}\r\n", argument.len());
    }
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    socket.read_line(&mut reply).await.unwrap();
    reply == "+OK\r\n"
}

impl Node {
    async fn start(protocol: Protocol, has_users: bool, clients_max: usize) -> Node {
        let audit_dir = tempfile::tempdir().unwrap();
        let running = start(&NodeConfig {
            name: "a".to_owned(),
            cluster_token: "t".to_owned(),
            members: vec![Member::new(node_id("a", "t"), "a", "")],
            declarations: protocol.declarations(),
            audit_dir: Some(audit_dir.path().to_owned()),
            ..NodeConfig::default()
        })
        .unwrap();
        for keyspace in running.handle().keyspaces() {
            keyspace
                .first_shard()
                .status()
                .wait_for(|status| status.leader.is_some())
                .await
                .unwrap();
        }

        let limited = ServerOptions { connections: Connections::new(clients_max), ..options(TTL) };
        let front = serve_with(running.handle().clone(), limited).await;
        if has_users {
            guard(&mut auth(&front).await).await;
        }

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let redis_address = listener.local_addr().unwrap();
        let config = quorate_redis_server::Config { clients_max, ..Default::default() };
        let serving =
            RedisStore::new(running.handle(), 4).serve(listener, config, std::future::pending());
        let redis_task = tokio::spawn(async { serving.await.unwrap() });
        Node {
            running,
            front,
            redis_address,
            redis_task,
            protocol,
            has_users,
            _audit_dir: audit_dir,
        }
    }

    /// Writes the key `z`, which only root may do. Returns whether that has succeeded.
    async fn write(&self, login: Option<Login>, keyspace: &str, value: &str) -> bool {
        let address = self.front.address;
        match self.protocol {
            Protocol::Grpc => self.write_over_grpc(login, keyspace, value).await,
            Protocol::Json => {
                let headers = format!("{}quorate-keyspace: {keyspace}\r\n", authorization(login));
                let body =
                    format!(r#"{{"key":"eg==","value":"{}"}}"#, BASE64_STANDARD.encode(value));
                send(address, "POST /v3/kv/put", &headers, &body).await.status == 200
            }
            Protocol::Http => {
                let line = format!("PUT /v1/keyspaces/{keyspace}/keys/z");
                send(address, &line, &authorization(login), value).await.status == 200
            }
            Protocol::Redis => self.write_over_redis(login, keyspace, value).await,
        }
    }

    async fn write_over_grpc(&self, login: Option<Login>, keyspace: &str, value: &str) -> bool {
        let put = pb::PutRequest { value: value.to_owned().into(), ..put("z", "") };
        let mut request = with(put, "quorate-keyspace", keyspace);
        if let Some((name, password)) = login {
            let login = pb::AuthenticateRequest { name: name.into(), password: password.into() };
            let Ok(response) = auth(&self.front).await.authenticate(login).await else {
                return false;
            };
            request.metadata_mut().insert("token", response.into_inner().token.parse().unwrap());
        }
        pb::kv_client::KvClient::new(self.front.channel().await).put(request).await.is_ok()
    }

    async fn write_over_redis(&self, login: Option<Login>, keyspace: &str, value: &str) -> bool {
        let mut socket = BufReader::new(TcpStream::connect(self.redis_address).await.unwrap());
        if let Some((name, password)) = login
            && !redis(&mut socket, &["AUTH", name, password]).await
        {
            return false;
        }
        if keyspace != "redis" {
            assert!(redis(&mut socket, &["KEYSPACE", keyspace]).await);
        }
        redis(&mut socket, &["SET", "z", value]).await
    }

    /// Returns an open connection on which root has written twice. gRPC shares its port with JSON.
    async fn occupy(&self, keyspace: &str) -> BufReader<TcpStream> {
        let login = self.has_users.then_some(ROOT);
        let (line, body) = match self.protocol {
            Protocol::Grpc | Protocol::Json => {
                ("POST /v3/kv/put".to_owned(), r#"{"key":"eg==","value":"eA=="}"#)
            }
            Protocol::Http => (format!("PUT /v1/keyspaces/{keyspace}/keys/z"), "x"),
            Protocol::Redis => return self.occupy_over_redis(login, keyspace).await,
        };
        let address = self.front.address;
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {address}\r\nquorate-keyspace: {keyspace}\r\n{}\
             Content-Length: {}\r\n\r\n{body}",
            authorization(login),
            body.len()
        );

        let mut socket = BufReader::new(TcpStream::connect(address).await.unwrap());
        for _ in 0..2 {
            socket.write_all(request.as_bytes()).await.unwrap();
            // This also skips the rest of the previous response.
            let mut received = String::new();
            while !received.contains("HTTP/1.1 ") {
                assert_ne!(socket.read_line(&mut received).await.unwrap(), 0, "{received}");
            }
            assert!(received.contains("HTTP/1.1 200"), "{received}");
        }
        socket
    }

    async fn occupy_over_redis(
        &self,
        login: Option<Login>,
        keyspace: &str,
    ) -> BufReader<TcpStream> {
        let mut socket = BufReader::new(TcpStream::connect(self.redis_address).await.unwrap());
        if let Some((name, password)) = login {
            assert!(redis(&mut socket, &["AUTH", name, password]).await);
        }
        assert!(redis(&mut socket, &["KEYSPACE", keyspace]).await);
        for _ in 0..2 {
            assert!(redis(&mut socket, &["SET", "z", "x"]).await);
        }
        socket
    }

    /// Causes one refusal. A Redis keyspace takes writes until it notices that it is full.
    async fn write_until_refused(&self, case: Case, keyspace: &str) {
        let login = case.login.filter(|_| self.has_users);
        let is_over_quota = matches!(case.counted, Some((_, RefusalCause::Quota)));
        let _occupied = match case.counted {
            Some((_, RefusalCause::TrafficQuota)) => Some(self.occupy(keyspace).await),
            _ => None,
        };
        let value = "x".repeat(if is_over_quota { 2 * QUOTA_BYTES } else { 1 });
        for _ in 0..ATTEMPTS_MAX {
            if !self.write(login, keyspace, &value).await {
                return;
            }
            assert!(is_over_quota, "{:?} has accepted {case:?}", self.protocol);
            tokio::time::sleep(PAUSE).await;
        }
        panic!("{:?} has no quota", self.protocol);
    }

    fn records(&self) -> Records {
        let handle = self.running.handle();
        let mut errors = BTreeMap::new();
        for keyspace in handle.keyspaces() {
            for ((_, outcome), count) in keyspace.responses().counts() {
                if outcome != ResponseOutcome::Ok {
                    *errors.entry((keyspace.name().to_owned(), outcome)).or_default() += count;
                }
            }
        }

        let log = handle.audit().recent().unwrap();
        let mut refusals: Vec<_> = log
            .into_iter()
            .filter(|record| record.kind == AuditKind::Refusal)
            .map(|record| (record.event.user, record.event.targets == ["z"]))
            .collect();
        refusals.sort();
        Records {
            errors,
            failed_logins: handle.default_keyspace().responses().failed_logins(),
            refusals,
        }
    }

    /// Waits until the monitor has put something into a page.
    async fn until_page(&self, path: &str, is_due: impl Fn(&str) -> bool) {
        let headers = authorization(self.has_users.then_some(ROOT));
        let mut page = String::new();
        for _ in 0..ATTEMPTS_MAX {
            page = send(self.front.address, &format!("GET {path}"), &headers, "").await.body;
            if is_due(&page) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
        panic!("{:?}, users: {}: {page}", self.protocol, self.has_users);
    }

    /// Waits until health has the cause of a refusal, and no other one in that keyspace.
    async fn until_health_has(&self, keyspace: &str, cause: RefusalCause) {
        self.until_page("/v1/status", |page| {
            let status: NodeStatus = serde_json::from_str(page).unwrap();
            let reported = status.keyspaces.iter().filter(|reported| reported.name == keyspace);
            let refusals = reported.flat_map(|reported| &reported.refusals);
            refusals.map(|refusals| (refusals.cause, refusals.requests)).eq([(cause, 1)])
        })
        .await;
    }

    async fn close(self) {
        self.redis_task.abort();
        self.front.close().await;
        self.running.shut_down().await;
    }
}

async fn check_cases(protocol: Protocol, has_users: bool) {
    let node = Node::start(protocol, has_users, MANY).await;
    let (_, shared) = protocol.data_and_keyspace();
    let mut expect = Records::default();

    for case in CASES.into_iter().filter(|case| has_users || !case.needs_users) {
        let keyspace = case.keyspace.unwrap_or(shared);
        node.write_until_refused(case, keyspace).await;

        expect.failed_logins += u64::from(case.is_failed_login);
        if let Some((outcome, _)) = case.counted {
            *expect.errors.entry((keyspace.to_owned(), outcome)).or_default() += 1;
        }
        if case.is_audited {
            // The request of a client that was not admitted is never read.
            let names_key = case.counted.is_some();
            expect.refusals.push((case.login.map(|(name, _)| name.to_owned()), names_key));
            expect.refusals.sort();
        }
        assert_eq!(node.records(), expect, "{protocol:?}, users: {has_users}, {case:?}");

        if case.is_failed_login {
            let line = "quorate_client_failed_logins_total 1\n";
            node.until_page("/metrics", |page| page.contains(line)).await;
            let log = node.running.handle().audit().recent().unwrap();
            let says_why = log.iter().any(|record| {
                let outcome = record.event.outcome.to_lowercase();
                outcome.contains("wrongpass") || outcome.contains("password")
            });
            assert!(says_why, "{protocol:?}");
        }
        if let Some((_, cause)) = case.counted {
            node.until_health_has(keyspace, cause).await;
        }
        if let Some(finding) = case.finding {
            node.until_page("/v1/health", |page| page.contains(finding)).await;
        }
    }

    // Only `narrow` audits writes. It has accepted two, and refused one for its quota.
    let log = node.running.handle().audit().recent().unwrap();
    let writes = log.iter().filter(|record| record.kind == AuditKind::Write);
    let outcomes: Vec<_> = writes.map(|record| record.event.outcome.as_str()).collect();
    assert_eq!(outcomes, ["ok", "ok"], "{protocol:?}, users: {has_users}");
    node.close().await;
}

#[tokio::test]
async fn a_refusal_is_recorded_alike_over_each_protocol_with_and_without_a_login() {
    let checks = PROTOCOLS
        .into_iter()
        .flat_map(|protocol| [false, true].map(|has_users| check_cases(protocol, has_users)));
    // Each one mostly waits for the monitor of its node.
    futures_util::future::join_all(checks).await;
}

/// Sends Redis commands at once as `ann`. Returns what the node has recorded after a last `PING`.
async fn records_of_pipeline(commands: &[u8]) -> Records {
    let node = Node::start(Protocol::Redis, true, MANY).await;
    let mut socket = BufReader::new(TcpStream::connect(node.redis_address).await.unwrap());
    assert!(redis(&mut socket, &["AUTH", "ann", "annpw"]).await);

    socket.write_all(&[commands, b"PING\r\n".as_slice()].concat()).await.unwrap();
    let mut reply = String::new();
    while reply != "+PONG\r\n" {
        reply.clear();
        assert_ne!(socket.read_line(&mut reply).await.unwrap(), 0, "the connection was closed");
    }

    let records = node.records();
    node.close().await;
    records
}

/// The records after one command of `ann` was denied because of the key `z`.
fn one_denial() -> Records {
    Records {
        errors: [(("redis".to_owned(), ResponseOutcome::ClientError), 1)].into(),
        failed_logins: 0,
        refusals: vec![(Some("ann".to_owned()), true)],
    }
}

#[tokio::test]
async fn a_denied_transaction_in_a_pipeline_is_recorded_once() {
    assert_eq!(records_of_pipeline(b"MULTI\r\nGET z\r\nEXEC\r\n").await, one_denial());
}

#[tokio::test]
async fn a_denied_watch_is_audited_with_the_key_that_was_denied() {
    assert_eq!(records_of_pipeline(b"WATCH a z\r\n").await, one_denial());
}

#[tokio::test]
async fn a_denied_etcd_read_is_audited_with_its_key() {
    let node = Node::start(Protocol::Json, true, MANY).await;
    let login = authorization(Some(("ann", "annpw")));
    let response = send(node.front.address, "POST /v3/kv/range", &login, r#"{"key":"eg=="}"#).await;
    assert_eq!(response.status, 403);
    assert_eq!(node.records().refusals, one_denial().refusals);
    node.close().await;
}

#[tokio::test]
async fn a_password_that_is_no_text_is_a_failed_login() {
    let login = b"*3\r\n$4\r\nAUTH\r\n$4\r\nroot\r\n$1\r\n\xff\r\n";
    let refusals = vec![(Some("root".to_owned()), false)];
    let expect = Records { failed_logins: 1, refusals, ..Records::default() };
    assert_eq!(records_of_pipeline(login).await, expect);
}

/// A user gets six of eight connections.
async fn check_share_of_connections(protocol: Protocol) {
    let node = Node::start(protocol, true, 8).await;
    let (_, shared) = protocol.data_and_keyspace();
    let mut occupied = Vec::new();
    for _ in 0..6 {
        occupied.push(node.occupy(shared).await);
    }
    assert!(!node.write(Some(ROOT), shared, "x").await, "{protocol:?}");

    let errors = [(("default".to_owned(), ResponseOutcome::ServerError), 1)].into();
    assert_eq!(node.records(), Records { errors, ..Records::default() }, "{protocol:?}");
    let refused = node.running.handle().default_keyspace().responses().refused_connections();
    assert_eq!(refused, 1, "{protocol:?}");

    drop(occupied);
    node.until_page("/v1/health", |page| page.contains("refuses new connections")).await;
    node.close().await;
}

#[tokio::test]
async fn a_connection_beyond_the_share_of_its_user_counts_as_refused() {
    futures_util::future::join_all(PROTOCOLS.map(check_share_of_connections)).await;
}

#[tokio::test]
async fn an_invalid_redis_command_is_a_client_error_unless_its_client_is_anonymous() {
    let node = Node::start(Protocol::Redis, true, MANY).await;
    let mut socket = BufReader::new(TcpStream::connect(node.redis_address).await.unwrap());
    let invalid: [&[&str]; 4] = [&["GET"], &["WATCH"], &["NOPE"], &["CLIENT", "NOPE"]];
    for command in invalid {
        assert!(!redis(&mut socket, command).await);
    }
    assert_eq!(node.records(), Records::default());

    assert!(redis(&mut socket, &["AUTH", ROOT.0, ROOT.1]).await);
    for command in invalid {
        assert!(!redis(&mut socket, command).await);
    }
    let counts = node.running.handle().keyspace("redis").unwrap().responses().counts();
    let expect = ["get", "watch", "other"].map(|name| ((name, ResponseOutcome::ClientError), 1));
    assert_eq!(counts, BTreeMap::from(expect));
    node.close().await;
}
