//! Runs a router against scripted responses, and checks what it sends in each round.

use crate::{
    BackupFailure, BackupStep, CallId, Effect, Input, Retry, RoutedResponse, Router, Routing,
    Session, ShardCall, ShardMap, Warning,
};
use quorate_redis_data::{
    Command, Dataset, DryRun, Refusal, Request, Response, ShardRequest, ShardResponse, Step,
    UnixMs, Watched,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, LogIndex, RequestFailure, ShardSet, Time};
use std::sync::Arc;
use std::time::Duration;

/// The keys `b`, `bar`, `foo` and `a` are in the [quarters](quarter) 0, 1, 2 and 3.
pub(crate) const SHARDED: ShardMap =
    ShardMap { numbers: ShardSet([1; 4]), is_sharded: true, have_leaders: true };
const LEADERLESS: ShardMap = ShardMap { have_leaders: false, ..SHARDED };
const UNSHARDED: ShardMap = ShardMap { numbers: ShardSet::ONE, is_sharded: false, ..SHARDED };
const TIMEOUT: Duration = Duration::from_secs(5);

type Outcome = Result<ShardResponse, RequestFailure>;

pub(crate) fn commands(lines: &str) -> Vec<Command> {
    let parse =
        |line: &str| line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    lines.split("; ").map(|line| Command::parse(parse(line), 0).unwrap()).collect()
}

fn words(commands: &[Command]) -> String {
    let line = |command: &Command| {
        command
            .arguments()
            .iter()
            .map(|word| String::from_utf8_lossy(word))
            .collect::<Vec<_>>()
            .join(" ")
    };
    commands.iter().map(line).collect::<Vec<_>>().join("; ")
}

/// Each shard of these tests begins at a quarter of the buckets.
fn quarter(shard: usize) -> usize {
    shard / 64
}

/// A request in a few words.
fn describe(call: &ShardCall) -> String {
    let what = match &call.body {
        ShardRequest::Commands(commands) => words(commands),
        ShardRequest::Transaction { commands, .. } => format!("multi {}", words(commands)),
        ShardRequest::DryRun(input) => format!("DryRun {}", words(&input.commands)),
        ShardRequest::Coordinate(transaction) => {
            let steps = transaction
                .steps
                .iter()
                .map(|(shard, step)| format!("{}: {}", quarter(*shard), words(&step.commands)));
            format!("commit [{}]", steps.collect::<Vec<_>>().join(", "))
        }
        ShardRequest::Barrier(step) => format!("{step:?}").split(' ').take(1).collect(),
        other => format!("{other:?}").split([' ', '(']).take(1).collect(),
    };
    format!("{} {what}", quarter(call.shard))
}

fn text(text: &str) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()))
}

fn texts(all: &[&str]) -> Reply {
    Reply::Array(all.iter().copied().map(text).collect())
}

#[expect(clippy::unnecessary_wraps, reason = "it is an outcome")]
fn replies<const N: usize>(replies: [Reply; N]) -> Outcome {
    Ok(ShardResponse::Replies(replies.into()))
}

#[expect(clippy::unnecessary_wraps, reason = "it is an outcome")]
fn refused(refusal: Refusal) -> Outcome {
    Ok(ShardResponse::Refused(refusal))
}

fn version(key: &'static str) -> Watched {
    Watched {
        epoch: 1,
        database: 0,
        key: key.into(),
        version: Dataset::new(1).version(0, b"", UnixMs(0)),
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is an outcome")]
fn watching(key: &'static str) -> Outcome {
    Ok(ShardResponse::Watching(vec![version(key)]))
}

struct Test {
    router: Router,
    routing: Arc<Routing>,
    now: Time,
    sent: Vec<ShardCall>,
    /// The other effects.
    effects: Vec<Effect>,
}

impl Test {
    fn with(shards: ShardMap, session: Session, input: Input) -> Test {
        let routing = Arc::new(Routing::new(shards, TIMEOUT, 1, None));
        let mut test = Test {
            router: Router::new(routing.clone(), session),
            routing,
            now: Time(1),
            sent: Vec::new(),
            effects: Vec::new(),
        };
        test.step(input);
        test
    }

    fn pipeline(shards: ShardMap, lines: &str) -> Test {
        Test::with(shards, Session::default(), Input::Execute(Request::Commands(commands(lines))))
    }

    fn multi(shards: ShardMap, watched: Vec<Watched>, lines: &str) -> Test {
        let request = Request::Transaction { watched, commands: commands(lines), is_strict: false };
        Test::with(shards, Session::default(), Input::Execute(request))
    }

    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.router.step(self.now, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Send(call) => self.sent.push(call),
                other => self.effects.push(other),
            }
        }
    }

    /// Checks the requests since the last round, and responds to each that has an outcome.
    #[track_caller]
    fn round<const N: usize>(&mut self, expect: &[&str], outcomes: [Outcome; N]) -> &mut Test {
        let sent = std::mem::take(&mut self.sent);
        assert_eq!(sent.iter().map(describe).collect::<Vec<_>>(), expect);
        for (call, outcome) in sent[sent.len() - N..].iter().map(|call| call.id).zip(outcomes) {
            self.step(match outcome {
                Ok(body) => Input::Response { call, body, seen: LogIndex(7) },
                Err(failure) => Input::Failed { call, failure },
            });
        }
        self
    }

    fn wait(&mut self) -> &mut Test {
        self.now = self.router.next_deadline().unwrap();
        self.step(Input::Tick);
        self
    }

    #[track_caller]
    fn response(&mut self) -> Result<RoutedResponse, RequestFailure> {
        let Some(Effect::Respond(response)) = self.effects.pop() else {
            panic!("it has sent {:?}", self.sent)
        };
        assert!(self.router.is_idle());
        response
    }

    #[track_caller]
    fn ends_with<const N: usize>(&mut self, expect: [Reply; N]) {
        assert_eq!(
            self.response().map(|response| response.body),
            Ok(Response::Replies(expect.into()))
        );
    }

    #[track_caller]
    fn ends_with_error(&mut self, start: &str) {
        let body = self.response().unwrap().body;
        let is_expected = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with(start.as_bytes()));
        assert!(
            matches!(&body, Response::Replies(replies) if is_expected(&replies[0])),
            "{body:?}"
        );
    }
}

