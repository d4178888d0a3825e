//! Short descriptions of messages for the trace.

use quorate_consensus::raft::{Body, Message};
use quorate_leaderless as leaderless;
use quorate_node::links::Envelope;
use quorate_node::{PeerMessage, RedisMessage, WorkerMessage};
use quorate_types::codec::decode_whole;
use quorate_types::{GroupId, Term};

/// The kind and the term of a message. Messages without a term have term 0.
pub fn kind(message: &PeerMessage) -> (&'static str, Term) {
    let (term, body) = match message {
        PeerMessage::Raft(Message { term, body }) => (term, body),
        PeerMessage::Checkpoint { .. } => return ("Checkpoint", Term(0)),
        PeerMessage::Redis(RedisMessage::Requests(batch)) => return ("Requests", batch.term),
        PeerMessage::Redis(RedisMessage::Response { .. }) => return ("Response", Term(0)),
        PeerMessage::Redis(RedisMessage::Cancel { .. }) => return ("Cancel", Term(0)),
        PeerMessage::Redis(RedisMessage::ScriptRuns { .. }) => return ("ScriptRuns", Term(0)),
        PeerMessage::Redis(RedisMessage::Leads { term, .. }) => return ("Leads", *term),
        PeerMessage::Redis(RedisMessage::StaleRead { .. }) => return ("StaleRead", Term(0)),
        PeerMessage::Redis(RedisMessage::Present { .. }) => return ("Present", Term(0)),
        PeerMessage::Redis(RedisMessage::Outcomes { term, .. }) => return ("Outcomes", *term),
        PeerMessage::Probe(_) => return ("Probe", Term(0)),
        PeerMessage::Worker { message: WorkerMessage::Confirm(_), .. } => {
            return ("Confirm", Term(0));
        }
        PeerMessage::Worker { message: WorkerMessage::Confirmed(_), .. } => {
            return ("Confirmed", Term(0));
        }
        PeerMessage::Worker { .. } => return ("Heartbeat", Term(0)),
        PeerMessage::PubSub(_) => return ("PubSub", Term(0)),
        PeerMessage::Links(_) => return ("Links", Term(0)),
        PeerMessage::Introduction { .. } => return ("Introduction", Term(0)),
        PeerMessage::Envelope(_) => return ("Envelope", Term(0)),
        PeerMessage::Room { .. } => return ("Room", Term(0)),
        PeerMessage::WallClock { .. } => return ("WallClock", Term(0)),
        PeerMessage::Monitoring { .. } => return ("Monitoring", Term(0)),
        PeerMessage::Leaderless(message) => {
            let kind = match message.body {
                leaderless::Body::Updates { .. } => "Updates",
                leaderless::Body::Acknowledge(_) => "Acknowledge",
                leaderless::Body::Query { .. } => "Query",
                leaderless::Body::Fetch(_) => "Fetch",
                leaderless::Body::Rows(_) => "Rows",
                leaderless::Body::Backpressure => "Backpressure",
            };
            return (kind, Term(0));
        }
    };
    (raft_kind(body), *term)
}

pub fn raft_kind(body: &Body) -> &'static str {
    match body {
        Body::PreVote { .. } => "PreVote",
        Body::PreVoteReply { .. } => "PreVoteReply",
        Body::Vote { .. } => "Vote",
        Body::VoteReply { .. } => "VoteReply",
        Body::Append { .. } => "Append",
        Body::AppendAccepted { .. } => "AppendAccepted",
        Body::AppendRejected { .. } => "AppendRejected",
        Body::Heartbeat { .. } => "Heartbeat",
        Body::HeartbeatReply { .. } => "HeartbeatReply",
        Body::SnapshotChunk { .. } => "SnapshotChunk",
        Body::SnapshotProgress { .. } => "SnapshotProgress",
        Body::Forward { .. } => "Forward",
        Body::ForwardRejected { .. } => "ForwardRejected",
        Body::ReadIndex { .. } => "ReadIndex",
        Body::ReadIndexReply { .. } => "ReadIndexReply",
        Body::Retain { .. } => "Retain",
        Body::RepairRequest { .. } => "RepairRequest",
        Body::RepairResponse { .. } => "RepairResponse",
        Body::TimeoutNow => "TimeoutNow",
        Body::Resign { .. } => "Resign",
    }
}

/// A summary of the contents.
pub fn message(message: &PeerMessage) -> String {
    let body = match message {
        PeerMessage::Raft(Message { body, .. }) => body,
        PeerMessage::Checkpoint { index, .. } => return format!("at {index}"),
        PeerMessage::Redis(message) => return about_redis(message),
        PeerMessage::Worker { message, .. } => return about_worker(message),
        PeerMessage::Leaderless(message) => return about_replicas(message),
        PeerMessage::Probe(message) => return format!("{:?}", message.kind),
        PeerMessage::PubSub(message) => return format!("{message:?}"),
        PeerMessage::Introduction { client_urls } => return client_urls.clone(),
        PeerMessage::Links(report) => return format!("broken links: {:?}", report.broken),
        PeerMessage::Envelope(Envelope { from, to, body, .. }) => {
            let opened = decode_whole::<(u64, GroupId, PeerMessage)>(body.clone());
            let inner = opened.map_or("?", |(_, _, message)| kind(&message).0);
            return format!("{inner} from node {from} to node {to}");
        }
        PeerMessage::Room { disk, memory, .. } => {
            return format!("its room is {disk:?} on disk, and {memory:?} in memory");
        }
        PeerMessage::WallClock { unix, .. } => return format!("it is {}", unix.0),
        PeerMessage::Monitoring { body } => return format!("{} bytes for operators", body.len()),
    };
    raft_message(body)
}

