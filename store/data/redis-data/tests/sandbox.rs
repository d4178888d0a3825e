//! Hostile scripts: one test for each published fault of Lua in Redis, and for each other way out
//! of the limits.

use crate::scripts::{evaluate, reply};
use quorate_redis_data::{Dataset, STEPS_MAX, Supervisor};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const TOO_LONG: &str = "nothing was done: the script ran too long";
const TOO_LARGE: &str = "nothing was done: the script needs too much memory";
const KILLED: &str = "Script killed";
const OUT_OF_BOUNDS: &str = "(position out of bounds)";
/// Makes `t` a table with 30 elements whose length is 2^29.
const GAPS: &str = "local s = 'return {' for i = 29, 0, -1 do s = s .. '[2^' .. i .. '] = 1,' end \
                    local t = loadstring(s .. '}')() assert(#t == 2^29)";

#[track_caller]
fn check_in(dataset: &mut Dataset, args: &[&str], expect: &str) {
    let reply = reply(&evaluate(dataset, args));
    assert!(reply.contains(expect), "{:.300}: {reply:.300}", args.join(" "));
}

#[track_caller]
fn check(script: &str, expect: &str) {
    check_in(&mut Dataset::new(1), &["EVAL", script, "0"], expect);
}

/// Stops everything after this number of polls.
struct PollLimit {
    left: AtomicU64,
    is_overdue: bool,
}

impl Supervisor for PollLimit {
    fn steps_max(&self) -> u64 {
        STEPS_MAX
    }

    fn may_continue(&self) -> bool {
        self.left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
            .is_ok()
    }

    fn is_overdue(&self) -> bool {
        self.is_overdue
    }
}

fn supervised(polls: u64) -> (Dataset, Arc<PollLimit>) {
    let supervisor = Arc::new(PollLimit { left: AtomicU64::new(polls), is_overdue: false });
    let mut dataset = Dataset::new(1);
    dataset.set_supervisor(Some(supervisor.clone()));
    (dataset, supervisor)
}

/// Checks that the last call of a script can be killed. The code before it needs fewer polls.
#[track_caller]
fn check_is_killed(script: &str) {
    check_in(&mut supervised(200).0, &["EVAL", script, "0"], KILLED);
}

fn library(name: &str, body: &str) -> String {
    format!("#!lua name={name}\n{body}")
}

#[test]
fn cve_2025_46817_the_range_of_unpack_does_not_overflow() {
    let ranges = [
        "0, 2147483647",
        "'0', '2147483647'",
        "2^32, 2^32 + 2147483647",
        "-2^31, 2^31 - 1",
        "-2^31",
        "1, 1/0",
    ];
    for range in ranges {
        check(
            &format!("return {{unpack({{1, 2, 3}}, {range})}}"),
            "user_script:1: too many results to unpack",
        );
    }
    // C would truncate these to a wide range.
    for range in [
        "0/0, 2147483647",
        "2^32, 2147483647",
        "2^31, 2^31 - 1",
        "0, -2^31 - 1",
        "2^31 - 1, 2^31 - 1",
    ] {
        check(&format!("return {{unpack({{1, 2, 3}}, {range})}}"), OUT_OF_BOUNDS);
    }
    check(&format!("{GAPS} return unpack(t, -2e9)"), "too many results to unpack");
    check(&format!("{GAPS} return unpack(t)"), "too many results to unpack");
    check(
        "return table.concat({unpack({1, 2, 3}, '2', 3.5)}, '+') .. select('#', unpack({}, -1, 7000))",
        "2+37002",
    );
}

/// No wrapper can check an index of the language itself. This shows that the C compiler has not
/// used the overflow.
#[test]
fn cve_2025_46817_the_smallest_index_does_not_overflow() {
    check(
        "local t = {1, 2, 3} t[-2^31] = 'found' return t[-2^31] .. tostring(({1})[-2^31])",
        "foundnil",
    );
    check("local next = ipairs({}) return select('#', next({1, 2, 3}, 2^31 - 1))", "Integer(0)");
}