#[test]
fn without_shards_a_request_is_passed_on_with_the_position_of_its_session() {
    let seen = LogIndex(3);
    let max_staleness = Some(TIMEOUT);
    let session = Session { seen, max_staleness, ..Session::default() };
    let execute = || Input::Execute(Request::Commands(commands("mget foo bar; dbsize")));
    let mut test = Test::with(UNSHARDED, session, execute());
    assert_eq!((test.sent[0].seen, test.sent[0].max_staleness), (seen, max_staleness));
    assert_eq!(
        test.round(&["0 mget foo bar; dbsize"], [replies([Reply::OK])]).response().unwrap().seen,
        LogIndex(7)
    );
}

#[test]
fn stale_reads_of_shards_see_what_their_connection_has_seen() {
    let max = Some(Duration::from_millis(500));
    let run = |session: &Session, lines| {
        Test::with(SHARDED, session.clone(), Input::Execute(Request::Commands(commands(lines))))
    };
    let required = |test: &Test| {
        test.sent.iter().map(|call| (call.seen.0, call.max_staleness)).collect::<Vec<_>>()
    };
    let mut test =
        run(&Session { seen: LogIndex(3), max_staleness: max, ..Session::default() }, "set foo 1");
    assert_eq!(required(&test), [(0, None)]);
    test.round(&["2 set foo 1"], [replies([Reply::OK])]);
    let mut test = run(test.router.session(), "mget foo bar; mset foo 2 bar 2; get bar");
    assert_eq!(required(&test), [(0, max), (7, max)]);
    test.round(&["1 mget bar", "2 mget foo"], [replies([texts(&["b"])]), replies([texts(&["f"])])])
        .round(
            &["2 commit [1: mset bar 2, 2: mset foo 2]"],
            [Ok(ShardResponse::Committed(vec![vec![Reply::OK]; 2]))],
        );
    assert_eq!(required(&test), [(0, None)], "the position of the transaction is unknown");
    test.round(&["1 get bar"], [replies([text("2")])]).ends_with([
        texts(&["f", "b"]),
        Reply::OK,
        text("2"),
    ]);
    assert_eq!(required(&run(test.router.session(), "mget foo bar")), [(7, max), (0, None)]);
}

#[test]
fn now_and_then_a_stale_read_refreshes_all_shards_without_waiting() {
    let get = || Input::Execute(Request::Commands(commands("get foo")));
    let mut test =
        Test::with(SHARDED, Session { max_staleness: Some(TIMEOUT), ..Session::default() }, get());
    let all = ["0 ", "1 ", "2 ", "3 ", "2 get foo"];
    for expect in [&all[..], &all[4..], &all[..]] {
        test.round(expect, [replies([Reply::Null])]).ends_with([Reply::Null]);
        test.now = test.now + TIMEOUT / 8;
        test.step(get());
    }
}

#[test]
fn a_shard_that_does_not_respond_leaves_doubt_only_about_writes() {
    assert_eq!(
        Test::pipeline(SHARDED, "set foo 1").wait().response(),
        Err(RequestFailure::TimedOut)
    );
    assert_eq!(
        Test::pipeline(SHARDED, "get foo").wait().response(),
        Err(RequestFailure::NotApplied)
    );
    assert_eq!(
        Test::pipeline(SHARDED, "eval x 1 foo").router.next_deadline(),
        None,
        "it may take long"
    );
}

