//! The encoding of requests to shards and of their responses: followers forward them to the leader.

use crate::call::{Rehearsal, RemoteCall};
use crate::command::{Command, Mode, ResourceLimit};
use crate::databases::entry::Version;
use crate::databases::wall_clock::FrozenClock;
use crate::limits::cache_budget::CacheShare;
use crate::pubsub::{Message, PeerMessage};
use crate::refusal::{Lacking, Refusal};
use crate::request::Watched;
use crate::rights::Rights;
use crate::shards::shard_request::{
    BarrierRequest, CrossShardTransaction, Decision, DryRun, DryRunInput, LockId, ShardRequest,
    ShardResponse, Step, Vote,
};
use quorate_resp::{Double, Reply};
use quorate_types::codec::{Codec, DecodeError, Reader, Write, encode_list};
use quorate_types::layout;

/// The maximum depth of nested replies: that of a script, and some levels around it, such as those
/// of a transaction.
const DEPTH_MAX: usize = crate::lua::REPLY_DEPTH_MAX + 8;

layout! {
    enum ShardRequest: "request" {
        1 = Commands(commands),
        2 = Watch(keys),
        3 = Transaction { watched, commands },
        4 = Requeue { command, reply as one_reply },
        5 = Session { seen, request if is_in_session },
        6 = ReadRows { backup, chunk },
        7 = Coordinate(transaction),
        8 = Prepare { id, waits, step, lock },
        9 = Finish { id, commits, cause },
        10 = Query { id },
        11 = ReadValues { watched, keys, value_max_bytes, len_max_bytes },
        12 = DryRun(input),
        13 = Barrier(request),
        14 = Lock { id, keys, duration_ms },
        15 = Unlock { id },
        16 = Shrink(share),
        17 = Transfer(request),
        18 = Rehearse { watched, commands },
    }
    struct DryRunInput { values, large, rehearsed, commands, seed, clock }
    struct RemoteCall { database, arguments, rehearsal }
    struct Lacking { keys, calls, clock }
    struct Rehearsal { at_ms, seed, reply as one_reply, has_effects }
    struct FrozenClock { now_ms, time_us }
    enum BarrierRequest: "request for a backup" {
        1 = Begin { backup },
        2 = Resume { upto },
        3 = Read { barrier, reader, chunk },
        4 = End { backup },
    }
    struct CrossShardTransaction { shards, steps, aborts_on_error, lock }
    struct Step { watched, commands }
    struct LockId(number)
    struct CacheShare(millionths)
    struct Watched { epoch, database, key, version }
    struct Version { number, is_there }

    enum ShardResponse: "response" {
        1 = Replies(replies as replies),
        2 = Watching(watched),
        3 = Session { shown, response if is_response_in_session },
        4 = Rows { rows, is_last },
        5 = DryRun(result),
        6 = Stopped { replies as replies, refusal },
        7 = Refused(refusal),
        8 = Values(values),
        9 = Committed(shards as replies_of_shards),
        10 = Vote(vote),
        11 = Decision { id, decision },
        12 = Barrier(index),
        13 = RowsGone,
        14 = Done,
        15 = Transfer(response),
    }
    struct DryRun { replies as replies, changes, messages as messages }
    enum Refusal: "refusal" {
        1 = Changed,
        2 = MissingKeys(keys),
        3 = MissingScript(name),
        4 = Error(error as one_reply),
        5 = Moved { range_end, returned },
        6 = Incomplete(lacking),
    }
    enum Vote: "vote" {
        1 = Prepared(replies as replies),
        2 = Locked,
        3 = Rejected(refusal),
    }
    enum Decision: "decision" {
        1 = Commit,
        2 = Abort,
        3 = Undecided,
    }
}

/// Sessions cannot be nested.
fn is_in_session(request: &impl AsRef<ShardRequest>) -> bool {
    !matches!(request.as_ref(), ShardRequest::Session { .. })
}

fn is_response_in_session(response: &impl AsRef<ShardResponse>) -> bool {
    !matches!(response.as_ref(), ShardResponse::Session { .. })
}

/// Messages of publish/subscribe, as between nodes.
pub(crate) mod messages {
    use super::{DecodeError, Message, PeerMessage, Reader, Write};

    pub fn encode(messages: &[Message], out: &mut Vec<u8>) {
        out.put_varint(messages.len() as u64);
        messages.iter().for_each(|message| PeerMessage::Published(message.clone()).encode(out));
    }

    pub fn decode(input: &mut Reader) -> Result<Vec<Message>, DecodeError> {
        input.list(|input| match PeerMessage::decode(input)? {
            PeerMessage::Published(message) => Ok(message),
            _ => Err(DecodeError::Invalid { field: "published message" }),
        })
    }
}

