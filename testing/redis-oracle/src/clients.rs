//! Compares what several pub/sub clients receive after each line of a script, byte by byte.

use quorate_processes::read_some;
use quorate_resp::{Protocol, put_request, split_inline};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

const SCRIPT: &str = include_str!("pubsub.txt");
/// How long a reply may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server has to forget the subscriptions of a closed connection.
const CLOSING: Duration = Duration::from_millis(100);

/// Compares what the clients of both servers receive. Returns the differences, each with its
/// commands first. The endpoint gets `delay` after each line to deliver messages that Redis does
/// not send.
#[must_use]
pub fn compare_clients(
    redis: SocketAddr,
    endpoint: SocketAddr,
    protocol: Protocol,
    delay: Duration,
) -> Vec<String> {
    let mut wrong = Vec::new();
    for block in SCRIPT.split("\n\n") {
        let mut theirs = Clients::new(redis, protocol);
        let mut ours = Clients::new(endpoint, protocol);
        for (number, line) in block.lines().filter(|line| !line.starts_with('#')).enumerate() {
            let theirs = theirs.play(line, number, &BTreeMap::new(), Duration::ZERO);
            let ours = ours.play(line, number, &theirs, delay);
            if theirs != ours {
                let commands = line.split_once(' ').unwrap().1;
                wrong.push(format!("{commands}\n  redis:    {theirs:?}\n  endpoint: {ours:?}"));
            }
        }
        drop((theirs, ours));
        [redis, endpoint].into_iter().for_each(until_unsubscribed);
    }
    wrong
}

/// The clients of one server, by name.
struct Clients<'a> {
    server: SocketAddr,
    protocol: Protocol,
    open: BTreeMap<&'a str, TcpStream>,
}

impl<'a> Clients<'a> {
    fn new(server: SocketAddr, protocol: Protocol) -> Clients<'a> {
        Clients { server, protocol, open: BTreeMap::new() }
    }

    /// A client sends one or more commands. Returns what has reached each client then. In a
    /// cluster, messages from other nodes can arrive after the reply, so this waits for as many
    /// bytes as are `expected`.
    fn play(
        &mut self,
        line: &'a str,
        number: usize,
        expected: &BTreeMap<&str, String>,
        delay: Duration,
    ) -> BTreeMap<&'a str, String> {
        let (name, commands) = line.split_once(' ').unwrap();
        let server = self.server;
        let protocol = self.protocol;
        let client = self.open.entry(name).or_insert_with(|| connect(server, protocol));
        let mut out = Vec::new();
        for command in commands.split(" ; ") {
            put_request(&mut out, &split_inline(command.as_bytes()).unwrap());
        }
        client.write_all(&out).unwrap();
        // Read from the sender first: once it has its reply, its messages have reached the others.
        let mut received = BTreeMap::new();
        let others = self.open.keys().copied().filter(|other| *other != name);
        for name in std::iter::once(name).chain(others).collect::<Vec<_>>() {
            let stream = self.open.get_mut(name).unwrap();
            let mark = format!("end-{number}");
            until_received(stream, expected.get(name).map_or(0, |text| unmarked_len(text, &mark)));
            thread::sleep(delay);
            let (text, is_open) = until_marked(stream, &mark);
            received.insert(name, text);
            if !is_open {
                self.open.remove(name);
                // The server may notice a little later that this subscriber has gone.
                thread::sleep(CLOSING);
            }
        }
        received
    }
}

/// Waits until the server has noticed that its subscribers have disconnected. The next clients
/// would be counted with them.
fn until_unsubscribed(server: SocketAddr) {
    let mut stream = connect(server, Protocol::Resp2);
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT {
        stream.write_all(b"PUBSUB CHANNELS\r\nPUBSUB NUMPAT\r\n").unwrap();
        if until_marked(&mut stream, "counted").0.starts_with("*0\r\n:0\r\n") {
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
}

fn connect(server: SocketAddr, protocol: Protocol) -> TcpStream {
    let mut stream = TcpStream::connect(server).unwrap();
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    if protocol == Protocol::Resp3 {
        stream.write_all(b"HELLO 3\r\n").unwrap();
        until_marked(&mut stream, "ready");
    }
    stream
}

/// The number of characters before the reply to a PING with this text. Each has at least one byte.
fn unmarked_len(text: &str, mark: &str) -> usize {
    let text = text.strip_suffix(&format!("${}\r\n{mark}\r\n", mark.len())).unwrap_or(text);
    text.strip_suffix("*2\r\n$4\r\npong\r\n").unwrap_or(text).chars().count()
}

/// Waits until so many bytes have arrived, or for a timeout. It does not take them.
fn until_received(stream: &TcpStream, len_bytes: usize) {
    let begun = Instant::now();
    let mut received = vec![0; len_bytes];
    while len_bytes > 0
        && begun.elapsed() < TIMEOUT
        && stream.peek(&mut received).is_ok_and(|len| (1..len_bytes).contains(&len))
    {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Everything up to the reply to a PING with this text, and whether the connection is still open.
fn until_marked(stream: &mut TcpStream, mark: &str) -> (String, bool) {
    let _ = stream.write_all(format!("PING {mark}\r\n").as_bytes());
    // A message can follow the reply, and must stay unread.
    let mut received = Vec::new();
    let mut chunk = [0; 1];
    let end = format!("{mark}\r\n");
    while !received.ends_with(end.as_bytes()) {
        match read_some(&*stream, &mut chunk) {
            Ok(0) => return (String::from_utf8_lossy(&received).into_owned(), false),
            Ok(len) => received.extend_from_slice(&chunk[..len]),
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {
                return (String::from_utf8_lossy(&received).into_owned(), false);
            }
            Err(error) => panic!("{error} after {:?}", String::from_utf8_lossy(&received)),
        }
    }
    (String::from_utf8_lossy(&received).into_owned(), true)
}