#[test]
fn commands_are_split_and_their_replies_merged() {
    let number = Reply::Integer;
    Test::pipeline(LEADERLESS, "del foo bar {bar}2; mget foo bar {bar}2; mset foo 1 bar 2")
        .round(
            &["1 del bar {bar}2; mget bar {bar}2; mset bar 2", "2 del foo; mget foo; mset foo 1"],
            [
                replies([number(2), texts(&["b", "h"]), Reply::OK]),
                replies([number(1), texts(&["f"]), Reply::OK]),
            ],
        )
        .ends_with([number(3), texts(&["f", "b", "h"]), Reply::OK]);
    let check = |line: &str, all: [Reply; 4], expect| {
        let sent = [0, 1, 2, 3].map(|shard| format!("{shard} {line}"));
        let sent: Vec<&str> = sent.iter().map(String::as_str).collect();
        Test::pipeline(SHARDED, line)
            .round(&sent, all.map(|reply| replies([reply])))
            .ends_with([expect]);
    };
    let error = || Reply::error("ERR no");
    let flags = |flags: [bool; 2]| Reply::Array(flags.map(Reply::flag).into());
    check("dbsize", [1, 2, 3, 4].map(number), number(10));
    check("dbsize", [number(1), error(), number(1), number(1)], error());
    check(
        "keys *",
        [texts(&["a"]), texts(&[]), texts(&["b", "c"]), texts(&[])],
        texts(&["a", "b", "c"]),
    );
    check("randomkey", [Reply::Null, text("a"), Reply::Null, Reply::Null], text("a"));
    check("script kill", [error(), error(), Reply::OK, error()], Reply::OK);
    let none = [false; 2];
    check("script exists x y", [none, [false, true], none, none].map(flags), flags([false, true]));
}

#[test]
fn a_scan_fills_its_page_from_the_next_shards() {
    let page = |cursor: &str, keys: &[&str]| Reply::Array(vec![text(cursor), texts(keys)]);
    let scan = |only_shards, line| {
        let session = Session { only_shards, ..Session::default() };
        Test::with(SHARDED, session, Input::Execute(Request::Commands(commands(line))))
    };
    let last_two = |first, second| [replies([first]), replies([second])];
    // These cursors are 128 << 32, 7 more, and 192 << 32.
    let both = ["2 scan 549755813888", "3 scan 549755813888"];
    scan(None, "scan 549755813888")
        .round(&both, last_two(page("0", &["a"]), page("0", &["b"])))
        .ends_with([page("0", &["a", "b"])]);
    scan(None, "scan 549755813888")
        .round(&both, last_two(page("549755813895", &["a"]), page("0", &["b"])))
        .ends_with([page("549755813895", &["a"])]);
    scan(None, "scan 549755813895")
        .round(&["2 scan 549755813895"], [replies([page("0", &["c"])])])
        .ends_with([page("824633720832", &["c"])]);
    scan(Some(vec![64, 192]), "scan 0 count 1")
        .round(
            &["1 scan 0 count 1", "3 scan 0 count 1"],
            last_two(page("0", &["a"]), page("0", &["b"])),
        )
        .ends_with([page("824633720832", &["a"])]);
    scan(Some(Vec::new()), "scan 0; dbsize").ends_with([page("0", &[]), Reply::Integer(0)]);
    scan(None, "scan x").ends_with_error("ERR invalid cursor");
}

#[test]
fn some_requests_cannot_use_several_shards() {
    Test::pipeline(LEADERLESS, "sunion foo bar").ends_with_error("CROSSSLOT");
    Test::pipeline(LEADERLESS, "sort foo by a_*").ends_with_error("CROSSSLOT");
    Test::multi(LEADERLESS, Vec::new(), "incr foo; incr bar").ends_with_error("CROSSSLOT");
    Test::multi(LEADERLESS, Vec::new(), "incr foo; dbsize")
        .ends_with_error("ERR 'DBSIZE' concerns all shards");
    Test::multi(SHARDED, Vec::new(), "rename foo bar; flushdb")
        .ends_with_error("ERR 'FLUSHDB' concerns all shards");
    Test::multi(UNSHARDED, Vec::new(), "lb.create a shards 2")
        .ends_with_error("ERR a leaderboard with SHARDS");
}

#[test]
fn a_write_that_some_shards_have_done_has_an_unknown_outcome() {
    let done = || replies([Reply::Integer(1)]);
    let refusal = RequestFailure::TooFewReplicas;
    let failure = |outcomes| {
        Test::pipeline(LEADERLESS, "del foo bar")
            .round(&["1 del bar", "2 del foo"], outcomes)
            .response()
    };
    assert_eq!(failure([done(), Err(refusal)]), Err(RequestFailure::TimedOut));
    assert_eq!(failure([Err(refusal), Err(refusal)]), Err(refusal));
    assert_eq!(
        failure([Err(RequestFailure::TimedOut), Err(refusal)]),
        Err(RequestFailure::TimedOut)
    );
}

#[test]
fn the_failure_of_a_shard_does_not_hide_that_a_session_has_lost_writes() {
    let outcomes =
        [Err(RequestFailure::TooFewReplicas), replies([quorate_redis_data::SESSION_LOST])];
    Test::pipeline(LEADERLESS, "del foo bar")
        .round(&["1 del bar", "2 del foo"], outcomes)
        .ends_with_error("SESSIONLOST");
}

