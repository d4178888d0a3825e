//! A temporary Redis server on a free port, and connections to it or to any other endpoint.

use bytes::Bytes;
use quorate_processes::read_some;
use quorate_resp::{Protocol, Reply, ReplyLimits, ReplyParser, put_request};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use xtask::conda;

/// How long a connection that should end may stay open.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reply may take. A cluster may have to elect a leader first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A running `redis-server`.
#[derive(Debug)]
pub struct Server {
    process: Child,
    port: u16,
    /// A server loads the dump file in its directory, so each has its own.
    _directory: tempfile::TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Server {
    /// Starts the Redis whose replies are the reference, or [skips](quorate_processes::skip) the
    /// test if it is not installed.
    #[must_use]
    pub fn reference(settings: &[&str]) -> Option<Server> {
        Server::of_package(conda::REDIS, "redis-server", settings)
    }

    /// The same with Valkey, for what only it has.
    #[must_use]
    pub fn valkey() -> Option<Server> {
        Server::valkey_with(&[])
    }

    /// Starts Valkey with these command-line settings.
    #[must_use]
    pub fn valkey_with(settings: &[&str]) -> Option<Server> {
        Server::of_package(conda::VALKEY, "valkey-server", settings)
    }

    fn of_package(package: &str, program: &str, settings: &[&str]) -> Option<Server> {
        let Some(programs) = conda::installed(&xtask::repository(), package) else {
            quorate_processes::skip(format!("{package} is not installed"));
            return None;
        };
        Some(Server::spawn(&programs.join(program), settings))
    }

    /// Starts the system's server, or [skips](quorate_processes::skip) the test if there is no
    /// `redis-server` of version 7.0.
    #[must_use]
    pub fn start() -> Option<Server> {
        Server::start_with(&[])
    }

    /// Starts a server with these command-line settings.
    #[must_use]
    pub fn start_with(settings: &[&str]) -> Option<Server> {
        let version = Command::new("redis-server").arg("--version").output();
        if !version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("v=7.0."))
        {
            quorate_processes::skip("no `redis-server` of version 7.0 is installed");
            return None;
        }
        Some(Server::spawn(Path::new("redis-server"), settings))
    }

    fn spawn(program: &Path, settings: &[&str]) -> Server {
        let port = quorate_processes::free_port().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mut process = Command::new(program)
            .args([
                "--bind",
                "127.0.0.1",
                "--port",
                &port.to_string(),
                "--appendonly",
                "no",
                "--save",
                "",
            ])
            // As in Quorate. Otherwise, the replies of `SLOWLOG` would depend on how busy the
            // machine is.
            .args(["--slowlog-log-slower-than", "-1"])
            .args(settings)
            .current_dir(&directory)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let is_ready = lines.any(|line| line.unwrap().contains("Ready to accept connections"));
        assert!(is_ready, "redis-server ended before it was ready");
        Server { process, port, _directory: directory }
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Its process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Sends `input` on a new connection, and returns all bytes received until the server closes
    /// it.
    #[must_use]
    pub fn all_for(&self, input: &[u8]) -> Vec<u8> {
        let mut stream = TcpStream::connect(self.address()).unwrap();
        stream.set_read_timeout(Some(END_TIMEOUT)).unwrap();
        stream.write_all(input).unwrap();
        let mut got = Vec::new();
        // A connection that closes with unread input may be reset. The bytes received before that
        // still count.
        let _ = stream.read_to_end(&mut got);
        got
    }

    /// A new connection.
    #[must_use]
    pub fn connect(&self, protocol: Protocol) -> Connection {
        Connection::open(self.address(), protocol)
    }
}

/// A client's connection.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    parser: ReplyParser,
}

impl Connection {
    /// Connects to `address`.
    #[must_use]
    pub fn open(address: SocketAddr, protocol: Protocol) -> Connection {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).unwrap();
        let parser = ReplyParser::new(ReplyLimits::default());
        let mut connection = Connection { stream, parser };
        if protocol == Protocol::Resp3 {
            let hello =
                connection.send_request(&[Bytes::from_static(b"HELLO"), Bytes::from_static(b"3")]);
            assert!(matches!(hello, Reply::Map(_)), "{hello:?}");
        }
        connection
    }

    /// Sends requests in one pipeline.
    pub fn send(&mut self, requests: &[&[Bytes]]) {
        let mut out = Vec::new();
        for request in requests {
            put_request(&mut out, request);
        }
        self.stream.write_all(&out).unwrap();
    }

    /// Waits for the next reply.
    pub fn receive(&mut self) -> Reply {
        let mut chunk = [0; 64 * 1024];
        loop {
            if let Some(reply) = self.parser.next_reply().unwrap() {
                return reply;
            }
            let len = read_some(&self.stream, &mut chunk).unwrap();
            assert!(len > 0, "the server closed the connection");
            self.parser.feed(&chunk[..len]);
        }
    }

    /// Sends a request and waits for its reply.
    pub fn send_request(&mut self, request: &[Bytes]) -> Reply {
        self.send(&[request]);
        self.receive()
    }
}
