//! Redis data on three nodes. Each one responds, whichever is the leader.

use super::{configs, leader_position};
use quorate_driver::{Keyspace, NodeConfig, RedisOptions, RequestFailure, Running, start};
use quorate_node::declaration::{Declarations, REDIS_KEYSPACE};
use quorate_redis_data::{Command, Refusal, Request, Response, script_name};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::path::Path;
use std::time::Duration;

fn redis(node: &Running) -> Keyspace {
    crate::served(node, REDIS_KEYSPACE)
}

fn command(line: &str) -> Command {
    let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
    Command::parse(args.collect(), 0).expect("a command")
}

pub async fn send_request(node: &Running, lines: &[&str]) -> Result<Vec<Reply>, RequestFailure> {
    let commands = lines.iter().map(|line| command(line)).collect();
    match redis(node)
        .execute_redis(Request::Commands(commands), RedisOptions::default())
        .await?
        .body
    {
        Response::Replies(replies) => Ok(replies),
        _ => unreachable!("nothing was watched"),
    }
}

async fn number(node: &Running, line: &str) -> Result<i64, RequestFailure> {
    let replies = send_request(node, &[line]).await?;
    match &replies[..] {
        [Reply::Integer(number)] => Ok(*number),
        [Reply::Bulk(text)] => {
            Ok(std::str::from_utf8(text).expect("digits").parse().expect("a number"))
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_loses_and_repeats_no_increment() {
    count_while_leaders_go(&Declarations::default().with_redis().expect("there is room")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_failover_loses_and_repeats_no_increment_with_durability_in_memory() {
    let text = "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\ndurability = \"memory\"";
    count_while_leaders_go(&Declarations::parse(text).expect("a declaration")).await;
}

const SHARDED: &str =
    "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\nshards = 4";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_failover_loses_and_repeats_no_increment_with_several_leaders() {
    count_while_leaders_go(&Declarations::parse(SHARDED).expect("a declaration")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_leads_some_shards_and_serves_all_keys() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    let leads = |node: &Running| {
        redis(node).shards().filter(|shard| shard.status().borrow().is_leader()).count()
    };
    let spread = async {
        while nodes.iter().any(|node| leads(node) == 0) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), spread).await.expect("the leaders move");
    for (position, node) in nodes.iter().enumerate() {
        let lines: Vec<String> = (0..20).map(|key| format!("SET {position}:{key} {key}")).collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        assert!(send_request(node, &lines).await.unwrap().iter().all(|reply| *reply == Reply::OK));
    }
    for node in &nodes {
        assert_eq!(number(node, "DBSIZE").await, Ok(64));
        let refused = send_request(node, &["BLPOP 0:1 0:2 1"]).await.unwrap();
        assert!(
            matches!(&refused[..], [Reply::Error(text)] if text.starts_with(b"WRONGTYPE")),
            "{refused:?}"
        );
        let (popped, _) = tokio::join!(
            send_request(node, &["BLPOP {1}a {1}b 0"]),
            send_request(&nodes[0], &["RPUSH {1}b x"])
        );
        let pair = ["{1}b", "x"].map(|text| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes())));
        assert_eq!(popped.unwrap(), [Reply::Array(pair.to_vec())]);
    }
}

/// Waits until a command with keys in several shards succeeds.
async fn until_done(node: &Running, line: &str) {
    let done = async {
        while send_request(node, &[line]).await != Ok(vec![Reply::OK]) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), done).await.expect("it works in the end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn transfers_between_shards_keep_the_sum_while_leaders_go() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    for config in &mut configs {
        config.declarations = Declarations::parse(SHARDED).expect("a declaration");
    }
    let mut nodes: Vec<Option<Running>> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    until_done(nodes[0].as_ref().expect("it runs"), "MSET a 0 b 0 c 0 d 0").await;
    let mut done = 0;
    let mut reads = 0;
    for n in 0..90 {
        if n % 30 == 10 {
            drop(nodes[n / 30].take());
        }
        let running: Vec<&Running> = nodes.iter().flatten().collect();
        let names = ["a", "b", "c", "d"];
        let moves = [
            format!("DECRBY {} 5", names[n % 4]),
            format!("INCRBY {} 5", names[(n + 1 + n / 4 % 3) % 4]),
        ];
        let transfer = |node| {
            let commands = moves.iter().map(|line| command(line)).collect();
            let request = Request::Transaction { watched: Vec::new(), commands, is_strict: false };
            async move { redis(node).execute_redis(request, RedisOptions::default()).await }
        };
        // Both want the same keys.
        let (one, other, read) = tokio::join!(
            transfer(running[0]),
            transfer(running[1]),
            send_request(running[n % 2], &["MGET a b c d"])
        );
        done += usize::from(one.is_ok()) + usize::from(other.is_ok());
        if let Ok([Reply::Array(balances)]) = read.as_deref() {
            let balance = |reply: &Reply| match reply {
                Reply::Bulk(text) => {
                    std::str::from_utf8(text).expect("digits").parse::<i64>().expect("a number")
                }
                other => panic!("{other:?}"),
            };
            assert_eq!(balances.iter().map(balance).sum::<i64>(), 0, "{balances:?}");
            reads += 1;
        }
        if n % 30 == 29 {
            nodes[n / 30] = Some(start(&configs[n / 30]).expect("starts again"));
        }
    }
    assert!(done > 90, "most transfers succeed: {done} of 180");
    assert!(reads > 45, "most reads succeed: {reads} of 90");
}

/// The keys `a`, `b`, `c` and `d` are in four shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_use_keys_in_several_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    let set = ["MSET a 1 b 2 c 3 d 4"];
    for node in &nodes {
        until_done(node, set[0]).await;
        let text = |text: &str| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()));
        let all = Reply::Array(vec![text("1"), Reply::Null, text("4")]);
        let lines = ["INCR x", "MGET a x2 d", "EXISTS a b x", "DEL a b x", "MGET a", set[0]];
        let expect = [Reply::Integer(1), all, Reply::Integer(3), Reply::Integer(3)];
        let expect = expect.into_iter().chain([Reply::Array(vec![Reply::Null]), Reply::OK]);
        assert_eq!(send_request(node, &lines).await, Ok(expect.collect()));
        let (transaction, reply) = after_watch(node, &["a", "b"], &["INCR a", "INCR d"]).await;
        assert_eq!(reply, Reply::Array([2, 5].map(Reply::Integer).to_vec()));
        assert_eq!(execute(node, transaction).await, Response::Replies(vec![Reply::NullArray]));
    }
}