#[test]
fn a_cross_shard_command_runs_between_its_neighbors_and_not_after_a_failure() {
    let begin = || Test::pipeline(SHARDED, "set foo 1; set bar 1; mset foo 2 bar 2; get foo");
    let first = ["1 set bar 1", "2 set foo 1"];
    let ok = || replies([Reply::OK]);
    begin()
        .round(&first, [ok(), ok()])
        .round(
            &["2 commit [1: mset bar 2, 2: mset foo 2]"],
            [Ok(ShardResponse::Committed(vec![vec![Reply::OK]; 2]))],
        )
        .round(&["2 get foo"], [replies([text("2")])])
        .ends_with([Reply::OK, Reply::OK, Reply::OK, text("2")]);
    let failures =
        begin().round(&first, [Err(RequestFailure::TimedOut), ok()]).response().unwrap().failures;
    assert_eq!(
        failures,
        [
            (1, RequestFailure::TimedOut),
            (2, RequestFailure::NotApplied),
            (3, RequestFailure::NotApplied)
        ]
    );
}

#[test]
fn msetex_without_a_condition_is_split_with_its_options() {
    Test::pipeline(SHARDED, "msetex 3 foo 1 bar 2 {bar}2 3 ex 5")
        .round(
            &["2 commit [1: msetex 2 bar 2 {bar}2 3 ex 5, 2: msetex 1 foo 1 ex 5]"],
            [Ok(ShardResponse::Committed(vec![vec![Reply::Integer(1)]; 2]))],
        )
        .ends_with([Reply::Integer(1)]);
    // It has too few arguments, so any shard can refuse it.
    assert_eq!(crate::plan::alone(SHARDED, &commands("msetex 3 foo 1 bar 2")[0]), None);
    for line in ["msetex 2 foo 1 bar 2 NX", "msetex 2 foo 1 bar 2 px 5 xx"] {
        assert_eq!(
            crate::plan::alone(SHARDED, &commands(line)[0]),
            Some(crate::plan::Plan::Optimistic),
            "{line}"
        );
    }
}

/// The reply for a leaderboard with this many shards.
fn redirect(shards: i64) -> Reply {
    Reply::Push(vec![Reply::Integer(shards), Reply::Bool(false)])
}

#[test]
fn a_leaderboard_is_dropped_in_its_shards_before_the_next_command() {
    let spread = redirect(1);
    let one = || replies([Reply::Integer(1)]);
    let mut test = Test::pipeline(UNSHARDED, "lb.drop a; exists a");
    test.round(&["0 lb.drop a"], [replies([spread])]);
    let shard = describe(&test.sent[0]);
    assert!(shard.starts_with("0 lb.drop a@"), "{shard}");
    test.round(&[&shard], [one()]).round(&["0 del a"], [one()]).round(&["0 exists a"], []);
}

#[test]
fn a_new_leaderboard_ends_its_batch_only_if_it_has_shards() {
    let check = |shards, lines, expect| _ = Test::pipeline(shards, lines).round(&[expect], []);
    check(UNSHARDED, "lb.create a; lb.add a x 1", "0 lb.create a; lb.add a x 1");
    check(UNSHARDED, "lb.create a shards 2; exists a", "0 lb.create a shards 2");
    check(SHARDED, "lb.create {a}; exists {a}", "3 lb.create {a}; exists {a}");
    check(SHARDED, "lb.create a; exists a", "3 lb.create a");
}

#[test]
fn postponed_commands_are_sent_again() {
    Test::pipeline(SHARDED, "lrange foo 0 -1; lrange foo 1 -1; get bar")
        .round(
            &["1 get bar", "2 lrange foo 0 -1; lrange foo 1 -1"],
            [replies([Reply::Null]), replies([text("0")])],
        )
        .round(&["2 lrange foo 1 -1"], [replies([text("1")])])
        .ends_with([text("0"), text("1"), Reply::Null]);
}

#[test]
fn functions_change_in_all_shards_at_once() {
    let versions = || [0; 4].map(|_| Ok(ShardResponse::Watching(Vec::new())));
    let probe = ["0 Watch", "1 Watch", "2 Watch", "3 Watch"];
    let all =
        "3 commit [0: function flush, 1: function flush, 2: function flush, 3: function flush]";
    Test::pipeline(SHARDED, "function flush")
        .round(&probe, versions())
        .round(&[all], [Ok(ShardResponse::Committed(vec![vec![Reply::OK]; 4]))])
        .ends_with([Reply::OK]);
    let mut one_is_down = versions();
    one_is_down[2] = Err(RequestFailure::TimedOut);
    let response =
        Test::multi(SHARDED, Vec::new(), "incr foo; dbsize").round(&probe, one_is_down).response();
    assert_eq!(response, Err(RequestFailure::NotApplied));
}

#[test]
fn reads_lock_their_keys_after_two_changes() {
    let mut test = Test::pipeline(SHARDED, "mget foo bar");
    for _ in 0..2 {
        test.round(&["1 Watch", "2 Watch"], [watching("bar"), watching("foo")]);
        test.round(
            &["1 multi mget bar", "2 multi mget foo"],
            [replies([Reply::Array(vec![texts(&["b"])])]), refused(Refusal::Changed)],
        );
    }
    let committed = ShardResponse::Committed(vec![vec![texts(&["b"])], vec![texts(&["f"])]]);
    test.round(&["2 commit [1: mget bar, 2: mget foo]"], [Ok(committed)])
        .ends_with([texts(&["f", "b"])]);
}

