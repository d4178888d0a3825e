//! Converts calls to Redis commands, and their replies to results.
//!
//! **Idea:** registers, lists and counters have the same histories as in the default keyspace, with
//! queues and rankings in addition. A conditional write works as in Redis clients: `WATCH`, read,
//! and a transaction that fails if the register has changed.

mod lists;
mod pipelines;
mod scripts;

use super::command::{self, SeenList};
use super::replies::{delivered, is_crossing, standing, value};
use super::request::RedisWork;
use super::state::{ClientMemory, End, Next, Request, Why, mops, number};
use crate::scenario::{ApiCall, Keyspace};
use quorate_check::history::Value;
use quorate_redis_data::{Command, Request as RedisRequest, Response, SESSION_LOST, Watched};
use quorate_resp::Reply;
use quorate_router::RoutedResponse;
use quorate_types::Bytes;

/// The pending request of a call.
#[derive(Debug)]
pub(super) enum Step {
    Only,
    /// Watches a register.
    Watch,
    /// Reads the register.
    Compare(Vec<Watched>),
    /// Writes the register if it has not changed.
    Write,
    Lists(lists::Watching),
    /// A transaction on lists that does nothing if a command fails.
    Strict,
    /// Executes other commands first, which must have these replies.
    Pipeline(Vec<Reply>),
    /// Executes [`merges`] first.
    Merges,
}

/// In a sharded keyspace, calls that only read several keys take turns: this many ways include a
/// backup and a script.
const WAYS_TO_READ: u64 = 4;

/// A script with the reply of `MGET`.
const READ_ALL: &str = "return redis.call('MGET', unpack(KEYS))";

/// A script with the effect and the reply of `INCR`.
const INCREMENT: &str = "local value = redis.call('GET', KEYS[1]) or 0 redis.call('SET', KEYS[1], value + 1) \
                         return value + 1";

/// A script with the effect of a transfer. It returns the new balances, or nothing if there is too
/// little money.
const TRANSFER: &str = "if (redis.call('GET', KEYS[1]) or 0) + ARGV[2] < tonumber(ARGV[1]) then return false end \
                        return {redis.call('DECRBY', KEYS[1], ARGV[1]), redis.call('INCRBY', KEYS[2], ARGV[1])}";

/// Like [`TRANSFER`], but declares only the first account.
const UNDECLARED_TRANSFER: &str = "if (redis.call('GET', KEYS[1]) or 0) + ARGV[3] < tonumber(ARGV[2]) then \
                                   return false end \
                                   return {redis.call('DECRBY', KEYS[1], ARGV[2]), redis.call('INCRBY', ARGV[1], ARGV[2])}";

/// With a leader, the second counter is a rate limiter. It admits this many requests, and none
/// expires during a run.
const LIMITED: u64 = 2;
const LIMIT: i64 = 10_000;

/// Consumes `requests` requests of the rate limiter. With 0, only reads it.
fn throttle(requests: u64) -> Command {
    let burst = (LIMIT - 1).to_string();
    let requests = requests.to_string();
    parse(&["CL.THROTTLE", "limit", &burst, "1", "100000", &requests])
}

/// The value of a counter.
fn count(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(count) => *count,
        Reply::Array(limit) => match limit[..] {
            [Reply::Integer(0), _, Reply::Integer(left), ..] => LIMIT - left,
            _ => panic!("the rate limiter rejects a request: {limit:?}"),
        },
        other => panic!("{other:?} is not the value of a counter"),
    }
}

fn parse(args: &[&str]) -> Command {
    in_database(0, args)
}

fn in_database(database: u16, args: &[&str]) -> Command {
    let args = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
    Command::parse(args.collect(), database).expect("all of these are valid commands")
}

fn queue(queue: u64) -> String {
    format!("queue/{queue}")
}

/// The second queue is a stream with a consumer group.
const STREAMED: u64 = 2;
const STREAM: &str = "stream/2";
const GROUP: &str = "workers";

/// Reads the next entry of the stream. With `wait_ms`, waits for one.
fn take_entry(wait_ms: Option<u64>) -> Command {
    let wait = wait_ms.map(|ms| ["BLOCK".to_owned(), ms.to_string()]);
    let wait: Vec<&str> = wait.iter().flatten().map(String::as_str).collect();
    let start = ["XREADGROUP", "GROUP", GROUP, "one", "COUNT", "1"];
    let end = ["STREAMS", STREAM, ">"];
    parse(&[&start[..], &wait, &end].concat())
}

