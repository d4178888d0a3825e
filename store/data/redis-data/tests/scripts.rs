//! The limits of scripts. `scenarios/scripts.txt` shows what they do within them.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::{
    Command, Dataset, DryRunInput, Evaluated, Outcome, ResourceLimit, STEPS_MAX, Supervisor, UnixMs,
};
use quorate_resp::Reply;
use quorate_table::{Batch, MemoryTables, Tables};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) fn evaluate(dataset: &mut Dataset, args: &[&str]) -> Evaluated {
    let args = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
    dataset.evaluate(UnixMs(0), 7, &Command::parse(args.collect(), 0).unwrap())
}

pub(crate) fn reply(evaluated: &Evaluated) -> String {
    let Outcome::Reply(reply) = &evaluated.outcome else { panic!("{evaluated:?}") };
    match reply {
        Reply::Error(text) | Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        other => format!("{other:?}"),
    }
}

const POLLS: u64 = 100;

/// Stops a script after a few polls, so that each limit is reached soon, on any machine.
struct PollLimit(AtomicU64);

impl Supervisor for PollLimit {
    /// Each script begins with this call.
    fn steps_max(&self) -> u64 {
        self.0.store(POLLS, Ordering::Relaxed);
        STEPS_MAX / 20
    }

    fn may_continue(&self) -> bool {
        self.0.fetch_sub(1, Ordering::Relaxed) > 1
    }
}

/// Runs a script that exceeds a limit after it has changed a key.
fn check_is_undone(script: &str, expect: &str) {
    let mut dataset = Dataset::new(1);
    let supervisor = Arc::new(PollLimit(AtomicU64::new(POLLS)));
    dataset.set_supervisor(Some(supervisor));
    evaluate(&mut dataset, &["SET", "key", "before"]);
    let hash = dataset.state_hash();
    let script =
        format!("redis.call('SET', 'key', 'after') redis.call('SET', 'other', 1) {script}");
    let evaluated = evaluate(&mut dataset, &["EVAL", &script, "0"]);
    assert!(reply(&evaluated).contains(expect), "{evaluated:?}");
    assert_eq!(evaluated.effects, []);
    assert_eq!(dataset.state_hash(), hash);
    dataset.check_invariants();
    assert_eq!(
        reply(&evaluate(&mut dataset, &["EVAL", "return redis.call('GET', 'key')", "0"])),
        "before"
    );
}

#[test]
fn an_endless_script_is_undone() {
    let scripts = [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local function spin() while true do end end xpcall(spin, spin)",
        "local function spin() while true do end end xpcall(error, spin)",
        "local function spin() while true do end end xpcall(error, function() xpcall(spin, spin) end)",
        // Each coroutine ends before its instructions are counted.
        "local function f(d) if d > 0 then coroutine.wrap(f)(d - 1) coroutine.wrap(f)(d - 1) end end f(60)",
        // The main script spends its time in a function that catches the error.
        "while true do pcall(coroutine.wrap(function() while true do end end)) end",
        "local function spin() while true do end end while true do coroutine.resume(coroutine.create(spin)) end",
        // A single call that is endless, or takes very long.
        "while true do table.insert({}, -1e5, 1) end",
        "local a = ('x'):rep(2e3) local t = {} for i = 1, 1e5 do t[i] = a .. i % 9 end table.sort(t)",
        "local t = {} for i = 1, 1e3 do t[i] = i end while true do table.remove(t, 1) table.insert(t, 1, 1) end",
        "string.find(('('):rep(1e5), '%b()')",
        "string.find(('a'):rep(1e6), ('a'):rep(5e5) .. 'b')",
        "string.find(('a'):rep(1e5), '[' .. ('b'):rep(1e4) .. ']')",
        "while true do string.gsub(('a'):rep(1e6), 'b', 'c') end",
        "while true do redis.sha1hex(('a'):rep(1e4)) end",
        "while true do collectgarbage() end",
        // Few tables that contain each other many times.
        "local t = {1} for _ = 1, 90 do t = {t, t} end return cjson.encode(t)",
        "local t = {1} for _ = 1, 15 do t = {t, t, t, t, t, t, t, t, t, t} end return cmsgpack.pack(t)",
        "local t = {1} for _ = 1, 90 do t = {t, t} end return t",
        "local t = {} for _ = 1, 90 do t = {set = {[t] = 1, [{t}] = 1}} end return t",
    ];
    for script in scripts {
        check_is_undone(script, "nothing was done");
    }
}

