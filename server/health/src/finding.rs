//! One thing that is wrong, or worth knowing.

use crate::advice;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt::Display;

quorate_types::named! {
    /// How soon somebody must act.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum Severity (name, named) {
        /// Nobody must act.
        Note = "note",
        /// Clients are served, but somebody must act soon.
        Warning = "warning",
        /// Clients get errors.
        Critical = "critical",
    }
}

quorate_types::named! {
    /// The type of a finding, causes before their consequences.
    ///
    /// Its name is also the heading of its section in `docs/reference/findings.md`.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "kebab-case")]
    #[schemars(rename = "FindingKind")]
    pub enum Kind (name, named) {
        NodeDown = "node-down",
        NodeRestarting = "node-restarting",
        NodeFailed = "node-failed",
        NodeCrashes = "node-crashes",
        NodeCutOff = "node-cut-off",
        ClientPortUnreachable = "client-port-unreachable",
        MemberNeverStarted = "member-never-started",
        MemberReplaced = "member-replaced",
        NodeRebuilt = "node-rebuilt",
        LinkBroken = "link-broken",
        LinkLossy = "link-lossy",
        DiskFull = "disk-full",
        DiskSlow = "disk-slow",
        DiskDamage = "disk-damage",
        ReplicaDamaged = "replica-damaged",
        NoGoodCopy = "no-good-copy",
        MemoryUnaccounted = "memory-unaccounted",
        MemoryFull = "memory-full",
        QuotaUsed = "quota-used",
        ReplicaDiffers = "replica-differs",
        MemberLags = "member-lags",
        FrequentElections = "frequent-elections",
        NoLeader = "no-leader",
        TooFewReplicas = "too-few-replicas",
        RepairWithheld = "repair-withheld",
        RegionHoldsMajority = "region-holds-majority",
        ClientsPaused = "clients-paused",
        JobStuck = "job-stuck",
        LoadRunning = "load-running",
        SplitStuck = "split-stuck",
        ShardTooLarge = "shard-too-large",
        ScriptsSpanSlots = "scripts-span-slots",
        HotShard = "hot-shard",
        HotKey = "hot-key",
        HistoryNotCompacted = "history-not-compacted",
        SagaRepliesMissing = "saga-replies-missing",
        SagasLate = "sagas-late",
        SagasNeedOperator = "sagas-need-operator",
        EventsLate = "events-late",
        TimersLate = "timers-late",
        NextStartFails = "next-start-fails",
        CertificateExpires = "certificate-expires",
        CertificateWrong = "certificate-wrong",
        ClockWrong = "clock-wrong",
        VersionsDiffer = "versions-differ",
        SettingsDiffer = "settings-differ",
        PeerTransition = "peer-transition",
        AccessControlOff = "access-control-off",
        OpenFiles = "open-files",
        TooManyConnections = "too-many-connections",
        BackupMissing = "backup-missing",
        BackupBehind = "backup-behind",
        BackupForked = "backup-forked",
        BackupGap = "backup-gap",
        RequestsFail = "requests-fail",
        RequestsSlow = "requests-slow",
        RequestsStopped = "requests-stopped",
    }
}

/// What a finding is about. Nodes are named as in
/// [`MemberStatus::name`](crate::status::MemberStatus::name).
#[derive(
    Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize, JsonSchema,
)]
pub struct Subject {
    /// For a link: the sender. `None` if the finding is about no node, or about several.
    pub node: Option<String>,
    /// For a link: the receiver.
    pub peer: Option<String>,
    pub keyspace: Option<String>,
    pub shards: Vec<u32>,
    pub region: Option<String>,
    /// `None` if the finding is about no user, or about several.
    pub user: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    pub kind: Kind,
    pub severity: Severity,
    #[serde(flatten)]
    pub subject: Subject,
    /// What is wrong, in one sentence.
    pub problem: String,
    /// When it began, as a Unix time in seconds. `None` if no node knows it.
    pub since_unix_s: Option<u64>,
    /// The key or the pattern of keys, if the reader may see it. No other field contains data of
    /// clients.
    pub key: Option<String>,
    /// The keyspaces whose clients notice it, or will do so first.
    pub affects: Vec<String>,
    /// Which clients notice it, and how.
    pub impact: String,
    /// Shell commands that fix it, one per line, with comments.
    pub fix: String,
    /// Its section in the manual, such as `reference/findings.md#disk-full`.
    pub guide: String,
    /// For a symptom: what may cause it, in one sentence each.
    pub causes: Vec<String>,
    /// The findings that it causes. They end with it, and raise no alerts of their own.
    pub effects: Vec<Finding>,
}

