//! What applications notice, whatever its cause: their requests fail, are slow, or have stopped.
//!
//! **Idea:** the other rules know causes, so each misses the faults that nobody has thought of.
//! These only compare what a user gets with what it got before. They list the known causes.

use super::{had_restart, warning_if};
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::{RefusalCause, SlowRequest};
use crate::text::{counted, latency, list, time};
use crate::user::{Errors, User};
use std::collections::BTreeMap;

/// After this long, a user that has stopped is no longer worth a note.
const STOPPED_SHOWN_S: u64 = 600;
/// Errors that begin this close to the last success of a user may be its own.
const COINCIDENCE_S: u64 = 30;
/// A slow request explains a slowdown for this long.
const SLOW_REQUEST_RECENT_S: u64 = 20;
const CAUSES_MAX: usize = 5;
const SHOW_CLIENTS: &str = "quorate status --clients";
const SHOW_LOGINS: &str = "quorate audit --kind refusal --limit 20";

pub fn check(cluster: &Cluster<'_>, _: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    let users = User::all(cluster);
    // Findings about a saga or a backup, for example, delay no request.
    let may_be_cause = |finding: &&Finding| {
        let is_noticed = !finding.affects.is_empty() || finding.subject.node.is_some();
        finding.severity > Severity::Note && is_noticed
    };
    let problems = out.iter().filter(may_be_cause);
    let problems: Vec<String> =
        problems.take(CAUSES_MAX).map(|finding| finding.problem.clone()).collect();

    out.extend(users.iter().filter_map(|user| failing(cluster, user)));
    out.extend(slow(cluster, &users, &problems));
    out.extend(stopped(cluster, &users, &problems));
}

/// Errors that only the clients can avoid. Those of the cluster get one finding for all users.
fn failing(cluster: &Cluster<'_>, user: &User<'_>) -> Option<Finding> {
    let is_of_client = |errors: &Errors<'_>| errors.cause.is_of_client();
    let outage = user.outage().filter(is_of_client);
    let severity = warning_if(outage.is_some());
    let errors = outage.or_else(|| user.errors().into_iter().find(is_of_client))?;

    let Errors { cause, error, recent, .. } = errors;
    let problem = format!(
        "In the last seconds, {} of {} failed on {}, because {}: `{error}`.",
        counted(recent, "request"),
        user.title(),
        list(&errors.nodes),
        cause.text()
    );
    let impact = match user.succeeded() {
        _ if user.is_stranger => "These clients get no data.".to_owned(),
        0 => "No request has succeeded meanwhile.".to_owned(),
        succeeded => format!("Meanwhile, {} succeeded.", counted(succeeded, "request")),
    };
    let finding = Finding::new(Kind::RequestsFail, severity, problem)
        .user(user.name)
        .since(cluster.ago(errors.began_s_ago * 1000))
        .impact(impact);
    Some(with_fix(finding, cause))
}

fn with_fix(finding: Finding, cause: RefusalCause) -> Finding {
    match cause {
        RefusalCause::NoKeyspace => finding.fix(
            "quorate keyspace list",
            "also shows deleted keyspaces: restore it, or stop its clients",
        ),
        RefusalCause::Login => {
            finding.fix(SHOW_LOGINS, "shows their addresses: give them the present password")
        }
        RefusalCause::Handshake => finding.fix(
            "quorate status --check",
            "on a node: checks its certificates; clients must use TLS, and trust their authority",
        ),
        _ => finding
            .fix(SHOW_CLIENTS, "shows the clients: correct their requests")
            .fix(SHOW_LOGINS, "shows the requests that lacked a permission"),
    }
}

/// One cause usually slows down many users, so they share a finding.
fn slow(cluster: &Cluster<'_>, users: &[User<'_>], problems: &[String]) -> Option<Finding> {
    let slow: Vec<&User<'_>> = users.iter().filter(|user| user.slowdown().is_some()).collect();
    let slowdowns = || slow.iter().flat_map(|user| user.slowdowns());
    let (_, worst) = slowdowns().max_by_key(|(_, slowdown)| slowdown.latency_us)?;
    let began_s_ago = slowdowns().map(|(_, slowdown)| slowdown.began_s_ago).max()?;
    let mut nodes: Vec<&str> = slowdowns().map(|(node, _)| node).collect();
    nodes.sort_unstable();
    nodes.dedup();

    let problem = format!(
        "The requests of {} have become slow on {}: up to {} instead of {}.",
        titles(&slow),
        list(&nodes),
        latency(worst.latency_us),
        latency(worst.usual_us)
    );
    // Each restart of a rolling one delays some requests.
    let finding = Finding::new(Kind::RequestsSlow, warning_if(!had_restart(cluster)), problem)
        .user(only_name(&slow))
        .since(cluster.ago(began_s_ago * 1000))
        .impact("They succeed, but their applications wait, and may give up.")
        .fix(SHOW_CLIENTS, "shows the slowest requests, their clients, and where the time went");
    let causes = time_spent(cluster).into_iter().chain(problems.iter().cloned()).collect();
    Some(Finding { causes, ..finding })
}