#[test]
#[ignore = "slow"]
fn a_script_that_needs_too_much_memory_is_undone() {
    check_is_undone(
        "local text = ('x'):rep(1000) while true do text = text .. text end",
        "too much memory",
    );
    // Short values are created without the limit.
    let tables = "local text = '\\220\\15\\160' .. ('\\144'):rep(4000) \
                  local function make() return cmsgpack.unpack(text) end";
    let replies = "for _ = 1, 250 do redis.call('RPUSH', 'list', '') end \
                   local function make() return redis.call('LRANGE', 'list', 0, -1) end";
    for make in [tables, replies] {
        let script = format!(
            "{make} local last while true do local next = make() next[1] = last or 0 last = next end"
        );
        let actual = reply(&evaluate(&mut Dataset::new(1), &["EVAL", &script, "0"]));
        assert!(actual.contains("memory"), "{actual}");
    }
    // The memory of the reply.
    let reply = "local text, t = ('x'):rep(1e7), {} for i = 1, 100 do t[i] = text end return t";
    check_is_undone(reply, "too much memory");
}

/// The result of a function is limited, whatever its inputs are.
#[test]
#[ignore = "slow"]
fn a_function_that_would_need_too_much_memory_fails() {
    let check = |script: &str, expect: &str| {
        let actual = reply(&evaluate(&mut Dataset::new(1), &["EVAL", script, "0"]));
        assert!(actual.contains(expect), "{script}: {actual}");
    };
    let too_large = "resulting string too large";
    check("return string.gsub(('a'):rep(1e3), 'a', ('%0'):rep(1e5))", too_large);
    check("return string.gsub(('a'):rep(1e6), '.*', ('%0'):rep(1e3))", too_large);
    check(
        "local text, t = ('x'):rep(1e7), {} for i = 1, 9 do t[i] = text end return cjson.encode(t)",
        too_large,
    );
    check(
        "local text, t = ('x'):rep(1e7), {} for i = 1, 9 do t[i] = text end return cmsgpack.pack(t)",
        too_large,
    );
    let same = "local text, t = ('x'):rep(1e7), {} for i = 1, 99 do t[i] = text end ";
    check(&format!("{same} return redis.call('DEL', unpack(t))"), "the arguments are too long");
    check("return #{cmsgpack.unpack(('\\1'):rep(1e7))}", "too many results");
    check("return #{struct.unpack(('b'):rep(1e6), ('b'):rep(1e6))}", "too many results");
}

/// A thread of a node has a stack of this size.
const STACK_LEN_BYTES: usize = 16 << 20;

#[test]
fn no_depth_overflows_the_stack() {
    let check = |script: &str, expect: &str| {
        let actual = reply(&evaluate(&mut Dataset::new(1), &["EVAL", script, "0"]));
        assert!(actual.contains(expect), "{script}: {actual}");
    };
    let run = move || {
        check(
            "cjson.decode_max_depth(1e8) return cjson.decode(('['):rep(1e5))",
            "Found too many nested data structures (3001) at character 3001",
        );
        check(
            "cjson.decode_max_depth(1e8) return cjson.decode(('{\"a\":'):rep(1e5))",
            "Found too many nested data structures (3001)",
        );
        let encode = "cjson.encode_max_depth(1e8) local t = {} for _ = 1, DEPTH do t = {VALUE} end return #cjson.encode(t)";
        for value in ["t", "a = t"] {
            let nested = |depth: &str| encode.replace("VALUE", value).replace("DEPTH", depth);
            check(&nested("1e5"), "Cannot serialise, excessive nesting (3001)");
            check(&nested("2999"), "Integer(");
        }
        let deepest =
            "cjson.decode_max_depth(3000) return #cjson.decode(('['):rep(3000) .. (']'):rep(3000))";
        check(deepest, "Integer(1)");
        check("local t = {} for _ = 1, 1e5 do t = {t} end return #cmsgpack.pack(t)", "Integer(17)");
        check("return cmsgpack.unpack(('\\145'):rep(1e5))", "Bad data format");
        check("local function f() return pcall(f) end return (pcall(f))", "Integer(1)");
        check("local function f() coroutine.wrap(f)() end f()", "C stack overflow");
        check(&format!("return {}", "(".repeat(100_000)), "too many");
    };
    std::thread::Builder::new().stack_size(STACK_LEN_BYTES).spawn(run).unwrap().join().unwrap();
}

#[test]
fn a_text_that_takes_too_long_to_compile_is_refused() {
    let check = |script: &str| {
        let actual = reply(&evaluate(&mut Dataset::new(1), &["EVAL", script, "0"]));
        assert!(actual.contains("user_script:1: too many 'and', 'or'"), "{actual}");
    };
    check(&format!("return {} x", "x or ".repeat(30_000)));
    check("return assert(loadstring('return ' .. ('x and '):rep(30000) .. ' x', '@user_script'))");
}