impl Subject {
    pub(crate) fn parts(&self) -> [&Option<String>; 5] {
        [&self.node, &self.peer, &self.keyspace, &self.region, &self.user]
    }

    /// Whether both can describe the same thing. A node that sees only a part of a finding names a
    /// narrower subject.
    pub(crate) fn overlaps(&self, other: &Subject) -> bool {
        let [own, other] = [self, other].map(Subject::parts);
        own.iter()
            .zip(&other)
            .all(|(left, right)| left.is_none() || right.is_none() || left == right)
    }
}

impl Finding {
    pub(crate) fn new(kind: Kind, severity: Severity, problem: String) -> Finding {
        Finding {
            kind,
            severity,
            subject: Subject::default(),
            problem,
            since_unix_s: None,
            key: None,
            causes: Vec::new(),
            effects: Vec::new(),
            affects: Vec::new(),
            impact: String::new(),
            fix: String::new(),
            guide: format!("reference/findings.md#{}", kind.name()),
        }
    }

    pub(crate) fn node(mut self, name: &str) -> Finding {
        self.subject.node = Some(name.to_owned());
        self
    }

    pub(crate) fn peer(mut self, name: &str) -> Finding {
        self.subject.peer = Some(name.to_owned());
        self
    }

    pub(crate) fn user(mut self, name: Option<&str>) -> Finding {
        self.subject.user = name.map(str::to_owned);
        self
    }

    pub(crate) fn keyspace(mut self, name: &str) -> Finding {
        self.subject.keyspace = Some(name.to_owned());
        self.affecting([name])
    }

    pub(crate) fn shards(mut self, numbers: Vec<u32>) -> Finding {
        self.subject.shards = numbers;
        self
    }

    pub(crate) fn affecting<'a>(self, keyspaces: impl IntoIterator<Item = &'a str>) -> Finding {
        Finding { affects: keyspaces.into_iter().map(str::to_owned).collect(), ..self }
    }

    /// Like [`Finding::affecting`], but a single keyspace also becomes the subject.
    pub(crate) fn keyspaces(self, names: &[&str]) -> Finding {
        match names {
            [one] => self.keyspace(one),
            _ => self.affecting(names.iter().copied()),
        }
    }

    pub(crate) fn since(self, unix_s: u64) -> Finding {
        Finding { since_unix_s: Some(unix_s), ..self }
    }

    pub(crate) fn impact(self, text: impl Into<String>) -> Finding {
        Finding { impact: text.into(), ..self }
    }

    /// Adds a line to the fix. Only `quorate` may talk to the cluster: see [`advice`].
    pub(crate) fn fix(mut self, command: impl Display, comment: impl Display) -> Finding {
        // A node must not stop for the sake of its advice, so only test builds check it.
        debug_assert!(advice::is_allowed(&command.to_string()), "use `quorate` instead: {command}");
        let separator = if self.fix.is_empty() { "" } else { "\n" };
        self.fix += &format!("{separator}{command}    # {comment}");
        self
    }

    pub(crate) fn is_noticed_in(&self, keyspace: &str) -> bool {
        self.affects.iter().any(|name| name == keyspace)
    }
}
