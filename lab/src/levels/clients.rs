//! The clients: one for each region and keyspace. In turn, they write and read at a node of their
//! region.

use super::REGIONS;
use super::keyspaces::{Content, KEYSPACES, Keyspace, ReadResult};
use super::observations::{Observations, Request};
use quorate_check::history::{Client, Recorder, Value};
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// More than clients send in the longest demo.
const OPERATIONS_MAX: usize = 100_000;

/// What all clients share.
pub(crate) struct SharedState {
    /// The nodes' addresses for Redis clients. The nodes belong to the regions in turn.
    pub(crate) nodes: Vec<SocketAddr>,
    /// How long a client waits for a response.
    pub(crate) timeout: Duration,
    /// Between two requests of a client.
    pub(crate) pause: Duration,
    pub(crate) observations: Observations,
    /// A history for each keyspace.
    pub(crate) recorders: Vec<Recorder>,
    pub(crate) next_element: AtomicI64,
    pub(crate) is_over: AtomicBool,
}

impl SharedState {
    pub(crate) fn new(nodes: Vec<SocketAddr>, timeout: Duration, pause: Duration) -> SharedState {
        SharedState {
            nodes,
            timeout,
            pause,
            observations: Observations::start(),
            recorders: KEYSPACES.iter().map(|_| Recorder::new(OPERATIONS_MAX)).collect(),
            next_element: AtomicI64::new(1),
            is_over: AtomicBool::new(false),
        }
    }
}

/// The outcome of a request.
pub(crate) enum Outcome {
    Done(Reply),
    /// The node reports that nothing was done.
    Refused,
    /// There was no response in time.
    Unknown,
}

/// A connection to one node. It is opened again after a failure.
pub(crate) struct Connection {
    address: String,
    database: usize,
    timeout: Duration,
    link: Option<RedisLink>,
}

impl Connection {
    pub(crate) fn new(node: SocketAddr, database: usize, timeout: Duration) -> Connection {
        Connection { address: node.to_string(), database, timeout, link: None }
    }

    pub(crate) async fn send_request(&mut self, command: &[String]) -> Outcome {
        let exchange = async {
            let mut link = match self.link.take() {
                Some(link) => link,
                None => {
                    let mut link = RedisLink::open(&self.address, None).await?;
                    link.send_request(&[b"SELECT", self.database.to_string().as_bytes()]).await?;
                    link
                }
            };
            let args: Vec<&[u8]> = command.iter().map(String::as_bytes).collect();
            let reply = link.send_request(&args).await?;
            std::io::Result::Ok((link, reply))
        };
        match timeout(self.timeout, exchange).await {
            Ok(Ok((link, reply))) => {
                self.link = Some(link);
                match &reply {
                    Reply::Error(text) if text.starts_with(b"UNKNOWN") => Outcome::Unknown,
                    Reply::Error(_) => Outcome::Refused,
                    _ => Outcome::Done(reply),
                }
            }
            _ => Outcome::Unknown,
        }
    }
}

/// Reads and writes until the demo is over.
pub(crate) async fn run(scene: &SharedState, number: usize, region: usize) {
    let keyspace = &KEYSPACES[number];
    let mut recorded = scene.recorders[number].client(REGIONS[region]);
    let of_region: Vec<_> = scene.nodes.iter().skip(region).step_by(REGIONS.len()).collect();
    let mut connection =
        Connection::new(*of_region[number % of_region.len()], number, scene.timeout);
    let request = |is_write| Request {
        keyspace: number,
        region,
        is_write,
        element: 0,
        sent: scene.observations.now(),
        ended: Duration::ZERO,
        succeeded: false,
        staleness: Duration::ZERO,
    };
    while !scene.is_over.load(Ordering::Relaxed) {
        let element = scene.next_element.fetch_add(1, Ordering::Relaxed);
        let written = Request { element, ..request(true) };
        let command = keyspace.write_command(region, element);
        let succeeded = write(keyspace, element, &command, &mut recorded, &mut connection).await;
        scene.observations.add(Request { succeeded, ..written }, None);
        sleep(scene.pause).await;
        let read = request(false);
        // Where single reads have no guarantee, only the final reads are checked.
        let recorded = keyspace.guarantee.map(|_| &mut recorded);
        let shown = self::read(keyspace, recorded, &mut connection).await;
        scene.observations.add(Request { succeeded: shown.is_some(), ..read }, shown.as_ref());
        sleep(scene.pause).await;
    }
}

/// Whether the write was acknowledged.
async fn write(
    keyspace: &Keyspace,
    element: i64,
    command: &[String],
    recorded: &mut Client,
    connection: &mut Connection,
) -> bool {
    // Only where a leader orders writes does the reply count all of them.
    let (function, input) = match keyspace.content {
        Content::Counter => ("add-and-get", 1),
        Content::CounterByRegion => ("add", 1),
        Content::Set => ("add", element),
    };
    let call = recorded.invoke(function, Value::Nil, input);
    match connection.send_request(command).await {
        Outcome::Done(Reply::Integer(total)) => {
            call.ok(if function == "add-and-get" { Value::Int(total) } else { Value::Nil });
            true
        }
        Outcome::Refused => {
            call.fail(Value::Nil);
            false
        }
        Outcome::Done(_) | Outcome::Unknown => {
            call.info();
            false
        }
    }
}

/// What a read returned; `None` if it failed.
pub(crate) async fn read(
    keyspace: &Keyspace,
    recorded: Option<&mut Client>,
    connection: &mut Connection,
) -> Option<ReadResult> {
    let call = recorded.map(|recorded| recorded.invoke("read", Value::Nil, Value::Nil));
    let shown = match connection.send_request(&keyspace.read_command()).await {
        Outcome::Done(reply) => keyspace.shown(&reply),
        Outcome::Refused | Outcome::Unknown => None,
    };
    if let Some(call) = call {
        match &shown {
            Some(shown) => call.ok(shown.value()),
            // A session ends with its connection, so the next one may read older data.
            None if connection.link.is_none() => call.info(),
            None => call.fail(Value::Nil),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::{Connection, KEYSPACES, read};
    use quorate_check::history::Recorder;
    use std::net::TcpListener;
    use std::time::Duration;

    #[tokio::test]
    async fn a_new_connection_is_a_new_session() {
        let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = silent.local_addr().expect("it is bound");
        let mut connection = Connection::new(address, 0, Duration::from_millis(1));
        let recorder = Recorder::new(2);
        let mut client = recorder.client("eu");
        for _ in 0..2 {
            assert_eq!(read(&KEYSPACES[0], Some(&mut client), &mut connection).await, None);
        }
        let history = recorder.finish();
        assert_ne!(history.ops[0].session, history.ops[1].session);
    }
}
