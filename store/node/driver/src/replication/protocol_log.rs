//! Selects the Raft messages that show an election, a catch-up or a repair, for the debug log.
//!
//! **Problem:** cores do not log, and most of their messages belong to writes and heartbeats. Even
//! the others are repeated until they have an effect.
//!
//! **Invariant:** in each [`REPEAT_INTERVAL`], an event is logged once for each group, peer and
//! term. Writes and heartbeats of a member that keeps up are never logged.

use crate::runtime::peer_directory::PeerDirectory;
use quorate_consensus::raft::{Body, Message, Role};
use quorate_types::{GroupId, LogIndex, NodeId, Term, Time};
use std::collections::BTreeMap;
use std::time::Duration;

const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

// Why a leader sends a snapshot.
const ENTRIES_GONE: &str = "the member needs entries that are compacted or damaged here";
const NO_DATA: &str = "the member has no data";
const TABLES_DAMAGED: &str = "the tables of the member are damaged";

/// Whether the log may have debug lines. This costs one load.
#[inline]
pub fn is_enabled() -> bool {
    tracing::Level::DEBUG <= tracing::level_filters::LevelFilter::current()
}

/// Why a member that was in the role `before` starts an election. `None` if its new `role` is not
/// the start of one.
pub fn election_cause(before: Option<Role>, had_leader: bool, role: Role) -> Option<&'static str> {
    match (before, role) {
        (Some(Role::Candidate), Role::PreCandidate) => Some("the last election had no winner"),
        (_, Role::PreCandidate) if had_leader => {
            Some("no message from the leader within the election timeout")
        }
        (_, Role::PreCandidate) => Some("no leader is known"),

        // The election has begun with the pre-vote.
        (Some(Role::PreCandidate), Role::Candidate) => None,
        (_, Role::Candidate) if had_leader => Some("the leader transfers its leadership"),
        (_, Role::Candidate) => Some("the group is new, or has only one voter"),
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Sent,
    Received,
}

/// A line of the log.
pub struct Line {
    event: &'static str,
    group: GroupId,
    peer: NodeId,
    term: Term,
    /// The log position that the event concerns, if there is one.
    index: Option<LogIndex>,
    cause: Option<&'static str>,
}

impl Line {
    pub fn write(&self, keyspace: Option<&str>, peer_directory: &PeerDirectory) {
        let Line { event, group, peer, term, index, cause } = self;
        let index = index.map(|index| index.0);
        let member = peer_directory.name_of(*peer);
        tracing::debug!(keyspace, group = group.0, member, %term, index, cause = *cause, "{event}");
    }
}

