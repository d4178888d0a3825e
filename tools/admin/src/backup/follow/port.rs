//! The port of a follower. It looks like a Redis primary to replicas, and has no other commands for
//! data.
//!
//! Source: "Replication" in the documentation of Valkey.

use super::primary::{CONNECTIONS_MAX, ConnectionId, Dump, Primary, Replica, Request};
use crate::import::standby::{PROMOTE, PROMOTED, Promotion, REFUSED, STANDBY};
use crate::load::now;
use bytes::Bytes;
use quorate_redis_data::key_digest;
use quorate_redis_data::rdb::Flavor;
use quorate_resp::{Protocol, Reply, RequestLimits, RequestParser, parse_integer, put_request};
use quorate_tls::{Acceptor, Incomplete, Listener};
use quorate_types::Lock;
use std::fmt::Display;
use std::io::{self, Read, Seek};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

/// A client has this long for TLS and its password.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// An import can be busy for long between two questions for its order.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// A replica sends something every second, and gives up after a minute itself.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PING_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before the reply to a wrong password.
const GUESS_PAUSE: Duration = Duration::from_secs(1);
const REFUSAL_REPORT_INTERVAL: Duration = Duration::from_secs(10);
const DUMP_CHUNK_BYTES: u64 = 256 << 10;
const NAME_LEN_MAX_BYTES: usize = 255;

const UNKNOWN_COMMAND: &str = "ERR this port of `quorate backup follow` serves only replicas: \
                               run REPLICAOF on a Valkey or Redis, and send other commands there";

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(super) struct Port {
    pub primary: Arc<Primary>,
    password: Option<String>,
    tls: Option<Acceptor>,
    /// Each kind of connection displaces only others of its kind: strangers, clients, and replicas.
    logins: Incomplete,
    clients: Incomplete,
    replicas: Semaphore,
    refusal_reported_at: Mutex<Option<Instant>>,
}

impl Port {
    pub fn new(primary: Arc<Primary>, password: Option<String>, tls: Option<Acceptor>) -> Port {
        Port {
            primary,
            password,
            tls,
            logins: Incomplete::new(CONNECTIONS_MAX),
            clients: Incomplete::new(CONNECTIONS_MAX),
            replicas: Semaphore::new(CONNECTIONS_MAX),
            refusal_reported_at: Mutex::default(),
        }
    }

    /// Serves connections, and never returns.
    pub async fn run(self, mut listener: Listener) {
        let port = Arc::new(self);
        tokio::spawn(ping(port.primary.clone()));

        for id in 0..=ConnectionId::MAX {
            let (socket, address) = listener.next().await;
            let port = port.clone();
            tokio::spawn(async move {
                let login = timeout(LOGIN_TIMEOUT, port.log_in(socket, address, id));
                let Some(Ok(Ok(connection))) = port.logins.run(login).await else { return };

                let Err(reason) = connection.serve().await;
                if let Some(Replica { address, .. }) = port.primary.state().on_closed(id) {
                    eprintln!("replica {address} is disconnected: {reason}");
                }
            });
        }
    }

    /// Strangers can cause any number of these, so most are not printed.
    fn report_refusal(&self, address: SocketAddr, reason: &dyn Display) {
        let mut reported_at = self.refusal_reported_at.hold();
        if reported_at.is_none_or(|at| at.elapsed() >= REFUSAL_REPORT_INTERVAL) {
            *reported_at = Some(Instant::now());
            eprintln!("refused a connection from {address}: {reason}");
        }
    }

    async fn log_in(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        id: ConnectionId,
    ) -> io::Result<Connection<'_>> {
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &self.tls {
            Some(tls) => {
                let accepted = tls.accept(socket, LOGIN_TIMEOUT).await;
                let accepted = accepted.inspect_err(|error| self.report_refusal(address, error));
                Box::new(accepted.map_err(io::Error::other)?.stream)
            }
            None => Box::new(socket),
        };

