//! Sends messages to one peer on one connection.
//!
//! The executor appends frames to a queue and flushes it after each iteration of its loop. The
//! socket takes as much as it can without waking up a task. The task of the connection writes the
//! rest. Without a connection, messages are dropped, because they would be outdated later.
//!
//! A long message is encoded and written on another thread. This can take a tenth of a second, and
//! heartbeats must not wait for it.
//!
//! Other threads can send short messages through a [`PeerSender`]. So the log thread can
//! acknowledge entries without waking up the executor first.

use super::frame::{self, LONG_LEN_BYTES};
use super::handshake::{HandshakeError, Hello, Refused, dial};
use super::link::Link;
use super::security::{Dialed, PeerSecurity};
use super::socket::{self, in_time};
use crate::clock::Clock;
use crate::observe::meters::PeerTraffic;
use crate::observe::peer_clock::Sent;
use crate::runtime::peer_directory::PeerDirectory;
use quorate_membership::KnownMembers;
use quorate_node::PeerMessage;
use quorate_node::links::{PING_INTERVAL, Padding};
use quorate_types::{GroupId, Lock};
use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Maximum size of the messages that wait for a slow peer. More are dropped.
const MAX_QUEUED_LEN_BYTES: usize = 96 << 20;
/// Published messages are dropped earlier, so that replication does not wait behind them.
const MAX_QUEUED_FOR_PUBSUB_LEN_BYTES: usize = 16 << 20;
/// A process is a copy if a peer hears from another one for this long. The earlier run of a member
/// is silent sooner.
const SECOND_PROCESS_TIMEOUT: Duration = quorate_recovery::SILENCE.saturating_mul(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An empty buffer that is larger than this is released.
const KEPT_LEN_BYTES: usize = 1 << 20;

/// Frames that must be sent before those in [`Queue::frames`].
enum PendingFrames {
    Encoded(Vec<u8>),
    LongMessage { frame: JoinHandle<Vec<u8>>, len_bytes: usize },
}

impl PendingFrames {
    fn len_bytes(&self) -> usize {
        match self {
            PendingFrames::Encoded(frames) => frames.len(),
            PendingFrames::LongMessage { len_bytes, .. } => *len_bytes,
        }
    }
}

/// The messages that wait for the connection, if there is one.
#[derive(Default)]
struct Queue {
    connection: Option<Arc<Link>>,
    /// In order.
    earlier: VecDeque<PendingFrames>,
    frames: Vec<u8>,
    /// Whether the task of the connection is writing. Then a flush must not write, because it could
    /// mix up the frames.
    task_writes: bool,
    padding: Padding,
}

impl Queue {
    /// Only with pings does the system notice that an idle link is dead. Otherwise, the first
    /// message after a repair would be lost on a connection that the peer has closed.
    fn append_ping(&mut self, bootstrap_id: u64, next_batch: u64) {
        frame::append_ping(bootstrap_id, next_batch, self.padding.on_ping(), &mut self.frames);
    }

    /// Takes the next data for the connection's task. `None` if the data is in `chunk`, which was
    /// empty.
    fn take(&mut self, chunk: &mut Vec<u8>) -> Option<PendingFrames> {
        self.task_writes = true;
        let earlier = self.earlier.pop_front();
        if earlier.is_none() {
            std::mem::swap(chunk, &mut self.frames);
        }
        earlier
    }

    fn has_capacity(&self, max_len_bytes: usize) -> bool {
        let len_bytes =
            self.frames.len() + self.earlier.iter().map(PendingFrames::len_bytes).sum::<usize>();
        self.connection.is_some() && len_bytes < max_len_bytes
    }

    /// Allows flushes again if the queue is empty. Returns whether it is.
    fn end_task_writes(&mut self) -> bool {
        self.task_writes = !(self.earlier.is_empty() && self.frames.is_empty());
        !self.task_writes
    }
}

struct Shared {
    queue: Mutex<Queue>,
    wake: Notify,
    /// Encodes long messages.
    runtime: Handle,
    traffic: Arc<PeerTraffic>,
    clock: Clock,
}

/// Sends messages on a connection from any thread.
#[derive(Clone)]
pub struct PeerSender(Arc<Shared>);

/// An outgoing connection. Runs on one thread, inside a `LocalSet`.
pub struct Outgoing {
    sender: PeerSender,
    addresses: Vec<String>,
    task: JoinHandle<()>,
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.task.abort();
        // Other threads may still have the sender.
        *self.sender.0.queue.hold() = Queue::default();
    }
}

