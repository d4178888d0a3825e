//! The rules of `ACL SETUSER`, and the rights that follow from them.
//!
//! **Invariant:** a rule is enforced as in Redis, or it is refused.

use crate::commands::command::{CATEGORIES, categorized};
use crate::table;
use quorate_redis_data::{Rights, Span};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::fmt;
use std::sync::LazyLock;

/// Each script carries the rights of its user.
const PATTERNS_MAX: usize = 64;
const RULE_LEN_MAX_BYTES: usize = 512;
const ALL_COMMANDS: &str = "+@all";

static COMMANDS: LazyLock<Vec<(String, Vec<&'static str>)>> =
    LazyLock::new(|| categorized(table::commands()));

/// The rules of a user, without its password. The default is a user that has only roles.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Acl {
    pub is_off: bool,
    /// Such as `~app:*` and `%R~shared:*`.
    pub keys: Vec<String>,
    /// Such as `&news:*`. `None`: those that are named like its keys.
    pub channels: Option<Vec<String>>,
    /// Such as `-@all` and `+get`. The last one that concerns a command decides. Without one, it is
    /// permitted, but not [granted](Acl::grants).
    pub commands: Vec<String>,
}

/// The names that a pattern matches, if it is a name or a prefix.
fn span(pattern: &str) -> Option<Span> {
    let prefix = pattern.trim_end_matches('*');
    let mut end = prefix.as_bytes().to_vec();
    if pattern.is_empty() || prefix.contains(['*', '?', '[', '\\', '\0']) {
        return None;
    } else if prefix == pattern {
        end.push(0);
    } else if let Some(last) = end.last_mut() {
        // No text ends with the highest byte.
        *last += 1;
    }
    Some((Bytes::copy_from_slice(prefix.as_bytes()), (!end.is_empty()).then(|| end.into())))
}

fn add_pattern(list: &mut Vec<String>, marker: &str, pattern: &str) -> Result<(), &'static str> {
    span(pattern).ok_or("a pattern must be a name, or a prefix with * at its end")?;
    let rule = format!("{marker}{pattern}");
    list.retain(|other| *other != rule);
    list.push(rule);
    if list.len() <= PATTERNS_MAX {
        Ok(())
    } else {
        Err("a user can have 64 patterns of each kind")
    }
}

/// Whether a name, or `@` and a category, includes a command.
fn concerns(subject: &str, (name, categories): &(String, Vec<&str>)) -> bool {
    match subject.strip_prefix('@') {
        Some(category) => category == "all" || categories.contains(&category),
        None => {
            name.strip_prefix(subject).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        }
    }
}

impl Acl {
    /// The rules of a new user, who may do nothing.
    #[must_use]
    pub fn nothing() -> Acl {
        Acl {
            is_off: true,
            keys: Vec::new(),
            channels: Some(Vec::new()),
            commands: vec!["-@all".to_owned()],
        }
    }

    /// Reads stored rules. If one is unknown, the user may do nothing.
    #[must_use]
    pub fn of(text: &str) -> Acl {
        let mut acl = Acl::default();
        text.split_whitespace()
            .try_for_each(|rule| acl.apply(rule))
            .map_or_else(|_| Acl::nothing(), |()| acl)
    }

    /// Applies a rule that does not concern the password.
    ///
    /// # Errors
    /// Why it is refused. These rules must be discarded then.
    pub fn apply(&mut self, rule: &str) -> Result<(), &'static str> {
        if rule.len() > RULE_LEN_MAX_BYTES
            || rule.contains(char::is_whitespace)
            || rule.starts_with('(')
        {
            return Err("selectors, spaces and more than 512 bytes are not supported");
        }
        let lower = rule.to_ascii_lowercase();
        match (lower.as_str(), lower.split_once('~')) {
            ("on" | "off", _) => self.is_off = lower == "off",
            ("reset", _) => *self = Acl::nothing(),
            ("resetkeys", _) => self.keys.clear(),
            ("resetchannels", _) => self.channels = Some(Vec::new()),
            ("allkeys", _) => self.apply("~*")?,
            ("allchannels", _) => self.apply("&*")?,
            ("allcommands" | "+@all", _) => self.commands = vec![ALL_COMMANDS.to_owned()],
            ("nocommands" | "-@all", _) => self.commands = Acl::nothing().commands,
            // Payloads are always checked, and there are no selectors and no rules for databases.
            ("sanitize-payload" | "skip-sanitize-payload" | "clearselectors" | "alldbs", _) => {}
            (_, Some((marker @ ("" | "%rw" | "%wr"), _))) => {
                add_pattern(&mut self.keys, "~", &rule[marker.len() + 1..])?;
            }
            (_, Some(("%r", _))) => add_pattern(&mut self.keys, "%R~", &rule[3..])?,
            (_, Some(("%w", _))) => {
                return Err("a write can return data, so it needs the permission to read: use ~");
            }
            _ if rule.starts_with('&') => {
                add_pattern(self.channels.get_or_insert_default(), "&", &rule[1..])?;
            }
            _ if rule.starts_with(['+', '-']) => self.add_command_rule(&lower)?,
            _ => return Err("Syntax error"),
        }
        Ok(())
    }

    fn add_command_rule(&mut self, rule: &str) -> Result<(), &'static str> {
        let (sign, subject) = rule.split_at(1);
        let is_absent = sign == "-"
            && crate::commands::unsupported::respond(&subject.to_owned().into()).is_some();
        if !is_absent && !COMMANDS.iter().any(|command| concerns(subject, command)) {
            return Err("Unknown command or category name in ACL");
        }
        if sign == "+"
            && table::commands()
                .iter()
                .any(|command| command.name == subject && command.is_administration())
        {
            return Err("this command needs the root role");
        }
        self.commands.retain(|earlier| earlier[1..] != *subject);
        self.commands.push(rule.to_owned());
        Ok(())
    }

    /// Changes the rights that roles give in a keyspace. Its patterns count only with
    /// `has_patterns`.
    pub fn apply_to(&self, rights: &mut Rights, has_patterns: bool) {
        let spans = |rules: &[String], marker: &str| -> Vec<Span> {
            rules.iter().filter_map(|rule| span(rule.strip_prefix(marker)?)).collect()
        };
        if let Some(channels) =
            self.channels.as_ref().filter(|_| has_patterns || !rights.is_empty())
        {
            rights.set_channels(spans(channels, "&"));
        }
        if has_patterns {
            let write = spans(&self.keys, "~");
            rights.grant(&[spans(&self.keys, "%R~"), write.clone()].concat(), &write);
        }
        let denied = COMMANDS.iter().filter(|command| self.denies(command));
        rights.deny(&denied.map(|(name, _)| name.as_str()).collect::<Vec<_>>());
    }

    fn last_rule(&self, command: &(String, Vec<&str>)) -> Option<&String> {
        self.commands.iter().rfind(|rule| concerns(&rule[1..], command))
    }

    fn denies(&self, command: &(String, Vec<&str>)) -> bool {
        self.last_rule(command).is_some_and(|rule| rule.starts_with('-'))
    }

    /// Whether a rule permits the command with this name. A user with only roles may run most
    /// commands, but nobody has decided that it sees other users with them.
    #[must_use]
    pub fn grants(&self, name: &str) -> bool {
        let command = COMMANDS.iter().find(|(known, _)| known == name);
        command
            .and_then(|command| self.last_rule(command))
            .is_some_and(|rule| rule.starts_with('+'))
    }

    /// The rules as Redis shows them: those for commands begin with one for all.
    #[must_use]
    pub fn with_rule_for_all(mut self) -> Acl {
        if self.commands.first().is_none_or(|first| first[1..] != ALL_COMMANDS[1..]) {
            self.commands.insert(0, ALL_COMMANDS.to_owned());
        }
        self
    }
}