/// The keys `a`, `b`, `c` and `d` are in four shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_and_other_commands_use_values_of_several_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    let text = |text: &str| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()));
    let lines = [
        "RENAME a b",
        "RPUSH c x y",
        "LMOVE c d LEFT RIGHT",
        "EXPIREAT b 4000000000",
        "COPY b a",
        "EXPIRETIME a",
        "EVAL redis.call('INCRBY',KEYS[1],redis.call('LLEN',KEYS[2]))return(redis.call('DEL',KEYS[3])) 3 b d c",
        "MGET a b c",
        "EVAL return(redis.call('DBSIZE')) 2 a b",
        "RENAME c a",
    ];
    let mut expect =
        vec![Reply::OK, Reply::Integer(2), text("x"), Reply::Integer(1), Reply::Integer(1)];
    expect.extend([Reply::Integer(4_000_000_000), Reply::Integer(1)]);
    expect.push(Reply::Array(vec![text("1"), text("2"), Reply::Null]));
    for node in &nodes {
        until_done(node, "MSET a 1 b 2 c 3 d 4").await;
        assert_eq!(send_request(node, &["DEL c d"]).await, Ok(vec![Reply::Integer(2)]));
        let mut replies = send_request(node, &lines).await.expect("all have a reply");
        let refused = replies.split_off(expect.len());
        assert_eq!(replies, expect);
        assert!(refused.iter().all(Reply::is_error), "{refused:?}");
        let commands =
            ["RENAME a c", "RENAME nothing a", "INCR c", "LRANGE d 0 -1"].map(command).to_vec();
        let transaction = Request::Transaction { watched: Vec::new(), commands, is_strict: false };
        let response = redis(node).execute_redis(transaction, RedisOptions::default()).await;
        let Ok(Response::Replies(replies)) = response.map(|response| response.body) else {
            panic!("it works")
        };
        let [Reply::Array(replies)] = &replies[..] else { panic!("{replies:?}") };
        assert!(replies[1].is_error(), "{replies:?}");
        assert_eq!([&replies[0], &replies[2]], [&Reply::OK, &Reply::Integer(2)]);
        assert_eq!(replies[3], Reply::Array(vec![text("x")]));
    }
    let random = "EVAL return(redis.call('INCR','r'..math.random(1e9))) 1 a";
    assert_eq!(send_request(&nodes[0], &[random; 4]).await, Ok(vec![Reply::Integer(1); 4]));
    // Every script is executed once, although all of them change the same keys.
    let add = "EVAL redis.call('INCR',KEYS[2])return(redis.call('INCR',KEYS[1])) 2 one two";
    let mut done = 0;
    for _ in 0..20 {
        let lines = [add];
        let (one, other) =
            tokio::join!(send_request(&nodes[0], &lines), send_request(&nodes[1], &lines));
        done += [one, other].iter().flatten().filter(|replies| !replies[0].is_error()).count();
    }
    let counts = send_request(&nodes[2], &["MGET one two"]).await.expect("read");
    assert_eq!(counts, [Reply::Array(vec![text(&done.to_string()), text(&done.to_string())])]);
    assert!(done > 20, "most scripts succeed: {done} of 40");
}

