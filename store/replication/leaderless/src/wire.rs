//! The encoding of messages and log records.
//!
//! Each value starts with a byte that names its kind and, with it, its layout; a kind's layout
//! never changes once it has shipped.
//!
//! **Invariant:** decoding what was encoded gives an equal value; decoding anything else gives an
//! error or a well-formed value.
//!
//! ```text
//! message:   kind u8 · incarnation · epoch · the body's fields
//! record:    kind u8 · its field
//! update:    node · incarnation · sequence · time · dependencies · body
//! placement: replicas · target · arrived · [replication factor]
//! ```
//!
//! Numbers are varints, byte strings carry their length ([`quorate_types::codec`]). A request is 0
//! where there is none.

use crate::message::{Acknowledgment, Body, Fetch, Message, Record, RequestId, Rows, Update};
use crate::replicas::{Epoch, Placement, Replicas};
use quorate_types::codec::{Codec, DecodeError, Reader, Tagged};
use quorate_types::layout::{or_zero, some};
use quorate_types::{Dot, HybridClock, NodeId, ReplicaId, VersionVector, layout};

layout! {
    enum Body: "message kind" {
        1 = Updates { request as or_zero, updates },
        2 = Acknowledge(acknowledgment),
        3 = Query { request },
        4 = Fetch(fetch),
        5 = Rows(rows),
        6 = Backpressure,
    }
    struct Acknowledgment { request as or_zero, version if is_version, durable if is_version, unix_ms }
    struct Fetch { request, version if is_version, sequence }
    struct Rows { request, sequence, state, version if is_version, data, is_last }
    struct RequestId(number)

    enum Record: "record kind" {
        1 = Update(update),
        2 = Incarnation(replica if is_replica),
        3 = Replicas(replicas),
        4 = RowsMerged(version if is_version),
    }
    struct Replicas { epoch, current, next, removed }
    struct Epoch(number)
}

fn is_replica(replica: &ReplicaId) -> bool {
    replica.node != NodeId(0) && replica.incarnation > 0
}

fn is_version(version: &VersionVector) -> bool {
    version.iter().all(|(replica, _)| is_replica(&replica))
}

impl Codec for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        self.body.encode_with(out, |out| (self.incarnation, self.epoch).encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.u8()?;
        let incarnation = input.read()?;
        let epoch = input.read()?;
        if incarnation == 0 {
            return Err(DecodeError::Invalid { field: "incarnation" });
        }
        Ok(Message { incarnation, epoch, body: Body::decode_as(kind, input)? })
    }
}

impl Codec for Update {
    fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.len_bytes());
        (self.dot.replica, self.dot.sequence).encode(out);
        self.time.encode(out);
        self.dependencies.encode(out);
        self.body.encode(out);
    }

    /// An update is at least its replica's first, and does not name that replica's earlier ones:
    /// they are implied.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let dot = Dot { replica: input.read()?, sequence: input.read()? };
        let time = HybridClock::decode_time(input)?;
        let dependencies = input.read()?;
        let body = input.read()?;
        let is_valid = is_replica(&dot.replica) && is_version(&dependencies) && dot.sequence > 0;
        if is_valid && dependencies.get(dot.replica).is_none() {
            Ok(Update { dot, time, dependencies, body })
        } else {
            Err(DecodeError::Invalid { field: "update" })
        }
    }
}

/// The replication factor is at the end, if there is one. So a placement must be the last value of
/// the input.
impl Codec for Placement {
    fn encode(&self, out: &mut Vec<u8>) {
        self.replicas.encode(out);
        self.target.encode(out);
        self.arrived.encode(out);
        some::encode(&self.replication_factor, out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let replicas = input.read()?;
        let target = input.read()?;
        let arrived = input.read()?;
        let replication_factor = if input.remaining() > 0 { some::decode(input)? } else { None };
        Ok(Placement { replicas, target, arrived, replication_factor })
    }
}