/// What the recent slow requests say about the cause.
fn time_spent(cluster: &Cluster<'_>) -> Option<String> {
    let is_recent =
        |request: &&SlowRequest| request.unix_s + SLOW_REQUEST_RECENT_S >= cluster.unix_s;
    let requests = cluster.statuses.iter().flat_map(|(_, status)| &status.slow_requests);
    let requests: Vec<&SlowRequest> = requests.filter(is_recent).collect();

    // All other requests of a shard wait while it executes one.
    let executed = requests.iter().filter(|request| request.cause == "execution");
    if let Some(SlowRequest { command, client, executed_us, .. }) =
        executed.max_by_key(|request| request.executed_us)
    {
        let of_user =
            client.user.as_ref().map(|user| format!(" of user {user}")).unwrap_or_default();
        return Some(format!(
            "The command {}{of_user} at {} has occupied keyspace {} for {}.",
            command.to_uppercase(),
            client.address,
            client.keyspace,
            latency(*executed_us)
        ));
    }

    let mut waits: BTreeMap<&str, u64> = BTreeMap::new();
    for request in requests.iter().filter(|request| request.cause != "elsewhere") {
        *waits.entry(&request.cause).or_default() += request.took_us;
    }
    let (cause, _) = waits.into_iter().max_by_key(|(_, took_us)| *took_us)?;
    Some(format!("The slowest requests have waited for the {cause}."))
}

/// A batch job ends in the same way, so silence alone is a note.
fn stopped(cluster: &Cluster<'_>, users: &[User<'_>], problems: &[String]) -> Option<Finding> {
    // A client that fails before its login has no name.
    let strangers = users.iter().filter(|user| user.is_stranger);
    let rejections: Vec<Errors<'_>> = strangers.flat_map(User::errors).collect();
    let rejection_since = |silent_s: u64| {
        rejections.iter().find(|errors| errors.began_s_ago.abs_diff(silent_s) <= COINCIDENCE_S)
    };

    let is_shown = |silent_s| silent_s < STOPPED_SHOWN_S || rejection_since(silent_s).is_some();
    let stopped: Vec<&User<'_>> =
        users.iter().filter(|user| user.stopped_s().is_some_and(is_shown)).collect();
    let silences = || stopped.iter().filter_map(|user| user.stopped_s());
    let silent_s = silences().min()?;
    let rejection = silences().find_map(rejection_since);

    let problem =
        format!("The requests of {} stopped {} ago.", titles(&stopped), time(silent_s * 1000));
    let finding = Finding::new(Kind::RequestsStopped, warning_if(rejection.is_some()), problem)
        .user(only_name(&stopped))
        .since(cluster.ago(silent_s * 1000))
        .impact("Either their applications have ended, or they do not reach the cluster.");
    let Some(&Errors { cause, error, .. }) = rejection else {
        let finding =
            finding.fix("quorate status", "on their machine: checks the way to each port");
        return Some(Finding { causes: problems.to_vec(), ..finding });
    };

    let rejected =
        format!("Since then, clients are turned away, because {}: `{error}`.", cause.text());
    let causes = std::iter::once(rejected).chain(problems.iter().cloned()).collect();
    Some(Finding { causes, ..with_fix(finding, cause) })
}

fn only_name<'a>(users: &[&User<'a>]) -> Option<&'a str> {
    if let [only] = users { only.name } else { None }
}

fn titles(users: &[&User<'_>]) -> String {
    let names: Option<Vec<&str>> = users.iter().map(|user| user.name).collect();
    match names {
        Some(names) if names.len() > 1 => format!("users {}", list(names)),
        _ => list(users.iter().map(|user| user.title())),
    }
}
