//! The handshake of a connection between nodes.
//!
//! ```text
//! dialer:   "QRPEER", 2 B LE version, 8 B LE cluster, 8 B LE from, 8 B LE to, 8 B LE bootstrap id, 4 B LE cluster version,
//!           1 B connection number, 32 B random, 2 B LE len, len bytes: its peer address and its client URLs, comma-separated,
//!           2 B LE len, len bytes: the runs of its data directory
//! acceptor: 1 B: 64 and 32 B random, if members share a secret
//! dialer:   32 B proof, if requested
//! acceptor: 1 B: 0 accepted, else the reason for the rejection; 32 B proof, if members share a secret
//! ```
//!
//! A dialer without a secret sends zeros in place of its random bytes.
//!
//! An initial member of a new cluster first connects with "QRINIT", and with the id of its data
//! directory in place of the bootstrap id. The connection ends with the response.
//!
//! A member whose start has failed connects with "QRFAIL", and with 0 for `to`. The connection ends
//! with the response.
//!
//! A joining node first connects with "QRFIND", and with 0 in the fields that it does not know. If
//! it rejoins, `from` is its former id. The response comes before the acceptor's proof, and the
//! connection ends with it:
//!
//! ```text
//! acceptor: 8 B LE cluster, 4 B LE len, len bytes: a count, and the members
//! ```

use crate::peer_auth::{PROOF_LEN_BYTES, Proof, Side, random};
use quorate_membership::{ClusterVersion, MEMBER_LEN_MAX_BYTES, MEMBERS_MAX, Member};
use quorate_storage::Run;
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{ClusterId, DirectoryId, NodeId};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Increases if older nodes cannot decode the frames of newer ones.
pub const PROTOCOL_VERSION: u16 = 1;
const MAGIC_LEN_BYTES: usize = 6;
const HEAD_LEN_BYTES: usize = MAGIC_LEN_BYTES + 2;
const FIXED_LEN_BYTES: usize = 8 + 8 + 8 + 8 + 4 + 1 + PROOF_LEN_BYTES + 2;
/// Maximum size of a list of members.
const MAX_MEMBERS_LEN_BYTES: usize = 2 * MEMBERS_MAX * MEMBER_LEN_MAX_BYTES;
/// Client URLs beyond this total size are not sent.
const MAX_URLS_LEN_BYTES: usize = 4096;
/// The acceptor's code that requests a proof of membership.
const PROVE: u8 = 64;
const NO_SECRET: [u8; PROOF_LEN_BYTES] = [0; PROOF_LEN_BYTES];

/// The purpose of a connection, according to its first bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    /// Messages follow the handshake.
    Messages,
    /// An initial member sends the id of its data directory.
    Registration,
    /// A joining node requests the list of members.
    Discovery,
    /// A member reports that its start has failed.
    FailedStart,
}

impl Purpose {
    const ALL: [Purpose; 4] =
        [Purpose::Messages, Purpose::Registration, Purpose::Discovery, Purpose::FailedStart];

    fn magic(self) -> &'static [u8; MAGIC_LEN_BYTES] {
        match self {
            Purpose::Messages => b"QRPEER",
            Purpose::Registration => b"QRINIT",
            Purpose::Discovery => b"QRFIND",
            Purpose::FailedStart => b"QRFAIL",
        }
    }
}

/// The number of bytes that [`dialer`] needs.
pub const DIALER_LEN_BYTES: usize = HEAD_LEN_BYTES + 8 + 8;

/// The node that opened a connection without TLS, according to its first bytes. For proxies between
/// nodes.
#[must_use]
pub fn dialer(first_bytes: &[u8; DIALER_LEN_BYTES]) -> NodeId {
    NodeId(number(&first_bytes[HEAD_LEN_BYTES + 8..]))
}