/// What the messages of one executor have shown so far.
#[derive(Default)]
pub struct ProtocolLog {
    logged_at: BTreeMap<(&'static str, GroupId, NodeId, Term), Time>,
    /// The groups in which this node catches up from the log. Once it has received all committed
    /// entries, this is the index that it must acknowledge.
    catching_up: BTreeMap<GroupId, Option<LogIndex>>,
    /// The number of the last chunk of each snapshot that is being installed, and its line.
    installing: BTreeMap<GroupId, (u64, Line)>,
    /// The members that have asked this node for a snapshot: in which term, and why.
    snapshot_requests: BTreeMap<(GroupId, NodeId), (Term, &'static str)>,
}

impl ProtocolLog {
    /// The line for a message to or from `peer`, if it deserves one.
    pub fn on_message(
        &mut self,
        now: Time,
        group: GroupId,
        peer: NodeId,
        direction: Direction,
        message: &Message,
    ) -> Option<Line> {
        let term = message.term;
        let line = |event, index| Line { event, group, peer, term, index, cause: None };

        match (direction, &message.body) {
            (Direction::Received, Body::Append { previous_index, entries, commit, .. }) => {
                let last = entries.last().map_or(*previous_index, |entry| entry.index);
                let target = (last >= *commit).then_some(*commit);
                if let Some(known) = self.catching_up.get_mut(&group) {
                    *known = known.or(target);
                    return None;
                }

                // A member that keeps up gets each entry before it is committed.
                if previous_index >= commit {
                    return None;
                }
                let begun = line("began to catch up from the log", Some(*previous_index));
                let begun = self.unless_repeated(now, begun)?;
                self.catching_up.insert(group, target);
                Some(begun)
            }
            (Direction::Sent, Body::AppendAccepted { matched }) => {
                if *matched < (*self.catching_up.get(&group)?)? {
                    return None;
                }
                self.catching_up.remove(&group);
                Some(line("caught up from the log", Some(*matched)))
            }
            (_, body) => {
                if let Body::SnapshotChunk { meta, sequence, last: true, .. } = body
                    && direction == Direction::Received
                {
                    let installed = line("installed a snapshot", Some(meta.index));
                    self.installing.insert(group, (*sequence, installed));
                }
                let cause = self.snapshot_cause(group, peer, direction, message);
                let (event, index) = describe(direction, body)?;
                self.unless_repeated(now, Line { cause, ..line(event, index) })
            }
        }
    }

    /// Follows the requests for snapshots. Returns the cause if `message` begins to send one.
    fn snapshot_cause(
        &mut self,
        group: GroupId,
        peer: NodeId,
        direction: Direction,
        message: &Message,
    ) -> Option<&'static str> {
        let key = (group, peer);
        let term = message.term;
        match (direction, &message.body) {
            (Direction::Received, Body::RepairRequest { has_lost_state: true, .. }) => {
                self.snapshot_requests.insert(key, (term, TABLES_DAMAGED));
            }
            (Direction::Received, Body::SnapshotProgress { index: LogIndex(0), .. }) => {
                // A member with damaged tables can send this request, too.
                let is_damaged = self.snapshot_requests.get(&key) == Some(&(term, TABLES_DAMAGED));
                let cause = if is_damaged { TABLES_DAMAGED } else { NO_DATA };
                self.snapshot_requests.insert(key, (term, cause));
            }
            (Direction::Received, Body::SnapshotProgress { .. }) => {
                self.snapshot_requests.remove(&key);
            }
            (Direction::Sent, Body::SnapshotChunk { sequence: 0, .. }) => {
                let request = self.snapshot_requests.get(&key).filter(|request| request.0 == term);
                return Some(request.map_or(ENTRIES_GONE, |request| request.1));
            }
            _ => {}
        }
        None
    }

    /// The state machine has stored a chunk. Returns a line if that was the last one.
    pub fn on_snapshot_stored(
        &mut self,
        group: GroupId,
        index: LogIndex,
        sequence: u64,
    ) -> Option<Line> {
        let (last, line) = self.installing.get(&group)?;
        if (*last, line.index) != (sequence, Some(index)) {
            return None;
        }
        self.catching_up.remove(&group);
        self.installing.remove(&group).map(|(_, line)| line)
    }

    /// Forgets old lines, and the groups for which `is_open` returns false.
    pub fn prune(&mut self, now: Time, is_open: impl Fn(&GroupId) -> bool) {
        self.logged_at.retain(|_, at| now < *at + REPEAT_INTERVAL);
        self.catching_up.retain(|group, _| is_open(group));
        self.installing.retain(|group, _| is_open(group));
        self.snapshot_requests.retain(|(group, _), _| is_open(group));
    }

    fn unless_repeated(&mut self, now: Time, line: Line) -> Option<Line> {
        let key = (line.event, line.group, line.peer, line.term);
        if self.logged_at.get(&key).is_some_and(|at| now < *at + REPEAT_INTERVAL) {
            return None;
        }
        self.logged_at.insert(key, now);
        Some(line)
    }
}

/// The event and the log position of a message. `None` if it belongs to normal operation.
fn describe(direction: Direction, body: &Body) -> Option<(&'static str, Option<LogIndex>)> {
    let (sent, received, index) = match *body {
        Body::PreVote { last_index, .. } => {
            ("asked for a pre-vote", "was asked for a pre-vote", Some(last_index))
        }
        Body::PreVoteReply { granted: true, .. } => ("granted a pre-vote", "got a pre-vote", None),
        Body::PreVoteReply { .. } => ("denied a pre-vote", "was denied a pre-vote", None),
        Body::Vote { last_index, .. } => {
            ("asked for a vote", "was asked for a vote", Some(last_index))
        }
        Body::VoteReply { granted: true, .. } => ("granted a vote", "got a vote", None),
        Body::VoteReply { .. } => ("denied a vote", "was denied a vote", None),
        Body::TimeoutNow => ("offered the leadership", "was offered the leadership", None),
        Body::Resign { .. } => (
            "resigned as leader, because its disk or its network delays entries",
            "the leader resigned, because its disk or its network delays entries",
            None,
        ),

        Body::AppendRejected { hint_index, .. } => (
            "rejected entries that do not continue the log",
            "a member rejected entries that do not continue its log",
            Some(hint_index),
        ),
        Body::SnapshotProgress { index: LogIndex(0), .. } => {
            ("asked for a snapshot", "was asked for a snapshot", None)
        }
        Body::SnapshotChunk { ref meta, sequence: 0, .. } => {
            ("began to send a snapshot", "began to receive a snapshot", Some(meta.index))
        }

        Body::RepairRequest { has_lost_state: true, .. } => (
            "asked for a snapshot to repair the tables",
            "was asked for a snapshot to repair tables",
            None,
        ),
        // The sender needs no particular entry.
        Body::RepairRequest { first: LogIndex(0), .. } => {
            ("reported a damaged log", "a member reported a damaged log", None)
        }
        Body::RepairRequest { first, .. } => (
            "asked for entries to repair the log",
            "was asked for entries to repair a log",
            Some(first),
        ),
        Body::RepairResponse { ref entries } => (
            "sent entries to repair a log",
            "got entries to repair the log",
            entries.first().map(|entry| entry.index),
        ),
        _ => return None,
    };

    Some((if direction == Direction::Sent { sent } else { received }, index))
}

#[cfg(test)]
mod tests {
    use super::Direction::{self, Received, Sent};
    use super::{ENTRIES_GONE, NO_DATA, ProtocolLog, TABLES_DAMAGED, election_cause};
    use quorate_consensus::raft::{Body, Entry, Message, Payload, Role, SnapshotMeta};
    use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Term, Time};

