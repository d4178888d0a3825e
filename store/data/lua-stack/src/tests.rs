//! Random lists, also wrong ones, under random limits. The fuzz target `lua` covers the crate
//! through scripts.

use crate::{Argument, Values, function};
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Value};
use proptest::prelude::*;
use std::panic::{AssertUnwindSafe, catch_unwind};

#[derive(Clone, Debug)]
enum MethodCall {
    Nil,
    Boolean(bool),
    Number(i8),
    Text(Vec<u8>),
    Array(usize),
    Map(usize),
    End,
}

fn calls() -> impl Strategy<Value = Vec<MethodCall>> {
    let call = prop_oneof![
        1 => Just(MethodCall::Nil),
        2 => any::<bool>().prop_map(MethodCall::Boolean),
        4 => any::<i8>().prop_map(MethodCall::Number),
        6 => proptest::collection::vec(any::<u8>(), 0..40).prop_map(MethodCall::Text),
        1 => (1020..1030usize).prop_map(|len| MethodCall::Text(vec![len as u8; len])),
        2 => (0..9usize).prop_map(MethodCall::Array),
        2 => (0..9usize).prop_map(MethodCall::Map),
        3 => Just(MethodCall::End),
    ];
    proptest::collection::vec(call, 0..60)
}

fn describe(calls: &[MethodCall], values: &mut Values) {
    for call in calls {
        match call {
            MethodCall::Nil => values.nil(),
            MethodCall::Boolean(flag) => values.boolean(*flag),
            MethodCall::Number(number) => values.number((*number).into()),
            MethodCall::Text(text) => values.shared_text(&text.clone().into()),
            MethodCall::Array(capacity) => values.begin_array(*capacity),
            MethodCall::Map(capacity) => values.begin_map(*capacity),
            MethodCall::End => values.end(),
        }
    }
}

/// The values up to the next end, from the safe functions of mlua.
fn expected(lua: &Lua, calls: &mut std::slice::Iter<'_, MethodCall>) -> mlua::Result<Vec<Value>> {
    let mut all = Vec::new();
    loop {
        all.push(match calls.next() {
            None | Some(MethodCall::End) => return Ok(all),
            Some(MethodCall::Nil) => Value::Nil,
            Some(MethodCall::Boolean(flag)) => Value::Boolean(*flag),
            Some(MethodCall::Number(number)) => Value::Integer((*number).into()),
            Some(MethodCall::Text(text)) => Value::String(lua.create_string(text)?),
            Some(MethodCall::Array(_)) => {
                Value::Table(lua.create_table_from((1..).zip(expected(lua, calls)?))?)
            }
            Some(MethodCall::Map(_)) => {
                let items = expected(lua, calls)?;
                let pair = |pair: &[Value]| (pair[0].clone(), pair.get(1).cloned());
                Value::Table(lua.create_table_from(items.chunks(2).map(pair))?)
            }
        });
    }
}

/// The same for equal values, whatever the addresses of their tables are.
fn text(value: &Value) -> String {
    let Value::Table(table) = value else { return format!("{value:?}") };
    let pairs = table.pairs::<Value, Value>().map(Result::unwrap);
    let mut pairs: Vec<_> = pairs.map(|(key, value)| (text(&key), text(&value))).collect();
    pairs.sort();
    format!(
        "{{{}}}",
        pairs.iter().map(|(key, value)| format!("{key}={value},")).collect::<String>()
    )
}

fn texts(values: impl IntoIterator<Item = Value>) -> Vec<String> {
    values.into_iter().map(|value| text(&value)).collect()
}

fn returning(lua: &Lua, calls: Vec<MethodCall>, len_max_bytes: usize) -> Function {
    let run = function(lua, move |_, results| {
        results.set_limit(len_max_bytes);
        describe(&calls, results);
        None
    });
    run.unwrap()
}

proptest! {
    #![proptest_config(quorate_testkit::cases(2000))]

    #[test]
    fn values_equal_those_of_safe_code(calls in calls()) {
        let lua = Lua::new();
        let expect = expected(&lua, &mut calls.iter()).ok().map(texts);

        let mut values = Values::new(usize::MAX);
        describe(&calls, &mut values);
        prop_assert_eq!(&values.create::<MultiValue>(&lua).ok().map(texts), &expect);
        let results = returning(&lua, calls, usize::MAX).call::<MultiValue>((1, "a"));
        prop_assert_eq!(results.ok().map(texts), expect);
    }

    #[test]
    fn a_lack_of_memory_is_an_error_that_leaves_the_function_intact(
        calls in calls(),
        room_bytes in 1..2000usize,
        len_max_bytes in 0..2000usize,
    ) {
        let lua = Lua::new();
        let expect = expected(&lua, &mut calls.iter()).ok().map(texts);
        let limited = returning(&lua, calls.clone(), len_max_bytes);
        let unlimited = returning(&lua, calls, usize::MAX);

        lua.gc_collect().unwrap();
        lua.set_memory_limit(lua.used_memory() + room_bytes).unwrap();
        let results = [&limited, &unlimited].map(|run| run.call::<MultiValue>(()));
        lua.set_memory_limit(0).unwrap();
        for values in results.into_iter().flatten() {
            prop_assert_eq!(Some(texts(values)), expect.clone());
        }
        prop_assert_eq!(unlimited.call::<MultiValue>(()).ok().map(texts), expect);
    }
}

#[test]
fn too_many_values_and_too_deep_ones_are_errors() {
    let check = || {
        let lua = Lua::new();
        for call in [MethodCall::Number(1), MethodCall::Array(0), MethodCall::Map(0)] {
            let run = returning(&lua, vec![call; 100_000], usize::MAX);
            assert!(run.call::<()>(()).unwrap_err().to_string().contains("stack overflow"));
        }
    };
    std::thread::Builder::new().stack_size(16 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn a_stack_that_cannot_grow_lacks_memory() {
    let mut values = Values::new(usize::MAX);
    (0..5000).for_each(|_| values.nil());

    let lua = Lua::new();
    lua.set_memory_limit(lua.used_memory() + 10_000).unwrap();
    assert!(matches!(values.create::<()>(&lua), Err(mlua::Error::MemoryError(_))));
}

#[test]
fn arguments_are_borrowed_also_in_a_coroutine() {
    let lua = Lua::new();
    let echo = function(&lua, |arguments, results| {
        results.set_limit(usize::MAX);
        for argument in arguments {
            match argument {
                Argument::Text(text) => results.text(text),
                Argument::Number(number) => results.number(*number),
                Argument::Other => results.boolean(false),
            }
        }
        None
    });
    let script = "local echo = ... return coroutine.wrap(function() return echo('a\\0b', '', '7', 7, {}, nil) end)()";
    let results: (String, String, String, Value, bool, bool) =
        lua.load(script).call(echo.unwrap()).unwrap();
    assert_eq!(
        results,
        ("a\0b".into(), String::new(), "7".into(), Value::Integer(7), false, false)
    );
}

#[test]
fn an_epilogue_raises_errors_and_a_panic_reaches_the_host() {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::new().catch_rust_panics(false)).unwrap();
    let run = function(&lua, |arguments, _| {
        assert!(arguments.is_empty(), "the test expects this panic");
        Some(Box::new(|_| Err(mlua::Error::runtime("refused"))))
    });
    let run = run.unwrap();

    let call = || lua.load("pcall(..., 1)").call::<()>(&run);
    assert!(catch_unwind(AssertUnwindSafe(call)).is_err());
    assert!(run.call::<()>(()).unwrap_err().to_string().contains("refused"));
}