/// The second ranking is a leaderboard. Every writer declares it first.
const DECLARED: u64 = 2;

/// The accounts are in different shards, if the keyspace has several.
const ACCOUNTS: u64 = 4;
/// How much money an account can owe.
const CREDIT: i64 = 10;

/// The accounts have their own database, which clients flush.
const BANK: u16 = 1;

fn in_bank(args: &[&str]) -> Command {
    in_database(BANK, args)
}

fn account(account: u64) -> String {
    format!("account/{account}")
}

/// Reads all accounts, sometimes with a script.
fn balances(knows: &ClientMemory) -> Command {
    let accounts: Vec<String> = (1..=ACCOUNTS).map(account).collect();
    let count = ACCOUNTS.to_string();
    let after =
        |first| Vec::from_iter(std::iter::once(first).chain(accounts.iter().map(String::as_str)));
    if knows.is_sharded && knows.calls % WAYS_TO_READ == 2 {
        scripts::call(BANK, READ_ALL, &after(&count), knows)
    } else {
        in_bank(&after("MGET"))
    }
}

fn balance(reply: &Reply) -> i64 {
    value(reply).as_int().unwrap_or(0)
}

fn ranking(ranking: u64) -> String {
    // With a tag, all keys of a leaderboard are in one shard.
    format!("{{ranking/{ranking}}}")
}

/// The commands for a call about a ranking: for a plain sorted set or for a leaderboard. `rest`
/// follows the key.
fn ranked(of: u64, plain: &str, declared: &str, rest: &[&str], writes: bool) -> Vec<Command> {
    let key = ranking(of);
    let name = if of == DECLARED { declared } else { plain };
    let command = parse(&[&[name, &key], rest].concat());
    let declares = writes && of == DECLARED;
    let declaration = declares.then(|| parse(&["LB.CREATE", &key]));
    declaration.into_iter().chain([command]).collect()
}

fn register(key: u64) -> String {
    format!("{}{key}", command::REGISTERS)
}

/// The commands for a call to the counter that is a rate limiter.
fn limited(call: &ApiCall) -> Option<Vec<Command>> {
    match call {
        ApiCall::Increment { counter: LIMITED } => Some(vec![throttle(1)]),
        ApiCall::Count { counter: LIMITED } => Some(vec![throttle(0)]),
        ApiCall::PipelineIncrements { counter: LIMITED, times } => {
            Some((0..*times).map(|_| throttle(1)).collect())
        }
        _ => None,
    }
}

/// The commands for a call to the queue that is a stream.
fn streamed(call: &ApiCall) -> Vec<Command> {
    match call {
        ApiCall::Push { element, .. } => vec![
            parse(&["XGROUP", "CREATE", STREAM, GROUP, "0", "MKSTREAM"]),
            parse(&["XADD", STREAM, "*", "element", &element.to_string()]),
        ],
        ApiCall::AwaitPop { wait_ms, .. } => vec![take_entry(Some(*wait_ms))],
        _ => vec![take_entry(None)],
    }
}

fn send(request: RedisRequest) -> Next {
    Next::Send(Request::Redis(RedisWork::Execute(request)))
}

fn exec(watched: Vec<Watched>, commands: Vec<Command>) -> Next {
    send(RedisRequest::Transaction { watched, commands, is_strict: false })
}

/// Increments a counter `times` times. In causal keyspaces, every second counter is incremented in
/// transactions.
fn increments(counter: u64, times: u64, keyspace: Keyspace) -> RedisRequest {
    let increment = parse(&["INCR", &format!("counter/{counter}")]);
    let commands = vec![increment; times as usize];
    if keyspace == Keyspace::Causal && counter.is_multiple_of(2) {
        RedisRequest::Transaction { watched: Vec::new(), commands, is_strict: false }
    } else {
        RedisRequest::Commands(commands)
    }
}

