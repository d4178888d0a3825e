//! A command with everything that is known about its request. The front ends, the log and the state
//! machine use this type.
//!
//! This is the payload of a log entry:
//!
//! ```text
//! ┌─────────┬─────────────────┬──────────┬───────────────┬─────────────────────────────────┬──────┬─────────┬────────────────────┐
//! │ 1: kind │ 8 B LE: time ns │ 1: parts │ 25 B: [trace] │ varint: origin, 8 B LE: number  │ [by] │ session │ command: `codec`   │
//! └─────────┴─────────────────┴──────────┴───────────────┴─────────────────────────────────┴──────┴─────────┴────────────────────┘
//!
//! parts    1 trace   2 by a user   4 by a node   8 session   16 budget   32 wall clock   64 catalog   128 ceiling
//! by       name | revision of the access rules; nothing for a node
//! session  session id | number | acknowledged
//! budget   after the session: response bytes | written bytes | steps
//! clock    after the budget: milliseconds since 1970
//! catalog  after the clock: its version
//! ceiling  after the catalog: bytes
//! ```
//!
//! The *log time* is a clock that the log carries, so that all replicas agree when a lease expires.
//! Only the leader knows its value. So a command is proposed with the time 0, and [`stamp`] sets
//! the time at its fixed position when the leader adds the command to its log.

use crate::auth::By;
use crate::operations::meter::Cost;
use crate::requests::request::{Command, Operation};
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::layout::some;
use quorate_types::{Bytes, NodeId, ProposalId, SessionId, TraceContext, layout};
use std::ops::Range;

const KIND: u8 = 1;
/// The position of the time.
const TIME: Range<usize> = 1..9;
const PARTS: usize = TIME.end;
/// The position of the trace context, if there is one.
const TRACE: Range<usize> = PARTS + 1..PARTS + 1 + TraceContext::LEN_BYTES;

const HAS_TRACE: u8 = 1;
const BY_USER: u8 = 2;
const BY_NODE: u8 = 4;
const IN_SESSION: u8 = 8;
const HAS_BUDGET: u8 = 16;
const HAS_WALL_CLOCK: u8 = 32;
const HAS_CATALOG: u8 = 64;
const HAS_CEILING: u8 = 128;

/// Space for everything except keys and values.
const HEAD_LEN_BYTES: usize = 64;

/// A request to the state machine, from the front end through the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// The node that proposed the command, and the number of the request there that waits for the
    /// outcome.
    pub id: ProposalId,
    /// The trace of the request, if it is recorded. It does not affect the command.
    pub trace: Option<TraceContext>,
    /// The log time: how long the group has had a leader, as measured by its leaders. The state
    /// machine never moves it backward.
    pub log_time_ns: u64,
    /// The source of the command. While access control is enabled, a command without a source is
    /// rejected.
    pub by: Option<By>,
    /// Ensures that the write is executed only once, even if the client repeats it.
    pub session: Option<SessionWrite>,
    /// The budget that the proposing node has reserved for the command. A command that needs more
    /// is rejected.
    pub budget: Option<Cost>,
    /// When it was proposed, in milliseconds since 1970. Only continuous backups and restored
    /// stores need it.
    pub unix_ms: Option<i64>,
    /// The last version of the catalog that has restricted the keyspace, as the proposing node
    /// knows it. See [`Command::Fence`].
    pub catalog_version: Option<u64>,
    /// The command is rejected if it makes the store exceed this [limit](crate::Quota::ceiling).
    pub ceiling: Option<u64>,
    pub command: Command,
}

/// The number of a write in the session of its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionWrite {
    pub session: SessionId,
    /// From 1 on. The writes of a session may arrive in any order.
    pub sequence: u64,
    /// The client has the responses up to this number and will not repeat these writes.
    pub acknowledged: u64,
}

impl From<Command> for Envelope {
    /// A command without a source.
    fn from(command: Command) -> Self {
        let id = ProposalId::default();
        Envelope {
            id,
            trace: None,
            log_time_ns: 0,
            by: None,
            session: None,
            budget: None,
            unix_ms: None,
            catalog_version: None,
            ceiling: None,
            command,
        }
    }
}

impl Envelope {
    /// A command that a node itself proposes. It needs no permission.
    #[must_use]
    pub fn by_node(command: Command) -> Self {
        Envelope { by: Some(By::Node), ..command.into() }
    }

