//! `CLIENT`: lists connections, and closes or unblocks them. A client sees those of other users
//! only if `ConnectionState::may_see` allows it.

use super::{is, syntax_error};
use crate::connected::Connected;
use crate::state::{ConnectionState, TrackingMode};
use bytes::Bytes;
use quorate_redis_data::pubsub::Pause;
use quorate_resp::{Protocol, Reply, parse_integer};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Instant;

/// The maximum length of the name of a connection, and of the name and the version of its library.
const NAME_LEN_MAX_BYTES: usize = 1024;

pub(crate) fn id(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::Integer(i64::try_from(state.connected().id).unwrap_or(i64::MAX))
}

pub(crate) fn getname(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    let name = state.connected().seen().name.clone();
    if name.is_empty() { Reply::Null } else { Reply::Bulk(name) }
}

pub(crate) fn setname(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    name(state, &arguments[2]).err().unwrap_or(Reply::OK)
}

/// Sets the connection's name, if it is valid in a space-separated list.
pub(crate) fn name(state: &ConnectionState, name: &Bytes) -> Result<(), Reply> {
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(Reply::error(
            "ERR Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    if name.len() > NAME_LEN_MAX_BYTES {
        return Err(Reply::error(format!(
            "ERR Client names can have up to {NAME_LEN_MAX_BYTES} bytes"
        )));
    }
    state.connected().seen().name = Bytes::copy_from_slice(name);
    Ok(())
}

pub(crate) fn setinfo(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    let option = &arguments[2];
    let value = &arguments[3];
    let Some(at) = ["lib-name", "lib-ver"].iter().position(|name| is(option, name)) else {
        return Reply::error([&b"ERR Unrecognized option '"[..], option, b"'"].concat());
    };
    let option = String::from_utf8_lossy(option);
    if !value.iter().all(u8::is_ascii_graphic) {
        return Reply::error(format!(
            "ERR {option} cannot contain spaces, newlines or special characters."
        ));
    }
    if value.len() > NAME_LEN_MAX_BYTES {
        return Reply::error(format!("ERR {option} can have up to {NAME_LEN_MAX_BYTES} bytes"));
    }
    state.connected().seen().library[at] = Bytes::copy_from_slice(value);
    Reply::OK
}

pub(crate) fn info(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    text(line(state.connected()))
}

pub(crate) fn list(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    let all = state.port.clients.all();
    let chosen: Vec<_> = match &arguments[2..] {
        [] => all,
        [option, kind] if is(option, "TYPE") => match Type::parse(kind) {
            Ok(kind) => all.into_iter().filter(|connected| kind.includes(connected)).collect(),
            Err(refusal) => return refusal,
        },
        [option, ids @ ..] if is(option, "ID") && !ids.is_empty() => {
            let ids = ids.iter().map(|id| parse_integer(id).and_then(|id| u64::try_from(id).ok()));
            let Some(ids) = ids.collect::<Option<BTreeSet<_>>>() else {
                return Reply::error("ERR Invalid client ID");
            };
            ids.into_iter().filter_map(|id| state.port.clients.get(id)).collect()
        }
        _ => return syntax_error(),
    };
    text(chosen.iter().filter(|other| state.may_see(other)).map(line).collect())
}

fn text(text: String) -> Reply {
    Reply::Verbatim { kind: *b"txt", text: text.into() }
}

/// A type of clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Normal,
    Subscriber,
    /// Quorate has none among its clients.
    Replica,
}

impl Type {
    fn parse(name: &Bytes) -> Result<Type, Reply> {
        match &name.to_ascii_lowercase()[..] {
            b"normal" => Ok(Type::Normal),
            b"pubsub" => Ok(Type::Subscriber),
            b"master" | b"replica" | b"slave" => Ok(Type::Replica),
            _ => Err(Reply::error([&b"ERR Unknown client type '"[..], name, b"'"].concat())),
        }
    }

    fn includes(self, connected: &Connected) -> bool {
        let is_subscriber = connected.seen().subscribed != [0; 3];
        self == if is_subscriber { Type::Subscriber } else { Type::Normal }
    }
}