/// A write beside a register, which renews a time to live. The replicas must converge on its key.
/// Every second key outlives the run, so it must also keep all acknowledged writes.
fn merges(key: u64, value: u64) -> Vec<Command> {
    let kind = value % 5;
    let is_lasting = key % 2 == 1;
    let key = format!("{{{}}}/{kind}", register(key));
    let number = (value % 13).to_string();
    let write = match kind {
        0 => parse(&["SADD", &key, &number]),
        1 => parse(&["HINCRBY", &key, "items", &number]),
        2 => {
            parse(&["SETBIT", &key, &number, if is_lasting || value % 2 == 1 { "1" } else { "0" }])
        }
        3 => parse(&["ZADD", &key, "GT", &number, "best"]),
        _ => parse(&["PFADD", &key, &number]),
    };
    let renewal = if is_lasting { ["EXPIRE", &key, "999999999"] } else { ["PEXPIRE", &key, "200"] };
    vec![write, parse(&renewal)]
}

/// A command for each key, if the call only reads several keys.
fn reads(call: &ApiCall) -> Option<Vec<Command>> {
    match call {
        ApiCall::Balances => {
            Some((1..=ACCOUNTS).map(|number| in_bank(&["GET", &account(number)])).collect())
        }
        ApiCall::Transact { reads, appends } if appends.is_empty() => {
            Some(lists::commands(reads, &[]))
        }
        _ => None,
    }
}

/// The first request of a call.
pub(super) fn begin(call: &ApiCall, knows: &ClientMemory) -> (Step, Next) {
    let one = |command| (Step::Only, send(RedisRequest::Commands(vec![command])));
    let filled = |value: u64| command::filled(value, knows.value_bytes);

    if let Some(commands) = limited(call).filter(|_| knows.keyspace.has_leader()) {
        return together(commands);
    }
    if let Some(reads) = reads(call).filter(|_| knows.is_sharded && knows.calls % WAYS_TO_READ == 1)
    {
        return (Step::Only, Next::Send(Request::Redis(RedisWork::ReadBackup(reads))));
    }

    match call {
        ApiCall::Get { key } | ApiCall::GetRecent { key, .. } => {
            one(parse(&["GET", &register(*key)]))
        }
        ApiCall::Put { key, value }
            if knows.is_sharded && !knows.is_cache && knows.calls.is_multiple_of(2) =>
        {
            let (mut commands, replies) = pipelines::with_replies(*value, knows);
            commands.push(parse(&["SET", &register(*key), &filled(*value)]));
            (Step::Pipeline(replies), send(RedisRequest::Commands(commands)))
        }
        ApiCall::Put { key, value }
            if !knows.keyspace.has_leader() && knows.calls.is_multiple_of(4) =>
        {
            let put = parse(&["SET", &register(*key), &filled(*value)]);
            (Step::Merges, exec(Vec::new(), [merges(*key, *value), vec![put]].concat()))
        }
        ApiCall::Put { key, value } => one(parse(&["SET", &register(*key), &filled(*value)])),
        ApiCall::PutFor { key, value, ttl_ms } => {
            one(parse(&["SET", &register(*key), &filled(*value), "PX", &ttl_ms.to_string()]))
        }
        ApiCall::CompareAndSet { key, from: 0, to } => {
            one(parse(&["SET", &register(*key), &filled(*to), "NX"]))
        }
        ApiCall::CompareAndSet { key, .. } => watch(0, register(*key)),

        ApiCall::Transfer { from, to, amount } if amount.is_multiple_of(2) => {
            one(transfer(*from, *to, *amount, knows))
        }
        ApiCall::Transfer { from, .. } => watch(BANK, account(*from)),
        ApiCall::Balances => one(balances(knows)),
        ApiCall::ClearAccounts => one(in_bank(&["FLUSHDB"])),
        ApiCall::Delete { key, end } => {
            let keys: Vec<String> = (*key..*end).map(register).collect();
            let all: Vec<&str> =
                ["DEL"].into_iter().chain(keys.iter().map(String::as_str)).collect();
            one(parse(&all))
        }

        ApiCall::Transact { reads, appends } => lists::begin(reads, appends),
        // With a leader, a script increments the other counter.
        ApiCall::Increment { counter } if counter % 2 == 1 && knows.keyspace.has_leader() => {
            one(scripts::call(0, INCREMENT, &["1", &format!("counter/{counter}")], knows))
        }
        ApiCall::Increment { counter } => one(parse(&["INCR", &format!("counter/{counter}")])),
        ApiCall::Count { counter } => one(parse(&["GET", &format!("counter/{counter}")])),
        ApiCall::PipelineIncrements { counter, times } => {
            (Step::Only, send(increments(*counter, *times, knows.keyspace)))
        }

        ApiCall::Push { queue: STREAMED, .. }
        | ApiCall::Pop { queue: STREAMED }
        | ApiCall::AwaitPop { queue: STREAMED, .. } => together(streamed(call)),
        ApiCall::Push { queue: to, element } => {
            one(parse(&["RPUSH", &queue(*to), &element.to_string()]))
        }
        ApiCall::Pop { queue: from } => one(parse(&["LPOP", &queue(*from)])),
        ApiCall::AwaitPop { queue: from, wait_ms, .. } => {
            let wait = format!("{}.{:03}", wait_ms / 1000, wait_ms % 1000);
            // An empty list before it is in the first shard. So the shard of the queue coordinates,
            // and its oracle sees the reply.
            let has_priority = knows.is_sharded && knows.calls.is_multiple_of(2);
            let first = if has_priority { &["BLPOP", "urgent/170"][..] } else { &["BLPOP"] };
            one(parse(&[first, &[&queue(*from), &wait]].concat()))
        }
        other => together(for_ranking(other)),
    }
}