impl Outgoing {
    /// Keeps a connection to one of the `addresses`, which are tried in turn, until this is
    /// dropped. If the peer reports that this node was removed from the cluster, the
    /// `peer_directory` is informed.
    #[must_use]
    pub fn start(
        addresses: Vec<String>,
        hello: Hello,
        security: PeerSecurity,
        peer_directory: Arc<PeerDirectory>,
        traffic: Arc<PeerTraffic>,
        clock: Clock,
    ) -> Self {
        let queue = Mutex::default();
        let wake = Notify::new();
        let runtime = Handle::current();
        let shared = Arc::new(Shared { queue, wake, runtime, traffic, clock });
        let connecting =
            keep_connected(addresses.clone(), hello, security, shared.clone(), peer_directory);
        let task = tokio::task::spawn_local(connecting);
        Outgoing { sender: PeerSender(shared), addresses, task }
    }

    /// The addresses at which this tries to reach the peer.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Sends to the same peer from other threads.
    pub fn sender(&self) -> &PeerSender {
        &self.sender
    }

    /// Whether there is a connection now.
    pub fn is_connected(&self) -> bool {
        self.sender.0.queue.hold().connection.is_some()
    }

    /// Sends the bootstrap id of the cluster if there is a connection. The next one starts with it.
    pub fn send_bootstrap_id(&self, bootstrap_id: u64) {
        let mut queue = self.sender.0.queue.hold();
        if queue.connection.is_some() {
            queue.append_ping(bootstrap_id, 0);
        }
    }

    /// Queues a message, or drops it if there is no connection or the queue is full. Returns
    /// whether it was queued.
    pub fn send(&self, group: GroupId, message: &PeerMessage) -> bool {
        let shared = &*self.sender.0;
        let mut queue = shared.queue.hold();
        let max = if message.is_pubsub() {
            MAX_QUEUED_FOR_PUBSUB_LEN_BYTES
        } else {
            MAX_QUEUED_LEN_BYTES
        };
        let has_capacity = queue.has_capacity(max);
        let len_bytes = message.data_len_bytes();
        let sent = self.sender.stamp();

        let is_queued = if has_capacity
            && (LONG_LEN_BYTES..frame::MAX_DATA_LEN_BYTES).contains(&len_bytes)
        {
            // Another thread encodes the message. The frames before it keep their place.
            let frames = std::mem::take(&mut queue.frames);
            queue.earlier.push_back(PendingFrames::Encoded(frames));
            let message = message.clone();
            let frame = shared.runtime.spawn_blocking(move || frame::encode(group, &message, sent));
            queue.earlier.push_back(PendingFrames::LongMessage { frame, len_bytes });
            queue.task_writes = true;
            shared.wake.notify_one();
            true
        } else {
            has_capacity && frame::append(group, message, sent, &mut queue.frames)
        };

        if !is_queued {
            shared.traffic.dropped.fetch_add(1, Ordering::Relaxed);
        }
        is_queued
    }

    /// Like [`Outgoing::send`], for a short message that [`frame::put_message`] has encoded.
    pub fn send_encoded(&self, body: &[u8]) -> bool {
        let mut queue = self.sender.0.queue.hold();
        let is_queued = queue.has_capacity(MAX_QUEUED_LEN_BYTES)
            && frame::append_body(|out| out.extend_from_slice(body), &mut queue.frames);
        if !is_queued {
            self.sender.0.traffic.dropped.fetch_add(1, Ordering::Relaxed);
        }
        is_queued
    }

