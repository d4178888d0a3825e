//! Certificates, clocks, versions, and settings that will cause trouble.

use super::{critical_if, warning_if};
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::NodeStatus;
use crate::text::{address, list, time};
use std::collections::BTreeMap;

const DAY_S: u64 = 86_400;
/// Leaves time for a renewal.
const CERTIFICATE_S: u64 = 30 * DAY_S;
const CLOCK_WRONG_MS: u64 = 1_000;
/// An upgrade takes less time.
const UPGRADE_S: u64 = DAY_S;
/// A setting is changed on all nodes in less time.
const ROLLOUT_S: u64 = 3600;
/// A node needs more if many clients connect. It logs a warning below the same limit.
const OPEN_FILES_MIN: u64 = 8192;

pub fn check(cluster: &Cluster<'_>, _: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    for (name, status) in &cluster.statuses {
        out.extend(
            [
                certificate(cluster, name, status),
                open_files(name, status),
                wrong_certificate(name, status),
                next_start(name, status),
                peer_transition(cluster, name, status),
            ]
            .into_iter()
            .flatten(),
        );
    }
    out.extend(cluster.members.keys().filter_map(|name| clock(cluster, name)));
    out.extend(
        [versions(cluster), settings(cluster), access_control(cluster)].into_iter().flatten(),
    );
}

fn certificate(cluster: &Cluster<'_>, name: &str, status: &NodeStatus) -> Option<Finding> {
    let end_s = status.certificates.iter().map(|certificate| certificate.expires_unix_s).min()?;
    let left_s = end_s.checked_sub(cluster.unix_s);
    let when = match left_s {
        Some(left_s) if left_s >= CERTIFICATE_S => return None,
        Some(left_s) => format!("expires in {}", time(left_s * 1000)),
        None => "has expired".to_owned(),
    };
    let ports = status
        .certificates
        .iter()
        .filter(|certificate| certificate.expires_unix_s == end_s)
        .map(|certificate| &certificate.port);
    let problem = format!(
        "The certificate of {name} for {}, or one of its authorities, {when}.",
        list(ports)
    );
    let hosts = cluster.members.iter().filter_map(|(name, member)| {
        let (host, _) = address(member.listed.client_urls.first()?).rsplit_once(':')?;
        Some(format!(" {name}={host}"))
    });
    let finding = Finding::new(Kind::CertificateExpires, critical_if(left_s.is_none()), problem)
        .node(name)
        .since(if left_s.is_none() { end_s } else { end_s.saturating_sub(CERTIFICATE_S) })
        .impact(format!("With an expired certificate, no new connection to {name} is possible."))
        .fix(
            format!("quorate init --renew --dir DIR{}", hosts.collect::<String>()),
            "DIR has ca-key.pem; then copy node*.pem to the machines",
        );
    Some(finding)
}

fn open_files(name: &str, status: &NodeStatus) -> Option<Finding> {
    let limit = status.connections.open_files_max.filter(|limit| *limit < OPEN_FILES_MIN)?;
    let problem = format!("{name} may open only {limit} files and connections.");
    let advice =
        format!("on {name}: add the lines [Service] and LimitNOFILE=1048576, then restart it");
    let finding = Finding::new(Kind::OpenFiles, Severity::Note, problem).node(name);
    Some(finding.impact("Then it refuses further clients.").fix("systemctl edit quorate", advice))
}

fn clock(cluster: &Cluster<'_>, name: &str) -> Option<Finding> {
    let views = cluster.statuses.iter().flat_map(|(_, status)| &status.members);
    let mut readings: Vec<i64> =
        views.filter(|view| view.name == name).filter_map(|view| view.clock_ahead_ms).collect();
    readings.sort_unstable();
    let ahead_ms = *readings.get(readings.len() / 2)?;
    if ahead_ms.unsigned_abs() <= CLOCK_WRONG_MS || !cluster.is_up(name) {
        return None;
    }
    let by = time(ahead_ms.unsigned_abs());
    let side = if ahead_ms > 0 { "ahead" } else { "behind" };
    let finding = Finding::new(Kind::ClockWrong, Severity::Warning, format!("The clock of {name} is {by} {side}."))
        .node(name)
        .impact("Tokens, certificates and log lines depend on it. If more clocks are wrong, keys expire at the wrong time.")
        .fix("timedatectl set-ntp true", format!("on {name}"));
    Some(finding)
}