/// Returns the commands of a call that reads or changes a ranking.
fn for_ranking(call: &ApiCall) -> Vec<Command> {
    match call {
        ApiCall::Score { ranking, player, score } => {
            let rest = [score.to_string(), player.to_string()];
            ranked(*ranking, "ZADD", "LB.ADD", &[&rest[0], &rest[1]], true)
        }
        ApiCall::IncrementScore { ranking, player, by } => {
            let rest = [by.to_string(), player.to_string()];
            ranked(*ranking, "ZINCRBY", "ZINCRBY", &[&rest[0], &rest[1]], true)
        }
        ApiCall::RemovePlayer { ranking, player } => {
            ranked(*ranking, "ZREM", "ZREM", &[&player.to_string()], false)
        }
        ApiCall::Rank { ranking, player } => {
            ranked(*ranking, "ZREVRANK", "LB.RANK", &[&player.to_string()], false)
        }
        ApiCall::Top { ranking: DECLARED, count } => {
            ranked(DECLARED, "", "LB.TOP", &[&count.to_string()], false)
        }
        ApiCall::Top { ranking, count } => {
            let last = (count - 1).to_string();
            ranked(*ranking, "ZREVRANGE", "", &["0", &last, "WITHSCORES"], false)
        }
        other => unreachable!("{other:?} is only for the default keyspace"),
    }
}

fn watch(database: u16, key: String) -> (Step, Next) {
    (Step::Watch, send(RedisRequest::Watch(vec![(database, key.into())])))
}

/// A script that moves money between two accounts. If the amount is at least [`CREDIT`], it does
/// not declare the second account.
fn transfer(from: u64, to: u64, amount: u64, knows: &ClientMemory) -> Command {
    let (text, count) =
        if amount.cast_signed() < CREDIT { (TRANSFER, "2") } else { (UNDECLARED_TRANSFER, "1") };
    scripts::call(
        BANK,
        text,
        &[count, &account(from), &account(to), &amount.to_string(), &CREDIT.to_string()],
        knows,
    )
}

/// The commands that move money after the client has checked the balance. Sometimes one of them is
/// a script.
fn moves(from: u64, to: u64, amount: u64, knows: &ClientMemory) -> Vec<Command> {
    let from = account(from);
    let to = account(to);
    let amount = amount.to_string();
    let credit = if knows.is_sharded && knows.calls.is_multiple_of(2) {
        scripts::call(
            BANK,
            "return redis.call('INCRBY', KEYS[1], ARGV[1])",
            &["1", &to, &amount],
            knows,
        )
    } else {
        in_bank(&["INCRBY", &to, &amount])
    };
    vec![in_bank(&["DECRBY", &from, &amount]), credit]
}

fn together(commands: Vec<Command>) -> (Step, Next) {
    (Step::Only, send(RedisRequest::Commands(commands)))
}

