//! Accepts connections of peers and decodes their frames.

use super::frame;
use super::handshake::{HandshakeError, Hello, Host, MOVED_CONNECTION, Refused, accept_handshake};
use super::security::PeerSecurity;
use super::socket::HANDSHAKE_TIMEOUT;
use crate::observe::meters::{PeerTraffic, Traffic};
use crate::observe::peer_clock::Sent;
use crate::peer_auth::Proof;
use crate::requests::keyspace::{Freshness, Keyspace, RequestOptions};
use crate::runtime::inbox::Event;
use crate::runtime::peer_directory::{AdvertisedAddresses, PeerDirectory};
use crate::transport::workers::{WorkerKind, Workers};
use quorate_control::Admission;
use quorate_membership::{Access, AccessRefusal, ClusterMetadata, Member};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::links::{Envelope, Handling};
use quorate_node::{Input, PeerMessage, Priority};
use quorate_recovery::Registration;
use quorate_recovery::{PeerRuns, RunRefusal};
use quorate_redis_data::pubsub;
use quorate_tls::{DialerCertificate, Incomplete, Listener, certificate_host};
use quorate_types::{Bytes, ClusterId, DirectoryId, GroupId, Lock, NodeId, Time};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::bytes::BytesMut;

/// How often a silent connection checks whether the other node still belongs to the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for confirming the list of members for a joining node. It needs two round trips
/// between members.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of open connections for each member: two per worker, and some for reconnects.
const CONNECTIONS_PER_MEMBER: usize = 256;
/// A connection that is silent for this long is probed, because the other node may have lost power
/// or abandoned it.
const KEEPALIVE_TIME: Duration = Duration::from_secs(15);
/// The interval between keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A connection is closed after this many probes without a response.
const KEEPALIVE_PROBES: u32 = 3;
/// There is at most one warning about connections in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);
/// The size of the read buffer.
const READ_LEN_BYTES: usize = 128 << 10;

/// The receiver of messages, and the rules for accepting connections.
pub struct Accepted {
    pub cluster: ClusterId,
    pub me: NodeId,
    /// How peers prove their membership.
    pub security: PeerSecurity,
    /// The members of the cluster. Gets the addresses that they announce.
    pub peer_directory: Arc<PeerDirectory>,
    /// The default keyspace, which contains the list of members.
    pub default_keyspace: Keyspace,
    /// Counts the received data.
    pub traffic: Arc<Traffic>,
    pub workers: Arc<Workers>,
}

/// Accepts connections until the task is dropped. Beyond `handshakes_max` handshakes at a time, a
/// new connection replaces the oldest one. Must run inside a `LocalSet`.
pub async fn accept_peers(listener: TcpListener, handshakes_max: usize, accepted: Accepted) {
    let accepted = Arc::new(accepted);
    let handshakes = Rc::new(Incomplete::new(handshakes_max));
    let permits = Rc::new(Semaphore::new(Semaphore::MAX_PERMITS));
    let warned_at = Rc::new(Cell::new(None));
    let mut listener = Listener::new(listener);
    loop {
        let (stream, address) = listener.next().await;
        let accepted = accepted.clone();
        let handshakes = handshakes.clone();
        let permits = permits.clone();
        let warned_at = warned_at.clone();
        tokio::task::spawn_local(async move {
            if let Err(error) = serve(stream, &accepted, &handshakes, &permits).await
                && may_warn(&warned_at)
            {
                tracing::warn!(%address, %error, "a connection from a peer ended");
            }
        });
    }
}

/// Whether another warning may be logged. This keeps connections from outside from filling the disk
/// with warnings.
fn may_warn(warned_at: &Cell<Option<Instant>>) -> bool {
    let is_due = warned_at.get().is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
    if is_due {
        warned_at.set(Some(Instant::now()));
    }
    is_due
}

/// Checks a single connection.
struct ConnectionCheck<'a> {
    peer_directory: &'a PeerDirectory,
    default_keyspace: &'a Keyspace,
    /// This certificate must belong to a member, if there is no other proof for the dialer.
    certificate: Option<DialerCertificate>,
}