/// A connection in the format of `CLIENT LIST`, without fields that do not apply.
fn line(connected: &Arc<Connected>) -> String {
    let seen = connected.seen().clone();
    let now = Instant::now();
    let seconds = |since: Instant| now.saturating_duration_since(since).as_secs();
    let flags = match (seen.is_waiting || seen.is_paused, seen.queued) {
        (true, _) => "b",
        (false, Some(_)) => "x",
        (false, None) if seen.subscribed != [0; 3] => "P",
        (false, None) if seen.leaves_untouched => "",
        (false, None) => "N",
    };
    let flags = [flags, if seen.leaves_untouched { "T" } else { "" }].concat();
    let queued = seen.queued.map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX));
    let protocol = if seen.protocol == Protocol::Resp3 { 3 } else { 2 };
    let [channels, patterns, shard_channels] = seen.subscribed;
    let [library, version] = seen.library.each_ref().map(|text| String::from_utf8_lossy(text));
    let mut line = String::new();
    let _ = writeln!(
        line,
        "id={} addr={} laddr={} name={} age={} idle={} flags={flags} db={} sub={channels} psub={patterns} \
         ssub={shard_channels} multi={queued} watch={} \
         cmd={} user={} redir=-1 resp={protocol} lib-name={library} lib-ver={version}",
        connected.id,
        connected.address,
        connected.local_address,
        String::from_utf8_lossy(&seen.name),
        seconds(connected.since),
        seconds(seen.active_at),
        seen.database,
        seen.watched,
        seen.command,
        seen.user,
    );
    line
}

/// The filters of `CLIENT KILL`.
struct KillFilter {
    id: Option<u64>,
    address: Option<Bytes>,
    local_address: Option<Bytes>,
    user: Option<Bytes>,
    kind: Option<Type>,
    /// Only connections that are at least so many seconds old.
    age_s: u64,
    spares_itself: bool,
}

impl KillFilter {
    fn parse(options: &[Bytes]) -> Result<KillFilter, Reply> {
        let mut wanted = KillFilter {
            id: None,
            address: None,
            local_address: None,
            user: None,
            kind: None,
            age_s: 0,
            spares_itself: true,
        };

        for pair in options.chunks(2) {
            let [option, value] = pair else { return Err(syntax_error()) };
            match &option.to_ascii_lowercase()[..] {
                b"id" => {
                    let id = parse_integer(value)
                        .and_then(|id| u64::try_from(id).ok())
                        .filter(|id| *id > 0);
                    wanted.id =
                        Some(id.ok_or_else(|| {
                            Reply::error("ERR client-id should be greater than 0")
                        })?);
                }
                b"maxage" => {
                    wanted.age_s = match parse_integer(value) {
                        None => {
                            return Err(Reply::error(
                                "ERR maxage is not an integer or out of range",
                            ));
                        }
                        Some(..=0) => {
                            return Err(Reply::error("ERR maxage should be greater than 0"));
                        }
                        Some(age_s) => age_s.unsigned_abs(),
                    };
                }
                b"addr" => wanted.address = Some(value.clone()),
                b"laddr" => wanted.local_address = Some(value.clone()),
                b"user" => wanted.user = Some(value.clone()),
                b"type" => wanted.kind = Some(Type::parse(value)?),
                b"skipme" if is(value, "yes") => wanted.spares_itself = true,
                b"skipme" if is(value, "no") => wanted.spares_itself = false,
                _ => return Err(syntax_error()),
            }
        }

        Ok(wanted)
    }

    fn is_met_by(&self, connected: &Connected) -> bool {
        let is = |wanted: &Option<Bytes>, text: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == text)
        };
        self.kind.is_none_or(|kind| kind.includes(connected))
            && connected.since.elapsed().as_secs() >= self.age_s
            && self.id.is_none_or(|id| id == connected.id)
            && is(&self.address, &connected.address.to_string())
            && is(&self.local_address, &connected.local_address.to_string())
            && is(&self.user, &connected.seen().user)
    }
}