/// The keys `a` and `b` are in two shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cross_shard_command_does_not_starve_beside_busy_writers() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    assert!(send_request(&nodes[0], &["DEL a b", "RPUSH a x"]).await.is_ok());
    let produce = async |node| loop {
        let _ = send_request(node, &["LPUSH a x", "LTRIM a 0 9"]).await;
    };
    let consume = async {
        let mut outcomes = Vec::new();
        for _ in 0..20 {
            outcomes.push(send_request(&nodes[0], &["RPOPLPUSH a b"]).await);
        }
        outcomes
    };
    let outcomes = tokio::select! {
        outcomes = consume => outcomes,
        ((), ()) = async { tokio::join!(produce(&nodes[1]), produce(&nodes[2])) } => unreachable!("they never end"),
    };
    // Only an election can make a request fail.
    let moved = outcomes.iter().flatten().filter(|replies| !replies[0].is_error()).count();
    assert!(moved >= 18 && moved == outcomes.iter().flatten().count(), "{outcomes:?}");
}

/// The keys `a`, `b`, `c` and `d` are in four shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_and_functions_belong_to_all_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    let number = Reply::Integer;
    let script = "return(redis.call('INCR',KEYS[1]))";
    let name = script_name(script.as_bytes());
    let unknown = script_name(b"unknown");
    let multi = async |lines: &[&str]| {
        let request = Request::Transaction {
            is_strict: false,
            watched: Vec::new(),
            commands: lines.iter().copied().map(command).collect(),
        };
        let body = execute(&nodes[1], request).await;
        let Response::Replies(mut replies) = body else { panic!("{body:?}") };
        replies.remove(0)
    };
    let by_name = |key| format!("EVALSHA {name} 1 {key}");
    // The first call is a dry run in another shard.
    assert_eq!(
        multi(&["DECR b", &format!("EVAL {script} 1 a")]).await,
        Reply::Array(vec![number(1), number(2)])
    );
    assert_eq!(multi(&["DECR c", &by_name("c")]).await, Reply::Array(vec![number(2), number(3)]));
    let lines = [
        &by_name("d")[..],
        &format!("SCRIPT EXISTS {name} {unknown}"),
        &format!("EVALSHA {unknown} 1 a"),
        "GET a",
    ];
    let no_script = Refusal::MissingScript(Bytes::new()).reply();
    let expect = vec![
        number(5),
        Reply::Array(vec![number(1), number(0)]),
        no_script.clone(),
        Reply::text("2"),
    ];
    assert_eq!(send_request(&nodes[2], &lines).await, Ok(expect));
    assert_eq!(
        send_request(&nodes[0], &["SCRIPT FLUSH", &by_name("c")]).await,
        Ok(vec![Reply::OK, no_script])
    );
    let library = "#!lua name=l\nredis.register_function('f', function(keys) return redis.call('INCR', keys[1]) end)";
    let load = Command::parse(["FUNCTION", "LOAD", library].map(Bytes::from).to_vec(), 0)
        .expect("a command");
    let commands = vec![load.clone(), load, command("FCALL f 1 a"), command("FCALL f 1 b")];
    let response =
        redis(&nodes[0]).execute_redis(Request::Commands(commands), RedisOptions::default()).await;
    let expect = vec![
        Reply::text("l"),
        Reply::error("ERR Library 'l' already exists"),
        number(3),
        number(2),
    ];
    assert_eq!(response.map(|response| response.body), Ok(Response::Replies(expect)));
    let all = multi(&["DBSIZE", "FLUSHDB", "SET c 1", "DBSIZE", "FUNCTION DELETE l"]).await;
    assert_eq!(all, Reply::Array(vec![number(4), Reply::OK, Reply::OK, number(1), Reply::OK]));
    let expect = vec![Reply::error("ERR Function not found"), number(1), Reply::text("1")];
    assert_eq!(
        send_request(&nodes[0], &["FCALL f 1 c", "COPY c d DB 1", "GET c"]).await,
        Ok(expect)
    );
}