#[test]
fn a_script_is_found_in_another_shard_although_a_third_one_is_down() {
    let missing = || refused(Refusal::MissingScript("x".into()));
    let search = [0, 1, 2, 3].map(|shard| format!("{shard} SCRIPT SHOW x"));
    let absent = || replies([Reply::error("NOSCRIPT")]);
    let search: Vec<&str> = search.iter().map(String::as_str).collect();
    let begin = || {
        let mut test = Test::multi(SHARDED, Vec::new(), "decr foo; evalsha x 1 foo");
        test.round(&["2 multi decr foo; evalsha x 1 foo"], [missing()]);
        test
    };
    begin()
        .round(&search, [absent(), replies([text("code")])])
        .round(&["2 multi decr foo; eval code 1 foo"], []);
    begin()
        .round(&search, [0; 4].map(|_| absent()))
        .round(&["2 multi decr foo; evalsha x 1 foo"], []);
    let down = [absent(), absent(), absent(), Err(RequestFailure::TimedOut)];
    assert_eq!(begin().round(&search, down).response(), Err(RequestFailure::NotApplied));
}

/// Responds to the steps of `rename foo bar` up to its write, after the keys were watched.
fn dry_run(test: &mut Test) -> &mut Test {
    let result = DryRun {
        replies: vec![Reply::OK],
        changes: commands("del foo; del bar"),
        messages: Vec::new(),
    };
    test.round(
        &["1 ReadValues", "2 ReadValues"],
        [0; 2].map(|_| Ok(ShardResponse::Values(Vec::new()))),
    )
    .round(&["2 DryRun rename foo bar"], [Ok(ShardResponse::DryRun(result))])
}

#[test]
fn after_a_conflict_the_keys_are_locked_in_the_order_of_their_shards() {
    let write = "2 commit [1: del bar, 2: del foo]";
    let begin = || {
        let mut test = Test::pipeline(SHARDED, "rename foo bar");
        test.round(&["1 Watch", "2 Watch"], [watching("bar"), watching("foo")]);
        dry_run(&mut test).round(&[write], [refused(Refusal::Changed)]);
        test.round(&["1 Lock"], [watching("bar")]).round(&["2 Lock"], [watching("foo")]);
        test
    };
    let committed = || Ok(ShardResponse::Committed(vec![vec![Reply::OK]; 2]));
    dry_run(&mut begin())
        .round(&[write], [committed()])
        .round(&["2 Unlock", "1 Unlock"], [])
        .ends_with([Reply::OK]);
    let unknown = dry_run(&mut begin())
        .round(&[write], [Err(RequestFailure::TimedOut)])
        .round(&["2 Unlock", "1 Unlock"], [])
        .response();
    assert_eq!(unknown, Err(RequestFailure::TimedOut));
    let mut late = begin();
    late.now = late.now + TIMEOUT;
    assert_eq!(
        dry_run(&mut late).round(&[write], [refused(Refusal::Changed)]).response(),
        Err(RequestFailure::NotApplied)
    );
    let mut gone = begin();
    gone.step(Input::Disconnect);
    gone.round(&["1 ReadValues", "2 ReadValues", "2 Unlock", "1 Unlock"], []);
    assert!(gone.router.is_idle() && gone.effects.is_empty());
}

#[test]
fn the_request_of_a_client_that_has_left_is_canceled() {
    let mut test = Test::pipeline(SHARDED, "incr foo");
    test.step(Input::Disconnect);
    assert!(matches!(test.effects.pop(), Some(Effect::Cancel(CallId(0)))));
    assert!(test.router.is_idle());
}

#[test]
fn an_element_moves_without_its_collection() {
    let none = Reply::Integer(0);
    let one = Reply::Integer(1);
    let wrong = Reply::error("WRONGTYPE");
    let read = |line, reads: [&str; 2], of_bar: &[&Reply], of_foo: &[&Reply]| {
        let mut test = Test::pipeline(SHARDED, line);
        let outcomes = [of_bar, of_foo]
            .map(|all| replies([Reply::Array(all.iter().copied().cloned().collect())]));
        test.round(&["1 Watch", "2 Watch"], [watching("bar"), watching("foo")])
            .round(&reads, outcomes);
        test
    };
    let committed = |bar: &[&Reply], foo: &Reply| {
        Ok(ShardResponse::Committed(vec![
            bar.iter().copied().cloned().collect(),
            vec![foo.clone()],
        ]))
    };
    let line = "lmove foo bar left RIGHT";
    let reads = ["1 multi LLEN bar", "2 multi LINDEX foo 0"];
    read(line, reads, &[&none], &[&text("x")])
        .round(&["2 commit [1: RPUSH bar x, 2: LPOP foo]"], [committed(&[&one], &text("x"))])
        .ends_with([text("x")]);
    read(line, reads, &[&wrong], &[&text("x")]).ends_with_error("WRONGTYPE");
    read(line, reads, &[&wrong], &[&Reply::Null]).ends_with([Reply::Null]);
    let line = "smove foo bar x";
    let reads = ["1 multi SCARD bar", "2 multi SCARD foo; SISMEMBER foo x"];
    read(line, reads, &[&one], &[&one, &one])
        .round(&["2 commit [1: SADD bar x, 2: SREM foo x]"], [committed(&[&none], &one)])
        .ends_with([one.clone()]);
    read(line, reads, &[&one], &[&one, &none]).ends_with([none.clone()]);
    read(line, reads, &[&wrong], &[&one, &none]).ends_with_error("WRONGTYPE");
    read(
        "lmpop 2 bar foo left count 2",
        ["1 multi EXISTS bar", "2 multi EXISTS foo"],
        &[&none],
        &[&one],
    )
    .round(&["2 commit [1: , 2: lmpop 1 foo left count 2]"], [committed(&[], &text("popped"))])
    .ends_with([text("popped")]);
}

