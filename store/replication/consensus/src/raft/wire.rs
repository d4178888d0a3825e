//! The encoding of messages and of the log on disk.
//!
//! Problem: later versions of the program must read these bytes, and bytes from the network can be
//! damaged.
//!
//! Idea: each value starts with a byte for its kind and layout. The layout of a kind never changes,
//! and its number is never reused. Decoding also checks what the log asserts: entries without gaps,
//! and terms that never decrease.
//!
//! **Invariant:** an encoded value decodes to an equal value. Any other bytes give an error or a
//! valid value.
//!
//! ```text
//! message:       kind u8 · term · the fields of the body
//! entry:         kind u8 · term · index · [command bytes | configuration]
//! hard state:    kind u8 (1) · term · vote (0 for none)
//! snapshot meta: kind u8 (1) · index · term · configuration
//! configuration: kind u8 (1) · voters · outgoing · learners, each with a count and ids in increasing order
//! rejection:     kind u8 · leader (0 for none)
//! ```
//!
//! Numbers are varints, and byte strings start with their length ([`quorate_types::codec`]).

use super::catch_up::{Need, Retention};
use super::configuration::Configuration;
use super::message::{
    Body, Entry, ForwardId, HardState, Message, Payload, Proposal, ReadId, Rejection, SnapshotMeta,
};
use quorate_types::codec::{Codec, DecodeError, Reader, Tagged, Write, encode_list};
use quorate_types::layout::or_zero;
use quorate_types::{LogIndex, NodeId, Term, layout};

const NO_GAP: Term = Term(0);
const CONFIGURATION: u8 = 1;
/// The largest valid index. With it, the next index cannot overflow.
const MAX_INDEX: u64 = u64::MAX / 2;

layout! {
    enum Body: "message kind" {
        1 = PreVote { last_index if is_index, last_term },
        2 = PreVoteReply { granted, gap_before = NO_GAP },
        3 = Vote { last_index if is_index, last_term, transfer },
        4 = VoteReply { granted, gap_before = NO_GAP },
        5 = Append { previous_index if is_index, previous_term, entries, commit if is_index },
        6 = AppendAccepted { matched if is_index },
        7 = AppendRejected { rejected if is_index, hint_index if is_index, hint_term },
        8 = Heartbeat { commit if is_index, round },
        9 = HeartbeatReply { round },
        10 = SnapshotChunk { meta, sequence, data, last },
        11 = SnapshotProgress { index if is_index, next },
        12 = Forward { forward, proposals },
        13 = ForwardRejected { forward, ids, reason },
        14 = ReadIndex { id },
        15 = ReadIndexReply { id, index as read_index },
        16 = TimeoutNow,
        17 = PreVoteReply { granted, gap_before if is_gap },
        18 = VoteReply { granted, gap_before if is_gap },
        19 = Retain { retention },
        20 = RepairRequest { first if is_index, last if is_index, has_lost_state },
        21 = RepairResponse { entries },
        22 = Resign { in_a_row },
    }
    enum Payload: "entry kind" {
        1 = NoOp,
        2 = Command(command),
        3 = Configuration(configuration),
        4 = Damaged,
    }
    struct HardState = 1 { term, vote as or_zero }
    struct SnapshotMeta = 1 { index if is_index, term, configuration }
    struct Proposal { id, command }
    struct ForwardId { incarnation, number }
    struct ReadId(number)
    struct Retention(needs)
    struct Need { member, after if is_index, is_stalled }
}

fn is_index(index: &LogIndex) -> bool {
    index.0 <= MAX_INDEX
}

fn is_gap(term: &Term) -> bool {
    *term > NO_GAP
}

/// Whether there is an index, then the index or 0.
mod read_index {
    use super::{Codec, DecodeError, LogIndex, Reader};

    pub fn encode(index: &Option<LogIndex>, out: &mut Vec<u8>) {
        (index.is_some(), index.unwrap_or_default()).encode(out);
    }

    pub fn decode(input: &mut Reader) -> Result<Option<LogIndex>, DecodeError> {
        let (is_some, index): (bool, _) = input.read()?;
        if super::is_index(&index) {
            Ok(is_some.then_some(index))
        } else {
            Err(DecodeError::Invalid { field: "index" })
        }
    }
}

impl Codec for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        self.body.encode_with(out, |out| self.term.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.u8()?;
        let term = input.read()?;
        let body = Body::decode_as(kind, input)?;
        if let Body::Append { previous_index, previous_term, entries, .. } = &body
            && !are_next(*previous_index, *previous_term, entries, term)
        {
            return Err(DecodeError::Invalid { field: "entries" });
        }
        Ok(Message { term, body })
    }
}

/// Whether the entries follow the last one without gaps, and their terms never decrease up to
/// `term`. The log asserts this.
fn are_next(mut last_index: LogIndex, mut last_term: Term, entries: &[Entry], term: Term) -> bool {
    entries.iter().all(|entry| {
        let is_next =
            entry.index == last_index.next() && entry.term >= last_term && entry.term <= term;
        last_index = entry.index;
        last_term = entry.term;
        is_next && entry.payload != Payload::Damaged
    })
}

impl Codec for Entry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.payload.encode_with(out, |out| (self.term, self.index).encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.u8()?;
        let term = input.read()?;
        let index = input.read()?;
        if !is_index(&index) {
            return Err(DecodeError::Invalid { field: "index" });
        }
        Ok(Entry { term, index, payload: Payload::decode_as(kind, input)? })
    }
}

impl Codec for Configuration {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(CONFIGURATION);
        for ids in [self.voters(), self.outgoing(), self.learners()] {
            encode_list(ids, out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        if input.u8()? != CONFIGURATION {
            return Err(DecodeError::Invalid { field: "configuration kind" });
        }
        let mut ids = || {
            let ids: Vec<NodeId> = input.read()?;
            let are_valid = ids.first() != Some(&NodeId(0))
                && ids.is_sorted_by(|previous, next| previous < next);
            if are_valid { Ok(ids) } else { Err(DecodeError::Invalid { field: "members" }) }
        };
        Ok(Configuration::new(ids()?, ids()?, ids()?))
    }
}

impl Codec for Rejection {
    fn encode(&self, out: &mut Vec<u8>) {
        let (kind, leader) = match self {
            Rejection::NotLeader { leader } => (1, *leader),
            Rejection::Overloaded => (2, None),
            Rejection::Transferring => (3, None),
            Rejection::DiskFailed => (4, None),
        };
        out.put_u8(kind);
        or_zero::encode(&leader, out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.u8()?;
        let leader = or_zero::decode(input)?;
        Ok(match kind {
            1 => Rejection::NotLeader { leader },
            2 => Rejection::Overloaded,
            3 => Rejection::Transferring,
            4 => Rejection::DiskFailed,
            _ => return Err(DecodeError::Invalid { field: "rejection" }),
        })
    }
}