async fn execute(node: &Running, request: Request) -> Response {
    redis(node).execute_redis(request, RedisOptions::default()).await.expect("a response").body
}

/// Watches keys and executes a transaction. Returns it with its reply. A watch ends with its
/// leader, so this begins again if a shard was handed over meanwhile.
async fn after_watch(node: &Running, keys: &[&'static str], lines: &[&str]) -> (Request, Reply) {
    let watch = async || {
        let response =
            execute(node, Request::Watch(keys.iter().map(|key| (0, Bytes::from(*key))).collect()))
                .await;
        let Response::Watching(watched) = response else { panic!("{response:?}") };
        watched
    };
    loop {
        let watched = watch().await;
        let commands = lines.iter().copied().map(command).collect();
        let transaction =
            Request::Transaction { watched: watched.clone(), commands, is_strict: false };
        let Response::Replies(mut replies) = execute(node, transaction.clone()).await else {
            panic!("no replies")
        };
        let has_same_leaders =
            watch().await.iter().zip(&watched).all(|(now, before)| now.epoch == before.epoch);
        if replies != [Reply::NullArray] || has_same_leaders {
            return (transaction, replies.remove(0));
        }
    }
}

/// Three nodes whose keyspace has four shards. Returns when a cross-shard transaction succeeds.
async fn start_sharded(dir: &Path) -> Vec<Running> {
    let declarations = Declarations::parse(SHARDED).expect("a declaration");
    let declared = |config| NodeConfig { declarations: declarations.clone(), ..config };
    let nodes: Vec<Running> = configs(dir, 3)
        .into_iter()
        .map(|config| start(&declared(config)).expect("starts"))
        .collect();
    for node in &nodes {
        until_done(node, "MSET a 1 b 2 c 3 d 4").await;
    }
    nodes
}

/// The keys `a`, `b`, `c` and `d` are in four shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_use_keys_of_other_shards_without_declaring_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    let number = Reply::Integer;
    let text = Reply::text;
    let add =
        "EVAL redis.call('INCR',KEYS[1])redis.pcall('INCR','b')return(redis.call('INCR','c')) 1 a";
    for node in &nodes {
        until_done(node, "MSET a 1 b 2 c 3 d 4").await;
        let replies = send_request(node, &["INCR a", add, "GET a", add, "INCR a"]).await;
        assert_eq!(replies, Ok(vec![number(2), number(4), text("3"), number(5), number(5)]));
        let (_, reply) = after_watch(node, &["a"], &["INCR a", add, "GET a"]).await;
        assert_eq!(reply, Reply::Array(vec![number(6), number(6), text("7")]));
        let all = send_request(node, &["EVAL return(redis.call('MGET','a','b','c','d')) 0"]).await;
        assert_eq!(all, Ok(vec![Reply::Array(["7", "5", "6", "4"].map(text).to_vec())]));
    }
    let drain = "EVAL while(redis.pcall('RPOP','b'))do\tend\treturn(1) 1 a";
    assert_eq!(send_request(&nodes[0], &["DEL b", drain]).await, Ok(vec![number(1), number(1)]));
    let many = "EVAL for\ti=1,1000\tdo\tredis.call('INCR',i)end\treturn(1) 1 a";
    assert_eq!(send_request(&nodes[0], &[many]).await, Ok(vec![number(1)]));
    assert_eq!(
        send_request(&nodes[0], &["GET 1", "GET 1000"]).await,
        Ok(vec![text("1"), text("1")])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_flush_deletes_the_keys_of_all_shards_at_one_moment() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    let mut complete = 0;
    for flush in ["FLUSHALL", "FLUSHDB ASYNC"].into_iter().cycle().take(60) {
        let flush = [flush];
        let set = ["MSET a 1 b 2 c 3 d 4"];
        let count = ["EXISTS a b c d"];
        let (flushed, written, during) = tokio::join!(
            send_request(&nodes[0], &flush),
            send_request(&nodes[1], &set),
            send_request(&nodes[2], &count)
        );
        assert!(flushed.is_err() || flushed == Ok(vec![Reply::OK]), "{flushed:?}");
        complete +=
            usize::from(flushed.is_ok() && written == Ok(vec![Reply::OK]) && during.is_ok());
        for replies in [during, send_request(&nodes[2], &count).await].into_iter().flatten() {
            assert!(matches!(replies[..], [Reply::Integer(0 | 4)]), "{replies:?}");
        }
    }
    assert!(complete > 30, "all three requests succeed in most rounds: {complete} of 60");
    let replies =
        send_request(&nodes[0], &["SET a 1", "FLUSHALL NOW", "EXISTS a", "FLUSHALL", "DBSIZE"])
            .await;
    let number = Reply::Integer;
    let refusal = Reply::error("ERR syntax error");
    assert_eq!(replies, Ok(vec![Reply::OK, refusal, number(1), Reply::OK, number(0)]));
}

async fn count_while_leaders_go(declarations: &Declarations) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    for config in &mut configs {
        config.declarations = declarations.clone();
    }
    let mut nodes: Vec<Option<Running>> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    let mut done = 0;
    let mut unknown = 0;
    for round in 0..3 {
        for n in 0..60 {
            if n == 30 {
                let leader = leader_position(&nodes).await;
                drop(nodes[leader].take());
            }
            let node = nodes.iter().flatten().nth(n % 2).expect("two run");
            match number(node, "INCR counter").await {
                Ok(_) => done += 1,
                Err(RequestFailure::TimedOut) => unknown += 1,
                Err(other) => panic!("{other}"),
            }
        }
        for (node, config) in nodes.iter_mut().zip(&configs) {
            node.get_or_insert_with(|| start(config).expect("starts again"));
        }
        for node in nodes.iter().flatten() {
            let counted = number(node, "GET counter").await.expect("a quorum runs");
            assert!(
                (done..=done + unknown).contains(&counted),
                "round {round}: {counted}, {done}, {unknown}"
            );
        }
    }
    drop(nodes);
    let nodes: Vec<Running> =
        configs.iter().map(|config| start(config).expect("starts again")).collect();
    let counted = number(&nodes[0], "GET counter").await.expect("a quorum runs");
    assert!(
        (done..=done + unknown).contains(&counted),
        "after a restart: {counted}, {done}, {unknown}"
    );
    assert!(done > 150, "only requests during a failover may time out: {done} of 180 were done");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocking_client_gets_an_element_from_another_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    for config in &mut configs {
        config.declarations = Declarations::default().with_redis().expect("there is room");
    }
    let nodes: Vec<Running> = configs.iter().map(|config| start(config).expect("starts")).collect();
    assert_eq!(
        send_request(&nodes[0], &["SET k v", "GET k", "APPEND k w", "STRLEN k"])
            .await
            .unwrap()
            .len(),
        4
    );
    for (waiting, pushing) in [(0, 1), (1, 2), (2, 0)] {
        let gone = tokio::time::timeout(
            Duration::from_millis(50),
            send_request(&nodes[waiting], &["BLPOP list 0"]),
        );
        assert!(gone.await.is_err(), "the list is empty");
        // The cancellation of the disconnected client arrives before this request.
        send_request(&nodes[waiting], &["GET k"]).await.unwrap();
        let waits = Request::Commands(vec![command("BLPOP list 0")]);
        let keyspace = redis(&nodes[waiting]);
        let (unblock, unblocked) = tokio::sync::oneshot::channel();
        unblock.send(()).expect("it is not waiting yet");
        let options = RedisOptions { unblocked: Some(unblocked), ..RedisOptions::default() };
        let unblocked = keyspace.execute_redis(waits, options).await;
        assert_eq!(unblocked.unwrap().body, Response::Replies(vec![Reply::NullArray]));
        let (popped, pushed) = tokio::join!(
            send_request(&nodes[waiting], &["BLPOP list 0"]),
            send_request(&nodes[pushing], &["RPUSH list a"])
        );
        assert_eq!(pushed.unwrap(), [Reply::Integer(1)]);
        let pair = ["list", "a"].map(|text| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes())));
        assert_eq!(
            popped.unwrap(),
            [Reply::Array(pair.to_vec())],
            "the disconnected client has taken nothing"
        );
    }
    assert_eq!(send_request(&nodes[1], &["BLPOP list 0.05"]).await.unwrap(), [Reply::NullArray]);
    send_request(&nodes[0], &["XADD stream 1-1 a b"]).await.unwrap();
    let last = send_request(&nodes[1], &["XREAD BLOCK 50 STREAMS stream $"]).await.unwrap();
    assert_eq!(last, [Reply::NullArray], "it reads only what comes later");
}