    /// Writes as much as the socket takes now. The rest follows automatically.
    pub fn flush(&self) {
        self.sender.0.flush(&mut self.sender.0.queue.hold());
    }
}

impl PeerSender {
    /// The times for a message that is sent to this peer now.
    pub fn stamp(&self) -> Sent {
        self.0.traffic.clock.on_send(self.0.clock.now())
    }

    /// Sends short messages immediately. Returns whether it sent all; otherwise, the executor must
    /// send them.
    pub fn send_now<'a>(
        &self,
        messages: impl IntoIterator<Item = (GroupId, &'a PeerMessage)>,
    ) -> bool {
        let mut queue = self.0.queue.hold();
        let has_capacity = queue.connection.is_some() && queue.frames.len() < MAX_QUEUED_LEN_BYTES;
        let sent = self.stamp();
        let append = |(group, message): (GroupId, &PeerMessage)| {
            message.data_len_bytes() < LONG_LEN_BYTES
                && frame::append(group, message, sent, &mut queue.frames)
        };
        let are_queued = has_capacity && messages.into_iter().all(append);
        if are_queued {
            self.0.flush(&mut queue);
        }
        are_queued
    }
}

impl Shared {
    fn flush(&self, queue: &mut Queue) {
        if queue.frames.is_empty() {
            return;
        }
        queue.padding.on_message();
        let Some(connection) = queue.connection.as_ref().filter(|_| !queue.task_writes) else {
            return;
        };

        let mut written = 0;
        while written < queue.frames.len() {
            match connection.try_write(&queue.frames[written..]) {
                Ok(len) => written += len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The socket is full or has failed. The connection's task waits until it can write,
                // or gets the error too.
                Err(_) => break,
            }
        }
        self.traffic.sent_len_bytes.fetch_add(written as u64, Ordering::Relaxed);
        queue.frames.drain(..written);

        if queue.frames.is_empty() && connection.try_flush().is_ok() {
            release_if_large(&mut queue.frames);
        } else {
            // The task of the connection writes the rest.
            queue.task_writes = true;
            self.wake.notify_one();
        }
    }
}

fn release_if_large(buffer: &mut Vec<u8>) {
    if buffer.capacity() > KEPT_LEN_BYTES {
        *buffer = Vec::new();
    }
}

/// Connects, writes until the connection fails, and connects again. Never returns.
async fn keep_connected(
    addresses: Vec<String>,
    mut hello: Hello,
    security: PeerSecurity,
    shared: Arc<Shared>,
    peer_directory: Arc<PeerDirectory>,
) {
    let mut pause = RETRY_PAUSE;
    // The last error of each address, so that a repeated one is not logged.
    let mut errors = vec![String::new(); addresses.len()];
    let mut attempt = 0;
    let mut second_since = None;
    loop {
        let at = attempt % addresses.len();
        let address = &addresses[at];
        attempt += 1;
        hello.bootstrap_id = peer_directory.bootstrap_id();
        hello.cluster_version = peer_directory.known(|known| known.list().version);

        let log = |event: &str, error: Option<String>| {
            let member = peer_directory.name_of(hello.to);
            if is_news(&shared.traffic, event, error.as_deref()) {
                tracing::info!(member, address, error, "{event}");
            } else {
                tracing::trace!(member, address, connection = hello.connection, error, "{event}");
            }
        };

        let mut began_at = Instant::now();
        match connect(address, &hello, &security).await {
            Ok(link) => {
                log("connected to a peer", None);
                pause = RETRY_PAUSE;
                errors.fill(String::new());
                second_since = None;

                let link = Arc::new(link);
                let connection = Some(link.clone());
                let padding = Padding::new(link.segment_len_bytes());
                let mut queue = Queue { connection, padding, ..Queue::default() };
                // The padding comes before any message. And this node may have learned the id
                // during the handshake.
                queue.append_ping(peer_directory.bootstrap_id(), 0);
                *shared.queue.hold() = queue;
                shared.wake.notify_one();

                let error = write_queued(&shared, &link, &peer_directory).await;
                *shared.queue.hold() = Queue::default();
                log("lost the connection to a peer", Some(error.to_string()));

                // The next attempt starts with the address that worked.
                attempt = at;
                began_at = Instant::now();
            }
            // Another member now has this address. The next address may be right.
            Err(HandshakeError::Refused(Refused::Receiver))
                if !attempt.is_multiple_of(addresses.len()) =>
            {
                continue;
            }
            Err(error) => {
                if let HandshakeError::Refused(refused) = error {
                    on_refused(refused, address, &peer_directory, &mut second_since);
                }
                let error = error.to_string();
                if error != errors[at] {
                    log("cannot connect to a peer; retrying", Some(error.clone()));
                    errors[at] = error;
                }
            }
        }

        // If a peer connects to this node, it can probably be reached again.
        let _ = tokio::time::timeout_at(began_at + pause, peer_directory.visited()).await;
        pause = (pause * 2).min(MAX_RETRY_PAUSE);
    }
}

