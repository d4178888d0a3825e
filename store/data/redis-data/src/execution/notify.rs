//! Notifications about changed keys, with the names of Redis (`notify-keyspace-events`).
//!
//! An event follows from a command and its effects: the same effect is called `set` after `GETSET`,
//! and `incrby` after `DECR`.

use crate::argument::is;
use crate::command::Command;
use crate::databases::effect::{Change, Effect, Expiry};
use crate::dataset::Dataset;
use crate::pubsub::{Kind, Notifications};
use crate::value::{End, StreamChange};
use bytes::Bytes;

/// The class, which is a letter of the setting, and the name.
type Event = (u8, &'static str);

const DELETED: Event = (b'g', "del");
const RESTORED: Event = (b'g', "restore");

/// The event of a change to one key.
fn event(command: Option<&Command>, change: &Change) -> Option<Event> {
    let name = command.map_or("", |command| command.spec.name);

    Some(match change {
        Change::Delete { .. } if command.is_none() => (b'e', "evicted"),
        Change::Delete { .. } => DELETED,
        Change::Expire { .. } => (b'x', "expired"),
        Change::ExpireAt { .. } => (b'g', "expire"),
        Change::Persist { .. } => (b'g', "persist"),
        Change::PutString { .. } | Change::Overwrite { .. } => (b'$', text_event(name)),

        Change::PutFields { .. } | Change::WriteFields { .. } => match name {
            "hincrby" | "hincrbyfloat" => (b'h', name),
            _ => (b'h', "hset"),
        },
        Change::RemoveFields { .. } => (b'h', "hdel"),
        Change::SetFieldExpiry { at_ms, .. } => {
            (b'h', if at_ms.is_some() { "hexpire" } else { "hpersist" })
        }
        Change::ExpireFields { .. } => (b'h', "hexpired"),

        Change::AddMembers { .. } => (b's', "sadd"),
        Change::RemoveMembers { .. } => (b's', if name == "spop" { name } else { "srem" }),

        Change::Push { .. } if name == "sort" => (b'l', "sortstore"),
        Change::Push { end, .. } => (b'l', if *end == End::Left { "lpush" } else { "rpush" }),
        Change::Pop { .. } | Change::RemoveAt { .. } if matches!(name, "ltrim" | "lrem") => {
            (b'l', name)
        }
        Change::Pop { end, .. } => (b'l', if *end == End::Left { "lpop" } else { "rpop" }),
        Change::SetAt { .. } => (b'l', "lset"),
        Change::Insert { .. } => (b'l', "linsert"),
        Change::RemoveAt { .. } => (b'l', "lrem"),
        Change::Keep { .. } => (b'l', "ltrim"),

        Change::PutScore { .. } | Change::PutScores { .. } => (b'z', score_event(command)),
        Change::RemoveScores { .. } | Change::RemoveBetween { .. } => {
            (b'z', removal_event(command))
        }
        Change::PutSet { .. } => (b's', name),
        Change::PutSortedSet { .. } if name.starts_with("georadius") => (b'z', "georadiusstore"),
        Change::PutSortedSet { .. } => (b'z', name),
        Change::Stream { change, .. } => (b't', stream_event(command, change)?),

        Change::Rename { .. } | Change::Copy { .. } | Change::Move { .. } | Change::Flush => {
            return None;
        }
    })
}

fn text_event(command: &'static str) -> &'static str {
    match command {
        "decr" | "decrby" | "incr" | "incrby" => "incrby",
        "append" | "incrbyfloat" | "setrange" => command,
        "bitfield" | "setbit" => "setbit",
        "pfadd" | "pfmerge" => "pfadd",
        _ => "set",
    }
}

fn score_event(command: Option<&Command>) -> &'static str {
    let has_increment = |command: &Command| {
        let options = command.arguments.iter().skip(2);
        let mut options = options.take_while(|arg| {
            ["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|option| is(arg, option))
        });
        command.spec.name == "zincrby" || options.any(|option| is(option, "incr"))
    };
    if command.is_some_and(has_increment) { "zincr" } else { "zadd" }
}

fn stream_event(command: Option<&Command>, change: &StreamChange) -> Option<&'static str> {
    let command = command?;
    Some(match (command.spec.name, change) {
        (_, StreamChange::Add { .. }) => "xadd",
        ("xdel" | "xdelex" | "xackdel", StreamChange::Delete { .. }) => "xdel",
        (_, StreamChange::Trim { .. } | StreamChange::Delete { .. }) => "xtrim",
        ("xsetid", StreamChange::SetCounters(_)) => "xsetid",
        ("xgroup", StreamChange::Group { .. }) => {
            let events = [
                ("create", "xgroup-create"),
                ("setid", "xgroup-setid"),
                ("destroy", "xgroup-destroy"),
                ("createconsumer", "xgroup-createconsumer"),
                ("delconsumer", "xgroup-delconsumer"),
            ];
            events.into_iter().find(|(name, _)| is(&command.arguments[1], name))?.1
        }
        _ => return None,
    })
}

fn removal_event(command: Option<&Command>) -> &'static str {
    let Some(command) = command else { return "zrem" };
    match command.spec.name {
        "bzpopmin" => "zpopmin",
        "bzpopmax" => "zpopmax",
        "zmpop" | "bzmpop" if command.arguments.iter().any(|arg| is(arg, "max")) => "zpopmax",
        "zmpop" | "bzmpop" => "zpopmin",
        name @ ("zpopmin" | "zpopmax" | "zremrangebylex" | "zremrangebyrank"
        | "zremrangebyscore") => name,
        _ => "zrem",
    }
}