/// Values that are too large to be copied for a script.
const FILL: &str = "for i = 1, 300 do local x = string.rep('x', 30) .. i redis.call('RPUSH', 'list', x) \
    redis.call('HSET', 'hash', x, i) redis.call('SADD', 'set', x) redis.call('ZADD', 'ranks', i, x) \
    redis.call('XADD', 'stream', i, 'f', x) redis.call('APPEND', 'text', x) redis.call('SET', 'of:' .. x, -i) end";
const ACROSS: &str = "RPOPLPUSH list a|LMOVE a list LEFT LEFT|LRANGE list -2 -1|LMPOP 2 b list LEFT COUNT 2|\
    BLPOP b list 0.01|BZPOPMAX b ranks 0.01|BLPOP b hash 0.01|BLMOVE list a LEFT LEFT 0.01|HINCRBY hash n 1|HLEN hash|\
    SADD set m|SMOVE set c m|SCARD set|MGET text list b|EXISTS list hash b list|INCR text|APPEND text y|\
    XADD stream 999-* f v|XREAD COUNT 1 STREAMS b stream 0 299|ZUNIONSTORE d 2 ranks set|ZCARD d|DEL d c b|\
    SORT list BY of:* LIMIT 0 2 GET of:*|PEXPIREAT hash 99999999999999|RENAME hash e|RENAME e hash|HLEN e|\
    COPY ranks d REPLACE|COPY set d|RENAME b d|LB.ADD top 5 ann|LB.TOP top 1|RENAME top old|RENAME old top|LB.TOP old 1";

