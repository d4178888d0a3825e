//! `COMMAND` returns the same as in Redis, except for descriptions.

use bytes::Bytes;
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Left out: descriptions, which are our own; complexity, which depends on the implementation; and
/// subcommands, of which Redis has more. Our subcommands are compared separately.
const LEFT_OUT: [&str; 7] =
    ["summary", "display_text", "complexity", "history", "replaced_by", "notes", "subcommands"];

/// The number of items in `COMMAND INFO` before the subcommands.
const INFO_ITEMS: usize = 9;

/// These are single commands here, and Redis keeps their keys with their subcommands. Only for the
/// last one, Redis says that it is a system command.
const DIFFERS: [&[u8]; 5] = [b"memory", b"object", b"xgroup", b"xinfo", b"replconf"];

/// The prefixes of commands that Redis does not have.
const OWN: [&[u8]; 10] = [
    b"cache.",
    b"cl.",
    b"delifeq",
    b"exec.",
    b"keyspace",
    b"lb.",
    b"quorum",
    b"sentinel",
    b"session",
    b"staleness",
];

/// The reply without descriptions and the options of Redis 8.8, and with unordered elements sorted.
fn plain(reply: Reply) -> Reply {
    match reply {
        Reply::Array(items) => {
            let since = (Reply::text("since"), Reply::text("8.8.0"));
            let is_new_option =
                |item: &Reply| matches!(item, Reply::Map(pairs) if pairs.contains(&since));
            Reply::Array(items.into_iter().filter(|item| !is_new_option(item)).map(plain).collect())
        }
        Reply::Set(items) => {
            let mut items: Vec<_> = items.into_iter().map(plain).collect();
            items.sort_by_key(|item| format!("{item:?}"));
            Reply::Set(items)
        }
        Reply::Map(pairs) => {
            let is_left_out = |name: &Reply| LEFT_OUT.iter().any(|out| *name == Reply::text(out));
            let pairs = pairs.into_iter().filter(|(name, _)| !is_left_out(name));
            Reply::Map(pairs.map(|(name, value)| (name, plain(value))).collect())
        }
        other => other,
    }
}

/// The compared part of a reply about one command.
fn comparable(reply: Reply) -> Reply {
    match plain(reply) {
        Reply::Array(mut rows) => match rows.pop() {
            Some(Reply::Array(mut items)) => {
                items.truncate(INFO_ITEMS);
                Reply::Array(items)
            }
            other => panic!("{other:?} is not a description"),
        },
        docs => docs,
    }
}

fn send_request(connection: &mut Connection, args: &[&[u8]]) -> Reply {
    connection.send_request(&args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect::<Vec<_>>())
}

/// Compares the information about each command that exists here.
pub fn check(redis: SocketAddr, endpoint: SocketAddr) {
    let mut theirs = Connection::open(redis, Protocol::Resp3);
    let mut ours = Connection::open(endpoint, Protocol::Resp3);
    let Reply::Array(names) = send_request(&mut ours, &[b"COMMAND", b"LIST"]) else {
        panic!("no list")
    };
    let mut compared = 0;
    for name in names {
        let Reply::Bulk(name) = name else { panic!("{name:?} is no name") };
        if DIFFERS.contains(&&name[..]) || OWN.iter().any(|prefix| name.starts_with(prefix)) {
            continue;
        }
        for what in [&b"INFO"[..], b"DOCS"] {
            let request = [b"COMMAND", what, &name];
            let theirs = comparable(send_request(&mut theirs, &request));
            let ours = comparable(send_request(&mut ours, &request));
            assert_eq!(theirs, ours, "{name:?}");
        }
        compared += 1;
    }
    assert!(compared > 100, "only {compared} commands were compared");
}

/// Whether a command came with Redis 8.
fn is_newer(redis: &mut Connection, name: &[u8]) -> bool {
    let Reply::Map(all) = send_request(redis, &[b"COMMAND", b"DOCS", name]) else {
        panic!("no map")
    };
    let [(_, Reply::Map(docs))] = &all[..] else { panic!("{all:?} is no description") };
    docs.iter().any(|pair| matches!(pair, (name, Reply::Bulk(since)) if *name == Reply::text("since") && since.starts_with(b"8.")))
}

/// The page about compatibility lists every command of Redis 7.4 that does not exist here.
pub fn check_missing(redis: SocketAddr, endpoint: SocketAddr) {
    let page = include_str!("../../../../docs/reference/redis.md");
    let table =
        page.split("| missing commands | reason |").nth(1).unwrap().split("\n\n").next().unwrap();
    let listed = table.lines().filter_map(|line| line.split(" | ").next()?.strip_prefix("| "));
    let listed: BTreeSet<&str> = listed.flat_map(|names| names.split(", ")).collect();
    let mut missing = BTreeSet::new();
    let mut theirs = Connection::open(redis, Protocol::Resp3);
    let Reply::Array(names) = send_request(&mut theirs, &[b"COMMAND", b"LIST"]) else {
        panic!("no list")
    };
    for name in names {
        let Reply::Bulk(name) = name else { panic!("{name:?} is no name") };
        if is_newer(&mut theirs, &name) {
            continue;
        }
        let args: Vec<&[u8]> = name.split(|byte| *byte == b'|').collect();
        let mut ours = Connection::open(endpoint, Protocol::Resp2);
        let is_missing = match &args[..] {
            [name] => {
                let info = send_request(&mut ours, &[b"COMMAND", b"INFO", name]);
                matches!(&info, Reply::Array(rows) if matches!(rows[..], [Reply::Null | Reply::NullArray]))
            }
            // Without arguments, most are refused for that.
            args => {
                let Reply::Error(text) = send_request(&mut ours, args) else { continue };
                text.starts_with(b"ERR unknown subcommand")
            }
        };
        if is_missing {
            missing.insert(String::from_utf8(args.join(&b' ')).unwrap());
        }
    }
    assert_eq!(listed, missing.iter().map(String::as_str).collect());
}