#[test]
fn a_command_that_describes_a_node_is_refused() {
    let actual =
        reply(&evaluate(&mut Dataset::new(1), &["EVAL", "return redis.call('INFO')", "0"]));
    assert!(actual.starts_with("ERR This command describes a node"), "{actual}");
}

/// Many clients use the time as the member of a sorted set, or as an id.
#[test]
fn scripts_that_are_executed_together_read_different_times() {
    let mut dataset = Dataset::new(1);
    let mut read = |now_ms: i64| {
        let args = ["EVAL", "local t = redis.call('TIME') return t[1] .. ' ' .. t[2]", "0"];
        let args = args.map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
        reply(&dataset.evaluate(UnixMs(now_ms), 7, &Command::parse(args.to_vec(), 0).unwrap()))
    };
    assert_eq!([read(5_999), read(5_999), read(5_999)], ["5 999000", "5 999001", "5 999002"]);
    for _ in 0..1000 {
        read(5_999);
    }
    assert_eq!([read(6_000), read(6_002), read(1_000)], ["6 3", "6 2000", "1 0"]);
}

/// A collection takes long if much is alive, so it must be worth it.
#[test]
fn memory_that_stays_in_use_is_not_collected_after_each_script() {
    let mut dataset = Dataset::new(1);
    let code = "#!lua name=lib\n\
                local kept\n\
                redis.register_function('keep', function() kept = ('x'):rep(2e7) return #kept end)\n\
                redis.register_function('waste', function() return #('y'):rep(1e6) end)\n\
                redis.register_function('used', function() return collectgarbage('count') end)";
    let mut call = |args: &[&str]| match evaluate(&mut dataset, args).outcome {
        Outcome::Reply(Reply::Integer(number)) => number,
        _ => 0,
    };
    call(&["FUNCTION", "LOAD", code]);
    assert_eq!(call(&["FCALL", "keep", "0"]), 20_000_000);
    let before = call(&["FCALL", "used", "0"]);
    call(&["FCALL", "waste", "0"]);
    assert!(call(&["FCALL", "used", "0"]) > before + 900, "the waste was collected at once");
}

/// The database of the libraries is as before, and so must be what is loaded.
#[test]
fn an_undone_library_is_not_called() {
    let mut dataset = Dataset::new(1);
    let load = |dataset: &mut Dataset, version: u8| {
        let code = format!(
            "#!lua name=lib\nredis.register_function('f', function() return '{version}' end)"
        );
        assert_eq!(reply(&evaluate(dataset, &["FUNCTION", "LOAD", "REPLACE", &code])), "lib");
    };
    load(&mut dataset, 1);
    assert_eq!(reply(&evaluate(&mut dataset, &["FCALL", "f", "0"])), "1");
    dataset.record();
    let savepoint = dataset.savepoint();
    load(&mut dataset, 2);
    dataset.retract(savepoint);
    assert_eq!(reply(&evaluate(&mut dataset, &["FCALL", "f", "0"])), "1");
}

#[test]
fn a_function_name_is_free_once_its_library_is_deleted() {
    let mut dataset = Dataset::new(1);
    let mut call = |command: &[&str]| reply(&evaluate(&mut dataset, command));
    let code = |library| {
        format!(
            "#!lua name={library}\nredis.register_function('f', function() return '{library}' end)"
        )
    };
    assert_eq!(call(&["FUNCTION", "LOAD", &code("a")]), "a");
    call(&["FUNCTION", "DELETE", "a"]);
    assert_eq!(call(&["FUNCTION", "LOAD", "REPLACE", &code("b")]), "b");
    assert_eq!(call(&["FCALL", "f", "0"]), "b");
}

#[test]
#[ignore = "slow"]
fn the_oldest_scripts_are_forgotten_and_the_others_limit_nothing() {
    let mut dataset = Dataset::new(1);
    let load = |dataset: &mut Dataset, number: usize| {
        reply(&evaluate(dataset, &["SCRIPT", "LOAD", &format!("return {number}")]))
    };
    let first = load(&mut dataset, 0);
    let second = load(&mut dataset, 1);
    for number in 2..=4096 {
        load(&mut dataset, number);
        evaluate(&mut dataset, &["EVALSHA", &first, "0"]);
    }
    let exist = evaluate(&mut dataset, &["SCRIPT", "EXISTS", &first, &second]);
    assert_eq!(
        exist.outcome,
        Outcome::Reply(Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)]))
    );
    assert!(reply(&evaluate(&mut dataset, &["EVALSHA", &second, "0"])).starts_with("NOSCRIPT"));
    let many = "local keys = {} for key = 1, 7950 do keys[key] = key end return redis.call('DEL', unpack(keys))";
    assert_eq!(
        evaluate(&mut dataset, &["EVAL", many, "0"]).outcome,
        Outcome::Reply(Reply::Integer(0))
    );
}