/// The introduction of the node that opens a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The protocol version of the dialer.
    pub version: u16,
    pub cluster: ClusterId,
    /// The dialer.
    pub from: NodeId,
    /// The node that it wants to reach.
    pub to: NodeId,
    /// The cluster's [`quorate_membership::ClusterMetadata::bootstrap_id`]; 0 if unknown.
    pub bootstrap_id: u64,
    /// The active cluster version, as far as the dialer knows. It may send messages that older
    /// releases cannot decode.
    pub cluster_version: ClusterVersion,
    /// The [number of the connection](crate::transport::workers::WorkerKind::connection).
    pub connection: u8,
    /// The address for peers; empty if there is none.
    pub peer_address: String,
    /// The URLs for clients, comma-separated. URLs that start with `redis://` are for Redis
    /// clients.
    pub client_urls: String,
    /// The runs of the dialer's data directory, the current one last.
    pub runs: Vec<Run>,
}

impl Hello {
    /// The introduction of a node that has not opened its data.
    fn without_data(from: NodeId, peer_address: &str) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            cluster: ClusterId(0),
            from,
            runs: Vec::new(),
            to: NodeId(0),
            bootstrap_id: 0,
            cluster_version: ClusterVersion(0),
            connection: 0,
            peer_address: peer_address.to_owned(),
            client_urls: String::new(),
        }
    }
}

/// Why a connection was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    #[error(
        "the other node uses a different version of the peer protocol: run the same release on all \
         nodes"
    )]
    Version,
    #[error(
        "the other node belongs to a different cluster, or was restored from another backup: check the peer addresses and the cluster token"
    )]
    Cluster,
    /// The acceptor is a different node.
    #[error(
        "a different node responds at this address: it has replaced the member, or the address is \
         wrong"
    )]
    Receiver,
    /// The acceptor does not know the dialer as a member.
    #[error(
        "the other node does not know this node as a member: give all nodes the same member list"
    )]
    Sender,
    #[error(
        "this node was removed from the cluster: stop it, and let a new node with an empty directory join instead"
    )]
    Removed,
    #[error(
        "`quorate member recover` has declared this node lost: its data directory must not be started again"
    )]
    Lost,
    /// The acceptor is an initial member that does not participate in the cluster yet.
    #[error("the other node waits until all initial members have been started")]
    Pending,
    /// The dialer has a different data directory than before.
    #[error("the other node knows this node with a different or a later data directory")]
    StartedBefore,
    #[error(
        "another process runs as this member. To use copied disks as a separate cluster, run `quorate member fork` on each"
    )]
    SecondProcess,
    /// The acceptor cannot confirm that its list of members is up to date.
    #[error(
        "the other node cannot confirm its list of members: a majority of the cluster must be running"
    )]
    NoQuorum,
    /// One of the two nodes has a different secret or none.
    #[error("the two nodes have different secrets: give all members the same --peer-secret-file")]
    Secret,
    /// The dialer's certificate is valid, but does not belong to a member.
    #[error(
        "the certificate of the connecting node is not a member's: it must be valid for server \
         authentication and for the host of that node's peer address, or its common name must be in \
         --peer-cert-allowed-cn"
    )]
    Certificate,
    /// The acceptor does not support the active cluster version.
    #[error("the other node runs a release that is too old for this cluster: upgrade it")]
    TooOld,
    /// The other side uses a different protocol.
    #[error("the server there does not speak the peer protocol: is this a client port?")]
    Protocol,
}

impl Refused {
    fn code(self) -> u8 {
        match self {
            Refused::Version => 1,
            Refused::Cluster => 2,
            Refused::Receiver => 3,
            Refused::Sender => 4,
            Refused::Protocol => 5,
            Refused::Removed => 6,
            Refused::Pending => 7,
            Refused::StartedBefore => 8,
            Refused::NoQuorum => 9,
            Refused::TooOld => 10,
            Refused::Lost => 11,
            Refused::SecondProcess => 12,
            Refused::Secret => 65,
            Refused::Certificate => 66,
        }
    }