/// Whether a change removes elements, and so may remove the key.
fn may_empty(change: &Change) -> bool {
    matches!(
        change,
        Change::RemoveFields { .. }
            | Change::ExpireFields { .. }
            | Change::RemoveMembers { .. }
            | Change::Pop { .. }
            | Change::RemoveAt { .. }
            | Change::Keep { .. }
            | Change::RemoveScores { .. }
            | Change::RemoveBetween { .. }
    )
}

/// The events that subscribers want, if there are any.
#[inline]
fn wanted_events(dataset: &Dataset) -> Option<Notifications> {
    let interest = dataset.interest()?;
    let wanted = dataset.declared_notifications().unwrap_or_else(|| interest.notifications());
    (wanted.has(b'K') || wanted.has(b'E')).then_some(wanted)
}

/// Publishes that a job has restored a key, or has deleted it.
pub(crate) fn notify_restored(dataset: &mut Dataset, database: u16, key: &Bytes, exists: bool) {
    if let Some(wanted) = wanted_events(dataset) {
        let event = if exists { RESTORED } else { DELETED };
        publish_events(dataset, wanted, vec![(event, database, key.clone())]);
    }
}

/// Publishes notifications about effects that were just applied.
pub(crate) fn notify(dataset: &mut Dataset, command: Option<&Command>, effects: &[Effect]) {
    let Some(wanted) = wanted_events(dataset) else { return };

    let mut events: Vec<(Event, u16, Bytes)> = Vec::new();
    // `RESTORE` has one event, however many effects build its value.
    let restored = command.filter(|command| command.spec.name == "restore");
    let effects = if let Some(Command { database, arguments, .. }) = restored {
        events.push((RESTORED, *database, arguments[1].clone()));
        &[][..]
    } else {
        effects
    };

    // Redis adds an element to the other list before it removes it from the first one.
    let is_push = |effect: &&Effect| matches!(effect.change, Change::Push { .. });
    let (pushes, others): (Vec<_>, Vec<_>) = effects.iter().partition(is_push);
    for Effect { database, change } in pushes.into_iter().chain(others) {
        let mut add = |event, database, key: &Bytes| events.push((event, database, key.clone()));
        match change {
            Change::Flush => {}
            Change::Rename { key, to } => {
                add((b'g', "rename_from"), *database, key);
                add((b'g', "rename_to"), *database, to);
            }
            Change::Copy { to_database, to, .. } => add((b'g', "copy_to"), *to_database, to),
            Change::Move { key, to_database } => {
                add((b'g', "move_from"), *database, key);
                add((b'g', "move_to"), *to_database, key);
            }
            _ => {
                let (Some(key), Some(event)) = (change.key(), event(command, change)) else {
                    continue;
                };
                add(event, *database, key);
                if let Change::PutString { expiry: Expiry::At(_), .. } = change {
                    add((b'g', "expire"), *database, key);
                }
                if let Change::WriteFields { expiry: Expiry::At(_), .. } = change {
                    add((b'h', "hexpire"), *database, key);
                }
                if may_empty(change) && dataset.database(*database).get(key).is_none() {
                    add(DELETED, *database, key);
                }
            }
        }
    }

    publish_events(dataset, wanted, events);
}

fn publish_events(dataset: &mut Dataset, wanted: Notifications, events: Vec<(Event, u16, Bytes)>) {
    for ((_, name), database, key) in
        events.into_iter().filter(|((class, _), ..)| wanted.has(*class))
    {
        let name = Bytes::from_static(name.as_bytes());
        let mut publish = |about: &str, subject: &[u8], payload: Bytes| {
            let channel = [format!("__{about}@{database}__:").as_bytes(), subject].concat().into();
            dataset.publish(Kind::Channel, channel, payload);
        };
        if wanted.has(b'K') {
            publish("keyspace", &key, name.clone());
        }
        if wanted.has(b'E') {
            publish("keyevent", &name, key);
        }
    }
}