#[test]
fn cve_2025_49844_the_name_of_a_chunk_survives_a_collection() {
    let overwrite = "collectgarbage() for i = 1, 99 do local _ = '=overwritten' .. i end";
    check(
        &format!(
            "local text = 'error(\"here\")' \
             local function read() {overwrite} local piece = text text = nil return piece end \
             return select(2, pcall(load(read)))"
        ),
        "(load):1: here",
    );
    // A long text has a reader, too.
    check(
        "return select(2, pcall(loadstring((' '):rep(3e4) .. 'error(\"here\")', '=name\\0rest')))",
        "name:1: here",
    );
}

#[test]
fn cve_2025_46819_a_long_bracket_ends_at_the_limit_on_memory() {
    check(
        "local level = ('='):rep(2^25) return loadstring('return [' .. level .. '[]' .. level .. ']')",
        TOO_LARGE,
    );
    check(
        "local level = ('='):rep(1e5) return loadstring('return [' .. level .. '[text]' .. level .. ']')()",
        "text",
    );
}

#[test]
fn cve_2014_5461_missing_arguments_of_a_vararg_function_fit_on_the_stack() {
    let script = "local names = {} for i = 1, 190 do names[i] = 'p' .. i end \
                  local f = loadstring('return function(' .. table.concat(names, ',') .. ', ...) \
                                        return select(\"#\", ...) .. tostring(p190) end')() \
                  return coroutine.wrap(function() return (f()) end)()";
    check(script, "0nil");
}

#[test]
fn compiled_code_is_not_loaded() {
    let dump = "local code = string.dump(function() return 1 end)";
    check(&format!("{dump} return select(2, loadstring(code))"), "unexpected symbol");
    check(
        &format!("{dump} return select(2, loadstring(code .. (' '):rep(3e4)))"),
        "unexpected symbol",
    );
    check(
        &format!(
            "{dump} return select(2, load(function() local c = code code = nil return c end))"
        ),
        "unexpected symbol",
    );
    for len in [0, 30_000] {
        check(&format!("\x1bLuaQ{}", " ".repeat(len)), "ERR Error compiling script");
    }
}

#[test]
fn cve_2015_8080_a_size_in_a_format_does_not_overflow() {
    check("return struct.pack('>I2147483648', '10')", "integral size overflow");
    check("return struct.pack('>I2147483647', '10')", "larger than limit of 32");
}

#[test]
fn cve_2020_14147_unpack_reads_only_its_data() {
    check("return struct.unpack('c4294967295', 'a')", "integral size overflow");
    check("return struct.unpack('Lc0', ('\\255'):rep(9))", "data string too short");
    check("return struct.unpack('b', 'a', 2^63)", "data string too short");
    check("return struct.unpack('b', 'a', -2^63)", "offset must be 1 or greater");
}