    /// The reason for the rejection, if the code is not 0.
    fn check(code: u8) -> Result<(), Refused> {
        let known = [
            Refused::Version,
            Refused::Cluster,
            Refused::Receiver,
            Refused::Sender,
            Refused::Removed,
            Refused::Lost,
            Refused::Pending,
            Refused::SecondProcess,
            Refused::StartedBefore,
            Refused::NoQuorum,
            Refused::TooOld,
            Refused::Secret,
            Refused::Certificate,
        ];
        match code {
            0 => Ok(()),
            PROVE => Err(Refused::Secret),
            code => Err(known
                .into_iter()
                .find(|known| known.code() == code)
                .unwrap_or(Refused::Protocol)),
        }
    }
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// One of the two sides has rejected the connection.
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Tls(#[from] quorate_tls::HandshakeError),
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A handshake in progress. The proof covers everything that either side sends.
struct Exchange<'a, S> {
    stream: &'a mut S,
    proof: Option<Proof>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Exchange<'_, S> {
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await?;
        if let Some(proof) = &mut self.proof {
            proof.add(bytes);
        }
        Ok(())
    }

    async fn receive(&mut self, len_bytes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len_bytes];
        self.stream.read_exact(&mut bytes).await?;
        if let Some(proof) = &mut self.proof {
            proof.add(&bytes);
        }
        Ok(bytes)
    }

    /// Sends the proof of this side, if members share a secret.
    async fn prove(&mut self, side: Side) -> io::Result<()> {
        match self.proof.as_ref().map(|proof| proof.of(side)) {
            Some(proof) => self.send(&proof).await,
            None => Ok(()),
        }
    }

    /// Checks the proof of the other side, if members share a secret.
    async fn demand_proof(&mut self, side: Side) -> Result<(), HandshakeError> {
        let Some(proof) = &mut self.proof else { return Ok(()) };
        let mut theirs = [0; PROOF_LEN_BYTES];
        self.stream.read_exact(&mut theirs).await?;
        let is_good = proof.accepts(side, &theirs);
        proof.add(&theirs);
        if is_good { Ok(()) } else { Err(Refused::Secret.into()) }
    }

    /// Introduces this node and returns the decision of the other side. It is only valid after the
    /// other side has proved its identity.
    async fn introduce(
        &mut self,
        purpose: Purpose,
        hello: &Hello,
    ) -> Result<Result<(), Refused>, HandshakeError> {
        let nonce = if self.proof.is_some() { random()? } else { NO_SECRET };
        self.send(&encode(purpose, hello, &nonce)).await?;
        let code = self.receive(1).await?[0];
        self.proof.take_if(|proof| proof.is_optional && code != PROVE);
        if self.proof.is_none() {
            return Ok(Refused::check(code));
        }
        if code != PROVE {
            // Only these rejections can come before the proof, because the other side could not
            // decode the rest. Any other response needs a proof.
            let early = Refused::check(code).err();
            let is_early =
                |refused: &Refused| matches!(refused, Refused::Version | Refused::Protocol);
            return Err(early.filter(is_early).unwrap_or(Refused::Secret).into());
        }
        self.receive(PROOF_LEN_BYTES).await?;
        self.prove(Side::Dialer).await?;
        match Refused::check(self.receive(1).await?[0]) {
            Err(Refused::Secret) => Err(Refused::Secret.into()),
            verdict => Ok(verdict),
        }
    }
}

fn encode(purpose: Purpose, hello: &Hello, nonce: &[u8; PROOF_LEN_BYTES]) -> Vec<u8> {
    let places = [&*hello.peer_address, &*hello.client_urls].join(",");
    let urls = if places.len() <= MAX_URLS_LEN_BYTES {
        places.as_bytes()
    } else {
        hello.peer_address.as_bytes()
    };
    let mut bytes = Vec::with_capacity(HEAD_LEN_BYTES + FIXED_LEN_BYTES + urls.len());
    bytes.extend_from_slice(purpose.magic());
    bytes.extend_from_slice(&hello.version.to_le_bytes());
    bytes.extend_from_slice(&hello.cluster.0.to_le_bytes());
    bytes.extend_from_slice(&hello.from.0.to_le_bytes());
    bytes.extend_from_slice(&hello.to.0.to_le_bytes());
    bytes.extend_from_slice(&hello.bootstrap_id.to_le_bytes());
    bytes.extend_from_slice(&hello.cluster_version.0.to_le_bytes());
    bytes.push(hello.connection);
    bytes.extend_from_slice(nonce);
    bytes.extend_from_slice(&(urls.len() as u16).to_le_bytes());
    bytes.extend_from_slice(urls);
    let runs = hello.runs.encoded();
    bytes.extend_from_slice(&(runs.len() as u16).to_le_bytes());
    bytes.extend_from_slice(&runs);
    bytes
}

