//! What a user gets from the whole cluster, from the statuses of its nodes.
//!
//! **Invariant:** errors before a login never count against a user that still succeeds. Any
//! stranger can cause them.

use crate::cluster::Cluster;
use crate::health::{NodeState, TrafficSummary, UserHealth};
use crate::status::{ErrorSeries, RefusalCause, Slowdown, Traffic, UserStatus};
use crate::user_history::RECENT_S;
use std::collections::BTreeMap;

/// A series of errors counts from this length and duration on. A restart causes a shorter one.
const ERRORS_MIN: u64 = 5;
const ERRORS_LASTED_S: u64 = 7;
/// The same for a slowdown. A single stall affects the latency for five seconds.
const SLOW_REQUESTS_MIN: u64 = 5;
const SLOW_LASTED_S: u64 = 12;
/// A user no longer succeeds after this many times its longest pause, and at least this long.
const PAUSE_FACTOR: u64 = 2;
const SILENT_S: u64 = 10;
/// Its requests have stopped after this long, if it had at least this many, for at least this long.
const STOPPED_S: u64 = 30;
const STEADY_REQUESTS: u64 = 100;
const STEADY_S: u64 = 60;

pub struct User<'a> {
    /// `None` for the clients without a login.
    pub name: Option<&'a str>,
    /// By node.
    pub reports: Vec<(&'a str, &'a UserStatus)>,
    /// Whether all nodes that are up have reported. If not, it may succeed on another one.
    is_complete: bool,
    /// Whether it consists of the clients that access control has turned away.
    pub is_stranger: bool,
}

/// The lasting errors of a user with one cause, on all nodes.
pub struct Errors<'a> {
    pub cause: RefusalCause,
    pub error: &'a str,
    pub nodes: Vec<&'a str>,
    /// In the last ten seconds, or since the last attempt of a client that waits longer.
    pub recent: u64,
    pub began_s_ago: u64,
}

impl<'a> User<'a> {
    /// Sorted by name.
    pub fn all(cluster: &Cluster<'a>) -> Vec<User<'a>> {
        let mut reports: BTreeMap<Option<&str>, Vec<_>> = BTreeMap::new();
        for &(node, status) in &cluster.statuses {
            for report in &status.users {
                reports.entry(report.name.as_deref()).or_default().push((node, report));
            }
        }

        let is_complete =
            cluster.in_state(NodeState::Up).all(|(_, member)| member.status.is_some());
        let needs_login = cluster.statuses.iter().any(|(_, status)| status.access_control);
        let user = |(name, reports): (Option<&'a str>, _)| User {
            name,
            reports,
            is_complete,
            is_stranger: name.is_none() && needs_login,
        };
        reports.into_iter().map(user).collect()
    }

    /// Such as `user shop`.
    pub fn title(&self) -> String {
        self.name.map_or("clients without a login".to_owned(), |name| format!("user {name}"))
    }

    fn statuses(&self) -> impl Iterator<Item = &'a UserStatus> {
        self.reports.iter().map(|(_, report)| *report)
    }

    pub fn last_minute(&self) -> Traffic {
        Traffic::of_nodes(self.statuses().map(|report| &report.last_minute))
    }

    fn usual(&self) -> Traffic {
        Traffic::of_nodes(self.statuses().map(|report| &report.usual))
    }

    /// Its successful requests in the last ten seconds.
    pub fn succeeded(&self) -> u64 {
        self.statuses().map(|report| report.succeeded).sum()
    }

    /// The most frequent ones come first.
    pub fn errors(&self) -> Vec<Errors<'a>> {
        // A node does not know that the user has succeeded on another one.
        let silences = self.statuses().filter_map(|report| report.silence);
        let succeeded_s_ago = silences.map(|silence| silence.lasted_s).min().unwrap_or(u64::MAX);
        let goes_on = |series: &&ErrorSeries| {
            series.began_s_ago < series.lasted_s + RECENT_S || series.began_s_ago < succeeded_s_ago
        };

        let mut by_cause: BTreeMap<RefusalCause, Vec<(&str, &ErrorSeries)>> = BTreeMap::new();
        for &(node, report) in &self.reports {
            for series in report.errors.iter().filter(goes_on) {
                by_cause.entry(series.cause).or_default().push((node, series));
            }
        }