    const GROUP: GroupId = GroupId(256);

    /// Each step has its time in ms, a message, and the expected event or "".
    fn check(log: &mut ProtocolLog, steps: Vec<(u64, Direction, Body, &str)>) {
        for (at_ms, direction, body, expect) in steps {
            let message = Message { term: Term(1), body };
            let line =
                log.on_message(Time::from_millis(at_ms), GROUP, NodeId(2), direction, &message);
            assert_eq!(line.map_or("", |line| line.event), expect, "{message:?}");
        }
    }

    fn append(index: u64, commit: u64) -> Body {
        let entry = Entry { term: Term(1), index: LogIndex(index), payload: Payload::NoOp };
        Body::Append {
            previous_index: LogIndex(index - 1),
            previous_term: Term(1),
            entries: vec![entry],
            commit: LogIndex(commit),
        }
    }

    fn accepted(matched: u64) -> Body {
        Body::AppendAccepted { matched: LogIndex(matched) }
    }

    #[test]
    fn writes_and_heartbeats_are_not_logged() {
        let heartbeat = Body::Heartbeat { commit: LogIndex(4), round: 1 };
        let steps = vec![
            (0, Sent, append(5, 9), ""),
            (0, Received, append(5, 4), ""),
            (0, Sent, accepted(5), ""),
            (0, Received, heartbeat, ""),
        ];
        check(&mut ProtocolLog::default(), steps);
    }

    #[test]
    fn a_repeated_message_is_logged_once_a_second() {
        let request =
            || Body::RepairRequest { first: LogIndex(3), last: LogIndex(4), has_lost_state: false };
        let reply = |granted| Body::VoteReply { granted, gap_before: Term(0) };
        let steps = vec![
            (0, Sent, request(), "asked for entries to repair the log"),
            (999, Sent, request(), ""),
            (1000, Sent, request(), "asked for entries to repair the log"),
            (1000, Received, reply(false), "was denied a vote"),
            (1000, Received, reply(true), "got a vote"),
        ];
        check(&mut ProtocolLog::default(), steps);
    }

    #[test]
    fn a_catch_up_has_a_beginning_and_an_end() {
        let steps = vec![
            (0, Received, append(5, 6), "began to catch up from the log"),
            (1, Sent, accepted(5), ""),
            (2, Received, append(6, 6), ""),
            (3, Sent, accepted(6), "caught up from the log"),
            (4, Received, append(7, 7), ""),
            (5, Sent, accepted(7), ""),
        ];
        check(&mut ProtocolLog::default(), steps);
    }

    #[test]
    fn only_the_start_of_an_election_has_a_cause() {
        let cause = |before, role| election_cause(Some(before), before == Role::Follower, role);
        assert!(cause(Role::Follower, Role::PreCandidate).unwrap().contains("timeout"));
        assert!(cause(Role::Follower, Role::Candidate).unwrap().contains("transfers"));
        assert!(cause(Role::Candidate, Role::PreCandidate).unwrap().contains("no winner"));
        assert_eq!(cause(Role::PreCandidate, Role::Candidate), None);
        assert_eq!(cause(Role::Candidate, Role::Leader), None);
    }

    #[test]
    fn the_cause_of_a_snapshot_is_the_open_request() {
        let mut log = ProtocolLog::default();
        let mut cause_after = |body| {
            let received = Message { term: Term(1), body };
            assert_eq!(log.snapshot_cause(GROUP, NodeId(2), Received, &received), None);

            let meta = SnapshotMeta::default();
            let body = Body::SnapshotChunk { meta, sequence: 0, data: Bytes::new(), last: false };
            log.snapshot_cause(GROUP, NodeId(2), Sent, &Message { term: Term(1), body })
        };
        let progress = |index| Body::SnapshotProgress { index: LogIndex(index), next: 0 };
        let lost =
            Body::RepairRequest { first: LogIndex(0), last: LogIndex(0), has_lost_state: true };

        assert_eq!(cause_after(progress(0)), Some(NO_DATA));
        assert_eq!(cause_after(progress(9)), Some(ENTRIES_GONE));
        assert_eq!(cause_after(lost), Some(TABLES_DAMAGED));
        assert_eq!(cause_after(progress(0)), Some(TABLES_DAMAGED));
    }

    #[test]
    fn a_snapshot_is_installed_with_its_last_chunk() {
        let meta = SnapshotMeta { index: LogIndex(9), ..SnapshotMeta::default() };
        let chunk = |sequence, last| Body::SnapshotChunk {
            meta: meta.clone(),
            sequence,
            data: Bytes::new(),
            last,
        };
        let mut log = ProtocolLog::default();
        let steps = vec![
            (0, Received, chunk(0, false), "began to receive a snapshot"),
            (1, Received, chunk(1, true), ""),
        ];
        check(&mut log, steps);

        let stored =
            |sequence| log.on_snapshot_stored(GROUP, meta.index, sequence).map(|line| line.event);
        assert_eq!([0, 1, 1].map(stored), [None, Some("installed a snapshot"), None]);
    }
}