/// Introduces this node. With a `proof`, both sides must have the same secret.
///
/// # Errors
/// [`HandshakeError`]. The connection must not be used any more.
pub async fn dial(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &Hello,
    proof: Option<Proof>,
) -> Result<(), HandshakeError> {
    introduce(stream, Purpose::Messages, hello, proof).await
}

/// Sends the id of this node's data directory.
///
/// # Errors
/// [`HandshakeError`]. The other side may still have recorded the id.
pub async fn register(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &Hello,
    directory: DirectoryId,
    proof: Option<Proof>,
) -> Result<(), HandshakeError> {
    introduce(
        stream,
        Purpose::Registration,
        &Hello { bootstrap_id: directory.0, ..hello.clone() },
        proof,
    )
    .await
}

/// Reports that the start of the member `from`, whose peer address is `own`, has failed.
///
/// # Errors
/// [`HandshakeError`]. The other side may still have got the report.
pub async fn report_failed_start(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    cluster: ClusterId,
    from: NodeId,
    own: &str,
    proof: Option<Proof>,
) -> Result<(), HandshakeError> {
    let hello = Hello { cluster, ..Hello::without_data(from, own) };
    introduce(stream, Purpose::FailedStart, &hello, proof).await
}

async fn introduce(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    purpose: Purpose,
    hello: &Hello,
    proof: Option<Proof>,
) -> Result<(), HandshakeError> {
    let mut exchange = Exchange { stream, proof };
    let verdict = exchange.introduce(purpose, hello).await?;
    exchange.demand_proof(Side::Acceptor).await?;
    Ok(verdict?)
}

/// A node that requests the list of members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seeker {
    /// It needs a member that has never started. Its data directory has had the id `former`, or 0.
    Empty { former: NodeId },
    /// It has its data, and checks its new address.
    Moved,
}

/// The value of [`Hello::connection`] that marks the request of a [`Seeker::Moved`].
pub const MOVED_CONNECTION: u8 = 1;

/// The response to a joining node.
pub struct Found {
    pub cluster: ClusterId,
    pub members: Vec<Member>,
}

/// Requests the list of members from a node. `own` is the peer address of this node.
///
/// # Errors
/// [`HandshakeError`]. The connection must not be used any more.
pub async fn find(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    own: &str,
    seeker: Seeker,
    proof: Option<Proof>,
) -> Result<Found, HandshakeError> {
    let (from, connection) = match seeker {
        Seeker::Empty { former } => (former, 0),
        Seeker::Moved => (NodeId(0), MOVED_CONNECTION),
    };
    let hello = Hello { connection, ..Hello::without_data(from, own) };
    let mut exchange = Exchange { stream, proof };
    if let Err(refused) = exchange.introduce(Purpose::Discovery, &hello).await? {
        exchange.demand_proof(Side::Acceptor).await?;
        return Err(refused.into());
    }
    let head = exchange.receive(8 + 4).await?;
    let len_bytes = number(&head[8..]) as usize;
    if len_bytes > MAX_MEMBERS_LEN_BYTES {
        return Err(Refused::Protocol.into());
    }
    let list = exchange.receive(len_bytes).await?;
    exchange.demand_proof(Side::Acceptor).await?;
    let members = decode_whole(list.into()).map_err(|_| Refused::Protocol)?;
    Ok(Found { cluster: ClusterId(number(&head[..8])), members })
}

/// Decodes up to eight bytes in little-endian order.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Encodes the response to a joining node.
fn respond(cluster: ClusterId, members: &[u8]) -> Vec<u8> {
    [&cluster.0.to_le_bytes()[..], &(members.len() as u32).to_le_bytes(), members].concat()
}