impl Step {
    /// Handles the response to a request of `call`.
    ///
    /// # Panics
    /// If the response does not fit the request.
    pub(super) fn on_response(
        &mut self,
        call: &ApiCall,
        response: RoutedResponse,
        knows: &mut ClientMemory,
    ) -> Next {
        knows.position = knows.position.max(response.seen);
        // A failed transaction has executed no script.
        let has_executed = matches!(&response.body, Response::Replies(replies) if replies[..] != [Reply::NullArray]);
        let scripts = std::mem::take(&mut knows.sent_scripts);
        knows.stored_scripts.extend(scripts.into_iter().filter(|_| has_executed));
        self.continue_call(call, response.body, knows)
    }

    fn continue_call(&mut self, call: &ApiCall, body: Response, knows: &ClientMemory) -> Next {
        match (&mut *self, call, body) {
            (_, _, Response::Replies(replies))
                if is_crossing(&replies) && !knows.keyspace.has_leader() =>
            {
                Next::End(End::failed(Why::Message("the keys are in several shards")))
            }
            (_, _, Response::Replies(replies)) if replies.contains(&SESSION_LOST) => {
                Next::End(End::unknown(Why::SessionLost))
            }

            (Step::Lists(watching), _, body) => watching.on_response(call, body),
            (Step::Strict, _, Response::Replies(replies)) => {
                Next::End(lists::end_strict(call, &replies))
            }

            (Step::Watch, ApiCall::CompareAndSet { key, .. }, Response::Watching(watched)) => {
                *self = Step::Compare(watched);
                let get = parse(&["GET", &register(*key)]);
                send(RedisRequest::Commands(vec![get]))
            }
            (
                Step::Compare(watched),
                ApiCall::CompareAndSet { key, from, to },
                Response::Replies(replies),
            ) => {
                if value(&replies[0]) != number(*from) {
                    return Next::End(End::mismatch("the register has another value"));
                }
                let watched = std::mem::take(watched);
                *self = Step::Write;
                let set =
                    parse(&["SET", &register(*key), &command::filled(*to, knows.value_bytes)]);
                exec(watched, vec![set])
            }

            (Step::Watch, ApiCall::Transfer { from, .. }, Response::Watching(watched)) => {
                *self = Step::Compare(watched);
                send(RedisRequest::Commands(vec![in_bank(&["GET", &account(*from)])]))
            }
            (
                Step::Compare(watched),
                ApiCall::Transfer { from, to, amount },
                Response::Replies(replies),
            ) => {
                if balance(&replies[0]) + CREDIT < amount.cast_signed() {
                    return Next::End(End::failed(Why::Message(
                        "the account has too little money",
                    )));
                }
                let watched = std::mem::take(watched);
                *self = Step::Write;
                exec(watched, moves(*from, *to, *amount, knows))
            }

            (Step::Merges, _, Response::Replies(replies)) => Next::End(end_merges(call, &replies)),
            (Step::Pipeline(expected), _, Response::Replies(replies)) => {
                let (first, last) = replies.split_at(expected.len());
                assert_eq!(first, expected, "a pipeline got wrong replies");
                Next::End(end(call, last))
            }
            (_, ApiCall::Transfer { .. }, Response::Replies(replies)) => {
                Next::End(transferred(&replies, knows))
            }
            (_, ApiCall::Balances, Response::Replies(replies)) => {
                Next::End(end_balances(&replies, knows))
            }
            (Step::Write, _, Response::Replies(replies)) => Next::End(match &replies[..] {
                // The register has changed, or a new leader does not know what was watched.
                [Reply::NullArray] => {
                    End::failed(Why::Message("the data has changed since it was read"))
                }
                [Reply::Array(all)] if all[..] == [Reply::OK] => End::done(Value::Nil),
                other => panic!("{call:?} got the response {other:?}"),
            }),
            // A cache can evict a leaderboard between the command that declares it and the next
            // one.
            (Step::Only, ApiCall::Score { .. }, Response::Replies(replies))
                if knows.is_cache && matches!(replies[..], [_, Reply::Error(_)]) =>
            {
                Next::End(End::failed(Why::Message("the leaderboard was evicted")))
            }
            (Step::Only, _, Response::Replies(replies)) => Next::End(end(call, &replies)),
            (step, _, body) => panic!("{call:?} got the response {body:?} in step {step:?}"),
        }
    }
}

