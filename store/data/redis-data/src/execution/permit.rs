//! Which commands the [`Rights`] of a user allow.
//!
//! A front end checks each command. A script carries the rights of its user to the leader, which
//! checks the commands of the script with the same function.
//!
//! A command that writes also returns existing data, so it needs both rights. One without keys
//! concerns whole databases, and needs them for all keys. So does one that reads keys whose names
//! depend on data. Channels have the rights of keys with the same names, unless the user has rules
//! for them.

use crate::argument::is;
use crate::command::Command;
use crate::declares_leaderboard;
use crate::pubsub::{Kind, Topic};
use crate::rights::{Rights, Spans};
use bytes::Bytes;
use quorate_resp::Reply;

/// Channels with this prefix report changed keys: `__keyspace@0__:KEY` and `__keyevent@0__:EVENT`.
const NOTIFICATIONS: &[u8] = b"__key";
/// A script carries at most this many spans for each right. Beyond that, only those that contain
/// its declared keys.
const CARRIED_SPANS_MAX: usize = 64;

/// Why a user may not run a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denial {
    /// It is forbidden, or needs the rights for all keys.
    Command,
    Key,
}

impl Command {
    /// Whether [`Rights::restrict`] can change it.
    #[must_use]
    #[inline]
    pub fn may_need_rights(&self) -> bool {
        self.runs_script() || matches!(self.spec.name, "rename" | "renamenx" | "restore")
    }
}

impl Spans {
    fn carried_by(&self, command: &Command) -> Spans {
        if self.0.len() <= CARRIED_SPANS_MAX {
            return self.clone();
        }
        let position =
            |key: &Bytes| self.0.partition_point(|(first, _)| first <= key).checked_sub(1);
        let used: std::collections::BTreeSet<usize> = command.keys().filter_map(position).collect();
        Spans(used.into_iter().map(|at| self.0[at].clone()).collect())
    }
}

impl Rights {
    /// Checks whether the user may run a command. A script must also be
    /// [restricted](Rights::restrict), and a list of keys must be [filtered](Rights::filter).
    ///
    /// # Errors
    /// The reason, if not.
    pub fn permit(&self, command: &Command) -> Result<(), Denial> {
        if !self.denied.is_empty() && !self.may_run_command(command) {
            return Err(Denial::Command);
        }
        let writes = !command.only_reads();
        let has_no_keys = command.keys().next().is_none();
        let is_open = command.runs_script() || command.lists_keys() || stores_script(command);
        let is_permitted = if has_no_keys && is_open {
            !self.is_empty()
        } else if has_no_keys {
            if writes { self.can_write_all() } else { self.can_read_all() }
        } else if command.runs_script() {
            // Clients that cache its result learn when these keys change.
            command.keys().all(|key| self.may_read(key))
        } else {
            command.keys().all(|key| self.may_read(key) && (!writes || self.may_write(key)))
                && (!command.reads_computed_keys() || self.can_read_all())
                && self.may_declare(command)
        };
        is_permitted.then_some(()).ok_or(if has_no_keys { Denial::Command } else { Denial::Key })
    }

    fn may_run_command(&self, command: &Command) -> bool {
        let name = command.spec.name.as_bytes();
        // Only commands with subcommands have no flags.
        match command.arguments.get(1).filter(|_| command.spec.flags == 0) {
            Some(subcommand) => {
                self.may_run(&[name, b"|", &subcommand.to_ascii_lowercase()].concat())
            }
            None => self.may_run(name),
        }
    }

    /// The scores of a new leaderboard are in keys that start with `NAME@`, and are deleted with
    /// it.
    fn may_declare(&self, command: &Command) -> bool {
        !declares_leaderboard(command.spec.name, &command.arguments)
            || command.keys().all(|name| self.has_scores(name))
    }

    fn has_scores(&self, name: &[u8]) -> bool {
        let scores = [name, b"@"].concat();
        self.read.contains_prefix(&scores) && self.write.contains_prefix(&scores)
    }

    /// If the command runs a script, that may only do what these rights permit.
    pub fn restrict(&self, command: &mut Command) {
        if command.runs_script() {
            let rights = Rights {
                read: self.read.carried_by(command),
                write: self.write.carried_by(command),
                channels: self.channels.clone(),
                denied: self.denied.clone(),
                user: self.user.clone(),
                address: self.address.clone(),
            };
            command.rights = Some(rights.into());
        } else if command.may_need_rights()
            && command.keys().last().is_some_and(|key| !self.has_scores(key))
        {
            // Only the leader knows whether the value is a leaderboard.
            command.rights = Some(Rights::default().into());
        }
    }