/// The information about the cluster that the acceptor needs. By default, it is in none yet.
pub trait Host {
    /// Checks that the certificate, if one is required, belongs to node `from`. `peer_address` is
    /// the address that this node claims to have.
    ///
    /// # Errors
    /// [`Refused::Certificate`].
    fn identify(&self, from: NodeId, peer_address: &str) -> Result<(), Refused>;
    /// Checks whether a node may connect.
    ///
    /// # Errors
    /// [`Refused`], with the reason.
    fn admit(&self, _hello: &Hello) -> Result<(), Refused> {
        Err(Refused::Pending)
    }
    /// Records the data directory of an initial member, durably.
    ///
    /// # Errors
    /// [`Refused`], with the reason.
    fn register(&self, _from: NodeId, _directory: DirectoryId) -> Result<(), Refused> {
        Err(Refused::Pending)
    }
    /// A member was started, but cannot take part until an operator acts.
    fn on_failed_start(&self, _from: NodeId) {}
    /// Whether this is the id that a member without data gives this cluster, because it was
    /// restored from a backup.
    fn was_restored_as(&self, _cluster: ClusterId) -> bool {
        false
    }
    /// The members, for a joining node. Must be up to date, because it shows whether that node was
    /// started before.
    ///
    /// # Errors
    /// [`Refused::NoQuorum`] or [`Refused::SecondProcess`].
    async fn members(&self, _hello: &Hello) -> Result<Vec<Member>, Refused> {
        Err(Refused::Pending)
    }
}

/// Accepts a connection. Returns `None` if the connection ends here, because it is not for
/// messages. With a `proof`, both sides must have the same secret.
///
/// # Errors
/// [`HandshakeError`]. The connection must not be used any more.
pub async fn accept_handshake(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    cluster: ClusterId,
    me: NodeId,
    host: &impl Host,
    proof: Option<Proof>,
) -> Result<Option<Hello>, HandshakeError> {
    let mut exchange = Exchange { stream, proof };
    let (purpose, hello) = match read_hello(&mut exchange).await? {
        Ok(received) => received,
        Err(refused) => {
            exchange.send(&[refused.code()]).await?;
            return Err(refused.into());
        }
    };

    // The dialer proves that it has the secret before this node checks who it is.
    if exchange.proof.is_some() {
        exchange.send(&[&[PROVE], &random()?[..]].concat()).await?;
        if let Err(error) = exchange.demand_proof(Side::Dialer).await {
            exchange.send(&[Refused::Secret.code()]).await?;
            return Err(error);
        }
    }

    let mut verdict = host.identify(hello.from, &hello.peer_address).and_then(|()| match &hello {
        // A node that asks for the members knows neither the cluster nor this node yet.
        _ if purpose == Purpose::Discovery => Ok(()),
        Hello { cluster: theirs, .. } if *theirs != cluster => {
            let is_known = purpose == Purpose::Registration && host.was_restored_as(*theirs);
            Err(if is_known { Refused::StartedBefore } else { Refused::Cluster })
        }
        hello if purpose == Purpose::FailedStart => {
            host.on_failed_start(hello.from);
            Ok(())
        }
        Hello { to, .. } if *to != me => Err(Refused::Receiver),
        hello if purpose == Purpose::Registration => {
            host.register(hello.from, DirectoryId(hello.bootstrap_id))
        }
        hello if hello.cluster_version > ClusterVersion::SUPPORTED => Err(Refused::TooOld),
        hello => host.admit(hello),
    });

    let mut members = None;
    if purpose == Purpose::Discovery && verdict.is_ok() {
        match host.members(&hello).await {
            Ok(list) => members = Some(list),
            Err(refused) => verdict = Err(refused),
        }
    }

    exchange.send(&[verdict.map_or_else(Refused::code, |()| 0)]).await?;
    if let Some(members) = members {
        exchange.send(&respond(cluster, &members.encoded())).await?;
    }
    exchange.prove(Side::Acceptor).await?;

    verdict?;
    Ok((purpose == Purpose::Messages).then_some(hello))
}