fn name(text: &str) -> String {
    reply(&evaluate(&mut Dataset::new(1), &["SCRIPT", "LOAD", text]))
}

fn command(args: &[&str]) -> Command {
    Command::parse(args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect(), 0)
        .unwrap()
}

fn has(dataset: &Dataset, name: &str) -> bool {
    !dataset.lacks_script(&command(&["EVALSHA", name, "0"]))
}

#[test]
fn scripts_are_replicated_stored_and_hidden() {
    let mut leader = Dataset::new(1);
    let mut follower = Dataset::new(1);
    let texts = ["return 'a'", "return 'b'", "return 'c'"];
    let commands: [&[&str]; 5] = [
        &["SCRIPT", "LOAD", texts[0]],
        &["EVAL", texts[1], "0"],
        &["EVAL_RO", texts[2], "0"],
        &["FLUSHALL"],
        &["FUNCTION", "FLUSH"],
    ];
    for args in commands {
        follower.apply_all(UnixMs(0), &evaluate(&mut leader, args).effects);
    }
    let mut tables = MemoryTables::default();
    let mut batch = Batch::default();
    follower.stage(&mut batch, u64::MAX);
    tables.commit(batch).unwrap();
    let mut restarted = Dataset::load(&tables, 1).unwrap();
    assert_eq!(restarted.state_hash(), leader.state_hash());
    for (text, expect) in texts.into_iter().zip(["a", "b", "c"]) {
        assert_eq!(
            reply(&evaluate(&mut restarted, &["SCRIPT", "SHOW", &name(text).to_uppercase()])),
            text
        );
        for args in [["EVALSHA", &name(text), "0"], ["EVAL", text, "0"]] {
            let evaluated = evaluate(&mut restarted, &args);
            assert_eq!((reply(&evaluated).as_str(), &evaluated.effects[..]), (expect, &[][..]));
        }
    }
    assert_eq!(reply(&evaluate(&mut restarted, &["DBSIZE"])), "Integer(0)");
    assert_eq!(reply(&evaluate(&mut restarted, &["FUNCTION", "LIST"])), "Array([])");
    // The former leader still has the compiled scripts.
    leader.apply_all(UnixMs(0), &evaluate(&mut restarted, &["SCRIPT", "FLUSH"]).effects);
    for args in [["EVALSHA", &name(texts[0]), "0"], ["SCRIPT", "SHOW", &name(texts[0])]] {
        assert!(reply(&evaluate(&mut leader, &args)).starts_with("NOSCRIPT"));
    }
}

#[test]
fn scripts_follow_what_is_undone() {
    let mut dataset = Dataset::new(1);
    let text = "return 1";
    dataset.record();
    let before = dataset.savepoint();
    evaluate(&mut dataset, &["EVAL", text, "0"]);
    let stored = dataset.savepoint();
    evaluate(&mut dataset, &["SCRIPT", "FLUSH"]);
    dataset.retract(stored);
    assert_eq!(reply(&evaluate(&mut dataset, &["EVALSHA", &name(text), "0"])), "Integer(1)");
    dataset.retract(before);
    assert!(!has(&dataset, &name(text)) && !dataset.lacks_script(&command(&["EVAL", text, "0"])));
    let commands = [command(&["EVAL", text, "0"]), command(&["EVAL", "no Lua", "0"])];
    let response = dataset.dry_run(
        UnixMs(0),
        &DryRunInput { commands: commands.to_vec(), ..DryRunInput::default() },
        usize::MAX,
    );
    assert!(response.is_ok() && !has(&dataset, &name(text)));
    assert_eq!(dataset.store_scripts(UnixMs(0), &commands).len(), 1);
    assert!(has(&dataset, &name(text)));
}

#[test]
fn eval_evicts_only_scripts_of_eval() {
    let mut dataset = Dataset::new(1);
    let [loaded, used, unused] = ["return 'loaded'", "return 'used'", "return 'unused'"];
    for text in [loaded, used, unused] {
        evaluate(&mut dataset, &["EVAL", text, "0"]);
    }
    evaluate(&mut dataset, &["SCRIPT", "LOAD", loaded]);
    let names = [loaded, used, unused].map(name);
    for number in 0..499 {
        assert!(has(&dataset, &names[2]), "{number}");
        evaluate(&mut dataset, &["EVALSHA", &names[1], "0"]);
        evaluate(&mut dataset, &["EVAL", &format!("return {number}"), "0"]);
    }
    assert_eq!(names.each_ref().map(|name| has(&dataset, name)), [true, true, false]);
}