        let (input, output) = tokio::io::split(stream);
        // No command of this port has long arguments.
        let parser = RequestParser::new(RequestLimits::unauthenticated());
        let mut connection = Connection {
            port: self,
            id,
            address,
            flavor: Flavor::Redis,
            requests: Requests { input, parser },
            output: Output(output),
        };
        if let Some(password) = &self.password {
            connection.wait_for(password).await?;
        }
        Ok(connection)
    }
}

/// Replicas take a silent primary for dead.
async fn ping(primary: Arc<Primary>) {
    let mut command = Vec::new();
    put_request(&mut command, &["PING"]);
    loop {
        sleep(PING_INTERVAL).await;
        primary.send(command.clone().into(), None);
    }
}

struct Connection<'a> {
    port: &'a Port,
    id: ConnectionId,
    /// A replica replaces the port by the one that it listens on.
    address: SocketAddr,
    flavor: Flavor,
    requests: Requests,
    output: Output,
}

struct Requests {
    input: ReadHalf<Box<dyn Stream>>,
    parser: RequestParser,
}

struct Output(WriteHalf<Box<dyn Stream>>);

/// A connection ends only with an error.
type Never = std::convert::Infallible;

impl Requests {
    /// Fails if nothing arrives for `silence_max`. Empty lines count as something.
    async fn next(&mut self, silence_max: Duration) -> io::Result<Vec<Bytes>> {
        let mut chunk = [0; 1024];
        loop {
            if let Some(request) = self.parser.next_request().map_err(io::Error::other)? {
                return Ok(request);
            }
            match timeout(silence_max, self.input.read(&mut chunk)).await? {
                Ok(len @ 1..) => self.parser.feed(&chunk[..len]),
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
                // Redis ends TLS without a notice.
                _ => return Err(io::Error::other("it has closed the connection")),
            }
        }
    }
}

impl Output {
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        timeout(SILENCE_MAX, self.send_patiently(bytes)).await?
    }

    /// A replica reads nothing while it loads its dump, but shows that it is alive.
    async fn send_patiently(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await?;
        self.0.flush().await
    }

    async fn reply(&mut self, reply: Reply) -> io::Result<()> {
        let mut bytes = Vec::new();
        reply.write(Protocol::Resp2, &mut bytes);
        self.send(&bytes).await
    }
}

fn lowercase(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_lowercase()
}

fn parse_offset(text: &[u8]) -> Option<u64> {
    parse_integer(text)?.try_into().ok()
}

/// The name of a standby must fit in a field of `INFO`.
fn standby_name(name: &[u8]) -> Option<&str> {
    let is_plain = name.iter().all(|byte| byte.is_ascii_graphic() && *byte != b',');
    str::from_utf8(name).ok().filter(|_| is_plain && name.len() <= NAME_LEN_MAX_BYTES)
}

/// Standbys on several machines can all call their cluster 127.0.0.1. Returns such a name with the
/// address of its machine instead.
fn seen_from(peer: SocketAddr, name: &str) -> Option<String> {
    let (host, port) = name.rsplit_once(':')?;
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local = host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());

    let address = SocketAddr::new(peer.ip(), port.parse().ok()?);
    (is_local && !peer.ip().is_loopback()).then(|| address.to_string())
}

