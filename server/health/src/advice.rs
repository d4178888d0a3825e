//! The commands in the fix of a finding.
//!
//! **Problem:** `redis-cli`, `etcdctl` and `curl` each need their own flags for TLS and the login,
//! so a printed command failed on a protected cluster.
//! **Idea:** only `quorate` talks to the cluster, and it finds its settings itself. Other programs
//! only look at a machine, or manage its service.
//! **Invariant:** a fix calls no other program. `tests/fixes.txt` lists the fixes, and a test of
//! the binary parses them with its real command line.
//!
//! Source: ADR 89.

use std::borrow::Cow;

/// The programs besides `quorate`. None of them is a client of the cluster.
const MACHINE_PROGRAMS: [&str; 17] = [
    "apt-get",
    "cp",
    "df",
    "findmnt",
    "free",
    "iostat",
    "journalctl",
    "ls",
    "nc",
    "openssl",
    "ss",
    "systemctl",
    "timedatectl",
    "vmstat",
    "set",
    ".",
    "sudo -u quorate quorate",
];

/// Whether all commands on this line of a shell may be in a fix.
pub(crate) fn is_allowed(line: &str) -> bool {
    let unquoted: String = line.split('\'').step_by(2).collect();
    let calls = |command: &str, program: &str| {
        command.strip_prefix(program).is_some_and(|rest| rest.starts_with(' '))
    };

    let mut commands =
        unquoted.split([';', '&', '|']).map(str::trim_start).filter(|command| !command.is_empty());
    commands.all(|command| {
        calls(command, "quorate") || MACHINE_PROGRAMS.iter().any(|program| calls(command, program))
    })
}

/// `text` as one word of a shell.
pub(crate) fn word(text: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-:".contains(letter);
    match text.chars().all(is_plain) {
        true => text.into(),
        false => format!("'{}'", text.replace('\'', r#"'"'"'"#)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::{is_allowed, word};

    #[test]
    fn only_quorate_talks_to_the_cluster() {
        for (line, expect) in [
            ("quorate user create root && quorate user enable", true),
            ("ls -lt /etc/quorate; df -i '/a;b'", true),
            ("redis-cli client unpause", false),
            ("curl -s http://n1:2379/metrics", false),
            ("systemctl start quorate && etcdctl alarm list", false),
            ("sudo -u quorate etcdctl alarm list", false),
        ] {
            assert_eq!(is_allowed(line), expect, "{line}");
        }
    }

    #[test]
    fn a_path_is_one_word() {
        assert_eq!(["/var/lib", "/a b", "it's"].map(word), ["/var/lib", "'/a b'", r#"'it'"'"'s'"#]);
    }
}