        let mut all: Vec<Errors<'a>> =
            by_cause.values().filter_map(|series| lasting(series)).collect();
        all.sort_by_key(|errors| std::cmp::Reverse(errors.recent));
        all
    }

    /// The errors that make most of its requests fail, or many more than usual.
    pub fn outage(&self) -> Option<Errors<'a>> {
        if self.is_stranger {
            return None;
        }

        let is_silent = self.silent_s().is_some();
        let mut own = self.errors();
        own.retain(|errors| is_silent || !errors.cause.is_before_login());
        let failures: u64 = own.iter().map(|errors| errors.recent).sum();
        let recent =
            Traffic { requests: failures + self.succeeded(), failures, ..Traffic::default() };
        let is_failing = failures > self.succeeded() || recent.fails_more_than(&self.usual());
        own.into_iter().next().filter(|_| is_failing)
    }

    /// The node on which it is slowest, if it has been slow for a while.
    pub fn slowdown(&self) -> Option<&'a Slowdown> {
        self.slowdowns().map(|(_, slowdown)| slowdown).max_by_key(|slowdown| slowdown.latency_us)
    }

    /// By node.
    pub fn slowdowns(&self) -> impl Iterator<Item = (&'a str, &'a Slowdown)> {
        let all = self
            .reports
            .iter()
            .filter_map(|&(node, report)| Some((node, report.slowdown.as_ref()?)));
        all.filter(|(_, slow)| slow.lasted_s >= SLOW_LASTED_S && slow.requests >= SLOW_REQUESTS_MIN)
    }

    /// The time since its last success, if that is unusually long on every node. It is `u64::MAX`
    /// if the nodes know of none.
    fn silent_s(&self) -> Option<u64> {
        let silences = || self.statuses().filter_map(|report| report.silence);
        let is_unusual = silences().all(|silence| {
            silence.lasted_s >= SILENT_S.max(PAUSE_FACTOR * silence.longest_pause_s)
        });
        let silent_s = silences().map(|silence| silence.lasted_s).min().unwrap_or(u64::MAX);
        (self.is_complete && is_unusual).then_some(silent_s)
    }

    /// The time since it has sent steady requests. `None` if it still sends any, also in vain.
    pub fn stopped_s(&self) -> Option<u64> {
        let silent_s = self.silent_s().filter(|silent_s| *silent_s >= STOPPED_S)?;
        let usual = self.usual();
        let was_steady = usual.requests - usual.failures >= STEADY_REQUESTS
            && usual.period_s.saturating_sub(silent_s) >= STEADY_S;
        (was_steady && !self.is_stranger && self.errors().is_empty()).then_some(silent_s)
    }

    pub fn health(&self, cluster: &Cluster<'_>) -> UserHealth {
        let ago = |seconds: u64| cluster.unix_s.saturating_sub(seconds);
        let usual = self.usual();
        UserHealth {
            name: self.name.map(str::to_owned),
            recent: TrafficSummary::of(&self.last_minute()),
            usual: (usual.requests > 0).then(|| TrafficSummary::of(&usual)),
            failing_since_unix_s: self.outage().map(|errors| ago(errors.began_s_ago)),
            slow_since_unix_s: self.slowdowns().map(|(_, slow)| ago(slow.began_s_ago)).min(),
            silent_since_unix_s: self.stopped_s().map(ago),
        }
    }
}

/// Joins the series with one cause, by node. `None` if they are too short to count.
fn lasting<'a>(by_node: &[(&'a str, &'a ErrorSeries)]) -> Option<Errors<'a>> {
    let all = || by_node.iter().map(|(_, series)| *series);
    let longest = all().max_by_key(|series| series.lasted_s)?;
    let requests: u64 = all().map(|series| series.requests).sum();
    (longest.lasted_s >= ERRORS_LASTED_S && requests >= ERRORS_MIN).then(|| Errors {
        cause: longest.cause,
        error: &longest.error,
        nodes: by_node.iter().map(|(node, _)| *node).collect(),
        recent: all().map(|series| series.recent).sum(),
        began_s_ago: longest.began_s_ago,
    })
}