/// The text that [`Acl::of`] reads.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_off { "off" } else { "on" })?;
        self.keys.iter().try_for_each(|rule| write!(f, " {rule}"))?;
        if self.channels.as_ref().is_some_and(|channels| *channels != ["&*"]) {
            f.write_str(" resetchannels")?;
        }
        self.channels.iter().flatten().try_for_each(|rule| write!(f, " {rule}"))?;
        self.commands.iter().try_for_each(|rule| write!(f, " {rule}"))
    }
}

/// `ACL CAT`.
pub(crate) fn categories(arguments: &[Bytes]) -> Reply {
    let Some(wanted) = arguments.get(2) else {
        return Reply::Array(CATEGORIES.map(Reply::text).into());
    };
    let Some(category) =
        CATEGORIES.iter().find(|name| wanted.eq_ignore_ascii_case(name.as_bytes()))
    else {
        return Reply::error("ERR Unknown category");
    };
    Reply::Array(
        COMMANDS
            .iter()
            .filter(|(_, own)| own.contains(category))
            .map(|(name, _)| Reply::text(name))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_redis_data::Command;

    fn permits(rules: &str, line: &'static str) -> bool {
        let acl = Acl::of(rules);
        assert_eq!(Acl::of(&acl.to_string()), acl);
        let mut rights = Rights::default();
        acl.apply_to(&mut rights, true);
        rights
            .permit(&Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap())
            .is_ok()
    }

    #[test]
    fn the_last_rule_for_a_command_decides() {
        for (rules, permitted, denied) in [
            ("~* +@all -flushall", "flushdb", "flushall"),
            ("~* -@dangerous +keys", "keys *", "flushdb"),
            ("~* -@all +@read", "xinfo stream s", "xgroup CREATE s g $"),
            ("~* -@write", "function list", "function flush"),
            ("~* -script +script|load", "script load x", "script flush"),
            ("~a* %R~b", "copy a ab", "set b 1"),
            ("~a* %R~b", "get b", "get b2"),
        ] {
            assert!(permits(rules, permitted) && !permits(rules, denied), "{rules}");
        }
    }

    #[test]
    fn only_a_written_rule_grants_a_command() {
        for (rules, expect) in [
            ("", false),
            ("on -flushall", false),
            ("+@all -@dangerous", false),
            ("-@all +slowlog|len", false),
            ("+@all", true),
            ("+slowlog", true),
            ("-@all +@admin", true),
        ] {
            let stored = Acl::of(rules).to_string();
            assert_eq!(Acl::of(&stored).grants("slowlog|get"), expect, "{rules}");
        }
    }

    #[test]
    fn every_data_command_without_flags_has_its_subcommands() {
        for spec in
            quorate_redis_data::commands().iter().filter(|spec| spec.flag_names().next().is_none())
        {
            assert!(
                COMMANDS.iter().any(|(name, _)| *name == format!("{}|help", spec.name)),
                "{}",
                spec.name
            );
        }
    }

    #[test]
    fn what_cannot_be_enforced_is_refused() {
        for rule in
            ["~a*b", "~a?", "%W~a", "(+get", "+select|1", "+config|set", "+@none", "db=1", "", "+"]
        {
            assert!(Acl::default().apply(rule).is_err(), "{rule}");
        }
    }
}