#[test]
fn a_key_that_the_client_watches_ends_the_attempts() {
    let old = Watched { epoch: 0, ..version("b") };
    Test::multi(SHARDED, vec![old], "rename foo bar")
        .round(
            &["0 Watch", "1 Watch", "2 Watch"],
            [watching("b"), watching("bar"), watching("foo")],
        )
        .ends_with([Reply::NullArray]);
}

#[test]
fn a_script_without_declared_keys_moves_to_their_shard_once() {
    let stopped = |key: &'static str| {
        Ok(ShardResponse::Stopped {
            replies: Vec::new(),
            refusal: Refusal::MissingKeys(vec![(0, key.into())]),
        })
    };
    let mut test = Test::pipeline(SHARDED, "eval x 0; get foo");
    test.round(&["0 eval x 0"], [stopped("foo")])
        .round(&["2 eval x 0"], [stopped("bar")])
        .round(&["1 Watch"], []);
    assert!(matches!(test.effects[..], [Effect::Warn(Warning::UndeclaredKeys)]));
}

#[test]
fn entries_of_several_streams_are_put_back_into_their_shards() {
    let command = commands("xreadgroup group g c block 0 streams bar foo > >").remove(0);
    let reply = Reply::Table(
        ["bar", "foo"].map(|key| (text(key), Reply::Array(vec![texts(&["1-1"])]))).to_vec(),
    );
    let mut test = Test::with(
        SHARDED,
        Session::default(),
        Input::Execute(Request::Requeue { command, reply }),
    );
    test.round(&["2 Requeue"], [replies([Reply::Integer(1)])])
        .round(&["1 Requeue"], [replies([Reply::Integer(1)])]);
    assert!(test.router.is_idle());
}

#[test]
fn an_element_is_put_back_if_its_client_has_disconnected() {
    let mut test = Test::pipeline(SHARDED, "blpop foo 0");
    let element = || replies([texts(&["foo", "x"])]);
    test.step(Input::Disconnect);
    assert!(matches!(test.effects.pop(), Some(Effect::Cancel(CallId(0)))));
    test.round(&["2 blpop foo 0"], [element()]);
    test.round(&["2 Requeue"], [element()])
        .wait()
        .round(&["2 Requeue"], [Err(RequestFailure::NoLeader)])
        .wait();
    test.round(&["2 Requeue"], [replies([Reply::Integer(1)])]);
    assert!(test.router.is_idle() && test.effects.is_empty());
    let mut test = Test::pipeline(SHARDED, "blpop foo 0");
    test.step(Input::Unblock);
    test.round(&["2 blpop foo 0"], [Err(RequestFailure::NotApplied)]).ends_with([Reply::NullArray]);
}

#[test]
fn a_pop_of_several_shards_reports_empty_keys_only_if_it_has_seen_them() {
    let timed_out = |of_foo: Outcome| {
        let mut test = Test::pipeline(SHARDED, "blpop bar foo 1");
        test.round(&["1 Watch", "2 Watch"], [watching("bar"), of_foo]);

        for probe in std::mem::take(&mut test.sent) {
            test.now = probe.deadline;
            test.step(Input::Failed { call: probe.id, failure: RequestFailure::NotApplied });
        }
        test.response().map(|response| response.body)
    };

    assert_eq!(timed_out(watching("foo")), Ok(Response::Replies(vec![Reply::NullArray])));
    assert_eq!(timed_out(Err(RequestFailure::NotApplied)), Err(RequestFailure::NotApplied));
}