#[test]
fn cve_2022_24834_the_lengths_in_cjson_and_cmsgpack_do_not_overflow() {
    check("return cjson.encode(('\\0'):rep(113e5))", "resulting string too large");
    check("return cjson.encode('\\0\\31\\127')", r#""\u0000\u001f\u007f""#);
    for tag in ["\\219", "\\221", "\\223"] {
        check(
            &format!("return cmsgpack.unpack('{tag}\\255\\255\\255\\255a')"),
            "Missing bytes in input",
        );
    }
    check("return cjson.encode(-2^63)", "-9.2233720368548e+18");
}

#[test]
fn cve_2018_11218_many_arguments_of_cmsgpack_fit_on_the_stack() {
    let many = "local function many(n, ...) if n > 0 then return many(n - 1, {}, {}, {}, {}, ...) end \
                return cmsgpack.pack(...) end";
    check(&format!("{many} return #many(1900)"), "Integer(7600)");
    check(&format!("{many} for n = 1995, 2001 do pcall(many, n) end return #many(3000)"), "ERR");
}

#[test]
fn cve_2018_11219_the_offset_of_struct_unpack_is_checked() {
    check("return struct.unpack('f', 'abcd', 0)", "offset must be 1 or greater");
    check("return struct.unpack('f', 'abcd', 2^31)", "data string too short");
}

#[test]
fn cve_2024_31449_tohex_writes_at_most_eight_digits() {
    check("return '<' .. bit.tohex(65535, -2147483648) .. '>'", "<0000FFFF>");
}

#[test]
fn cve_2022_24735_a_script_changes_nothing_that_others_see() {
    let mut dataset = Dataset::new(1);
    for change in [
        "redis.call = 1",
        "rawset(_G, 'redis', 1)",
        "rawset(redis, 'call', 1)",
        "table.insert(_G, 1)",
        "setmetatable(_G, {})",
        "getmetatable(_G).__index = 1",
    ] {
        check_in(&mut dataset, &["EVAL", change, "0"], "Attempt to modify a readonly table");
    }
    // The handler of errors adds a position.
    check_in(&mut dataset, &["EVAL", "error(_G)", "0"], "ERR unknown error");
    check_in(&mut dataset, &["EVAL", "return tostring(next(_G))", "0"], "nil");
}

#[test]
fn cve_2022_24736_a_script_cannot_replace_the_handler_of_errors() {
    check("__redis__err__handler = 1", "Attempt to modify a readonly table");
    for error in [
        "nil",
        "{}",
        "{err = {}}",
        "setmetatable({}, {__index = error, __tostring = error})",
        "error",
    ] {
        check(&format!("error({error})"), "ERR");
    }
}

#[test]
fn cve_2024_46981_a_script_cannot_control_the_collector() {
    check("return newproxy", "nonexistent global variable");
    let script = "collectgarbage('stop') collectgarbage('setpause', 1e9) collectgarbage('setstepmul', 1) \
                  for i = 1, 300 do local _ = ('x'):rep(1e6 + i) end return 'collected'";
    check(script, "collected");
}

#[test]
fn cve_2025_46818_basic_types_and_environments_cannot_be_changed() {
    for name in ["getfenv", "setfenv", "debug"] {
        check(&format!("return {name}"), "nonexistent global variable");
    }
    for change in ["getmetatable('').__index = 1", "getmetatable('').__index.len = 1"] {
        check(change, "Attempt to modify a readonly table");
    }
    for value in ["nil", "1", "true", "type", "cjson.null", "''"] {
        check(&format!("setmetatable({value}, {{}})"), "table expected");
    }
}

#[test]
fn positions_in_lists_are_checked() {
    for position in ["2^31", "-2^31", "'2147483648'", "2^32 + 2^31", "0/0", "1/0", "-1/0"] {
        for call in [
            "insert({}, POSITION, 1)",
            "remove({1}, POSITION)",
            "concat({}, '', POSITION)",
            "concat({}, '', 1, POSITION)",
        ] {
            check(&format!("table.{}", call.replace("POSITION", position)), OUT_OF_BOUNDS);
        }
    }
    check(
        "table.insert({}, -2e9, 1)",
        "user_script:1: bad argument #2 to 'insert' (position out of bounds)",
    );
    check(&format!("{GAPS} table.insert(t, 1, 1)"), OUT_OF_BOUNDS);
    check(&format!("{GAPS} table.remove(t, 1)"), OUT_OF_BOUNDS);
    let usual = "local t = {'b'} table.insert(t, 1, 'a') table.insert(t, '3', 'c') table.insert(t, 1e9, 'x') \
                 table.remove(t, -1e9) table.remove(t, 1e8) return table.remove(t, 2) .. table.concat(t, '', 1, 2)";
    check(usual, "bac");
}

#[test]
fn loops_in_c_and_rust_can_be_killed() {
    for call in ["foreachi(t, redis.debug)", "foreachi(t, coroutine.running)", "sort(t, rawequal)"]
    {
        check_is_killed(&format!("{GAPS} table.{call}"));
    }
    let numbers = "local t = {('x'):rep(7000):byte(1, -1)}";
    check_is_killed(&format!("{numbers} table.sort(t)"));
    check_is_killed(&format!(
        "{numbers} table.foreach(t, coroutine.running) table.foreach(t, coroutine.running) \
                              table.foreach(t, coroutine.running)"
    ));
    check_is_killed("string.gsub(('a'):rep(1e3), '(b*)', ('%1'):rep(1e4))");
    check_is_killed("string.find(('a'):rep(1e3), '(b*)' .. ('%1'):rep(1e4) .. 'c')");
    check_is_killed("loadstring(('x = 1 '):rep(1e5))");
    check_in(&mut supervised(200).0, &["SCRIPT", "LOAD", &"x = 1 ".repeat(100_000)], KILLED);
}

/// An instruction can take a time that is proportional to the heap.
#[test]
fn the_supervisor_is_polled_more_often_if_the_heap_is_large() {
    let polls = |len: &str, spin: &str| {
        let (mut dataset, supervisor) = supervised(u64::MAX);
        let script = format!(
            "local function spin() for _ = 1, 25600 do end end local early = coroutine.wrap(spin) \
             local text = ('x'):rep({len}) {spin}() return 'done'"
        );
        check_in(&mut dataset, &["EVAL", &script, "0"], "done");
        u64::MAX - supervisor.left.load(Ordering::Relaxed)
    };
    for spin in ["spin", "early"] {
        assert!((100..110).contains(&polls("1", spin)));
        assert!(polls("4e7", spin) > 780);
    }
}

#[test]
fn a_script_that_has_used_up_its_time_ran_too_long() {
    let mut dataset = Dataset::new(1);
    dataset.set_supervisor(Some(Arc::new(PollLimit { left: AtomicU64::new(1), is_overdue: true })));
    check_in(&mut dataset, &["EVAL", "while true do end", "0"], TOO_LONG);
}

#[test]
fn a_lack_of_memory_cannot_be_caught() {
    let in_lua = "local function fill() local text = 'x' while true do text = text .. text end end";
    let in_rust =
        "local function fill() local t = {} for i = 1, 9 do t[i] = ('x'):rep(3e7 + i) end end";
    for fill in [in_lua, in_rust] {
        for catch in [
            "fill()",
            "pcall(fill)",
            "xpcall(fill, type)",
            "coroutine.resume(coroutine.create(fill))",
            "pcall(coroutine.wrap(fill))",
        ] {
            check(&format!("{fill} {catch} return 'caught'"), TOO_LARGE);
        }
    }
}

#[test]
fn memory_outside_of_the_heap_is_limited() {
    // Iterators share their text.
    let iterators = "local text, t = ('x'):rep(1e6), {} for i = 1, 99 do t[i] = text:gmatch('x') end return t[99]()";
    check(iterators, "x");
    // A dead coroutine keeps its error, whose traceback repeats a long name.
    let errors = "local name = ('f'):rep(5e4) \
                  local fail = loadstring('local function ' .. name .. '(n) if n == 0 then redis.call() end ' \
                                          .. name .. '(n - 1) end ' .. name .. '(9)') \
                  local t = {} for i = 1, 20 do t[i] = coroutine.create(fail) coroutine.resume(t[i]) end \
                  local function is_large() for _ = 1, 9 do collectgarbage() end return gcinfo() > 8000 end \
                  local before = is_large() t = nil return tostring(before) .. ' ' .. tostring(is_large())";
    check(errors, "true false");
    for field in ["function_name = 'f' .. i, description = long", "function_name = long .. i"] {
        let body = format!(
            "local long = ('x'):rep(1e7) \
             for i = 1, 99 do redis.register_function{{{field}, callback = function() end}} end"
        );
        check_in(&mut Dataset::new(1), &["FUNCTION", "LOAD", &library("a", &body)], TOO_LARGE);
    }
}

#[test]
fn the_position_of_an_error_is_not_searched_among_all_tail_calls() {
    let script = "local function f(n) if n > 0 then return f(n - 1) end return rawset(_G, 1, 1) end f(COUNT)";
    check(&script.replace("COUNT", "9"), "on @user_script:1");
    let far =
        reply(&evaluate(&mut Dataset::new(1), &["EVAL", &script.replace("COUNT", "1e3"), "0"]));
    assert_eq!(far, "ERR Attempt to modify a readonly table");
}

#[test]
fn the_arguments_of_a_script_leave_memory_for_the_next_one() {
    let mut dataset = Dataset::new(1);
    check_in(&mut dataset, &["EVAL", "return #ARGV", "0", &"x".repeat(100 << 20)], "Integer(1)");
    check_in(&mut dataset, &["EVAL", "return #('x'):rep(5e7)", "0"], "Integer(50000000)");
}

#[test]
#[ignore = "slow"]
fn compiled_scripts_leave_memory_for_the_next_one() {
    let mut dataset = Dataset::new(1);
    let functions = "function()end,".repeat(1400);
    for number in 0..400 {
        check_in(
            &mut dataset,
            &["EVAL", &format!("if {number} then return 1 end return {{{functions}}}"), "0"],
            "Integer(1)",
        );
    }
    check_in(&mut dataset, &["EVAL", "return #('x'):rep(4e7)", "0"], "Integer(40000000)");
}

#[test]
fn libraries_can_have_more_functions_than_rust_can_hold_values() {
    let mut dataset = Dataset::new(1);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h", "i"] {
        let register =
            |i| format!("redis.register_function('{name}{i}', function() return {i} end)\n");
        let code = library(name, &(1..=1000).map(register).collect::<String>());
        assert_eq!(reply(&evaluate(&mut dataset, &["FUNCTION", "LOAD", &code])), name);
    }
    check_in(&mut dataset, &["FCALL", "i1000", "0"], "Integer(1000)");
}