    /// The payload of a log entry.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEAD_LEN_BYTES + payload_len_bytes(&self.command));
        out.put_u8(KIND);
        out.extend_from_slice(&self.log_time_ns.to_le_bytes());
        let by = match &self.by {
            Some(By::User { .. }) => BY_USER,
            Some(By::Node) => BY_NODE,
            None => 0,
        };
        let trace = if self.trace.is_some() { HAS_TRACE } else { 0 };
        let budget = if self.budget.is_some() { HAS_BUDGET } else { 0 };
        let clock = if self.unix_ms.is_some() { HAS_WALL_CLOCK } else { 0 };
        let catalog = if self.catalog_version.is_some() { HAS_CATALOG } else { 0 };
        let ceiling = if self.ceiling.is_some() { HAS_CEILING } else { 0 };
        out.put_u8(
            by | ceiling
                | trace
                | budget
                | clock
                | catalog
                | if self.session.is_some() { IN_SESSION } else { 0 },
        );
        if let Some(trace) = self.trace {
            out.extend_from_slice(&trace.to_bytes());
        }
        out.put_varint(self.id.origin.0);
        out.extend_from_slice(&self.id.sequence.to_le_bytes());
        if let Some(By::User { name, auth_revision }) = &self.by {
            out.put_bytes(name.as_bytes());
            out.put_varint(*auth_revision);
        }
        some::encode(&self.session, &mut out);
        some::encode(&self.budget, &mut out);
        some::encode(&self.unix_ms, &mut out);
        some::encode(&self.catalog_version, &mut out);
        some::encode(&self.ceiling, &mut out);
        self.command.encode(&mut out);
        Bytes::from(out)
    }

    /// Decodes the payload of a log entry.
    ///
    /// # Errors
    /// [`DecodeError`] for all bytes that [`Envelope::encode`] did not write.
    pub fn decode(bytes: Bytes) -> Result<Envelope, DecodeError> {
        let mut reader = Reader::new(bytes);
        if reader.u8()? != KIND {
            return Err(DecodeError::Invalid { field: "entry kind" });
        }

        let log_time_ns = u64::from_le_bytes(reader.array()?);
        let parts = reader.u8()?;
        let trace = if parts & HAS_TRACE != 0 {
            let context = TraceContext::from_bytes(&reader.array()?);
            Some(context.ok_or(DecodeError::Invalid { field: "trace context" })?)
        } else {
            None
        };

        let origin = NodeId(reader.varint()?);
        let id = ProposalId { origin, sequence: u64::from_le_bytes(reader.array()?) };
        let by = match parts & (BY_USER | BY_NODE) {
            0 => None,
            BY_USER => Some(By::User { name: reader.read()?, auth_revision: reader.varint()? }),
            BY_NODE => Some(By::Node),
            _ => return Err(DecodeError::Invalid { field: "parts" }),
        };

        // The flags say which of the optional parts follow.
        let session = if parts & IN_SESSION != 0 { some::decode(&mut reader)? } else { None };
        let budget = if parts & HAS_BUDGET != 0 { some::decode(&mut reader)? } else { None };
        let unix_ms = if parts & HAS_WALL_CLOCK != 0 { some::decode(&mut reader)? } else { None };
        let catalog_version =
            if parts & HAS_CATALOG != 0 { some::decode(&mut reader)? } else { None };
        let ceiling = if parts & HAS_CEILING != 0 { some::decode(&mut reader)? } else { None };

        let command = reader.read()?;
        reader.finish()?;
        Ok(Envelope {
            id,
            trace,
            log_time_ns,
            by,
            session,
            budget,
            unix_ms,
            catalog_version,
            ceiling,
            command,
        })
    }
}

layout! { struct SessionWrite { session, sequence, acknowledged } }
layout! { struct Cost { response_len_bytes, written_len_bytes, steps } }

/// The approximate size of the keys and values in frequent commands. A wrong value only costs an
/// allocation.
fn payload_len_bytes(command: &Command) -> usize {
    match command {
        Command::Put(put) => put.key.len() + put.value.len(),
        Command::Txn(txn) => {
            let puts = txn.success.iter().chain(&txn.failure).map(|operation| match operation {
                Operation::Put(put) => HEAD_LEN_BYTES + put.key.len() + put.value.len(),
                _ => HEAD_LEN_BYTES,
            });
            HEAD_LEN_BYTES * txn.compare.len() + puts.sum::<usize>()
        }
        _ => 0,
    }
}

