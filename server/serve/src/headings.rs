//! The order of the help of `quorate serve`: first the settings that most people need.

use clap::Arg;

/// `-h` shows only these.
pub const USUAL: [&str; 10] = [
    "config",
    "name",
    "data-dir",
    "listen-client",
    "listen-redis",
    "cluster",
    "join",
    "peer-secret-file",
    "initial-root-password-file",
    "memory-limit",
];

/// The heading of a flag that has none yet, by a part of its name.
const HEADINGS: [(&str, &[&str]); 3] = [
    ("Addresses", &["listen-", "advertise-", "unix-", "redis-followers"]),
    (
        "Cluster",
        &["cluster-", "members-", "region", "weight", "election-", "lease-", "phi-", "repair-"],
    ),
    ("HTTP and sagas", &["cors", "console", "host-", "saga-"]),
];

/// Puts a flag under its heading.
#[must_use]
pub fn place(flag: Arg) -> Arg {
    let long = flag.get_long().unwrap_or_default();
    if let Some(position) = USUAL.iter().position(|usual| *usual == long) {
        return flag.help_heading(None).display_order(position);
    } else if flag.get_help_heading().is_some() {
        return flag.hide_short_help(true);
    }
    let found = HEADINGS.iter().find(|(_, parts)| parts.iter().any(|part| long.contains(part)));
    flag.help_heading(found.map_or("Limits and storage", |(heading, _)| heading))
        .hide_short_help(true)
}