/// The library `b` was loaded in an interpreter that is dropped when `a` is stopped.
#[test]
fn a_library_that_is_stopped_while_all_are_loaded_again_leaves_no_function_behind() {
    let (mut dataset, supervisor) = supervised(u64::MAX);
    let code = |name| {
        library(
            name,
            &format!(
                "for _ = 1, 1e4 do end redis.register_function('{name}', function() return 7 end)"
            ),
        )
    };
    for name in ["a", "b"] {
        assert_eq!(reply(&evaluate(&mut dataset, &["FUNCTION", "LOAD", &code(name)])), name);
    }
    dataset.record();
    let savepoint = dataset.savepoint();
    evaluate(&mut dataset, &["FUNCTION", "DELETE", "a"]);
    check_in(&mut dataset, &["FCALL", "b", "0"], "Integer(7)");
    dataset.retract(savepoint);
    supervisor.left.store(3, Ordering::Relaxed);
    evaluate(&mut dataset, &["FCALL", "b", "0"]);
    supervisor.left.store(u64::MAX, Ordering::Relaxed);
    check_in(&mut dataset, &["FCALL", "b", "0"], "Integer(7)");
}

/// Each shard of a keyspace loads the library, and keeps its variables.
#[test]
fn a_short_library_cannot_keep_much_memory() {
    let keeping = |name: &str, doublings: u32| {
        let fill = format!("local s = '{name}' for i = 1, {doublings} do s = s .. s end");
        format!(
            "#!lua name={name}\n{fill} redis.register_function('{name}', function() return #s end)"
        )
    };
    let mut dataset = Dataset::new(1);
    check_in(&mut dataset, &["FUNCTION", "LOAD", &keeping("a", 24)], TOO_LARGE);
    check_in(&mut dataset, &["FUNCTION", "LOAD", &keeping("a", 21)], TOO_LARGE);
    let load = |name: char| {
        reply(&evaluate(&mut dataset, &["FUNCTION", "LOAD", &keeping(&name.to_string(), 18)]))
    };
    let loaded = ('a'..='z').map(load).filter(|reply| !reply.contains(TOO_LARGE)).count();
    assert!((4..8).contains(&loaded), "{loaded} libraries of 256 KiB");
    check_in(&mut dataset, &["FCALL", "a", "0"], "262144");
}

