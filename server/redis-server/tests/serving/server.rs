//! A front end for one test, and connections to it.

use crate::in_memory::InMemory;
use bytes::Bytes;
use quorate_redis_oracle::Connection;
use quorate_redis_server::{Config, serve};
use quorate_resp::{Protocol, Reply};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a reply may take before a test fails.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often a test polls before it gives up.
const POLLS_MAX: u32 = 1_000_000;

/// The server stops when this is dropped.
pub struct Server {
    pub address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Server {
    pub fn start(config: Config, password: Option<&str>) -> Server {
        Server::with(config, InMemory::new(password))
    }

    pub fn with(config: Config, store: InMemory) -> Server {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let body = move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                let stopped = async { drop(stopped.await) };
                serve(listener, store, config, stopped).await.unwrap();
            });
        };
        Server { address, stop: Some(stop), thread: Some(std::thread::spawn(body)) }
    }

    /// With Redis' settings, and without a password.
    pub fn open() -> Server {
        Server::start(Config::default(), None)
    }

    pub fn connect(&self) -> Client {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client(stream)
    }

    /// Returns when `count` clients are blocked.
    pub fn until_waiting(&self, count: usize) {
        let line = format!("blocked_clients:{count}\r\n");
        let mut connection = Connection::open(self.address, Protocol::Resp2);
        let is_so = (0..POLLS_MAX).any(|_| {
            let Reply::Bulk(text) = connection.send_request(&["INFO", "clients"].map(Bytes::from))
            else {
                panic!("INFO returns a string")
            };
            text.windows(line.len()).any(|part| part == line.as_bytes())
        });
        assert!(is_so, "never do {count} clients wait");
    }

    /// Returns when the system knows at the server's end that this client has closed its
    /// connection. On a busy machine, a later request of another client can arrive before that.
    pub fn until_closed_by(&self, client: SocketAddr) {
        let open = format!(":{:04X} 0100007F:{:04X} 01 ", self.address.port(), client.port());
        let is_open =
            || std::fs::read_to_string("/proc/net/tcp").is_ok_and(|all| all.contains(&open));
        assert!((0..POLLS_MAX).any(|_| !is_open()), "{client} never closes its connection");
    }

    /// Stops the server, and waits for it.
    pub fn stop(mut self) {
        drop(self.stop.take());
        self.thread.take().unwrap().join().unwrap();
    }
}

pub struct Client(pub TcpStream);

impl Client {
    /// Sends `input` and reads as much as is expected.
    pub fn check(&mut self, input: &str, expect: &str) {
        self.send(input);
        assert_eq!(self.read(expect.len()), expect, "{:?}", &input[..input.len().min(200)]);
    }

    pub fn send(&mut self, input: &str) {
        self.0.write_all(input.as_bytes()).unwrap();
    }

    pub fn read(&mut self, len: usize) -> String {
        let mut got = vec![0; len];
        self.0.read_exact(&mut got).unwrap();
        String::from_utf8(got).unwrap()
    }

    /// The remaining output until the server closes the connection.
    pub fn rest(&mut self) -> String {
        let mut got = Vec::new();
        let read = self.0.read_to_end(&mut got);
        assert!(
            read.is_ok()
                || read.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset)
        );
        String::from_utf8(got).unwrap()
    }

    /// Repeats a request until the reply is `expect`. All replies must have the same length.
    pub fn send_until(&mut self, input: &str, expect: &str) {
        let is_so = (0..POLLS_MAX).any(|_| {
            self.send(input);
            self.read(expect.len()) == expect
        });
        assert!(is_so, "{input} never gets the reply {expect}");
    }
}