#[test]
fn a_backup_counts_only_if_all_shards_confirm_their_barriers() {
    let mut test = Test::with(
        ShardMap { numbers: ShardSet([1, 1, 0, 0]), ..SHARDED },
        Session::default(),
        Input::Backup { skipped: [].into() },
    );
    let barrier = |index: Option<u64>| Ok(ShardResponse::Barrier(index.map(LogIndex)));
    let pause = |test: &mut Test, last| {
        test.round(&["0 multi ", "1 multi "], [replies([]), replies([])])
            .round(&["0 Begin", "1 Begin"], [Ok(ShardResponse::Done), Ok(ShardResponse::Done)])
            .round(&["0 Resume", "1 Resume"], [barrier(Some(7)), barrier(last)]);
    };
    test.round(&["0 multi ", "1 multi "], [replies([]), replies([])])
        .round(&["0 Begin", "1 Begin"], [barrier(None), Ok(ShardResponse::Done)])
        .round(&["1 Resume"], [barrier(Some(7))])
        .round(&["1 End", "0 End"], [])
        .wait();
    pause(&mut test, None);
    test.round(&["1 End", "0 End"], []).wait();
    pause(&mut test, Some(7));
    test.round(&["1 Read"], [Ok(ShardResponse::Rows { rows: "rows".into(), is_last: true })])
        .round(&["1 End"], []);
    let rows = BackupStep::Rows { shard: 64, rows: "rows".into(), is_first: true, is_last: true };
    assert!(matches!(test.effects.pop(), Some(Effect::Backup(Ok(step))) if step == rows));
    test.step(Input::Continue);
    (1..5).for_each(|_| _ = test.round(&["0 Read"], [Ok(ShardResponse::RowsGone)]).wait());
    test.round(&["0 Read"], [Ok(ShardResponse::RowsGone)]).round(&["0 End"], []);
    assert!(matches!(test.effects[..], [Effect::Backup(Err(BackupFailure::RowsGone))]));
}

/// The quarters 0 and 2 are shards.
const HALVES: ShardMap = ShardMap { numbers: ShardSet([1, 0, 1, 0]), ..SHARDED };

/// Quarter 3 was split off.
fn moved(lines: &str) -> Outcome {
    refused(Refusal::Moved {
        range_end: 192,
        returned: Box::new(Step { watched: Vec::new(), commands: commands(lines) }),
    })
}

#[test]
fn commands_that_a_split_refuses_are_routed_again_within_the_old_range() {
    let upper = "incr foo; dbsize; mset foo 1 a 1; incr a";
    let number = Reply::Integer;
    let mut test = Test::pipeline(HALVES, upper);
    test.routing.declare(HALVES, SHARDED.numbers);
    test.round(&["0 dbsize", &format!("2 {upper}")], [replies([number(10)]), moved(upper)])
        .round(
            &["2 incr foo; dbsize", "3 dbsize"],
            [replies([number(7), number(20)]), replies([number(30)])],
        )
        .round(
            &["3 commit [2: mset foo 1, 3: mset a 1]"],
            [Ok(ShardResponse::Committed(vec![vec![Reply::OK]; 2]))],
        )
        .round(&["3 incr a"], [replies([number(2)])])
        .ends_with([number(7), number(60), Reply::OK, number(2)]);
}

#[test]
fn a_request_waits_until_its_node_has_opened_the_new_shard() {
    let mut test = Test::pipeline(HALVES, "blpop a 60");
    let deadline = test.sent[0].deadline;
    test.round(&["2 blpop a 60"], [moved("blpop a 60")])
        .wait()
        .routing
        .declare(HALVES, SHARDED.numbers);
    test.round(&["2 blpop a 60"], [moved("blpop a 60")]);
    assert_eq!((test.sent[0].shard, test.sent[0].deadline), (192, deadline));
    let mut test = Test::pipeline(HALVES, "incr a");
    test.round(&["2 incr a"], [moved("incr a")]).wait();
    test.now = test.now + TIMEOUT;
    assert_eq!(
        test.round(&["2 incr a"], [moved("incr a")]).response(),
        Err(RequestFailure::NotApplied)
    );
}

fn strict(shards: ShardMap, lines: &str) -> Test {
    let request =
        Request::Transaction { watched: Vec::new(), commands: commands(lines), is_strict: true };
    Test::with(shards, Session::default(), Input::Execute(request))
}

#[test]
fn a_strict_transaction_aborts_after_an_error_even_in_one_shard() {
    for shards in [UNSHARDED, SHARDED] {
        let mut test = strict(shards, "incr b; set b 1");
        assert!(
            matches!(&test.sent[0].body, ShardRequest::Coordinate(sent) if sent.aborts_on_error)
        );
        let error = refused(Refusal::Error(Reply::error("ERR no")));
        test.round(&["0 commit [0: incr b; set b 1]"], [error]).ends_with_error("ERR no");
    }
    strict(LEADERLESS, "incr b").ends_with_error("NOSTRICT EXEC.STRICT needs");
    strict(SHARDED, "eval x 1 b").ends_with_error("NOSTRICT EXEC.STRICT takes");
    strict(SHARDED, "incr b; flushall").ends_with_error("NOSTRICT EXEC.STRICT takes");
}