/// The trace context of an encoded envelope. Does not decode the rest.
#[must_use]
pub fn trace_context(envelope: &[u8]) -> Option<TraceContext> {
    let has_trace = envelope.first() == Some(&KIND) && envelope.get(PARTS)? & HAS_TRACE != 0;
    if has_trace { TraceContext::from_bytes(envelope.get(TRACE)?.first_chunk()?) } else { None }
}

/// Sets the time of an encoded envelope, in place if no other code shares the bytes. Bytes that are
/// too short for an envelope stay unchanged, and cannot be decoded later.
#[must_use]
pub fn stamp(envelope: Bytes, log_time_ns: u64) -> Bytes {
    if envelope.len() < TIME.end {
        return envelope;
    }
    let mut envelope = Vec::from(envelope);
    envelope[TIME].copy_from_slice(&log_time_ns.to_le_bytes());
    Bytes::from(envelope)
}

#[cfg(test)]
mod tests {
    use super::{Envelope, SessionWrite, stamp, trace_context};
    use crate::{By, Command, PutRequest};
    use quorate_types::{Bytes, NodeId, ProposalId, SessionId, TraceContext};

    fn trace() -> Option<TraceContext> {
        TraceContext::parse(b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
    }

    /// The layout in existing logs. A change needs a new kind and a new cluster version.
    #[test]
    fn the_layout_has_not_changed() {
        let id = ProposalId { origin: NodeId(300), sequence: 7 };
        let plain = Envelope { id, log_time_ns: 5, ..Command::Tick.into() };
        let check = |envelope: &Envelope, parts: u8, middle: &[u8]| {
            let trace: Vec<u8> = envelope.trace.iter().flat_map(|trace| trace.to_bytes()).collect();
            let head = [&[1, 5, 0, 0, 0, 0, 0, 0, 0, parts], &trace[..]].concat();
            let origin = [0xac, 0x02, 7, 0, 0, 0, 0, 0, 0, 0];
            let whole = Bytes::from([&head, &origin[..], middle, &[9]].concat());
            assert_eq!(envelope.encode(), whole, "{envelope:?}");
            assert_eq!(Envelope::decode(whole.clone()).as_ref(), Ok(envelope));
            for len in 0..whole.len() {
                assert!(Envelope::decode(whole.slice(..len)).is_err(), "cut at {len}");
            }
        };
        check(&plain, 0, &[]);
        check(&Envelope { unix_ms: Some(3), ..plain.clone() }, 32, &[6]);
        check(&Envelope { catalog_version: Some(3), ..plain.clone() }, 64, &[3]);
        check(&Envelope { by: Some(By::Node), ..plain.clone() }, 4, &[]);
        let by = Some(By::User { name: "u".to_owned(), auth_revision: 300 });
        check(&Envelope { by: by.clone(), ..plain.clone() }, 2, &[1, b'u', 0xac, 0x02]);
        let session = Some(SessionWrite { session: SessionId(7), sequence: 5, acknowledged: 4 });
        check(&Envelope { session, ..plain.clone() }, 8, &[7, 5, 4]);
        check(
            &Envelope { trace: trace(), by, session, ..plain },
            11,
            &[1, b'u', 0xac, 0x02, 7, 5, 4],
        );
    }

    #[test]
    fn unknown_parts_are_rejected() {
        let mut bytes = Envelope::by_node(Command::Tick).encode().to_vec();
        for parts in [6, 16] {
            bytes[9] = parts;
            assert!(Envelope::decode(Bytes::from(bytes.clone())).is_err(), "{parts}");
        }
    }

    #[test]
    fn a_stamp_changes_only_the_time() {
        let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
        let envelope = |log_time_ns| Envelope { log_time_ns, ..Command::Put(put.clone()).into() };
        let unstamped = envelope(0).encode();
        let held = unstamped.clone();
        let stamped = stamp(unstamped, u64::MAX - 1);
        assert_eq!(stamped, envelope(u64::MAX - 1).encode());
        assert_eq!(Envelope::decode(held), Ok(envelope(0)), "a shared envelope is copied");
        assert_eq!(stamp(Bytes::from_static(b"short"), 1), "short");
    }

    #[test]
    fn the_trace_context_is_found_without_decoding() {
        let traced = Envelope { trace: trace(), ..Command::Tick.into() };
        let stamped = stamp(traced.encode(), 9);
        assert_eq!(trace_context(&stamped), trace());
        assert_eq!(trace_context(&stamped[..30]), None);
        assert_eq!(trace_context(&Envelope::from(Command::Tick).encode()), None);
    }
}