/// If the nodes have different values: `a on n1; b on n2 and n3`, and when the last value appeared.
fn difference(
    cluster: &Cluster<'_>,
    value_of: impl Fn(&NodeStatus) -> String,
) -> Option<(String, u64)> {
    let mut groups: BTreeMap<String, Vec<(&str, u64)>> = BTreeMap::new();
    for (name, status) in &cluster.statuses {
        groups.entry(value_of(status)).or_default().push((name, status.started_unix_s()));
    }
    let appeared =
        groups.values().filter_map(|nodes| nodes.iter().map(|(_, started)| *started).min());
    let since_s = appeared.max().filter(|_| groups.len() > 1)?;
    let texts = groups
        .iter()
        .map(|(value, nodes)| format!("{value} on {}", list(nodes.iter().map(|node| node.0))));
    Some((texts.collect::<Vec<_>>().join("; "), since_s))
}

fn versions(cluster: &Cluster<'_>) -> Option<Finding> {
    let (versions, since_s) = difference(cluster, |status| status.version.clone())?;
    let severity = warning_if(cluster.unix_s.saturating_sub(since_s) >= UPGRADE_S);
    let finding = Finding::new(
        Kind::VersionsDiffer,
        severity,
        format!("The nodes run different versions: {versions}."),
    )
    .since(since_s)
    .impact("New features stay off until all nodes run the newest version.")
    .fix(
        "apt-get install ./quorate_*.deb && systemctl restart quorate",
        "on one node after the other",
    );
    Some(finding)
}

fn access_control(cluster: &Cluster<'_>) -> Option<Finding> {
    let is_off = cluster.statuses.iter().all(|(_, status)| !status.access_control);
    let (name, _) = cluster.statuses.iter().find(|(_, status)| is_off && status.is_exposed)?;
    let finding =
        Finding::new(Kind::AccessControlOff, Severity::Note, "Access control is off.".to_owned())
            .impact(format!("Anyone who can connect to {name} can read and change all data."))
            .fix(
                "quorate user create root --role root && quorate user enable",
                "prints the password",
            );
    Some(finding)
}

fn peer_transition(cluster: &Cluster<'_>, name: &str, status: &NodeStatus) -> Option<Finding> {
    status.settings.get("peer-transition")?;
    let since_s = status.started_unix_s();
    let severity = warning_if(cluster.unix_s.saturating_sub(since_s) >= ROLLOUT_S);
    let finding = Finding::new(
        Kind::PeerTransition,
        severity,
        format!("{name} runs with --peer-transition."),
    )
    .node(name)
    .since(since_s)
    .impact("It still accepts peers without the new protection, including attackers.")
    .fix(
        "systemctl restart quorate",
        format!("on {name}, without that setting, once all members have the protection"),
    );
    Some(finding)
}

fn wrong_certificate(name: &str, status: &NodeStatus) -> Option<Finding> {
    let wrong =
        status.certificates.iter().find(|certificate| !certificate.missing_hosts.is_empty())?;
    let problem = format!(
        "The certificate of {name} is not valid for {}, which it advertises.",
        list(&wrong.missing_hosts)
    );
    let finding = Finding::new(Kind::CertificateWrong, Severity::Warning, problem)
        .node(name)
        .impact("Clients that use this address refuse the connection.")
        .fix(
            "openssl x509 -noout -ext subjectAltName -in /etc/quorate/node.pem",
            format!("on {name}: is it the file of another node?"),
        );
    Some(finding)
}

fn next_start(name: &str, status: &NodeStatus) -> Option<Finding> {
    let problem = format!(
        "{name} could not start again: {}.",
        status.start_obstacles.first()?.trim_end_matches('.')
    );
    let finding = Finding::new(Kind::NextStartFails, Severity::Warning, problem)
        .node(name)
        .impact("The node keeps running for now. Do not restart it until you have fixed this.")
        .fix(
            format!("ls -lt /etc/quorate; df -i {}", super::data_dir(Some(status))),
            format!("on {name}: shows what has changed, and the free inodes"),
        );
    Some(finding)
}

fn settings(cluster: &Cluster<'_>) -> Option<Finding> {
    let (_, first) = cluster.statuses.first()?;
    let of_flag = |flag: &String| {
        let (values, since_s) =
            difference(cluster, |status| status.settings.get(flag).cloned().unwrap_or_default())?;
        Some((format!("--{flag} ({values})"), since_s))
    };
    let known = first.settings.keys().filter(|flag| {
        cluster.statuses.iter().all(|(_, status)| status.settings.contains_key(*flag))
    });
    let (flags, starts): (Vec<String>, Vec<u64>) = known.filter_map(of_flag).unzip();
    let since_s = starts.into_iter().min()?;
    let severity = warning_if(cluster.unix_s.saturating_sub(since_s) >= ROLLOUT_S);
    let finding = Finding::new(
        Kind::SettingsDiffer,
        severity,
        format!("The nodes have different settings: {}.", list(flags)),
    )
    .since(since_s)
    .impact("What clients get depends on the node that they use, or on the one that leads.")
    .fix("systemctl restart quorate", "on each node that differs, after correcting its settings");
    Some(finding)
}