fn end_merges(call: &ApiCall, replies: &[Reply]) -> End {
    match replies {
        [Reply::Array(all)] if !all.iter().any(Reply::is_error) => end(call, &all[all.len() - 1..]),
        other => panic!("writes that merge got the response {other:?}"),
    }
}

fn end_balances(replies: &[Reply], knows: &ClientMemory) -> End {
    let [Reply::Array(all)] = replies else { panic!("{replies:?} are no balances") };
    let sum: i64 = all.iter().map(balance).sum();
    assert!(sum == 0 || knows.is_cache, "money was made or lost: {all:?}");
    End::done(Value::list(all.iter().map(value)))
}

/// The result of a transfer.
fn transferred(replies: &[Reply], knows: &ClientMemory) -> End {
    match replies {
        [Reply::Array(all)] if let [Reply::Integer(left), Reply::Integer(_)] = all[..] => {
            assert!(left >= -CREDIT || knows.is_cache, "a transfer leaves {left}");
            End::done(Value::Nil)
        }
        [Reply::NullArray] => End::failed(Why::Message("the balance has changed")),
        [Reply::Null] => End::failed(Why::Message("the account has too little money")),
        other => panic!("a transfer got the response {other:?}"),
    }
}

/// The result of a call with a single request.
fn end(call: &ApiCall, replies: &[Reply]) -> End {
    match (call, replies) {
        (ApiCall::Pop { queue: STREAMED } | ApiCall::AwaitPop { queue: STREAMED, .. }, [reply]) => {
            End::done(delivered(reply).map_or(Value::Nil, |element| value(&Reply::Bulk(element))))
        }
        (ApiCall::Count { .. }, [reply @ Reply::Array(_)]) => {
            End::done(Some(count(reply)).filter(|count| *count > 0).map_or(Value::Nil, Value::Int))
        }
        (
            ApiCall::Get { .. }
            | ApiCall::GetRecent { .. }
            | ApiCall::Count { .. }
            | ApiCall::Pop { .. },
            [reply],
        ) => End::done(value(reply)),
        (
            ApiCall::Put { .. }
            | ApiCall::PutFor { .. }
            | ApiCall::CompareAndSet { .. }
            | ApiCall::ClearAccounts,
            [reply],
        ) if *reply == Reply::OK => End::done(Value::Nil),
        (ApiCall::CompareAndSet { .. }, [Reply::Null]) => {
            End::mismatch("the register has another value")
        }
        (ApiCall::Delete { .. } | ApiCall::Push { .. }, [Reply::Integer(_)]) => {
            End::done(Value::Nil)
        }
        // The consumer group may already exist.
        (ApiCall::Push { queue: STREAMED, .. }, [_, Reply::Bulk(_)]) => End::done(Value::Nil),

        (ApiCall::Increment { .. }, [reply]) => End::done(Value::Int(count(reply))),
        (ApiCall::PipelineIncrements { .. }, [Reply::Array(all)]) => end(call, all),
        (ApiCall::PipelineIncrements { times, .. }, all) => {
            let follow = all
                .iter()
                .zip(&all[1..])
                .all(|(previous, next)| count(previous) + 1 == count(next));
            assert!(follow && all.len() as u64 == *times, "a pipeline got the replies {all:?}");
            End::done(Value::Int(all.last().map_or(0, count)))
        }

        (
            ApiCall::Score { .. }
            | ApiCall::IncrementScore { .. }
            | ApiCall::RemovePlayer { .. }
            | ApiCall::Rank { .. }
            | ApiCall::Top { .. },
            [.., reply],
        ) => End::done(standing(call, &reply.clone().plain())),
        (ApiCall::AwaitPop { .. }, [Reply::NullArray]) => End::done(Value::Nil),
        (ApiCall::AwaitPop { .. }, [Reply::Array(pair)]) => End::done(value(&pair[1])),
        (ApiCall::Transact { reads, appends }, [Reply::Array(all)]) => {
            let lists = reads.iter().zip(all).map(|(list, reply)| {
                let Reply::Array(elements) = reply else { panic!("{reply:?} is not a list") };
                (
                    *list,
                    SeenList::of(
                        elements.iter().map(|element| value(element).to_string()).collect(),
                    ),
                )
            });
            End::done(mops(reads, appends, Some(&lists.collect())))
        }
        (call, replies) => panic!("{call:?} got the replies {replies:?}"),
    }
}