    /// Removes the keys that the user may not read from the reply of a command that [lists
    /// keys](Command::lists_keys).
    pub fn filter(&self, reply: &mut Reply) {
        let Reply::Array(items) = reply else { return };
        match &mut items[..] {
            [_cursor, keys @ Reply::Array(_)] => self.filter(keys),
            _ => items.retain(|key| matches!(key, Reply::Bulk(key) if self.may_read(key))),
        }
    }

    /// Whether the user may read all keys that begin with `prefix`.
    #[must_use]
    pub fn may_read_prefix(&self, prefix: &[u8]) -> bool {
        self.read.contains_prefix(prefix)
    }

    /// Whether the user may receive the messages of a topic. A pattern needs the right for all
    /// names that start like it.
    #[must_use]
    pub fn may_subscribe(&self, topic: &Topic) -> bool {
        let is_pattern = topic.kind == Kind::Pattern;
        let literal =
            topic.name.iter().take_while(|byte| !is_pattern || !b"*?[\\".contains(byte)).count();
        let mut name = &topic.name[..literal];
        let shows_keys =
            name.starts_with(NOTIFICATIONS) || (is_pattern && NOTIFICATIONS.starts_with(name));
        if let Some(channels) = &self.channels {
            let is_listed =
                if is_pattern { channels.contains_prefix(name) } else { channels.contains(name) };
            if !is_listed || !shows_keys {
                return is_listed;
            }
        }
        if shows_keys {
            // Notifications about one key need the right for it, all others for all keys.
            let key = name.strip_prefix(b"__keyspace@").and_then(|rest| {
                let end = rest.windows(3).position(|part| part == b"__:")?;
                Some(&rest[end + 3..])
            });
            name = key.unwrap_or_default();
        }
        if is_pattern || name.is_empty() {
            self.read.contains_prefix(name)
        } else {
            self.may_read(name)
        }
    }
}

/// Whether it is what clients do before they run a script by its name.
fn stores_script(command: &Command) -> bool {
    command.spec.name == "script"
        && ["load", "exists"].iter().any(|name| is(&command.arguments[1], name))
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Command, Denial, Reply, Rights};

    fn command(line: &'static str) -> Command {
        Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap()
    }

    /// Reads `app/` and `r`, and writes `app/`.
    fn rights() -> Rights {
        let app = (Bytes::from("app/"), Some(Bytes::from("app0")));
        Rights::new([vec![app.clone(), ("r".into(), Some("r\0".into()))], vec![app]])
    }

    #[test]
    fn a_command_needs_the_rights_for_its_keys() {
        let check = |line, expect| assert_eq!(rights().permit(&command(line)), expect, "{line}");
        for line in
            ["SET app/a 1", "GET r", "EVAL x 1 r", "EVAL x 0", "SCRIPT LOAD x", "SCAN 0", "KEYS *"]
        {
            check(line, Ok(()));
        }
        for line in ["SET r 1", "GET app0", "GET r2", "MGET r z", "EVAL x 1 z", "SORT app/a BY *"] {
            check(line, Err(Denial::Key));
        }
        for line in
            ["FLUSHDB", "DBSIZE", "RANDOMKEY", "SCRIPT FLUSH", "SCRIPT KILL", "FUNCTION LIST"]
        {
            check(line, Err(Denial::Command));
        }
        for line in ["EVAL x 0", "SCRIPT LOAD x", "SCAN 0"] {
            assert_eq!(Rights::default().permit(&command(line)), Err(Denial::Command), "{line}");
        }
    }

    #[test]
    fn lists_show_only_readable_keys() {
        let keys = |names: &[&'static str]| {
            Reply::Array(names.iter().map(|name| Reply::text(name)).collect())
        };
        let mut listed = keys(&["z", "app/a"]);
        let mut scanned = Reply::Array(vec![Reply::text("7"), keys(&["r", "s", ""])]);
        rights().filter(&mut listed);
        rights().filter(&mut scanned);
        assert_eq!(
            (listed, scanned),
            (keys(&["app/a"]), Reply::Array(vec![Reply::text("7"), keys(&["r"])]))
        );
    }

    #[test]
    fn a_script_of_a_user_with_many_permissions_carries_those_for_its_keys() {
        let span = |number| {
            (Bytes::from(format!("k{number:03}/")), Some(Bytes::from(format!("k{number:03}0"))))
        };
        let mut script = command("EVAL x 1 k007/a");
        Rights::new([0; 2].map(|_| (0..500).map(span).collect())).restrict(&mut script);
        assert_eq!(script.rights.as_deref(), Some(&Rights::new([0; 2].map(|_| vec![span(7)]))));
    }
}