fn script(text: &str, rest: &[&str]) -> Command {
    let words = ["EVAL", text].into_iter().chain(rest.iter().copied());
    Command::parse(words.map(|word| word.to_owned().into()).collect(), 0).expect("a command")
}

/// Some commands as a transaction, as a script that declares none of their keys, or only the first
/// one.
fn request_across(rng: &mut quorate_types::Rng) -> Request {
    let all: Vec<&str> = ACROSS.split('|').collect();
    let lines = [(); 4].map(|()| all[rng.below(all.len() as u64) as usize]);
    let calls = lines.map(|line| format!("redis.pcall('{}')", line.replace(' ', "','")));
    match rng.below(3) {
        0 => Request::Transaction {
            watched: Vec::new(),
            commands: lines.map(command).into(),
            is_strict: false,
        },
        1 => {
            Request::Commands(vec![script(&format!("return {{{}}}", calls.join(",")), &["1", "z"])])
        }
        _ => Request::Commands(vec![command(lines[0])]),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replies_do_not_depend_on_the_number_of_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let text = format!(
        "{SHARDED}\n[[keyspace]]\nname = \"plain\"\nlevel = \"linearizable\"\ndata = \"redis\""
    );
    let declarations = Declarations::parse(&text).expect("a declaration");
    let node =
        start(&NodeConfig { declarations, ..configs(dir.path(), 1).remove(0) }).expect("starts");
    until_done(&node, "FLUSHDB").await;
    let compare = async |request: Request| {
        let mut encoded = [Vec::new(), Vec::new()];
        for (name, out) in ["plain", REDIS_KEYSPACE].into_iter().zip(&mut encoded) {
            let response = crate::served(&node, name)
                .execute_redis(request.clone(), RedisOptions::default())
                .await;
            let Response::Replies(replies) = response.expect("it responds").body else {
                unreachable!("nothing was watched")
            };
            replies.iter().for_each(|reply| reply.write(quorate_resp::Protocol::Resp2, out));
        }
        let [plain, sharded] = encoded.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert_eq!(plain, sharded, "{request:?}");
    };
    compare(Request::Commands(vec![script(FILL, &["0"]), command("LB.CREATE top TIES time")]))
        .await;
    let mut rng = quorate_types::Rng::new(1);
    for _ in 0..300 {
        compare(request_across(&mut rng)).await;
    }
    // Each of these needs a reply, or the time, for its next command.
    for text in [
        "local id = redis.call('XADD', 'stream', '*', 'f', 'v') redis.call('HSET', 'ids', id, 1) \
         return #redis.call('XRANGE', 'stream', id, id)",
        "return redis.call('ZADD', 'ranks', 1, redis.call('TIME')[2])",
        "local sum = 0 for i = 1, 60 do sum = sum + redis.call('GET', 'of:' .. redis.call('LPOP', 'list')) end return sum",
    ] {
        compare(Request::Commands(vec![script(text, &["2", "a", "b"])])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_wait_in_several_shards_get_each_element_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = start_sharded(dir.path()).await;
    until_done(&nodes[0], "FLUSHDB").await;
    let pop = |node| send_request(node, &["BRPOP a b c 0"]);
    let push = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        send_request(&nodes[0], &["RPUSH c 1", "RPUSH b 2 3"]).await.expect("it pushes");
    };
    let (first, second, third, ()) =
        tokio::join!(pop(&nodes[0]), pop(&nodes[1]), pop(&nodes[2]), push);
    let popped = [first, second, third];
    for pair in [["c", "1"], ["b", "2"], ["b", "3"]] {
        assert!(
            popped.contains(&Ok(vec![Reply::Array(pair.map(Reply::text).into())])),
            "{popped:?}"
        );
    }
}