impl Host for ConnectionCheck<'_> {
    fn identify(&self, from: NodeId, peer_address: &str) -> Result<(), Refused> {
        let Some(certificate) = &self.certificate else { return Ok(()) };
        let mut known = self.peer_directory.known_addresses(from);
        if known.is_empty() {
            // The node was added while this one was down, or is about to join.
            known.push(peer_address.to_owned());
        }
        let is_member =
            known.iter().any(|address| certificate.is_good_for(certificate_host(address)));
        if is_member { Ok(()) } else { Err(Refused::Certificate) }
    }

    fn admit(&self, hello: &Hello) -> Result<(), Refused> {
        admit(self.peer_directory, hello)?;
        let now = self.default_keyspace.node.clock.now();
        self.peer_directory.runs.hold().admit(now, hello.from, &hello.runs).map_err(|refusal| {
            match refusal {
                RunRefusal::SecondProcess => Refused::SecondProcess,
                RunRefusal::OlderDisk => Refused::StartedBefore,
            }
        })
    }

    fn register(&self, from: NodeId, directory: DirectoryId) -> Result<(), Refused> {
        match self.peer_directory.bootstrapping.on_request(from, directory) {
            Some(Registration::Recorded) => Ok(()),
            Some(Registration::StartedBefore) => Err(Refused::StartedBefore),
            None => Err(Refused::Pending),
        }
    }

    fn on_failed_start(&self, from: NodeId) {
        // Its clean shutdown no longer explains its absence, so health reports it as down.
        self.default_keyspace.node.shared.monitoring.state.hold().shutdowns.remove(&from);
    }

    fn was_restored_as(&self, cluster: ClusterId) -> bool {
        self.peer_directory.configured_cluster == cluster
    }

    async fn members(&self, hello: &Hello) -> Result<Vec<Member>, Refused> {
        let mut metadata = self.confirmed_metadata().await?;
        let node = crate::runtime::handle::Handle { inner: self.default_keyspace.node.clone() };
        // Some clients read ids as signed numbers.
        let new = NodeId((getrandom::u64().map_err(|_| Refused::NoQuorum)? >> 1).max(1));
        let admission = node.with_cluster(metadata.clone(), |cluster| {
            Admission::of(cluster, &hello.peer_address, hello.from, new)
        });

        match admission {
            // A member that has moved still has its data, so it needs no new id.
            _ if hello.connection == MOVED_CONNECTION => {}
            Admission::Listed(_) | Admission::NotListed => {}
            Admission::InUse => return Err(Refused::SecondProcess),
            Admission::After(command) => {
                if self.default_keyspace.execute_own(command).await != Ok(Ok(())) {
                    return Err(Refused::NoQuorum);
                }
                tracing::warn!(address = hello.peer_address, new_id = %new, "a member has lost its disk, and rejoins with a new id");
                metadata = self.confirmed_metadata().await?;
            }
        }
        Ok(metadata.present.values().cloned().collect())
    }
}

impl ConnectionCheck<'_> {
    async fn confirmed_metadata(&self) -> Result<Arc<ClusterMetadata>, Refused> {
        let options =
            RequestOptions { timeout: Some(CONFIRMATION_TIMEOUT), ..RequestOptions::default() };
        let view = self.default_keyspace.view(Freshness::Linearizable, options).await;
        view.map(|view| view.members().clone()).map_err(|_| Refused::NoQuorum)
    }
}

/// An open connection of one run of a peer.
struct OpenRun<'a> {
    runs: &'a Mutex<PeerRuns>,
    from: NodeId,
    token: u64,
}

impl<'a> OpenRun<'a> {
    fn new(now: Time, runs: &'a Mutex<PeerRuns>, hello: &Hello) -> Self {
        let token = hello.runs.last().map_or(0, |run| run.token);
        runs.hold().on_connected(now, hello.from, token);
        OpenRun { runs, from: hello.from, token }
    }

    /// Fails if another run has taken the place of this one.
    fn on_heard(&self, now: Time, next_batch: u64) -> Result<(), HandshakeError> {
        let mut runs = self.runs.hold();
        runs.on_heard(now, self.from, self.token, next_batch);
        if runs.is_latest(self.from, self.token) {
            Ok(())
        } else {
            Err(Refused::SecondProcess.into())
        }
    }
}

impl Drop for OpenRun<'_> {
    fn drop(&mut self) {
        self.runs.hold().on_closed(self.from, self.token);
    }
}