/// Each shard of a keyspace loads the library, and serves nobody meanwhile.
#[test]
fn a_short_library_cannot_load_for_long() {
    let (mut dataset, supervisor) = supervised(u64::MAX);
    let counting = |count| {
        library(
            "a",
            &format!(
                "for _ = 1, {count} do end redis.register_function('a', function() return 7 end)"
            ),
        )
    };
    check_in(&mut dataset, &["FUNCTION", "LOAD", &counting("1/0")], "FUNCTION LOAD timeout");
    assert!(
        u64::MAX - supervisor.left.load(Ordering::Relaxed) < 10_000,
        "a poll follows 256 instructions"
    );
    assert_eq!(reply(&evaluate(&mut dataset, &["FUNCTION", "LOAD", &counting("1e6")])), "a");
    let long =
        library("b", "redis.register_function('b', function() for _ = 1, 3e6 do end return 8 end)");
    evaluate(&mut dataset, &["FUNCTION", "LOAD", &long]);
    check_in(&mut dataset, &["FCALL", "b", "0"], "Integer(8)");
}

#[test]
fn a_library_can_be_replaced_any_number_of_times() {
    let mut dataset = Dataset::new(1);
    let code = library("a", "redis.register_function('a', function() end)");
    // If each load left half a kilobyte behind, they would exceed the memory of all libraries.
    for _ in 0..5_000 {
        assert_eq!(reply(&evaluate(&mut dataset, &["FUNCTION", "LOAD", "REPLACE", &code])), "a");
    }
}
