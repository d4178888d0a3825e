//! The lines of `quorate status` about users with two passwords.

use quorate_health::NodeStatus;
use quorate_health::status::PasswordRotation;
use quorate_health::text::time;
use std::collections::BTreeMap;

/// The nodes that know both passwords of a user, with what they report.
type Reports<'a> = Vec<(&'a str, &'a PasswordRotation)>;

/// One line for each such user.
pub(crate) fn lines<'a>(statuses: impl Iterator<Item = &'a NodeStatus>) -> Vec<String> {
    let mut by_user: BTreeMap<&str, Reports<'_>> = BTreeMap::new();
    for status in statuses {
        for rotation in &status.password_rotations {
            by_user.entry(&rotation.user).or_default().push((&status.name, rotation));
        }
    }

    let line = |(user, reports): (&str, Reports<'_>)| {
        let old = last_use(&reports, |rotation| rotation.old_idle_ms);
        let new = last_use(&reports, |rotation| rotation.new_idle_ms);
        format!("user {user} has two passwords: the old one {old}; the new one {new}")
    };
    by_user.into_iter().map(line).collect()
}

fn last_use(reports: &Reports<'_>, idle_ms: fn(&PasswordRotation) -> Option<u64>) -> String {
    let uses = || reports.iter().filter_map(|(node, rotation)| Some((idle_ms(rotation)?, *node)));
    match uses().min() {
        None => "was not used since the nodes started".to_owned(),
        Some((0, _)) => {
            let nodes: Vec<&str> =
                uses().filter(|(ms, _)| *ms == 0).map(|(_, node)| node).collect();
            format!("is in use on {}", nodes.join(", "))
        }
        Some((ms, node)) => format!("was last used {} ago on {node}", time(ms)),
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeStatus, PasswordRotation, lines};

    #[test]
    fn the_newest_use_on_any_node_counts() {
        let status = |name: &str, old_idle_ms| NodeStatus {
            name: name.to_owned(),
            password_rotations: vec![PasswordRotation {
                user: "app".to_owned(),
                old_idle_ms,
                new_idle_ms: None,
            }],
            ..NodeStatus::default()
        };
        for (first, second, old) in [
            (Some(0), Some(0), "is in use on n1, n2"),
            (Some(9_000), Some(0), "is in use on n2"),
            (Some(9_000), Some(4_000), "was last used 4 s ago on n2"),
            (Some(9_000), None, "was last used 9 s ago on n1"),
        ] {
            let expect = format!(
                "user app has two passwords: the old one {old}; the new one was not used since the nodes started"
            );
            assert_eq!(lines([status("n1", first), status("n2", second)].iter()), [expect]);
        }
    }
}