#[test]
fn a_strict_transaction_writes_to_the_shards_of_a_leaderboard() {
    let scores = |scores: &[f64]| Reply::Array(scores.iter().copied().map(Reply::Double).collect());
    let mut test = strict(UNSHARDED, "lb.add a 1 x 2 y 3 z; set b 1");
    test.round(&["0 lb.info a"], [replies([redirect(2)])]);
    let committed = vec![vec![scores(&[2.0, 3.0]), scores(&[1.0]), Reply::OK]];
    test.round(
        &["0 commit [0: lb.add a@{14} 2 y 3 z; lb.add a@{171} 1 x; set b 1]"],
        [Ok(ShardResponse::Committed(committed))],
    )
    .ends_with([Reply::Array(vec![scores(&[1.0, 2.0, 3.0]), Reply::OK])]);
}

#[test]
fn a_strict_transaction_that_has_committed_can_lose_a_long_reply() {
    let dropped = Reply::error("ERR the reply is too long");
    let mut test = strict(UNSHARDED, "lb.add a 1 x 2 y 3 z; set b 1");
    test.round(&["0 lb.info a"], [replies([redirect(2)])]);
    let committed = vec![vec![dropped.clone(), dropped.clone(), Reply::OK]];
    test.round(
        &["0 commit [0: lb.add a@{14} 2 y 3 z; lb.add a@{171} 1 x; set b 1]"],
        [Ok(ShardResponse::Committed(committed))],
    )
    .ends_with([Reply::Array(vec![dropped, Reply::OK])]);
}

/// Passes the response of a router that a fence has interrupted to a new [`Retry`], and checks what
/// that sends.
#[track_caller]
fn retry_after(test: &mut Test, lines: &str, expect: &str) -> Retry {
    let mut retry = Retry::new(Request::Commands(commands(lines)));
    assert_eq!(retry.on_outcome(test.response()), None);
    assert_eq!(words(retry.request().commands()), expect);
    retry
}

fn response_with(reply: Reply) -> RoutedResponse {
    RoutedResponse::new(Response::Replies(vec![reply]))
}

#[test]
fn only_the_keys_that_a_fence_has_refused_are_written_again() {
    let one = || replies([Reply::Integer(1)]);
    let mut first = Test::pipeline(LEADERLESS, "del a b foo");
    let fenced = || Err(RequestFailure::Fenced);
    first.round(&["0 del b", "2 del foo", "3 del a"], [one(), fenced(), fenced()]);
    let mut retry = retry_after(&mut first, "del a b foo", "del a foo");
    let mut second = Test::pipeline(LEADERLESS, "del a foo");
    second.round(&["2 del foo", "3 del a"], [fenced(), one()]);
    assert_eq!(retry.on_outcome(second.response()), None);
    assert_eq!(words(retry.request().commands()), "del foo");
    let outcome = retry.on_outcome(Ok(response_with(Reply::Integer(1))));
    assert_eq!(outcome, Some(Ok(response_with(Reply::Integer(3)))));
}

#[test]
fn a_write_whose_remainder_fails_has_an_unknown_outcome() {
    let mut test = Test::pipeline(LEADERLESS, "mset a 1 b 2");
    test.round(&["0 mset b 2", "3 mset a 1"], [replies([Reply::OK]), Err(RequestFailure::Fenced)]);
    let mut retry = retry_after(&mut test, "mset a 1 b 2", "mset a 1");
    assert_eq!(
        retry.end_with(RequestFailure::Fenced).unwrap().failures,
        [(0, RequestFailure::TimedOut)]
    );
}

#[test]
fn only_the_players_that_a_fence_has_refused_are_added_again() {
    let scores = |scores: &[f64]| Reply::Array(scores.iter().copied().map(Reply::Double).collect());
    let line = "lb.add a once id 2 y 1 x 3 z";
    let mut test = Test::pipeline(ShardMap { numbers: ShardSet([u64::MAX; 4]), ..SHARDED }, line);
    test.round(&[&format!("3 {line}")], [replies([redirect(2)])]);
    test.round(
        &["0 lb.add a@{14} once id 2 y 3 z", "0 lb.add a@{171} once id 1 x"],
        [Err(RequestFailure::Fenced), replies([scores(&[1.0])])],
    );
    let mut retry = retry_after(&mut test, line, "lb.add a once id 2 y 3 z");
    let outcome = retry.on_outcome(Ok(response_with(scores(&[2.0, 3.0]))));
    assert_eq!(outcome, Some(Ok(response_with(scores(&[2.0, 1.0, 3.0])))));
}

#[test]
fn a_blocked_read_continues_after_the_same_entry_beyond_a_fence() {
    let line = "xread block 0 streams foo $";
    let resolved = "xread block 0 streams foo 5-1";
    let last = Reply::Array(vec![texts(&["5-1"])]);
    let mut test = Test::pipeline(UNSHARDED, line);
    test.round(&["0 multi XREVRANGE foo + - COUNT 1"], [replies([Reply::Array(vec![last])])]);
    test.round(&[&format!("0 {resolved}")], [Err(RequestFailure::Fenced)]);

    let mut retry = retry_after(&mut test, line, resolved);
    assert_eq!(retry.on_outcome(Err(RequestFailure::Fenced)), None);
    let entries = || response_with(texts(&["entries"]));
    assert_eq!(retry.on_outcome(Ok(entries())).unwrap().unwrap().body, entries().body);
}