fn admit(peer_directory: &PeerDirectory, hello: &Hello) -> Result<Access, Refused> {
    if peer_directory.bootstrapping.is_pending() {
        return Err(Refused::Pending);
    }
    // The old disk of a member can return, for example after a failed mount. The node then rejoins
    // once more.
    let has_successor = |list: &ClusterMetadata| {
        list.is_replaced(hello.from) && list.member_at(&hello.peer_address).is_some()
    };
    peer_directory.known(|known| known.access(hello.from, hello.bootstrap_id)).map_err(|refusal| {
        match refusal {
            AccessRefusal::OtherCluster => Refused::Cluster,
            AccessRefusal::Removed if peer_directory.known(|known| has_successor(known.list())) => {
                Refused::StartedBefore
            }
            AccessRefusal::Removed => Refused::Removed,
            AccessRefusal::Lost => Refused::Lost,
            AccessRefusal::Unknown => Refused::Sender,
        }
    })
}

#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error("no handshake within {HANDSHAKE_TIMEOUT:?}")]
    Silent,
    #[error(
        "closed before the handshake was complete: too many newer connections arrived in the \
         meantime"
    )]
    Evicted,
    #[error("refused: {CONNECTIONS_PER_MEMBER} connections for each member are already open")]
    TooMany,
    #[error(transparent)]
    Tls(#[from] quorate_tls::HandshakeError),
    #[error("handshake: {0}")]
    Handshake(#[from] HandshakeError),
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
    #[error("cannot read a message: {0}")]
    Message(#[from] quorate_types::codec::DecodeError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

async fn serve(
    stream: TcpStream,
    accepted: &Arc<Accepted>,
    handshakes: &Incomplete,
    permits: &Semaphore,
) -> Result<(), ServeError> {
    stream.set_nodelay(true)?;
    let keepalive =
        socket2::TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))?;

    let security = &accepted.security;
    let Some(tls) =
        handshakes.run(security.tls_for(&stream)).await.ok_or(ServeError::Evicted)??
    else {
        // The dialer does not use TLS.
        let mut stream = stream;
        let pending_handshake = run_handshake(&mut stream, accepted, security.proof(), None);
        let Some(hello) = handshakes.run(pending_handshake).await.ok_or(ServeError::Evicted)??
        else {
            return Ok(());
        };
        return listen_on_worker(stream, |stream| stream, accepted, hello, permits).await;
    };

    let handshake = async {
        let mut stream = tls.acceptor.accept(stream, HANDSHAKE_TIMEOUT).await?.stream;
        let proof = security.proof_inside(stream.get_ref().1)?;
        let certificate = security.certificate_to_verify(&stream).await;
        let hello = run_handshake(&mut stream, accepted, proof, certificate).await?;
        Ok::<_, ServeError>((stream, hello))
    };
    match handshakes.run(handshake).await.ok_or(ServeError::Evicted)?? {
        (stream, Some(hello)) => {
            listen_on_worker(stream, |stream| stream.get_mut().0, accepted, hello, permits).await
        }
        _ => Ok(()),
    }
}

/// Performs the handshake. `None` if the connection ends here, because the dialer only requested
/// the list of members, connected too early, or wanted another node.
async fn run_handshake<S>(
    stream: &mut S,
    accepted: &Accepted,
    proof: Option<Proof>,
    certificate: Option<DialerCertificate>,
) -> Result<Option<Hello>, ServeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let Accepted { peer_directory, default_keyspace, .. } = accepted;
    let connection_check = ConnectionCheck { peer_directory, default_keyspace, certificate };
    let pending_handshake =
        accept_handshake(stream, accepted.cluster, accepted.me, &connection_check, proof);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, pending_handshake)
        .await
        .map_err(|_| ServeError::Silent)?
    {
        // These are normal while the initial members start, and while the former id of a node that
        // has rejoined is still a member. The dialer logs the refusal, and tries again.
        Err(HandshakeError::Refused(Refused::Pending | Refused::Receiver)) => Ok(None),
        greeted => Ok(greeted?),
    }
}

/// A long message, and the connection after it.
struct LongMessage<S> {
    stream: S,
    buffer: BytesMut,
    body: Bytes,
}