pub fn raft_message(body: &Body) -> String {
    match body {
        Body::PreVote { last_index, last_term } | Body::Vote { last_index, last_term, .. } => {
            format!("with a log up to {last_index} of term {last_term}")
        }
        Body::PreVoteReply { granted: false, .. } | Body::VoteReply { granted: false, .. } => {
            "no".to_owned()
        }
        Body::PreVoteReply { gap_before: Term(0), .. }
        | Body::VoteReply { gap_before: Term(0), .. } => "yes".to_owned(),
        Body::PreVoteReply { gap_before, .. } | Body::VoteReply { gap_before, .. } => {
            format!("yes, from a log that may have a gap before term {gap_before}")
        }

        Body::Append { previous_index, previous_term, entries, commit } => {
            let entries = match (entries.first(), entries.last()) {
                (Some(first), Some(last)) => {
                    format!(
                        "{}..{} of terms {}..{}",
                        first.index, last.index, first.term, last.term
                    )
                }
                _ => "nothing".to_owned(),
            };
            format!("{entries} after {previous_index} of term {previous_term}, commit {commit}")
        }
        Body::AppendAccepted { matched } => format!("up to {matched}"),
        Body::AppendRejected { rejected, hint_index, hint_term } => {
            format!("no match at {rejected}, try {hint_index} of term {hint_term}")
        }
        Body::Heartbeat { commit, round } => format!("commit {commit}, round {round}"),
        Body::HeartbeatReply { round } => format!("round {round}"),

        Body::SnapshotChunk { meta, sequence, last, .. } => {
            format!("chunk {sequence} of {}{}", meta.index, if *last { ", the last" } else { "" })
        }
        Body::SnapshotProgress { index, next } if *next == u64::MAX => {
            format!("{index} is installed")
        }
        Body::SnapshotProgress { index, next } => format!("{index}, next chunk: {next}"),

        Body::Forward { proposals, .. } => format!("{} proposals", proposals.len()),
        Body::ForwardRejected { ids, reason, .. } => format!("{} proposals: {reason:?}", ids.len()),
        Body::RepairRequest { first, last, has_lost_state } => {
            format!(", entries {first} to {last}{}", if *has_lost_state { ", tables" } else { "" })
        }
        Body::Resign { in_a_row } => format!("{in_a_row} in a row"),
        Body::RepairResponse { .. }
        | Body::ReadIndex { .. }
        | Body::Retain { .. }
        | Body::TimeoutNow => String::new(),
        Body::ReadIndexReply { index: Some(index), .. } => format!("at {index}"),
        Body::ReadIndexReply { index: None, .. } => "not available, try again".to_owned(),
    }
}

fn about_replicas(message: &leaderless::Message) -> String {
    match &message.body {
        leaderless::Body::Updates { updates, .. } => {
            let dots: Vec<_> = updates.iter().map(|update| update.dot.to_string()).collect();
            dots.join(" ")
        }
        leaderless::Body::Acknowledge(has) => has.version.to_string(),
        leaderless::Body::Query { .. } | leaderless::Body::Backpressure => String::new(),
        leaderless::Body::Fetch(fetch) => format!("beyond {}", fetch.version),
        leaderless::Body::Rows(rows) => format!("chunk {} of {}", rows.sequence, rows.version),
    }
}

fn about_redis(message: &RedisMessage) -> String {
    match message {
        RedisMessage::Requests(batch) => {
            format!("{} requests from number {}", batch.requests.len(), batch.forward.number)
        }
        RedisMessage::Response { number, response: Ok(response) } => {
            format!("number {number} has its response at {}", response.seen)
        }
        RedisMessage::Response { number, response: Err(failure) } => {
            format!("number {number} has none: {failure:?}")
        }
        RedisMessage::StaleRead { number, max_staleness, .. } => {
            format!("number {number}, at most {max_staleness:?} stale")
        }
        RedisMessage::Cancel { number } => {
            format!("the client of number {number} has disconnected")
        }
        RedisMessage::ScriptRuns { number } => format!("the script of number {number} still runs"),
        RedisMessage::Leads { .. } | RedisMessage::Present { .. } => String::new(),
        RedisMessage::Outcomes { outcomes, .. } => {
            format!("{} responses", outcomes.responses.len())
        }
    }
}

fn about_worker(message: &WorkerMessage) -> String {
    match message {
        WorkerMessage::Keepalive => "of a stalled node".to_owned(),
        WorkerMessage::Heartbeat(heartbeat) => match &heartbeat.claims {
            Some(claims) => format!("of {} idle groups ({:?})", claims.len(), heartbeat.topic),
            None => format!("of the same idle groups ({:?})", heartbeat.topic),
        },
        WorkerMessage::Confirm(rounds) | WorkerMessage::Confirmed(rounds) => {
            let rounds = rounds.iter().map(|read| {
                format!("round {} of group {} in term {}", read.round, read.group, read.term)
            });
            rounds.collect::<Vec<_>>().join(", ")
        }
    }
}
