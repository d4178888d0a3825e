//! What the nodes know of scripts whose keys a split would separate, or has separated.

use crate::status::{KeyspaceStatus, RecentCommand, RecentScript};
use crate::text::time;
use quorate_node::shard_policy::SPANNING_SCRIPTS_KEPT_S;

pub struct SpanningScripts<'a> {
    /// `None` if the node that has run it has restarted.
    newest: Option<&'a RecentScript>,
    /// The newest command for all keys in a script.
    command: Option<&'a RecentCommand>,
    /// The present time.
    unix_s: u64,
}

impl<'a> SpanningScripts<'a> {
    /// From the reports about one keyspace. `None` if it has had no such script for a day.
    pub fn find(
        reports: impl Iterator<Item = &'a KeyspaceStatus>,
        unix_s: u64,
    ) -> Option<SpanningScripts<'a>> {
        let shards: Vec<_> = reports.flat_map(|report| &report.shards).collect();
        let scripts =
            || shards.iter().filter_map(|shard| shard.replica.as_ref()?.spanning_script.as_ref());
        let is_recent = |at_s: u64| at_s + SPANNING_SCRIPTS_KEPT_S > unix_s;

        let newest = scripts().max_by_key(|script| script.unix_s);
        let newest = newest.filter(|script| is_recent(script.unix_s));
        let command = scripts().filter_map(|script| script.command.as_ref());
        let command = command.max_by_key(|command| command.unix_s);
        let command = command.filter(|command| is_recent(command.unix_s));

        let is_recorded = shards.iter().any(|shard| shard.whole_until_unix_s > unix_s);
        (newest.is_some() || is_recorded).then_some(SpanningScripts { newest, command, unix_s })
    }

    /// Whether a script has used a command for all keys, so that shards would break it.
    #[must_use]
    pub fn would_fail(&self) -> bool {
        self.command.is_some()
    }

    /// How many seconds ago a script has used a command for all keys.
    #[must_use]
    pub fn command_s_ago(&self) -> Option<u64> {
        self.command.map(|command| self.unix_s.saturating_sub(command.unix_s))
    }

    /// How many seconds ago such a script has run across shards, if the newest one has.
    #[must_use]
    pub fn separated_s_ago(&self) -> Option<u64> {
        let newest = self.newest.filter(|script| script.is_separated)?;
        Some(self.unix_s.saturating_sub(newest.unix_s))
    }

    /// Two sentences without data of clients: what a script has done, and what shards mean for it.
    #[must_use]
    pub fn effect(&self) -> String {
        let ago =
            |at_s: u64| format!("{} ago", time(self.unix_s.saturating_sub(at_s).max(1) * 1000));
        if let Some(RecentCommand { name, unix_s }) = self.command {
            return format!(
                "{}, a script used {name}. With several shards, it fails.",
                ago(*unix_s)
            );
        }

        let when = self.newest.map_or("In the last day".to_owned(), |script| ago(script.unix_s));
        format!(
            "{when}, a script used keys without a common {{tag}}. Across shards, it can cost 50 times the CPU time."
        )
    }

    /// Such as `bull:mail:* (with a hash tag: bull:{mail}:*)`. `None` if the keys have no common
    /// prefix, or if the reader may not see keys.
    #[must_use]
    pub fn keys(&self) -> Option<String> {
        let prefix = self.newest?.prefix.as_deref()?;
        let is_separator = |letter: char| letter.is_ascii_punctuation();
        let name = prefix.trim_end_matches(is_separator);
        let start = name.rfind([':', '/']).map_or(0, |at| at + 1);

        let (before, tag) = name.split_at(start);
        let after = &prefix[name.len()..];
        (!tag.is_empty()).then(|| format!("{prefix}* (with a hash tag: {before}{{{tag}}}{after}*)"))
    }
}

#[cfg(test)]
mod tests {
    use super::{RecentScript, SpanningScripts};

    #[test]
    fn the_last_name_in_a_prefix_becomes_the_tag() {
        for (prefix, expect) in [
            ("bull:mail:", Some("bull:mail:* (with a hash tag: bull:{mail}:*)")),
            ("rate-limit/", Some("rate-limit/* (with a hash tag: {rate-limit}/*)")),
            ("größe_", Some("größe_* (with a hash tag: {größe}_*)")),
            (":", None),
            ("", None),
        ] {
            let script = RecentScript { prefix: Some(prefix.to_owned()), ..Default::default() };
            let keys = SpanningScripts { newest: Some(&script), command: None, unix_s: 0 }.keys();
            assert_eq!(keys.as_deref(), expect);
        }
    }
}
