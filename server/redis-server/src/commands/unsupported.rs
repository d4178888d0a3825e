//! Redis commands that Quorate does not support, with the reasons.
//!
//! The reply starts like the one for any unknown command: some clients check for this text, and
//! then do without the command.

use bytes::Bytes;
use quorate_resp::Reply;

/// The commands in alphabetical order, by reason.
const COMMANDS: [(&str, &[&str]); 5] = [
    (
        "acknowledged writes are in the cluster's log; use `quorate snapshot` for backups",
        &["bgrewriteaof", "bgsave", "migrate", "save"],
    ),
    (
        "use the `quorate` command to manage nodes",
        &["debug", "failover", "replicaof", "shutdown", "slaveof"],
    ),
    ("replicas connect to the port of `quorate backup follow`", &["psync"]),
    ("databases can have different guarantees", &["swapdb"]),
    ("only Redis itself uses it", &["lolwut", "pfdebug", "pfselftest", "restore-asking"]),
];

/// The reply, if this is an unsupported Redis command.
pub(crate) fn respond(name: &Bytes) -> Option<Reply> {
    let is_this = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    let (why, _) = COMMANDS.iter().find(|(_, names)| names.iter().any(is_this))?;
    let name = String::from_utf8_lossy(name);
    Some(Reply::error(format!("ERR unknown command '{name}': {why}")))
}

#[cfg(test)]
mod tests {
    use super::COMMANDS;

    #[test]
    fn the_page_lists_what_is_missing() {
        let page = include_str!("../../../../docs/reference/redis.md");
        for (why, names) in COMMANDS {
            let row = format!("| {} | {why} |", names.join(", "));
            assert!(page.contains(&row), "the page should have\n{row}");
        }
    }
}