/// Reads the purpose of the connection and the introduction.
async fn read_hello<S: AsyncRead + AsyncWrite + Unpin>(
    exchange: &mut Exchange<'_, S>,
) -> io::Result<Result<(Purpose, Hello), Refused>> {
    let head = exchange.receive(HEAD_LEN_BYTES).await?;
    let (magic, version) = head.split_at(MAGIC_LEN_BYTES);
    let Some(purpose) = Purpose::ALL.into_iter().find(|purpose| purpose.magic() == magic) else {
        return Ok(Err(Refused::Protocol));
    };
    if version != PROTOCOL_VERSION.to_le_bytes() {
        // In another version, the following fields can have other positions.
        return Ok(Err(Refused::Version));
    }

    let fixed = exchange.receive(FIXED_LEN_BYTES).await?;
    // While the secret is optional, a dialer that has none needs no proof.
    exchange
        .proof
        .take_if(|proof| proof.is_optional && fixed[..FIXED_LEN_BYTES - 2].ends_with(&NO_SECRET));

    let urls_len_bytes = number(&fixed[FIXED_LEN_BYTES - 2..]) as usize;
    if urls_len_bytes > MAX_URLS_LEN_BYTES {
        return Ok(Err(Refused::Protocol));
    }
    let urls = exchange.receive(urls_len_bytes).await?;
    let runs_len_bytes = number(&exchange.receive(2).await?) as usize;
    let Ok(runs) = decode_whole(exchange.receive(runs_len_bytes).await?.into()) else {
        return Ok(Err(Refused::Protocol));
    };

    let addresses = String::from_utf8_lossy(&urls);
    let (peer_address, client_urls) = addresses.split_once(',').unwrap_or((&addresses, ""));
    let hello = Hello {
        version: PROTOCOL_VERSION,
        cluster: ClusterId(number(&fixed[..8])),
        from: NodeId(number(&fixed[8..16])),
        to: NodeId(number(&fixed[16..24])),
        bootstrap_id: number(&fixed[24..32]),
        cluster_version: ClusterVersion(number(&fixed[32..36]) as u32),
        connection: fixed[36],
        peer_address: peer_address.to_owned(),
        client_urls: client_urls.to_owned(),
        runs,
    };
    Ok(Ok((purpose, hello)))
}

#[cfg(test)]
mod tests {
    use super::{
        HandshakeError, Hello, Host, PROTOCOL_VERSION, Purpose, Refused, accept_handshake, dial,
        dialer, encode, find, register,
    };
    use crate::peer_auth::PeerSecret;
    use quorate_membership::{ClusterVersion, Member};
    use quorate_types::{ClusterId, DirectoryId, NodeId};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    /// Accepts node 1. Node 4 was removed, and node 5 has a certificate that is not its own.
    struct TestHost;

    impl Host for TestHost {
        fn identify(&self, from: NodeId, _: &str) -> Result<(), Refused> {
            if from.0 == 5 { Err(Refused::Certificate) } else { Ok(()) }
        }

        fn admit(&self, hello: &Hello) -> Result<(), Refused> {
            match hello.from.0 {
                1 => Ok(()),
                4 => Err(Refused::Removed),
                _ => Err(Refused::Sender),
            }
        }

        fn register(&self, _: NodeId, directory: DirectoryId) -> Result<(), Refused> {
            if directory == DirectoryId(9) { Ok(()) } else { Err(Refused::StartedBefore) }
        }

        fn was_restored_as(&self, cluster: ClusterId) -> bool {
            cluster == ClusterId(6)
        }

        async fn members(&self, _: &Hello) -> Result<Vec<Member>, Refused> {
            Ok(vec![Member::new(NodeId(1), "", "h:1")])
        }
    }

    fn hello() -> Hello {
        Hello {
            runs: vec![quorate_storage::Run::default()],
            version: PROTOCOL_VERSION,
            cluster: ClusterId(7),
            from: NodeId(1),
            to: NodeId(2),
            bootstrap_id: 9,
            cluster_version: ClusterVersion::SUPPORTED,
            connection: 1,
            peer_address: "127.0.0.1:2".to_owned(),
            client_urls: "http://127.0.0.1:1,http://127.0.0.1:3".to_owned(),
        }
    }