impl Connection<'_> {
    /// Any user name is accepted.
    async fn wait_for(&mut self, password: &str) -> io::Result<()> {
        loop {
            let request = self.requests.next(LOGIN_TIMEOUT).await?;
            let ("auth", [.., given]) = (&*lowercase(&request[0]), &request[1..]) else {
                self.output.reply(Reply::error("NOAUTH Authentication required.")).await?;
                continue;
            };

            // The time of this comparison says nothing about the password.
            if key_digest(given, 0) == key_digest(password.as_bytes(), 0) {
                return self.output.reply(Reply::OK).await;
            }
            self.port.report_refusal(self.address, &"the password is wrong");
            sleep(GUESS_PAUSE).await;
            self.output.reply(Reply::error("WRONGPASS invalid password")).await?;
        }
    }

    async fn serve(mut self) -> io::Result<Never> {
        let port = self.port;
        loop {
            let served = port.clients.run(self.serve_request()).await;
            let displaced = || io::Error::other("newer connections have replaced it");
            if let Some([history, next]) = served.ok_or_else(displaced)?? {
                let _place = port.replicas.try_acquire().map_err(io::Error::other)?;
                return self.replicate(&history, &next).await;
            }
        }
    }

    /// Responds to one request, or returns the arguments of `PSYNC`.
    async fn serve_request(&mut self) -> io::Result<Option<[Bytes; 2]>> {
        let request = self.requests.next(IDLE_TIMEOUT).await?;
        let reply = match (&*lowercase(&request[0]), &request[1..]) {
            ("psync", [history, next]) => return Ok(Some([history.clone(), next.clone()])),
            // A web page can send a request to this machine, and its body would count as commands.
            ("post" | "host:", _) => return Err(io::Error::other("it speaks HTTP")),
            ("replconf", options) => self.configure(options),
            // A replica that has a password for another primary may keep it.
            ("auth", _) => Reply::OK,
            ("ping", _) => Reply::Status("PONG".into()),
            ("info", _) => Reply::Bulk(self.port.primary.info(now().0).into()),
            (command, [name, rest @ ..]) => self.manage_standby(command, name, rest),
            _ => Reply::error(UNKNOWN_COMMAND),
        };
        self.output.reply(reply).await.map(|()| None)
    }

    fn configure(&mut self, options: &[Bytes]) -> Reply {
        for [name, value] in options.as_chunks().0 {
            let number = lowercase(value).split('.').next().and_then(|text| text.parse().ok());
            match (&*lowercase(name), number) {
                ("listening-port", Some(port)) => self.address.set_port(port),
                // Only Valkey tells its version. Since 9, it has its own format for expiring
                // fields.
                ("version", Some(9..)) => self.flavor = Flavor::Valkey,
                _ => {}
            }
        }
        Reply::OK
    }

    fn manage_standby(&self, command: &str, name: &[u8], rest: &[Bytes]) -> Reply {
        let mut state = self.port.primary.state();
        let name = standby_name(name);
        // The operator takes a name from `INFO`, where it is unique already.
        let own = name.filter(|_| command != PROMOTE).and_then(|it| seen_from(self.address, it));
        match (command, own.as_deref().or(name), rest) {
            (STANDBY, Some(name), []) => {
                state.order_for(name, self.id).map_or(Reply::Null, |order| {
                    Reply::Array(
                        order.options().map(|it| Reply::Bulk(Bytes::from_static(it))).collect(),
                    )
                })
            }
            (PROMOTE, Some(name), options) => {
                let promotion = Promotion::with(|option| options.iter().any(|it| it == option));
                Reply::flag(state.order_promotion(name, promotion))
            }
            (REFUSED, Some(name), [reason]) => {
                state.on_refused(name, self.id, &String::from_utf8_lossy(reason));
                Reply::OK
            }
            (PROMOTED, Some(name), []) => {
                state.on_promoted(name, self.id);
                Reply::OK
            }
            _ => Reply::error(UNKNOWN_COMMAND),
        }
    }

    /// Continues a history at the byte `next`, which counts from 1. Otherwise sends a dump first.
    async fn replicate(mut self, history: &[u8], next: &[u8]) -> io::Result<Never> {
        let history = String::from_utf8_lossy(history).into_owned();
        let wanted = parse_offset(next).and_then(|next| next.checked_sub(1));
        let continued = self.register(&history, wanted);

        let (history, offset) = if let Some(offset) = continued {
            eprintln!("replica {} continues", self.address);
            self.output.send(format!("+CONTINUE {history}\r\n").as_bytes()).await?;
            (history, offset)
        } else {
            eprintln!("replica {} gets all data", self.address);
            let dump = self.wait_for_dump().await?;
            self.send_dump(&dump).await?;
            (dump.history, dump.offset)
        };

        let Connection { port: Port { primary, .. }, id, mut requests, mut output, .. } = self;
        tokio::select! {
            ended = send_changes(primary, id, &mut output, &history, offset) => ended,
            ended = receive_offsets(primary, id, &mut requests) => ended,
        }
    }

    /// Makes the backlog keep what this replica needs. Returns `wanted` if it can continue there.
    fn register(&self, history: &str, wanted: Option<u64>) -> Option<u64> {
        let mut state = self.port.primary.state();
        let continued = wanted.filter(|offset| state.backlog.after(history, *offset).is_some());

        let sent = continued.unwrap_or(state.backlog.end());
        let replica = Replica { address: self.address.to_string(), sent, acknowledged: continued };
        state.replicas.insert(self.id, replica);
        continued
    }

    async fn wait_for_dump(&mut self) -> io::Result<Dump> {
        let (sender, mut dump) = oneshot::channel();
        // If the follower is stopping, this drops the sender.
        let _ = self.port.primary.requests.send(Request::Dump(self.flavor, sender));
        loop {
            match timeout(KEEPALIVE_INTERVAL, &mut dump).await {
                Ok(dump) => return dump.map_err(|_| io::Error::other("no dump was written")),
                Err(_) => self.output.send(b"\n").await?,
            }
        }
    }

    async fn send_dump(&mut self, Dump { file, history, offset }: &Dump) -> io::Result<()> {
        let mut file = file;
        let len_bytes = file.stream_position()?;
        file.rewind()?;
        let head = format!("+FULLRESYNC {history} {offset}\r\n${len_bytes}\r\n");
        self.output.send(head.as_bytes()).await?;

        let mut chunk = Vec::new();
        while file.take(DUMP_CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
            self.output.send(&chunk).await?;
            chunk.clear();
        }
        Ok(())
    }
}

