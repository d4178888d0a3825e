//! The encoding of messages.
//!
//! ```text
//! kind u8 | number varint | target varint, if kind is PingReq | count u8 | updates
//! update: id varint | incarnation varint | state u8 | by varint
//! ```

use crate::failure_detector::message::{Kind, MAX_UPDATES, MemberState, Message, Update};
use quorate_types::codec::{Codec, DecodeError, Reader, Tagged};
use quorate_types::{NodeId, layout};

layout! {
    enum Kind: "message kind" {
        1 = Ping,
        2 = Ack,
        3 = PingReq { target if is_member },
        4 = Nack,
    }
    struct Update { id if is_member, incarnation, state, by if is_member }
    enum MemberState: "state" {
        0 = Alive,
        1 = Suspect,
        2 = Dead,
    }
}

fn is_member(id: &NodeId) -> bool {
    *id != NodeId(0)
}

impl Codec for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        assert!(self.updates.len() <= MAX_UPDATES, "a message has a bounded number of updates");
        self.kind.encode_with(out, |out| self.number.encode(out));
        self.updates.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.u8()?;
        let number = input.read()?;
        let kind = Kind::decode_as(kind, input)?;
        let updates = input.read::<Vec<_>>()?;
        if updates.len() > MAX_UPDATES {
            return Err(DecodeError::Invalid { field: "number of updates" });
        }
        Ok(Message { kind, number, updates })
    }
}

#[cfg(test)]
mod tests {
    use crate::failure_detector::message::{Kind, MAX_UPDATES, MemberState, Message, Update};
    use proptest::prelude::*;
    use quorate_types::codec::{Codec, DecodeError, decode_whole};
    use quorate_types::{Bytes, NodeId};

    /// The longest encoded message in bytes.
    const MAX_MESSAGE_BYTES: usize = 1 + 5 + 10 + 1 + MAX_UPDATES * (10 + 5 + 1 + 10);

    fn decode(bytes: impl Into<Bytes>) -> Result<Message, DecodeError> {
        decode_whole(bytes.into())
    }

    fn id() -> impl Strategy<Value = NodeId> {
        (1..=u64::MAX).prop_map(NodeId)
    }

    fn update() -> impl Strategy<Value = Update> {
        let state = prop_oneof![
            Just(MemberState::Alive),
            Just(MemberState::Suspect),
            Just(MemberState::Dead)
        ];
        (id(), any::<u32>(), state, id()).prop_map(|(id, incarnation, state, by)| Update {
            id,
            incarnation,
            state,
            by,
        })
    }

    fn message() -> impl Strategy<Value = Message> {
        let ping_req = id().prop_map(|target| Kind::PingReq { target });
        let kind = prop_oneof![Just(Kind::Ping), Just(Kind::Ack), ping_req, Just(Kind::Nack)];
        let updates = prop::collection::vec(update(), 0..=MAX_UPDATES);
        (kind, any::<u32>(), updates).prop_map(|(kind, number, updates)| Message {
            kind,
            number,
            updates,
        })
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn messages_round_trip(message in message()) {
            let bytes = message.encoded();
            prop_assert!(bytes.len() <= MAX_MESSAGE_BYTES);
            prop_assert_eq!(decode(bytes), Ok(message));
        }

        #[test]
        fn noise_never_panics(noise: Vec<u8>) {
            let _ = decode(noise);
        }
    }

    #[test]
    fn the_layout_is_fixed() {
        let update =
            Update { id: NodeId(5), incarnation: 200, state: MemberState::Suspect, by: NodeId(6) };
        let message =
            Message { kind: Kind::PingReq { target: NodeId(9) }, number: 7, updates: vec![update] };
        assert_eq!(message.encoded(), [3, 7, 9, 1, 5, 200, 1, 1, 6]);
    }

    #[test]
    fn malformed_messages_are_rejected() {
        let check =
            |input: &[u8], expect| assert_eq!(decode(Bytes::copy_from_slice(input)), Err(expect));
        check(&[], DecodeError::Truncated);
        check(&[5, 0, 0], DecodeError::Invalid { field: "message kind" });
        check(&[1, 0xff, 0xff, 0xff, 0xff, 0x1f, 0], DecodeError::Invalid { field: "number" });
        check(&[3, 0, 0, 0], DecodeError::Invalid { field: "target" });
        let updates = [[1, 0, 9].as_slice(), &[5, 0, 0, 5].repeat(9)].concat();
        check(&updates, DecodeError::Invalid { field: "number of updates" });
        check(&[1, 0, 1, 5, 0, 3, 5], DecodeError::Invalid { field: "state" });
        check(&[1, 0, 1, 5, 0, 0], DecodeError::Truncated);
        check(&[1, 0, 0, 0], DecodeError::Trailing { len_bytes: 1 });
    }
}