/// The bit that says that the rights of a script follow its arguments.
const HAS_RIGHTS: u64 = 1 << (u16::BITS + 4);
/// Set if the reads of a command do not count for eviction.
const NO_TOUCH: u64 = HAS_RIGHTS << 1;
/// Set if a rehearsal follows. The bit below belongs to the mode.
const IS_REHEARSED: u64 = NO_TOUCH << 2;

/// One number, then the arguments. The number has 16 bits for the database, 2 for the resource
/// limit, 2 for the mode, and `HAS_RIGHTS`.
impl Codec for Command {
    fn encode(&self, out: &mut Vec<u8>) {
        let resource_limit = self.resource_limit.map_or(0, |resource_limit| resource_limit as u64);
        let number =
            ((self.mode as u64) << 2 | resource_limit) << u16::BITS | u64::from(self.database);
        let number = if self.touches { number } else { number | NO_TOUCH };
        let number = if self.is_rehearsed() { number | IS_REHEARSED } else { number };
        out.put_varint(if self.rights.is_some() { number | HAS_RIGHTS } else { number });
        encode_list(&self.arguments, out);
        self.rights.iter().for_each(|rights| Rights::encode(rights, out));
        self.rehearsal.iter().for_each(|rehearsal| Rehearsal::encode(rehearsal, out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let number = input.varint()?;
        let command = Command::parse(input.read()?, number as u16);
        let mut command = command.map_err(|_| DecodeError::Invalid { field: "command" })?;
        if number & HAS_RIGHTS != 0 {
            command.rights = Some(input.read::<Rights>()?.into());
        }
        if number & IS_REHEARSED != 0 {
            command.rehearsal = Some(input.read::<Rehearsal>()?.into());
        }
        command.touches = number & NO_TOUCH == 0;
        command.mode = match (number & !(HAS_RIGHTS | NO_TOUCH | IS_REHEARSED)) >> (u16::BITS + 2) {
            0 => Mode::Plain,
            1 => Mode::Searched,
            2 => Mode::Silent,
            3 => Mode::Redirectable,
            16 => Mode::Merged,
            17 => Mode::Probe,
            _ => return Err(DecodeError::Invalid { field: "mode of a command" }),
        };
        match number >> u16::BITS & 3 {
            0 => {}
            1 => command.note_resource_limit(ResourceLimit::Memory),
            2 => command.note_resource_limit(ResourceLimit::Disk),
            _ => return Err(DecodeError::Invalid { field: "resource limit" }),
        }
        Ok(command)
    }
}

mod one_reply {
    use super::{DecodeError, Reader, Reply};

    pub(super) use super::put_reply as encode;

    pub fn decode(input: &mut Reader) -> Result<Reply, DecodeError> {
        super::reply(input, 0)
    }
}

mod replies {
    use super::{DecodeError, Reader, Reply};

    pub(super) use super::put_replies as encode;

    pub fn decode(input: &mut Reader) -> Result<Vec<Reply>, DecodeError> {
        input.list(|input| super::reply(input, 0))
    }
}

mod replies_of_shards {
    use super::{DecodeError, Reader, Reply, Write, replies};

    pub fn encode(shards: &[Vec<Reply>], out: &mut Vec<u8>) {
        out.put_varint(shards.len() as u64);
        shards.iter().for_each(|all| replies::encode(all, out));
    }

    pub fn decode(input: &mut Reader) -> Result<Vec<Vec<Reply>>, DecodeError> {
        input.list(replies::decode)
    }
}

fn put_replies(replies: &[Reply], out: &mut Vec<u8>) {
    out.put_varint(replies.len() as u64);
    replies.iter().for_each(|reply| put_reply(reply, out));
}

fn put_list(number: u8, replies: &[Reply], out: &mut Vec<u8>) {
    out.put_u8(number);
    put_replies(replies, out);
}

fn put_pairs(number: u8, pairs: &[(Reply, Reply)], out: &mut Vec<u8>) {
    out.put_u8(number);
    out.put_varint(pairs.len() as u64);
    for (first, second) in pairs {
        put_reply(first, out);
        put_reply(second, out);
    }
}

fn put_reply(reply: &Reply, out: &mut Vec<u8>) {
    let mut text = |tag: u8, bytes: &[u8]| {
        out.put_u8(tag);
        out.put_bytes(bytes);
    };
    match reply {
        Reply::Memoized(memoized) => put_reply(memoized.reply(), out),
        Reply::Status(bytes) => text(1, bytes),
        Reply::Error(bytes) => text(2, bytes),
        Reply::Bulk(bytes) => text(3, bytes),
        Reply::BigNumber(bytes) => text(4, bytes),
        Reply::Verbatim { kind, text: bytes } => {
            text(5, bytes);
            out.extend_from_slice(kind);
        }
        Reply::Integer(number) => {
            out.put_u8(6);
            out.put_signed(*number);
        }
        Reply::Double(number) => {
            out.put_u8(7);
            out.extend_from_slice(&number.to_le_bytes());
        }
        Reply::Null => out.put_u8(8),
        Reply::NullArray => out.put_u8(9),
        Reply::Bool(flag) => {
            out.put_u8(10);
            out.put_bool(*flag);
        }
        Reply::Array(replies) => put_list(11, replies, out),
        Reply::Set(replies) => put_list(12, replies, out),
        Reply::Push(replies) => put_list(13, replies, out),
        Reply::Map(pairs) => put_pairs(14, pairs, out),
        Reply::Pairs(pairs) => put_pairs(15, pairs, out),
        Reply::Table(pairs) => put_pairs(16, pairs, out),
    }
}

fn reply(input: &mut Reader, depth: usize) -> Result<Reply, DecodeError> {
    if depth > DEPTH_MAX {
        return Err(DecodeError::Invalid { field: "reply's depth" });
    }
    let replies = |input: &mut Reader| input.list(|input| reply(input, depth + 1));
    let pairs = |input: &mut Reader| {
        input.list(|input| Ok((reply(input, depth + 1)?, reply(input, depth + 1)?)))
    };
    Ok(match input.u8()? {
        1 => Reply::Status(input.bytes()?),
        2 => Reply::Error(input.bytes()?),
        3 => Reply::Bulk(input.bytes()?),
        4 => Reply::BigNumber(input.bytes()?),
        5 => Reply::Verbatim { text: input.bytes()?, kind: input.array()? },
        6 => Reply::Integer(input.signed()?),
        7 => Reply::Double(Double::from_le_bytes(input.array()?)),
        8 => Reply::Null,
        9 => Reply::NullArray,
        10 => Reply::Bool(input.bool()?),
        11 => Reply::Array(replies(input)?),
        12 => Reply::Set(replies(input)?),
        13 => Reply::Push(replies(input)?),
        14 => Reply::Map(pairs(input)?),
        15 => Reply::Pairs(pairs(input)?),
        16 => Reply::Table(pairs(input)?),
        _ => return Err(DecodeError::Invalid { field: "reply" }),
    })
}

#[cfg(test)]
mod tests {
    use super::{
        BarrierRequest, Command, CrossShardTransaction, Decision, DryRun, LockId, Mode, Refusal,
        Reply, ShardRequest as Request, ShardResponse as Response, Step, Version, Vote, Watched,
    };
    use crate::databases::locks::TransactionId;
    use crate::pubsub::{Kind, Message};
    use bytes::Bytes;
    use quorate_types::codec::{Codec, Reader};
    use quorate_types::{LogIndex, NodeId, ReplicaId, Term, VersionVector};

    fn watched() -> Vec<Watched> {
        let version = Version { number: 300, is_there: true };
        vec![Watched { epoch: 7, database: 3, key: Bytes::from_static(b"k"), version }]
    }

    fn id() -> TransactionId {
        TransactionId { coordinator: 255, term: Term(300), number: 7 }
    }

    fn version() -> VersionVector {
        [(ReplicaId { node: NodeId(9), incarnation: 2 }, 300)].into_iter().collect()
    }

    fn commands() -> Vec<Command> {
        let args = ["SET", "key", "", "EX", "5"].map(|arg| Bytes::from_static(arg.as_bytes()));
        vec![Command::parse(args.to_vec(), 15).unwrap()]
    }

    #[test]
    fn requests_round_trip() {
        let step = || Step { watched: watched(), commands: commands() };
        let in_mode =
            |mode| commands().into_iter().map(|command| Command { mode, ..command }).collect();
        for request in [
            Request::Commands(commands()),
            Request::Watch(vec![(0, Bytes::new()), (9, Bytes::from_static(b"k"))]),
            Request::Transaction { watched: watched(), commands: commands() },
            Request::Requeue {
                command: commands().remove(0),
                reply: Reply::Array(vec![Reply::Integer(1)]),
            },
            Request::Session { seen: version(), request: Box::new(Request::Commands(commands())) },
            Request::ReadRows { backup: u64::MAX, chunk: 300 },
            Request::Coordinate(Box::new(CrossShardTransaction {
                shards: quorate_types::ShardSet::ONE,
                steps: [(255, step()), (3, Step::default())].into(),
                aborts_on_error: true,
                lock: Some(LockId(u64::MAX)),
            })),
            Request::Prepare { id: id(), waits: true, step: Box::new(step()), lock: None },
            Request::Finish { id: id(), commits: true, cause: quorate_types::LogIndex(3) },
            Request::Query { id: id() },
            Request::Lock {
                id: LockId(7),
                keys: vec![(9, Bytes::from_static(b"k"))],
                duration_ms: 300,
            },
            Request::Unlock { id: LockId(7) },
            Request::Barrier(BarrierRequest::Begin { backup: u64::MAX }),
            Request::Barrier(BarrierRequest::Resume { upto: LogIndex(300) }),
            Request::Barrier(BarrierRequest::Read {
                barrier: LogIndex(300),
                reader: u64::MAX,
                chunk: 2,
            }),
            Request::Barrier(BarrierRequest::End { backup: u64::MAX }),
            Request::Shrink(crate::CacheShare(300)),
            Request::DryRun(Box::new(crate::DryRunInput {
                values: in_mode(Mode::Silent),
                commands: in_mode(Mode::Searched),
                ..Default::default()
            })),
            Request::Rehearse { watched: watched(), commands: in_mode(Mode::Probe) },
            Request::ReadValues {
                watched: watched(),
                keys: vec![(9, Bytes::from_static(b"k"))],
                value_max_bytes: 30,
                len_max_bytes: 300,
            },
        ] {
            let bytes = request.encoded();
            let mut reader = Reader::new(Bytes::from(bytes.clone()));
            assert_eq!(
                format!("{:?}", Request::decode(&mut reader).unwrap()),
                format!("{request:?}")
            );
            assert_eq!(reader.remaining(), 0);
            for len in 0..bytes.len() {
                assert!(
                    Request::decode(&mut Reader::new(Bytes::copy_from_slice(&bytes[..len])))
                        .is_err()
                );
            }
        }
    }

    #[test]
    fn responses_round_trip() {
        let text = Bytes::from_static(b"text");
        let pair = vec![(Reply::Bulk(text.clone()), Reply::Double(-0.0))];
        let replies = vec![
            Reply::OK,
            Reply::Error(text.clone()),
            Reply::BigNumber(text.clone()),
            Reply::Verbatim { kind: *b"txt", text },
            Reply::Integer(i64::MIN),
            Reply::Array(vec![Reply::Null, Reply::NullArray, Reply::Bool(true)]),
            Reply::Set(vec![Reply::Integer(1)]),
            Reply::Push(Vec::new()),
            Reply::Map(pair.clone()),
            Reply::Table(pair.clone()),
            Reply::Pairs(pair),
        ];
        let session = Response::Session {
            shown: version(),
            response: Box::new(Response::Replies(Vec::new())),
        };
        let rows = Response::Rows { rows: Bytes::from_static(b"rows"), is_last: true };
        let message = Message {
            keyspace: quorate_types::GroupId(256),
            kind: Kind::ShardChannel,
            channel: Bytes::new(),
            payload: Bytes::from_static(b"m"),
        };
        for response in [
            Response::Committed(vec![replies.clone(), Vec::new()]),
            Response::Replies(replies),
            Response::Watching(watched()),
            session,
            rows,
            Response::DryRun(DryRun {
                replies: vec![Reply::OK],
                changes: commands(),
                messages: vec![message],
            }),
            Response::Stopped {
                replies: vec![Reply::OK],
                refusal: Refusal::MissingKeys(vec![(9, "k".into())]),
            },
            Response::Refused(Refusal::MissingScript("name".into())),
            Response::Refused(Refusal::Changed),
            Response::Values(commands()),
            Response::Vote(Vote::Prepared(vec![Reply::Null])),
            Response::Vote(Vote::Locked),
            Response::Vote(Vote::Rejected(Refusal::Error(Reply::error("ERR no")))),
            Response::Decision { id: id(), decision: Decision::Undecided },
            Response::Barrier(Some(LogIndex(300))),
            Response::RowsGone,
            Response::Done,
        ] {
            let mut bytes = Vec::new();
            response.encode(&mut bytes);
            assert_eq!(Response::decode(&mut Reader::new(Bytes::from(bytes))), Ok(response));
        }
    }

    #[test]
    fn a_session_in_a_session_is_refused() {
        let mut request = Request::Commands(commands());
        for _ in 0..2 {
            request = Request::Session { seen: version(), request: Box::new(request) };
        }
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        assert!(Request::decode(&mut Reader::new(Bytes::from(bytes))).is_err());
    }

    #[test]
    fn lists_are_refused_only_if_they_are_nested_deeper_than_a_script_can() {
        let is_decoded = |depth: usize| {
            let reply = (0..depth).fold(Reply::Null, |reply, _| Reply::Array(vec![reply]));
            Response::decode(&mut Reader::new(Bytes::from(
                Response::Replies(vec![reply]).encoded(),
            )))
            .is_ok()
        };
        assert!(
            is_decoded(crate::lua::REPLY_DEPTH_MAX + 1),
            "the deepest reply of a script, in a transaction"
        );
        assert!(!is_decoded(200));
    }
}