async fn send_changes(
    primary: &Primary,
    id: ConnectionId,
    output: &mut Output,
    history: &str,
    mut offset: u64,
) -> io::Result<Never> {
    let mut changed = primary.subscribe();
    loop {
        let bytes = take_next(primary, id, history, offset)?;
        if bytes.is_empty() {
            changed.changed().await.expect("the primary outlives its connections");
        }
        output.send_patiently(&bytes).await?;
        offset += bytes.len() as u64;
    }
}

fn take_next(primary: &Primary, id: ConnectionId, history: &str, offset: u64) -> io::Result<Bytes> {
    let mut state = primary.state();
    state.replicas.entry(id).and_modify(|replica| replica.sent = offset);

    let reason = if state.backlog.history() == history {
        "it is too far behind, and must load all data again. More memory lets this command keep more changes"
    } else {
        "it must load the new copy"
    };
    state.backlog.after(history, offset).ok_or_else(|| io::Error::other(reason))
}

async fn receive_offsets(
    primary: &Primary,
    id: ConnectionId,
    requests: &mut Requests,
) -> io::Result<Never> {
    loop {
        if let [_, kind, offset, ..] = &requests.next(SILENCE_MAX).await?[..]
            && kind.eq_ignore_ascii_case(b"ack")
            && let Some(replica) = primary.state().replicas.get_mut(&id)
        {
            replica.acknowledged = parse_offset(offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::seen_from;

    #[test]
    fn standbys_on_other_machines_get_different_names() {
        for (peer, name, expected) in [
            ("10.1.0.7:5000", "127.0.0.1:6379", Some("10.1.0.7:6379")),
            ("10.1.0.8:5000", "localhost:6379", Some("10.1.0.8:6379")),
            ("10.1.0.7:5000", "10.1.0.1:6379", None),
            ("127.0.0.1:5000", "127.0.0.1:6379", None),
        ] {
            assert_eq!(seen_from(peer.parse().unwrap(), name).as_deref(), expected);
        }
    }
}
