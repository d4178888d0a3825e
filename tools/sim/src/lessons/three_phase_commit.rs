//! Three-phase commit, with one coordinator and three participants.
//!
//! **Problem:** two-phase commit blocks while its coordinator is down. **Idea:** nobody commits
//! before all running nodes are *precommitted*, which means that they know that all have voted yes.
//! So the participants can decide alone.
//! **Assumption:** a node that does not respond in time has crashed. A partition breaks it.
//!
//! Sources: Skeen, "Nonblocking Commit Protocols" (1981); Bernstein, Hadzilacos, Goodman,
//! "Concurrency Control and Recovery in Database Systems" (1987), §7.5. Deviations: each round
//! lasts for its whole timeout, staggered timeouts replace the election of a new coordinator, and a
//! crashed node does not return.

use super::timeline::{Run, Timeline};
use quorate_types::Rng;

const NAMES: [&str; 4] = ["coordinator", "A", "B", "C"];
const COORDINATOR: usize = 0;
const PARTICIPANTS: [usize; 3] = [1, 2, 3];
const DELAY_MAX_MS: u64 = 10;
/// Longer than any round trip.
const ROUND_MS: u64 = 25;
/// Participant n takes over after n times this silence. So the others hear from it before they take
/// over themselves.
const TAKEOVER_MS: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Initial,
    VotedYes,
    Precommitted,
    Committed,
    Aborted,
}

#[derive(Clone, Copy)]
enum Request {
    Vote,
    Precommit,
    Commit,
    Abort,
    /// Starts the termination protocol.
    Report,
}

enum Event {
    Request { from: usize, to: usize, request: Request },
    Response { from: usize, to: usize, phase: Phase },
    RoundEnds { node: usize, request: Request },
    Timeout { node: usize },
    Partition,
}

#[derive(Default)]
struct Node {
    phase: Phase,
    votes_no: bool,
    has_crashed: bool,
    takeover_at_ms: u64,
    /// The responses to the round that this node coordinates.
    responses: Vec<Phase>,
    is_cut_off: bool,
}

impl Node {
    fn has_decided(&self) -> bool {
        matches!(self.phase, Phase::Committed | Phase::Aborted)
    }
}

struct World {
    timeline: Timeline<Event>,
    rng: Rng,
    nodes: [Node; 4],
    /// The first coordinator crashes when it has sent this many more requests.
    requests_until_crash: u64,
}

/// The coordinator crashes between any two of its nine requests.
pub fn with_crash(seed: u64) -> Run {
    let mut world = World::new(seed);
    world.requests_until_crash = world.rng.between(1, 8);
    world.run()
}