pub(crate) fn kill(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    // The old form has only an address, and includes the caller's connection.
    let is_old = arguments.len() == 3;
    let wanted = if is_old {
        KillFilter::parse(&[Bytes::from_static(b"ADDR"), arguments[2].clone()])
            .map(|wanted| KillFilter { spares_itself: false, ..wanted })
    } else {
        KillFilter::parse(&arguments[2..])
    };
    let wanted = match wanted {
        Ok(wanted) => wanted,
        Err(refusal) => return refusal,
    };
    let mut count = 0;
    let mut chosen = state.port.clients.all();
    chosen.retain(|other| state.may_see(other) && wanted.is_met_by(other));
    for connected in chosen {
        if connected.id != state.connected().id {
            connected.close();
        } else if wanted.spares_itself {
            continue;
        } else {
            state.is_closing = true;
        }
        count += 1;
    }
    match (is_old, count) {
        (true, 0) => Reply::error("ERR No such client"),
        (true, _) => Reply::OK,
        (false, count) => Reply::count(count),
    }
}

/// `CLIENT NO-EVICT`: clients are never closed to save memory.
pub(crate) fn no_evict(_: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    if is(&arguments[2], "on") || is(&arguments[2], "off") { Reply::OK } else { syntax_error() }
}

pub(crate) fn no_touch(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    if !is(&arguments[2], "on") && !is(&arguments[2], "off") {
        return syntax_error();
    }
    state.touches = is(&arguments[2], "off");
    state.connected().seen().leaves_untouched = !state.touches;
    Reply::OK
}

pub(crate) fn trackinginfo(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    let mut flags = vec![if state.is_caching() { "on" } else { "off" }];
    let mut prefixes = Vec::new();
    if let Some(tracking) = &state.tracking {
        flags.extend(match tracking.mode {
            TrackingMode::Reads => None,
            TrackingMode::OptIn => Some("optin"),
            TrackingMode::OptOut => Some("optout"),
            TrackingMode::Broadcast => Some("bcast"),
        });
        flags.extend(tracking.has_noloop.then_some("noloop"));
        flags.extend(
            tracking
                .redirect
                .filter(|id| state.port.clients.get(*id).is_none())
                .map(|_| "broken_redirect"),
        );
        prefixes.extend(tracking.prefixes.iter().cloned().map(Reply::Bulk));
    }
    Reply::Map(vec![
        (Reply::text("flags"), Reply::Set(flags.into_iter().map(Reply::text).collect())),
        (Reply::text("redirect"), getredir(state, arguments)),
        (Reply::text("prefixes"), Reply::Array(prefixes)),
    ])
}

pub(crate) fn getredir(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::Integer(if state.is_caching() { state.redirect().unwrap_or(0) as i64 } else { -1 })
}

/// `CLIENT CACHING`. All keys that a client reads are remembered, so this changes nothing.
pub(crate) fn caching(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    if !is(&arguments[2], "yes") && !is(&arguments[2], "no") {
        return syntax_error();
    }
    if state.is_caching() {
        return Reply::OK;
    }
    Reply::error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    )
}

/// The pause that `CLIENT PAUSE` or `CLIENT UNPAUSE` requests.
pub(crate) fn pause(arguments: &[Bytes]) -> Result<Pause, Reply> {
    let [_, _, time, mode @ ..] = arguments else { return Ok(Pause::default()) };
    let left_ms = match parse_integer(time) {
        None => return Err(Reply::error("ERR timeout is not an integer or out of range")),
        Some(..0) => return Err(Reply::error("ERR timeout is negative")),
        // Only `CLIENT UNPAUSE` ends a pause.
        Some(ms) => ms.unsigned_abs().max(1),
    };
    let only_writes = match mode {
        [] => false,
        [mode] if is(mode, "all") => false,
        [mode] if is(mode, "write") => true,
        [_] => return Err(Reply::error("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(syntax_error()),
    };
    Ok(Pause { left_ms, only_writes })
}