/// Whether this event differs from the last one of its peer. A node has several connections to each
/// peer, and they usually open and fail together.
fn is_news(traffic: &PeerTraffic, event: &str, error: Option<&str>) -> bool {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((event, error));
    traffic.logged_event.swap(hash, Ordering::Relaxed) != hash
}

/// `second_since` is when the peer first refused this process because of another one.
fn on_refused(
    refused: Refused,
    address: &str,
    peer_directory: &PeerDirectory,
    second_since: &mut Option<Instant>,
) {
    match refused {
        Refused::Removed => peer_directory.known(KnownMembers::on_removal_notice),
        Refused::Lost => peer_directory.known(KnownMembers::on_loss_notice),
        // The peer may still be connected with the earlier run of this member.
        Refused::SecondProcess
            if second_since.get_or_insert_with(Instant::now).elapsed() < SECOND_PROCESS_TIMEOUT => {
        }
        Refused::SecondProcess | Refused::StartedBefore => {
            peer_directory.on_superseded(format!("{address}: {refused}"));
        }
        _ => {}
    }
}

async fn connect(
    address: &str,
    hello: &Hello,
    security: &PeerSecurity,
) -> Result<Link, HandshakeError> {
    let stream = socket::open(address).await?;
    let handshake = async {
        match security.secure(address, stream).await? {
            (Dialed::Plain(mut stream), proof) => {
                dial(&mut stream, hello, proof).await.map(|()| Link::Plain(stream))
            }
            (Dialed::Secure(mut stream), proof) => {
                dial(&mut stream, hello, proof).await.map(|()| Link::from(*stream))
            }
        }
    };
    in_time(handshake).await
}

/// Writes the data that flushes left in the queue, until the connection fails.
async fn write_queued(
    shared: &Shared,
    connection: &Arc<Link>,
    peer_directory: &PeerDirectory,
) -> io::Error {
    let mut chunk = Vec::new();
    let mut ping = tokio::time::interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
    loop {
        tokio::select! {
            biased;
            () = shared.wake.notified() => {}
            error = connection.closed() => return error,
            _ = ping.tick() => {
                let bootstrap_id = peer_directory.bootstrap_id();
                let next_batch = peer_directory.next_batch.load(Ordering::Relaxed);
                let round_trip_us = shared.traffic.round_trip_us.load(Ordering::Relaxed);
                let mut queue = shared.queue.hold();
                queue.padding.on_round_trip(Duration::from_micros(round_trip_us));
                queue.append_ping(bootstrap_id, next_batch);
            }
        }

        // Flushes write nothing until this loop has emptied the queue.
        loop {
            let earlier = shared.queue.hold().take(&mut chunk);
            match earlier {
                Some(PendingFrames::Encoded(frames)) => chunk = frames,
                Some(PendingFrames::LongMessage { frame, .. }) => {
                    let len_bytes = match write_long(frame, connection.clone()).await {
                        Ok(len_bytes) => len_bytes as u64,
                        Err(error) => return error,
                    };
                    shared.traffic.sent_len_bytes.fetch_add(len_bytes, Ordering::Relaxed);
                }
                None => {}
            }

            // Without new data, this still waits for data that the connection has accepted but not
            // sent.
            if let Err(error) = write_all(connection, &chunk).await {
                return error;
            }
            shared.traffic.sent_len_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);

            if chunk.is_empty() && shared.queue.hold().end_task_writes() {
                break;
            }
            chunk.clear();
            release_if_large(&mut chunk);
        }
    }
}