/// No node crashes, but some participants are cut off at a random moment.
pub fn with_partition(seed: u64) -> Run {
    let mut world = World::new(seed);
    world.timeline.schedule(world.rng.below(2 * ROUND_MS), Event::Partition);
    world.run()
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let nodes = std::array::from_fn(|node| Node {
            votes_no: node != COORDINATOR && rng.chance(1, 20),
            ..Node::default()
        });
        World { timeline: Timeline::new(), rng, nodes, requests_until_crash: u64::MAX }
    }

    fn run(mut self) -> Run {
        PARTICIPANTS.into_iter().for_each(|node| self.restart_timeout(node));
        self.begin_round(COORDINATOR, Request::Vote);
        while let Some(event) = self.timeline.advance() {
            match event {
                Event::Request { from, to, .. } | Event::Response { from, to, .. }
                    if self.nodes[from].is_cut_off != self.nodes[to].is_cut_off => {}
                Event::Request { from, to, request } => self.on_request(from, to, request),
                Event::Response { to, phase, .. } => self.nodes[to].responses.push(phase),
                Event::RoundEnds { node, request } => self.on_round_end(node, request),
                Event::Timeout { node } => self.on_timeout(node),
                Event::Partition => self.partition(),
            }
        }
        self.timeline.finish(check(&self.nodes))
    }

    /// A participant that has taken over also sends the request to itself.
    fn begin_round(&mut self, from: usize, request: Request) {
        let (what, decision) = match request {
            Request::Vote => ("requests the votes", None),
            Request::Precommit => ("sends precommit", None),
            Request::Commit => ("decides to commit", Some(Phase::Committed)),
            Request::Abort => ("decides to abort", Some(Phase::Aborted)),
            Request::Report => {
                ("times out, takes over, and requests the state of each participant", None)
            }
        };
        self.timeline.note(NAMES[from], what);
        self.nodes[from].phase = decision.unwrap_or(self.nodes[from].phase);
        self.nodes[from].responses.clear();
        for to in PARTICIPANTS {
            if from == COORDINATOR {
                if self.requests_until_crash == 0 {
                    self.nodes[from].has_crashed = true;
                    return self.timeline.note(
                        NAMES[from],
                        &format!("crashes before it sends this to {}", NAMES[to]),
                    );
                }
                self.requests_until_crash -= 1;
            }
            self.send(Event::Request { from, to, request });
        }
        self.timeline.schedule(ROUND_MS, Event::RoundEnds { node: from, request });
    }

    fn on_round_end(&mut self, node: usize, request: Request) {
        let responses = &self.nodes[node].responses;
        let next = match request {
            Request::Vote if *responses == [Phase::VotedYes; PARTICIPANTS.len()] => {
                Request::Precommit
            }
            // The assumption: a participant that has not confirmed has crashed, so it cannot abort.
            Request::Precommit => Request::Commit,
            Request::Report if responses.contains(&Phase::Committed) => Request::Commit,
            Request::Report if responses.contains(&Phase::Aborted) => Request::Abort,
            Request::Report if responses.contains(&Phase::Precommitted) => Request::Precommit,
            // The assumption again: if no node that responds is precommitted, then no node has
            // committed.
            Request::Vote | Request::Report => Request::Abort,
            Request::Commit | Request::Abort => return,
        };
        self.begin_round(node, next);
    }

    fn on_request(&mut self, from: usize, to: usize, request: Request) {
        let node = &mut self.nodes[to];
        let change = match (request, node.phase) {
            _ if node.has_decided() => None,
            (Request::Vote, Phase::Initial) if node.votes_no => {
                Some((Phase::Aborted, "votes no, and aborts"))
            }
            (Request::Vote, Phase::Initial) => Some((Phase::VotedYes, "votes yes")),
            (Request::Precommit, Phase::VotedYes) => Some((Phase::Precommitted, "is precommitted")),
            (Request::Commit, _) => Some((Phase::Committed, "commits")),
            (Request::Abort, _) => Some((Phase::Aborted, "aborts")),
            (Request::Vote | Request::Precommit | Request::Report, _) => None,
        };
        if let Some((phase, what)) = change {
            node.phase = phase;
            self.timeline.note(NAMES[to], what);
        }
        self.send(Event::Response { from: to, to: from, phase: self.nodes[to].phase });
        self.restart_timeout(to);
    }

    fn restart_timeout(&mut self, node: usize) {
        let timeout_ms = TAKEOVER_MS * node as u64;
        self.nodes[node].takeover_at_ms = self.timeline.now_ms() + timeout_ms;
        self.timeline.schedule(timeout_ms, Event::Timeout { node });
    }

    fn on_timeout(&mut self, node: usize) {
        if self.nodes[node].takeover_at_ms == self.timeline.now_ms()
            && !self.nodes[node].has_decided()
        {
            self.begin_round(node, Request::Report);
        }
    }

    fn send(&mut self, message: Event) {
        self.timeline.schedule(self.rng.between(1, DELAY_MAX_MS), message);
    }

    fn partition(&mut self) {
        let cut_off = &PARTICIPANTS[self.rng.below(PARTICIPANTS.len() as u64) as usize..];
        cut_off.iter().for_each(|node| self.nodes[*node].is_cut_off = true);
        let names: Vec<&str> = cut_off.iter().map(|node| NAMES[*node]).collect();
        self.timeline.note("network", &format!("cuts off {} from the others", names.join(", ")));
    }
}

/// Checks agreement, validity and termination. The decision of a crashed node counts, too.
fn check(nodes: &[Node; 4]) -> Option<String> {
    let find = |is_it: fn(&Node) -> bool| nodes.iter().position(is_it).map(|node| NAMES[node]);
    if let Some(committed) = find(|node| node.phase == Phase::Committed)
        && let Some(aborted) = find(|node| node.phase == Phase::Aborted || node.votes_no)
    {
        return Some(format!("{committed} has committed, but {aborted} has aborted"));
    }
    find(|node| !node.has_crashed && !node.has_decided()).map(|name| format!("{name} is blocked"))
}

#[cfg(test)]
mod tests {
    use super::{Node, check, with_crash, with_partition};

    #[test]
    fn the_participants_agree_without_their_coordinator() {
        let runs: Vec<_> = (0..2_000).map(with_crash).collect();
        assert_eq!(runs.iter().position(|run| run.violation.is_some()), None);
        for decision in ["A            decides to commit", "A            decides to abort"] {
            assert!(
                runs.iter().flat_map(|run| &run.lines).any(|line| line.ends_with(decision)),
                "{decision}"
            );
        }
    }

    #[test]
    fn the_sides_of_a_partition_can_disagree_but_never_block() {
        let violations: Vec<_> =
            (0..2_000).filter_map(|seed| with_partition(seed).violation).collect();
        assert!((100..1_000).contains(&violations.len()), "{}", violations.len());
        assert!(violations.iter().all(|what| what.ends_with("has aborted")));
    }

    #[test]
    fn the_checker_finds_a_blocked_node() {
        assert_eq!(check(&<[Node; 4]>::default()).as_deref(), Some("coordinator is blocked"));
    }
}