    /// A handshake of two sides with these secrets. A side that fails closes the connection.
    async fn shake(
        hello: &Hello,
        [dialer, acceptor]: [Option<&PeerSecret>; 2],
    ) -> (Result<(), HandshakeError>, Result<Option<Hello>, HandshakeError>) {
        let (mut one, mut other) = tokio::io::duplex(1024);
        let accept = async move {
            let proof = acceptor.map(|secret| secret.begin(b""));
            accept_handshake(&mut other, ClusterId(7), NodeId(2), &TestHost, proof).await
        };
        let dial =
            async move { dial(&mut one, hello, dialer.map(|secret| secret.begin(b""))).await };
        tokio::join!(dial, accept)
    }

    #[test]
    fn the_first_bytes_identify_the_dialer() {
        for purpose in Purpose::ALL {
            let bytes = encode(purpose, &hello(), &super::NO_SECRET);
            assert_eq!(dialer(bytes.first_chunk().expect("the introduction is longer")), NodeId(1));
        }
    }

    fn refused<T>(result: &Result<T, HandshakeError>) -> Option<Refused> {
        match result {
            Err(HandshakeError::Refused(refused)) => Some(*refused),
            _ => None,
        }
    }

    #[tokio::test]
    async fn only_members_of_the_same_cluster_and_version_are_accepted() {
        let secret = PeerSecret::generate().expect("random");
        let check = async |hello: Hello, expect: Option<Refused>| {
            for secret in [None, Some(&secret)] {
                let (dialed, accepted) = shake(&hello, [secret; 2]).await;
                match expect {
                    None => assert!(
                        dialed.is_ok()
                            && accepted.is_ok_and(|accepted| accepted.as_ref() == Some(&hello))
                    ),
                    expect => assert_eq!((refused(&dialed), refused(&accepted)), (expect, expect)),
                }
            }
        };
        check(hello(), None).await;
        check(Hello { version: 99, ..hello() }, Some(Refused::Version)).await;
        check(Hello { cluster: ClusterId(8), ..hello() }, Some(Refused::Cluster)).await;
        check(Hello { to: NodeId(3), ..hello() }, Some(Refused::Receiver)).await;
        let newer = ClusterVersion(ClusterVersion::SUPPORTED.0 + 1);
        check(Hello { cluster_version: newer, ..hello() }, Some(Refused::TooOld)).await;
        check(Hello { from: NodeId(3), ..hello() }, Some(Refused::Sender)).await;
        check(Hello { from: NodeId(4), ..hello() }, Some(Refused::Removed)).await;
        check(Hello { from: NodeId(5), ..hello() }, Some(Refused::Certificate)).await;
    }

    #[tokio::test]
    async fn an_initial_member_is_identified_by_its_directory() {
        let secret = PeerSecret::generate().expect("random");
        let check = async |cluster: u64, directory: u64, expect: Option<Refused>| {
            let (mut one, mut other) = tokio::io::duplex(1024);
            let hello = Hello { cluster: ClusterId(cluster), ..hello() };
            let proof = || Some(secret.begin(b""));
            let (response, accepted) = tokio::join!(
                register(&mut one, &hello, DirectoryId(directory), proof()),
                accept_handshake(&mut other, ClusterId(7), NodeId(2), &TestHost, proof())
            );
            assert_eq!(
                (refused(&response), matches!(accepted, Ok(None))),
                (expect, expect.is_none())
            );
        };
        check(7, 9, None).await;
        check(7, 8, Some(Refused::StartedBefore)).await;
        check(8, 9, Some(Refused::Cluster)).await;
        // The cluster was restored from a backup, and the member has lost its data since.
        check(6, 9, Some(Refused::StartedBefore)).await;
    }

    #[tokio::test]
    async fn both_sides_must_have_the_same_secret() {
        let [ours, theirs] =
            [PeerSecret::generate(), PeerSecret::generate()].map(|secret| secret.expect("random"));
        for secrets in [[None, Some(&ours)], [Some(&theirs), Some(&ours)]] {
            let (dialed, accepted) = shake(&hello(), secrets).await;
            assert_eq!(refused(&dialed), Some(Refused::Secret));
            assert!(accepted.is_err());
        }
        let (dialed, _) = shake(&hello(), [Some(&ours), None]).await;
        assert_eq!(
            refused(&dialed),
            Some(Refused::Secret),
            "a node without the secret cannot send a valid rejection"
        );
    }