/// Reads the rest of a long message on another thread, so that heartbeats do not wait. `None` if
/// the connection ends.
async fn read_long<S>(
    mut stream: S,
    mut buffer: BytesMut,
    traffic: Arc<PeerTraffic>,
) -> Result<Option<LongMessage<S>>, ServeError>
where
    S: AsyncRead + Unpin + Send + 'static,
{
    let read = async move {
        loop {
            if let Some(body) = frame::take(&mut buffer)? {
                return Ok(Some(LongMessage { stream, buffer, body }));
            }
            match stream.read_buf(&mut buffer).await? {
                0 => return Ok(None),
                len_bytes => {
                    traffic.received_len_bytes.fetch_add(len_bytes as u64, Ordering::Relaxed);
                }
            }
        }
    };
    let runtime = Handle::current();
    tokio::task::spawn_blocking(move || runtime.block_on(read))
        .await
        .map_err(std::io::Error::from)?
}

/// Lets the thread of a worker [`listen`]. `socket_of` finds the socket below TLS.
async fn listen_on_worker<S>(
    mut stream: S,
    socket_of: fn(&mut S) -> &mut TcpStream,
    accepted: &Arc<Accepted>,
    hello: Hello,
    permits: &Semaphore,
) -> Result<(), ServeError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let _permit = permit(permits, &accepted.peer_directory)?;
    let reader = accepted.workers.reader(hello.connection).await;
    let accepted = accepted.clone();
    let task = reader.spawn(async move {
        // A socket wakes the event loop that has registered it.
        let socket = socket_of(&mut stream);
        *socket = TcpStream::from_std(socket2::SockRef::from(&*socket).try_clone()?.into())?;
        listen(stream, &accepted, hello).await
    });
    match task.await {
        // The node stops.
        Err(error) if error.is_cancelled() => Ok(()),
        ended => ended.map_err(std::io::Error::from)?,
    }
}

/// Receives messages until the connection ends.
async fn listen<S>(mut stream: S, accepted: &Accepted, mut hello: Hello) -> Result<(), ServeError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let introduction = AdvertisedAddresses::new(hello.peer_address.clone(), &hello.client_urls);
    accepted.peer_directory.introduce(hello.from, introduction);

    let mut buffer = BytesMut::with_capacity(READ_LEN_BYTES);
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    let mut known_changes = accepted.peer_directory.changes();
    let mut access = admit(&accepted.peer_directory, &hello).map_err(HandshakeError::from)?;
    let traffic = accepted.traffic.with(hello.from);
    let clock = accepted.default_keyspace.node.clock;
    let run = OpenRun::new(clock.now(), &accepted.peer_directory.runs, &hello);
    let mut has_pinged = false;

    loop {
        buffer.reserve(READ_LEN_BYTES / 4);
        tokio::select! {
            read = stream.read_buf(&mut buffer) => match read {
                Ok(0) => return Ok(()),
                // The TLS session ended without a close message. The frames show which messages are
                // complete.
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(()),
                read => {
                    traffic.received_len_bytes.fetch_add(read? as u64, Ordering::Relaxed);
                    run.on_heard(clock.now(), 0)?;
                }
            },
            _ = poll.tick() => {}
        }

        let changes = accepted.peer_directory.changes();
        if changes != known_changes {
            known_changes = changes;
            // A removed node connects again, and learns of its removal then.
            access = admit(&accepted.peer_directory, &hello).map_err(HandshakeError::from)?;
        }

        let mut long = None;
        if frame::begins_long(&buffer) {
            let Some(read) = read_long(stream, buffer, traffic.clone()).await? else {
                return Ok(());
            };
            stream = read.stream;
            buffer = read.buffer;
            long = Some(read.body);
        }

        // The long message comes before the frames that are still in the buffer.
        while let Some(body) =
            long.take().map_or_else(|| frame::take(&mut buffer), |body| Ok(Some(body)))?
        {
            // A ping can bring the id of the cluster, which decides about the access.
            if let Some((bootstrap_id, next_batch)) = frame::ping(&body) {
                run.on_heard(clock.now(), next_batch)?;
                hello.bootstrap_id = bootstrap_id;
                access = admit(&accepted.peer_directory, &hello).map_err(HandshakeError::from)?;

                // A handshake also passes a link that drops large packets. The first ping does not.
                if !std::mem::replace(&mut has_pinged, true) {
                    let monitor = &accepted.default_keyspace.node.shared.monitor;
                    monitor.with(|monitor| monitor.on_visit(hello.from));
                }
                continue;
            }

            match frame::message(body)? {
                (_, PeerMessage::Envelope(envelope), _) if access == Access::Full => {
                    accepted.on_envelope(hello.from, envelope).await;
                }
                received => {
                    let from = hello.from;
                    let priority = received.1.priority();
                    let origin = Origin { from, neighbor: from, priority, access };
                    accepted.on_message(origin, &traffic, received).await;
                }
            }
        }
    }
}

