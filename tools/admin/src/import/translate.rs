//! Turns a command that a Redis or Valkey server sends to its replicas into those that have the
//! same effect here.
//!
//! Most commands stay as they are. If the destination lacks one, it rejects it, and that stops the
//! import.

use super::cluster::{SLOTS_MOVE, Slots};
use crate::load::dumps::kind_name;
use bytes::Bytes;
use quorate_redis_data::rdb::{self, Item, Reader};
use quorate_redis_data::{Command, ENTRY_LEN_MAX_BYTES, find};
use quorate_resp::parse_integer;

/// A command, as its arguments.
pub(super) type Args = Vec<Bytes>;

/// The commands that change arrays and vector sets. Those of other modules have a dot in their
/// names.
const OF_OTHER_TYPES: [&str; 10] = [
    "ardel",
    "ardelrange",
    "arinsert",
    "armset",
    "arring",
    "arseek",
    "arset",
    "vadd",
    "vrem",
    "vsetattr",
];

/// Translates the commands of one server.
#[derive(Default)]
pub(super) struct Translator {
    /// The slots of the server, if it is in a cluster.
    pub slots: Option<Slots>,
    /// Clients send the same functions to all primaries of a cluster, so only those of one count.
    pub ignores_functions: bool,
    /// Whether to skip changes of types that Quorate lacks.
    pub skips_unsupported: bool,
    /// How many of these were skipped.
    pub skipped: u64,
}

impl Translator {
    /// The commands for the destination.
    ///
    /// # Errors
    /// Why the import must stop.
    pub(super) fn translate(&mut self, args: Args) -> Result<Vec<Args>, String> {
        let name = String::from_utf8_lossy(&args[0]).to_lowercase();
        self.check_slots(&name, &args)?;
        Ok(match &*name {
            "function" if self.ignores_functions => Vec::new(),
            // What `XADD IDMP` remembers is not imported.
            "xcfgset" | "xidmprecord" => Vec::new(),
            "xadd" => vec![without_producer(args)],
            "xnack" => vec![release(&args).unwrap_or(args)],
            "restore" => self.restore(args)?,
            name if OF_OTHER_TYPES.contains(&name)
                || (name.contains('.') && find(&args[0]).is_none()) =>
            {
                self.skip(&format!("the command {}", name.to_uppercase()))?;
                Vec::new()
            }
            _ => vec![args],
        })
    }

    fn check_slots(&self, name: &str, args: &Args) -> Result<(), String> {
        let Some(slots) = &self.slots else { return Ok(()) };
        let has_other_key = || {
            Command::parse(args.clone(), 0)
                .is_ok_and(|command| command.keys().any(|key| !slots.has_key(key)))
        };
        match name {
            "flushall" | "flushdb" | "sflush" => Err(format!(
                "it has executed {}, which an import from a cluster cannot follow",
                name.to_uppercase()
            )),
            "restore-asking" | "trimslots" | "cluster" => Err(SLOTS_MOVE.to_owned()),
            _ if has_other_key() => Err(SLOTS_MOVE.to_owned()),
            _ => Ok(()),
        }
    }

    fn skip(&mut self, what: &str) -> Result<(), String> {
        self.skipped += 1;
        let refusal = || {
            format!(
                "it has sent {what}, which Quorate does not have: --skip-unsupported leaves such changes out"
            )
        };
        if self.skips_unsupported { Ok(()) } else { Err(refusal()) }
    }

    /// A value of a type that Quorate lacks only replaces the old one.
    fn restore(&mut self, args: Args) -> Result<Vec<Args>, String> {
        let [_, name, _, dumped, ..] = &args[..] else { return Ok(vec![args]) };
        let Ok(mut reader) = Reader::of_value(dumped, name, ENTRY_LEN_MAX_BYTES) else {
            return Ok(vec![args]);
        };
        let Ok(Some(Item::Key(key))) = reader.next() else { return Ok(vec![args]) };
        if key.kind.is_supported() {
            return Ok(vec![args]);
        }
        self.skip(&format!("a value of the type {}", kind_name(key.kind, 1)))?;
        Ok(vec![vec![Bytes::from_static(b"DEL"), name.clone()]])
    }
}

/// The database that `MOVE` or `COPY` writes to, if it names one.
pub(super) fn other_database(args: &[Bytes]) -> Option<u64> {
    let number = match &args[0].to_ascii_lowercase()[..] {
        b"move" => args.get(2)?,
        b"copy" => &args.get(3..)?.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(b"db"))?[1],
        _ => return None,
    };
    parse_integer(number)?.try_into().ok()
}