#[test]
fn scripts_stop_growing_on_a_full_node() {
    let mut dataset = Dataset::new(1);
    let text =
        |number: usize, len_kib: usize| format!("return {number} --{}", "x".repeat(len_kib << 10));
    let mut when_full = |args: &[&str]| {
        let mut command = command(args);
        command.note_resource_limit(ResourceLimit::Disk);
        reply(&dataset.evaluate(UnixMs(0), 7, &command))
    };
    let names = [0, 1, 2].map(|number| when_full(&["SCRIPT", "LOAD", &text(number, 100)]));
    assert!(when_full(&["SCRIPT", "LOAD", &text(3, 300)]).starts_with("MISCONF"));
    assert_eq!(when_full(&["EVAL", &text(3, 300), "0"]), "Integer(3)");
    assert_eq!(names.each_ref().map(|name| has(&dataset, name)), [false, true, true]);
    assert!(dataset.memory_bytes() < 256 << 10);
    assert!(
        reply(&evaluate(&mut dataset, &["SCRIPT", "LOAD", &text(4, 8 << 10)])).contains("too long")
    );
}

/// Texts take another way to the interpreter if they are not UTF-8.
#[test]
fn binary_texts_reach_a_script_unchanged() {
    let script = "redis.call('RPUSH', KEYS[1], ARGV[1], ARGV[2]) \
                  local list = redis.call('LRANGE', KEYS[1], 0, -1) \
                  local map = cmsgpack.unpack(cmsgpack.pack({[list[1]] = list[2], [list[2]] = list[1]})) \
                  return {KEYS[1], map[ARGV[2]], map[ARGV[1]]}";
    let texts: [&[u8]; 3] = [b"\xffkey", b"\xc3\x00", "ä\0".as_bytes()];
    let args =
        [b"EVAL", script.as_bytes(), b"1"].into_iter().chain(texts).map(Bytes::copy_from_slice);
    let evaluated =
        Dataset::new(1).evaluate(UnixMs(0), 7, &Command::parse(args.collect(), 0).unwrap());
    let expect = texts.map(|text| Reply::Bulk(Bytes::copy_from_slice(text))).to_vec();
    assert_eq!(evaluated.outcome, Outcome::Reply(Reply::Array(expect)));
}

/// The slots of `q:a`, `q:b` and `q:c` are 14,817, 2,434 and 6,563.
#[test]
fn a_script_is_noted_if_splits_can_separate_its_keys() {
    const GET: &str = "return redis.call('GET', ARGV[1])";
    let [whole, lower_half] = [Some(0..=16_383), Some(0..=8191)];
    for (slots, script, keys, expect) in [
        (&whole, GET, &["1", "q:a", "q:b"][..], Some(("q:", None))),
        (&None, "return 1", &["2", "q:a", "q:b"], Some(("q:", None))),
        (&whole, GET, &["1", "{q}:a", "{q}:b"], None),
        (&whole, GET, &["1", "q:c", "q:b"], Some(("q:", None))),
        (&lower_half, GET, &["1", "q:c", "q:b"], Some(("q:", None))),
        (&whole, "return redis.call('SCAN', 0)", &["0"], Some(("", Some("scan")))),
        (&lower_half, "return redis.call('SCAN', 0)", &["0"], Some(("", Some("scan")))),
        (&whole, GET, &["1", "cart:{1}", "cart:{2}"], Some(("", None))),
    ] {
        let mut dataset = Dataset::new(1);
        dataset.record();
        dataset.set_slots(slots.clone());
        let reply = reply(&evaluate(&mut dataset, &[&["EVAL", script], keys].concat()));
        assert_eq!(reply.contains("all shards"), script.contains("SCAN") && *slots == lower_half);

        let noted = dataset.spanning_script();
        let noted =
            noted.as_ref().map(|script| (script.prefix(), script.command.map(|(_, name)| name)));
        assert_eq!(noted, expect.map(|(prefix, command)| (prefix.as_bytes(), command)), "{keys:?}");
    }
}

#[test]
fn a_command_gets_negative_zero_as_an_integer() {
    let script = "local zero = 0 return redis.call('ECHO', -zero)";
    assert_eq!(reply(&evaluate(&mut Dataset::new(1), &["EVAL", script, "0"])), "0");
}