/// Writes a frame on another thread. Returns its size.
async fn write_long(frame: JoinHandle<Vec<u8>>, connection: Arc<Link>) -> io::Result<usize> {
    let frame = frame.await?;
    let runtime = Handle::current();
    let write = move || runtime.block_on(write_all(&connection, &frame)).map(|()| frame.len());
    tokio::task::spawn_blocking(write).await?
}

async fn write_all(connection: &Link, mut bytes: &[u8]) -> io::Result<()> {
    loop {
        let written = match bytes {
            [] => connection.try_flush().map(|()| 0),
            bytes => connection.try_write(bytes),
        };
        match written {
            Ok(_) if bytes.is_empty() => return Ok(()),
            Ok(len) => bytes = &bytes[len..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                tokio::time::timeout(WRITE_TIMEOUT, connection.writable())
                    .await
                    .map_err(|_| io::ErrorKind::TimedOut)??;
            }
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::{Clock, Hello, Outgoing, PeerDirectory, PeerSecurity};
    use crate::transport::PROTOCOL_VERSION;
    use quorate_membership::ClusterVersion;
    use quorate_types::{ClusterId, NodeId};
    use socket2::{SockFilter, SockRef};
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::LocalSet;

    /// Only ends a test that fails. Without a limit, TCP gives up after a quarter of an hour.
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Accepts a connection, and takes this long for the handshake.
    async fn accept(listener: &TcpListener, delay: Duration) -> TcpStream {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        tokio::time::sleep(delay).await;
        stream.write_all(&[0]).await.unwrap();
        stream
    }

    /// Runs `peer` at the other end of a connection without messages.
    async fn check(peer: impl AsyncFnOnce(TcpListener)) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = vec![listener.local_addr().unwrap().to_string()];
        let hello = Hello {
            runs: vec![quorate_storage::Run::default()],
            version: PROTOCOL_VERSION,
            cluster: ClusterId(1),
            from: NodeId(1),
            to: NodeId(2),
            bootstrap_id: 0,
            cluster_version: ClusterVersion(0),
            connection: 0,
            peer_address: String::new(),
            client_urls: String::new(),
        };
        let peer_directory = Arc::new(PeerDirectory::new(NodeId(1), &[], true));
        let run = async {
            let traffic = Arc::default();
            let clock = Clock::start();
            let outgoing = Outgoing::start(
                addresses,
                hello,
                PeerSecurity::default(),
                peer_directory,
                traffic,
                clock,
            );
            tokio::time::timeout(TIMEOUT, peer(listener)).await.expect("the task connects");
            drop(outgoing);
        };
        LocalSet::new().run_until(run).await;
    }

    #[tokio::test]
    async fn a_connection_begins_with_a_large_packet() {
        check(async |listener| {
            let mut stream = accept(&listener, Duration::ZERO).await;
            assert!(stream.read_u32_le().await.unwrap() > 1_000, "the length of the first frame");
        })
        .await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn a_connection_that_loses_all_packets_is_replaced() {
        check(async |listener| {
            let dead = accept(&listener, Duration::ZERO).await;
            // The instruction "return 0" drops each packet.
            match SockRef::from(&dead).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]) {
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                    return quorate_processes::skip(
                        "this process may not filter the packets of a TCP socket",
                    );
                }
                attached => attached.unwrap(),
            }
            accept(&listener, Duration::ZERO).await;
        })
        .await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn a_handshake_may_be_slow() {
        check(async |listener| {
            let mut stream = accept(&listener, Duration::from_millis(2_100)).await;
            assert!(stream.read(&mut [0]).await.unwrap() > 0, "the connection is used");
        })
        .await;
    }
}