    #[tokio::test]
    async fn a_recorded_handshake_cannot_be_replayed() {
        let secret = PeerSecret::generate().expect("random");
        let accept = async |mut stream: DuplexStream| {
            accept_handshake(
                &mut stream,
                ClusterId(7),
                NodeId(2),
                &TestHost,
                Some(secret.begin(b"")),
            )
            .await
        };
        let (mut one, mut wire) = tokio::io::duplex(1024);
        let (mut far, other) = tokio::io::duplex(1024);
        let proof = secret.begin(b"");
        let hello = hello();
        // An attacker forwards every byte and records those of the dialer.
        let mut recorded = Vec::new();
        let listen = async {
            let mut up = [0; 1];
            let mut down = [0; 1];
            loop {
                tokio::select! {
                    read = wire.read_exact(&mut up) => {
                        if read.is_err() { break }
                        recorded.push(up[0]);
                        if far.write_all(&up).await.is_err() { break }
                    }
                    read = far.read_exact(&mut down) => {
                        if read.is_err() { break }
                        if wire.write_all(&down).await.is_err() { break }
                    }
                }
            }
        };
        let (dialed, accepted, ()) = tokio::join!(
            async move { dial(&mut one, &hello, Some(proof)).await },
            accept(other),
            listen
        );
        assert!(dialed.is_ok() && accepted.is_ok());
        let (mut replayer, other) = tokio::io::duplex(1024);
        replayer.write_all(&recorded).await.expect("room");
        assert_eq!(refused(&accept(other).await), Some(Refused::Secret));
    }

    #[tokio::test]
    async fn only_nodes_with_the_secret_get_the_list_of_members() {
        let [ours, theirs] =
            [PeerSecret::generate(), PeerSecret::generate()].map(|secret| secret.expect("random"));
        for (joiner_secret, is_reported) in [(&ours, true), (&theirs, false)] {
            let (mut one, mut other) = tokio::io::duplex(1024);
            let accept = async {
                let proof = Some(ours.begin(b""));
                accept_handshake(&mut other, ClusterId(7), NodeId(2), &TestHost, proof).await
            };
            let (found, accepted) = tokio::join!(
                find(&mut one, "h:2", super::Seeker::Moved, Some(joiner_secret.begin(b""))),
                accept
            );
            assert_eq!(matches!(accepted, Ok(None)), is_reported);
            match found {
                Ok(found) => {
                    assert_eq!(
                        (found.cluster, Ok(found.members)),
                        (ClusterId(7), TestHost.members(&hello()).await)
                    );
                }
                found => assert_eq!((refused(&found), is_reported), (Some(Refused::Secret), false)),
            }
        }
    }

    /// `cli/fixtures/record.py` has recorded it between real nodes.
    #[tokio::test]
    async fn a_connection_of_the_first_release_is_read_and_written_alike() {
        use crate::transport::frame;
        let mut recorded = &include_bytes!("../../fixtures/connection-0.1.0.bin")[..];
        let stream = &mut tokio::io::join(&mut recorded, tokio::io::sink());
        let (_, hello) =
            super::read_hello(&mut super::Exchange { stream, proof: None }).await.unwrap().unwrap();
        assert!(hello.peer_address.starts_with("127.0.0.1:") && hello.runs.len() == 1, "{hello:?}");
        let mut frames = recorded.into();
        let mut messages = 0;
        while let Some(body) = frame::take(&mut frames).unwrap() {
            if frame::ping(&body).is_none() {
                let (group, message, sent) = frame::message(body.clone()).unwrap();
                let mut written = Vec::new();
                frame::put_message(group, &message, sent, &mut written);
                assert_eq!(written, body, "{message:?}");
                messages += 1;
            }
        }
        assert!(frames.is_empty() && messages > 100, "{messages}");
    }
}