/// Where a message comes from.
#[derive(Clone, Copy)]
struct Origin {
    from: NodeId,
    /// The node on whose connection it has arrived: its sender, or a relay.
    neighbor: NodeId,
    priority: Priority,
    /// Which messages of its sender are accepted.
    access: Access,
}

impl Accepted {
    /// `sent_at` is on the clock of this node. This waits while a queue is full, which slows down
    /// the sender.
    async fn deliver(&self, from: NodeId, group: GroupId, message: PeerMessage, sent_at: Time) {
        let node = &self.default_keyspace.node;
        let input = |message| Input::Peer { from, group, message, sent_at };
        match message {
            PeerMessage::PubSub(message) => node.shared.pubsub.receive(from, message),
            PeerMessage::Worker { worker, .. } => {
                // The sender can have another number of workers than this node.
                for local in self.workers.of(WorkerKind::Raft) {
                    if local.worker.overlaps(worker) {
                        local.inbox.message(Event::Input(input(message.clone()))).await;
                    }
                }
            }
            message => {
                let shard = node.registry.load().shards.get(&group).cloned();
                match shard {
                    Some(shard) => shard.inbox.message(Event::Input(input(message))).await,
                    // The sender may have opened a new shard before this node.
                    None => node.keep_early_message(group, input(message)),
                }
            }
        }
    }

    async fn on_envelope(&self, neighbor: NodeId, envelope: Envelope) {
        let node = &self.default_keyspace.node;
        let incarnation = node.shared.monitor.with(|monitor| monitor.links().incarnation());
        match envelope.handling(self.me, incarnation, neighbor) {
            Handling::Relay => {
                let message = PeerMessage::Envelope(envelope);
                self.deliver(neighbor, DEFAULT_GROUP, message, node.clock.now()).await;
            }
            Handling::Open => {
                let Envelope { from, bootstrap_id, priority, body, .. } = envelope;
                let access = self.peer_directory.known(|known| known.access(from, bootstrap_id));
                // The relay is not to blame for the content, so its connection stays open.
                if let (Ok(access), Ok(received)) = (access, frame::message(body)) {
                    let traffic = self.traffic.with(from);
                    let origin = Origin { from, neighbor, priority, access };
                    self.on_message(origin, &traffic, received).await;
                }
            }
            Handling::Drop => {}
        }
    }

    async fn on_message(
        &self,
        origin: Origin,
        traffic: &PeerTraffic,
        received: (GroupId, PeerMessage, Sent),
    ) {
        let Origin { from, neighbor, priority, access } = origin;
        let (group, message, sent) = received;
        let node = &self.default_keyspace.node;
        let now = node.clock.now();
        if priority == Priority::Urgent {
            traffic.clock.on_urgent(now, sent);
        }

        let sent_at = match message {
            _ if access == Access::AsLeader && !message.is_of_leader() => return,
            // This envelope was inside another one, or its sender has no full access.
            PeerMessage::Envelope(_) => return,
            // A report has no effects, and the queue of a busy executor must not make a link look
            // broken.
            PeerMessage::Links(_) => {
                let unix = node.clock.unix();
                return node.shared.monitor.with(|monitor| {
                    monitor.on_message(now, unix, from, now, message, &mut Vec::new());
                });
            }
            PeerMessage::Introduction { client_urls } => {
                return self.peer_directory.introduce_relayed(from, &client_urls);
            }
            PeerMessage::PubSub(pubsub::PeerMessage::Published(_))
                if !traffic.published.admit(now, neighbor, sent.at) =>
            {
                return;
            }
            PeerMessage::WallClock { .. } => sent.earliest(now),
            _ => sent.on_receivers_clock(now),
        };

        self.deliver(from, group, message, sent_at).await;
    }
}

/// Counts a connection after its handshake. The limit follows the number of members.
fn permit<'a>(
    permits: &'a Semaphore,
    peers: &PeerDirectory,
) -> Result<tokio::sync::SemaphorePermit<'a>, ServeError> {
    let open = Semaphore::MAX_PERMITS - permits.available_permits();
    let has_room = open < CONNECTIONS_PER_MEMBER * peers.members().len().max(1);
    permits.try_acquire().ok().filter(|_| has_room).ok_or(ServeError::TooMany)
}