/// Removes `IDMP` and `IDMPAUTO` from `XADD`. The source has already decided that the entry is new,
/// and chosen its id.
fn without_producer(mut args: Args) -> Args {
    let mut at = 2;
    while let Some(option) = args.get(at) {
        match &option.to_ascii_lowercase()[..] {
            b"idmp" => drop(args.drain(at..args.len().min(at + 3))),
            b"idmpauto" => drop(args.drain(at..args.len().min(at + 2))),
            b"maxlen" | b"minid"
                if args.get(at + 1).is_some_and(|sign| sign == "=" || sign == "~") =>
            {
                at += 3;
            }
            b"maxlen" | b"minid" | b"limit" => at += 2,
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => at += 1,
            _ => break,
        }
    }
    args
}

/// Translates `XNACK key group mode IDS count id… [RETRYCOUNT count]
/// [FORCE]`. `SILENT` counts as `FAIL`.
fn release(args: &[Bytes]) -> Option<Args> {
    let [_, key, group, mode, options @ ..] = args else { return None };
    let mut deliveries = mode.eq_ignore_ascii_case(b"fatal").then(|| i64::MAX.to_string().into());
    let mut options = options;
    let mut ids = None;
    let mut creates = false;
    while let Some(option) = options.split_off_first() {
        match &option.to_ascii_lowercase()[..] {
            b"ids" => {
                let count = usize::try_from(parse_integer(options.split_off_first()?)?).ok()?;
                ids = Some(options.split_off(..count)?);
            }
            b"retrycount" => deliveries = Some(options.split_off_first()?.clone()),
            b"force" => creates = true,
            _ => return None,
        }
    }
    Some(rdb::release(key, group, ids?, deliveries, creates))
}

#[cfg(test)]
mod tests {
    use super::{Args, Translator};
    use crate::import::cluster::Cluster;
    use bytes::Bytes;

    fn args(line: &str) -> Args {
        line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect()
    }

    fn text(commands: &[Args]) -> String {
        let line = |args: &Args| String::from_utf8_lossy(&args.join(&b' ')).into_owned();
        commands.iter().map(line).collect::<Vec<_>>().join(", ")
    }

    /// The commands are those that Redis 8.8.0 sends.
    #[test]
    fn commands_of_streams_are_translated() {
        let check = |line, expect| {
            assert_eq!(text(&Translator::default().translate(args(line)).unwrap()), expect);
        };
        check("XADD s IDMP producer message 5-0 idmp b", "XADD s 5-0 idmp b");
        check("XADD s ACKED MAXLEN = 8 IDMPAUTO maxlen 5-0 a b", "XADD s ACKED MAXLEN = 8 5-0 a b");
        check("XCFGSET s IDMP-DURATION 50", "");
        check("XNACK s g FAIL IDS 2 1-1 2-1", "XCLAIM s g  0 1-1 2-1 TIME 1000000000000 JUSTID");
        check(
            "XNACK s g FATAL IDS 1 1-1",
            "XCLAIM s g  0 1-1 TIME 1000000000000 JUSTID RETRYCOUNT 9223372036854775807",
        );
        check(
            "XNACK s g FATAL IDS 1 1-1 RETRYCOUNT 7 FORCE",
            "XCLAIM s g  0 1-1 TIME 1000000000000 JUSTID RETRYCOUNT 7 FORCE",
        );
        check("XNACK s g FAIL IDS 9 1-1", "XNACK s g FAIL IDS 9 1-1");
    }

    #[test]
    fn changes_of_other_types_stop_the_import_or_are_counted() {
        let mut skipping = Translator { skips_unsupported: true, ..Translator::default() };
        for line in ["ARSET a 0 x", "VADD v VALUES 1 1 e", "JSON.SET j $ 1"] {
            assert!(
                Translator::default()
                    .translate(args(line))
                    .unwrap_err()
                    .contains("--skip-unsupported")
            );
            assert!(skipping.translate(args(line)).unwrap().is_empty());
        }
        assert_eq!(
            text(&skipping.translate(args("CL.THROTTLE k 1 1 1")).unwrap()),
            "CL.THROTTLE k 1 1 1"
        );
        assert_eq!(skipping.skipped, 3);
    }

    #[test]
    fn a_primary_of_a_cluster_changes_only_its_slots() {
        let cluster = Cluster::parse("a h:1@2 master - 0 0 1 connected 12182", "h:1").unwrap();
        let slots = Some(cluster.primaries[0].1.clone());
        let mut translator = Translator { slots, ignores_functions: true, ..Translator::default() };
        assert!(translator.translate(args("MSET foo 1 {foo}2 2")).is_ok());
        assert!(translator.translate(args("FUNCTION DELETE library")).unwrap().is_empty());
        for line in [
            "SET bar 1",
            "RESTORE-ASKING foo 0 x",
            "TRIMSLOTS RANGES 1 0 5",
            "CLUSTER FLUSHSLOT 5",
            "FLUSHALL",
        ] {
            assert!(translator.translate(args(line)).is_err(), "{line}");
        }
    }
}
