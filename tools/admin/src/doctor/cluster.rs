//! Checks of a cluster. They use what its nodes say about themselves and about each other.

use super::metrics::Metrics;
use super::report::{Outcome, Problem, Report};
use crate::status::{self, Node};
use quorate_command::connection::ConnectionArgs;
use quorate_command::output::counted;
use quorate_driver::is_exposed;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

/// A clock that differs by less is usual.
const CLOCK_AHEAD_MAX_MS: u64 = 1000;
/// A node needs more if many clients connect. It logs a warning below the same limit.
const OPEN_FILES_MIN: f64 = 8192.0;
/// Each write waits for a sync of the log.
const SYNC_MAX_S: f64 = 0.016;
const DAY_S: f64 = 86_400.0;
/// Leaves time for a renewal.
const CERTIFICATE_DAYS_MIN: f64 = 30.0;

/// What the nodes have reported.
pub(super) struct Cluster {
    nodes: Vec<Node>,
    /// By the names of the nodes.
    metrics: BTreeMap<String, Metrics>,
}

type Check = fn(&Cluster) -> Outcome;

const CHECKS: [(&str, Check); 11] = [
    ("members", Cluster::members),
    ("leaders", Cluster::leaders),
    ("clocks", Cluster::clocks),
    ("versions", Cluster::versions),
    ("declarations", Cluster::declarations),
    ("access control", Cluster::access_control),
    ("certificates", Cluster::certificates),
    ("open files", Cluster::open_files),
    ("disk space", Cluster::disk_space),
    ("log syncs", Cluster::log_syncs),
    ("stuck work", Cluster::stuck_work),
];

impl Cluster {
    pub(super) async fn read(connection: &ConnectionArgs) -> Cluster {
        let nodes = status::nodes(connection).await;
        let mut metrics = BTreeMap::new();
        for (endpoint, status) in &nodes {
            if let Some(name) = status.as_ref().ok().and_then(|status| status["name"].as_str())
                && let Ok(page) = status::page_of(connection, endpoint, "/metrics").await
            {
                metrics.insert(name.to_owned(), Metrics::new(String::from_utf8_lossy(&page).into_owned()));
            }
        }
        Cluster { nodes, metrics }
    }

    /// Whether any node has reported its status.
    pub(super) fn has_responded(&self) -> bool {
        self.statuses().next().is_some()
    }

    /// The result if no node has responded.
    pub(super) fn silence(&self) -> Outcome {
        let errors =
            self.nodes.iter().filter_map(|(endpoint, status)| Some((endpoint, status.as_ref().err()?)));
        let lines: Vec<String> = errors.map(|(endpoint, error)| format!("{endpoint}: {error}")).collect();
        Outcome::Problems(vec![Problem {
            problem: format!("the cluster was not checked: {}", lines.join("; ")),
            why: "No node runs, or this command needs other settings than the ones that it has.".to_owned(),
            fix: "set -a; . client.env; set +a    # `quorate init` writes this file: addresses, authority, password\n\
                  systemctl status quorate    # on the machine of a node: shows whether it runs"
                .to_owned(),
        }])
    }

    pub(super) fn check(&self, report: &mut Report) {
        CHECKS.iter().for_each(|(name, check)| report.add(name, check(self)));
    }

    /// How many backups the nodes have sent since they were started. `None` if that says nothing, because a node was
    /// started less than a day ago.
    pub(super) fn backups_sent(&self) -> Option<u64> {
        let sent = |metrics: &Metrics| {
            let calls = metrics.samples("grpc_server_handled_total");
            let backups = calls
                .filter(|(labels, _)| labels.contains("\"Snapshot\"") && labels.contains("grpc_code=\"OK\""));
            backups.map(|(_, count)| count as u64).sum::<u64>()
        };
        let sent: u64 = self.metrics.values().map(sent).sum();
        let starts =
            self.metrics.values().filter_map(|metrics| metrics.sum("process_start_time_seconds", ""));
        let is_known = starts.fold(0.0, f64::max) < now_s() - DAY_S;
        (sent > 0 || is_known).then_some(sent)
    }

    /// The names and statuses of the nodes that have responded.
    fn statuses(&self) -> impl Iterator<Item = (&str, &Value)> {
        let statuses = self.nodes.iter().filter_map(|(_, status)| status.as_ref().ok());
        statuses.map(|status| (status["name"].as_str().unwrap_or("?"), status))
    }

    fn members(&self) -> Outcome {
        let members = status::members(&self.nodes);
        let absent = members.iter().filter_map(|member| self.absence(member));
        let problems = absent.chain(self.strangers(members)).collect();
        Outcome::new(problems, counted(members.len(), "member responds", "members respond"))
    }

    /// Endpoints that do not respond, and belong to no member.
    fn strangers(&self, members: &[Value]) -> impl Iterator<Item = Problem> {
        let urls = members.iter().flat_map(|member| member["client_urls"].as_array()).flatten();
        let known: BTreeSet<&str> = urls.filter_map(Value::as_str).map(host_and_port).collect();
        let silent = self.nodes.iter().filter(|(_, status)| status.is_err());
        let strangers = silent.filter(move |(endpoint, _)| !known.contains(host_and_port(endpoint)));
        strangers.map(|(endpoint, _)| Problem {
            problem: format!("{endpoint} does not respond, and is not the address of a member"),
            why: "Clients that try it first lose time.".to_owned(),
            fix: "quorate member list    # shows the addresses: correct the settings of the clients"
                .to_owned(),
        })
    }

    /// Why a member does not take part.
    fn absence(&self, member: &Value) -> Option<Problem> {
        let name = member["name"].as_str().unwrap_or("?");
        let why = self.cost_of_absence();
        if status::is_new(member) {
            let (id, address) = (shown(&member["id"]), shown(&member["peer_address"]));
            return Some(Problem {
                problem: format!("the member with the peer address {address} was added, but never started"),
                why,
                fix: format!(
                    "quorate member remove {id}    # or start it with the options that `member add` has printed"
                ),
            });
        }
        if self.statuses().any(|(responding, _)| responding == name) {
            return None;
        }
        let reports = self.statuses().flat_map(|(_, status)| status["members"].as_array()).flatten();
        let same = reports.filter(|other| other["id"] == member["id"]);
        let silent = same.filter(|other| other["state"].as_str().is_some_and(|state| state != "alive"));
        let silent_ms = silent.filter_map(|other| other["silent_ms"].as_u64()).max();
        let problem = match silent_ms {
            Some(ms) => format!("{name} has not responded to the other members for {}", lasting(ms / 1000)),
            None => {
                let url = member["client_urls"][0].as_str().unwrap_or("?");
                let mut failed =
                    self.nodes.iter().filter(|(endpoint, _)| host_and_port(endpoint) == host_and_port(url));
                let error = failed.find_map(|(_, status)| status.as_ref().err());
                format!(
                    "{name} runs, but not for clients: {url} {}",
                    error.map_or("is unknown", String::as_str)
                )
            }
        };
        let fix = format!(
            "systemctl restart quorate    # on {name}\n\
             quorate member replace {name} http://NEW-HOST:2380    # if the machine is lost"
        );
        Some(Problem { problem, why, fix })
    }

    fn cost_of_absence(&self) -> String {
        let replicated = self.keyspaces().filter(|(_, keyspace)| keyspace["replicas"].is_number());
        let names: BTreeSet<&str> =
            replicated.filter_map(|(_, keyspace)| keyspace["name"].as_str()).collect();
        let names = Vec::from_iter(names).join(", ");
        let fewer = "Fewer further failures are tolerated until it returns.";
        match names.is_empty() {
            true => fewer.to_owned(),
            false => format!(
                "{fewer} Until then, {names} also keep tombstones of everything that is deleted or expires."
            ),
        }
    }

    /// Each keyspace of each node, with the node's name.
    fn keyspaces(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.statuses().flat_map(|(node, status)| {
            status["keyspaces"].as_array().into_iter().flatten().map(move |keyspace| (node, keyspace))
        })
    }

    fn leaders(&self) -> Outcome {
        let problem = |line| Problem {
            problem: line,
            why: "Its clients get errors.".to_owned(),
            fix: "quorate status    # shows which nodes do not respond: start them".to_owned(),
        };
        let problems = status::without_leader(&self.nodes).into_iter().map(problem).collect();
        Outcome::new(problems, "every keyspace that needs one has one")
    }

    fn clocks(&self) -> Outcome {
        let lists = self.statuses().filter_map(|(_, status)| status["members"].as_array());
        let mut known =
            lists.filter(|members| members.iter().any(|member| member["clock_ahead_ms"].is_i64()));
        let Some(members) = known.next() else {
            return Outcome::Skipped("members have not compared their clocks yet".to_owned());
        };
        let problem = |member: &Value| {
            let ahead_ms = member["clock_ahead_ms"].as_i64()?;
            let (name, side) = (shown(&member["name"]), if ahead_ms > 0 { "ahead" } else { "behind" });
            (ahead_ms.unsigned_abs() > CLOCK_AHEAD_MAX_MS).then(|| Problem {
                problem: format!("the clock of {name} is {:.1} s {side}", ahead_ms.abs() as f64 / 1e3),
                why: "Tokens, certificates and log lines depend on it. If more clocks are wrong, keys expire at the wrong time."
                    .to_owned(),
                fix: format!("timedatectl set-ntp true    # on {name}"),
            })
        };
        Outcome::new(members.iter().filter_map(problem).collect(), "they differ by less than a second")
    }

    fn versions(&self) -> Outcome {
        let versions = grouped(self.statuses().map(|(name, status)| (shown(&status["version"]), name)));
        let one = versions.keys().next().cloned().unwrap_or_default();
        let problem = Problem {
            problem: format!("the nodes run different versions: {}", listed(&versions)),
            why: "What is new in the newest version stays off until all nodes have it.".to_owned(),
            fix: "apt-get install ./quorate_*.deb && systemctl restart quorate    # on one node after the other"
                .to_owned(),
        };
        Outcome::new(
            if versions.len() > 1 { vec![problem] } else { Vec::new() },
            format!("all nodes run {one}"),
        )
    }

    /// Compares what the nodes' configuration files say about each keyspace.
    fn declarations(&self) -> Outcome {
        let names: BTreeSet<&str> =
            self.keyspaces().filter_map(|(_, keyspace)| keyspace["name"].as_str()).collect();
        let problems: Vec<Problem> = names.iter().filter_map(|name| self.unequal(name)).collect();
        Outcome::new(
            problems,
            format!("all nodes declare {} alike", counted(names.len(), "keyspace", "keyspaces")),
        )
    }

    fn unequal(&self, name: &str) -> Option<Problem> {
        let declaration = |status: &Value| {
            let mut all = status["keyspaces"].as_array().into_iter().flatten();
            all.find(|keyspace| keyspace["name"] == name).map(|keyspace| keyspace["declaration"].clone())
        };
        let found: Vec<(&str, Option<Value>)> =
            self.statuses().map(|(node, status)| (node, declaration(status))).collect();
        let by_text = grouped(found.iter().map(|(node, value)| match value {
            Some(_) => ("declared".to_owned(), *node),
            None => ("missing".to_owned(), *node),
        }));
        let difference = if by_text.len() > 1 {
            listed(&by_text)
        } else {
            let empty = Map::new();
            let settings = |value: &Option<Value>| value.as_ref().and_then(Value::as_object).cloned();
            let all: Vec<_> =
                found.iter().map(|(node, value)| (*node, settings(value).unwrap_or(empty.clone()))).collect();
            let fields: BTreeSet<&String> = all.iter().flat_map(|(_, settings)| settings.keys()).collect();
            let by_field = fields.into_iter().map(|field| {
                (
                    field,
                    grouped(all.iter().map(|(node, settings)| {
                        (shown(&settings.get(field).cloned().unwrap_or_default()), *node)
                    })),
                )
            });
            let (field, values) = by_field.into_iter().find(|(_, values)| values.len() > 1)?;
            format!("{field} is {}", listed(&values))
        };
        Some(Problem {
            problem: format!("the nodes declare the keyspace {name} differently: {difference}"),
            why: "What clients can rely on depends on the node that they use.".to_owned(),
            fix: "systemctl restart quorate    # after you have copied the [[keyspace]] sections from a node that is right"
                .to_owned(),
        })
    }

    fn access_control(&self) -> Outcome {
        let members = status::members(&self.nodes).iter();
        let urls =
            members.flat_map(|member| member["client_urls"].as_array()).flatten().filter_map(Value::as_str);
        let mut exposed = urls.filter(|url| is_exposed(host_and_port(url)));
        let is_off = self.statuses().any(|(_, status)| status["access_control"] == false);
        match exposed.next() {
            None => Outcome::Skipped("only programs on the same machine can reach the nodes".to_owned()),
            Some(url) if is_off => Outcome::Problems(vec![Problem {
                problem: "access control is off".to_owned(),
                why: format!("Anyone who can connect to {url} can read and change all data."),
                fix: "etcdctl user add \"${QUORATE_USER:-root}\" && etcdctl user grant-role root root && etcdctl auth enable"
                    .to_owned(),
            }]),
            Some(_) => Outcome::Passed("clients have to log in".to_owned()),
        }
    }

    fn certificates(&self) -> Outcome {
        let now_s = now_s();
        let samples = self.metrics.iter().flat_map(|(node, metrics)| {
            let samples = metrics.samples("quorate_certificate_expiry_timestamp_seconds");
            let port = |labels| Metrics::label(labels, "port").unwrap_or("?");
            samples.map(move |(labels, end_s)| (node, port(labels), (end_s - now_s) / DAY_S))
        });
        let all: Vec<_> = samples.collect();
        let Some(first) = all.iter().map(|(_, _, days)| *days).reduce(f64::min) else {
            return Outcome::Skipped("the nodes have none".to_owned());
        };
        let members = status::members(&self.nodes).iter().filter_map(|member| {
            let host = host_of(member["client_urls"][0].as_str()?);
            Some(format!("{}={host}", member["name"].as_str()?))
        });
        let members = members.collect::<Vec<_>>().join(" ");
        let soon = all.iter().filter(|(_, _, days)| *days < CERTIFICATE_DAYS_MIN);
        let problem = |(node, port, days): &(&String, &str, f64)| Problem {
            problem: format!("the certificate of {node} for {port} {}", in_days(*days)),
            why: "After that, no new connection is possible.".to_owned(),
            fix: format!(
                "quorate init --renew --dir DIR {members}    # DIR has ca-key.pem; then copy node*.pem to the machines"
            ),
        };
        Outcome::new(soon.map(problem).collect(), format!("the first one {}", in_days(first)))
    }

    fn open_files(&self) -> Outcome {
        let limits = self
            .metrics
            .iter()
            .filter_map(|(node, metrics)| Some((node, metrics.sum("process_max_fds", "")?)));
        let problem = |(node, limit): (&String, f64)| {
            (limit < OPEN_FILES_MIN).then(|| Problem {
                problem: format!("{node} may open only {limit} files and connections"),
                why: "Then it refuses further clients.".to_owned(),
                fix: format!(
                    "systemctl edit quorate    # on {node}: add the lines [Service] and LimitNOFILE=1048576, then restart it"
                ),
            })
        };
        Outcome::new(
            limits.filter_map(problem).collect(),
            format!("every node may open at least {OPEN_FILES_MIN}"),
        )
    }

    fn disk_space(&self) -> Outcome {
        let low = self.statuses().filter(|(_, status)| status["disk_is_low"] == true);
        let problem = |(node, _)| Problem {
            problem: format!("the disk of {node} is almost full"),
            why: "All nodes refuse writes that add data.".to_owned(),
            fix: format!("df -h    # on {node}: free disk space there, or delete keys and compact"),
        };
        Outcome::new(low.map(problem).collect(), "each node has more than its reserve".to_owned())
    }

    fn log_syncs(&self) -> Outcome {
        let times = self.metrics.iter().filter_map(|(node, metrics)| {
            Some((node, metrics.percentile_99("etcd_disk_wal_fsync_duration_seconds")?))
        });
        let times: Vec<(&String, f64)> = times.collect();
        if times.is_empty() {
            return Outcome::Skipped("there were too few writes".to_owned());
        }
        let slow = times.iter().filter(|(_, seconds)| *seconds > SYNC_MAX_S);
        let problem = |(node, _): &(&String, f64)| Problem {
            problem: format!("1 % of the log syncs on {node} took longer than {:.0} ms", SYNC_MAX_S * 1e3),
            why: "Each write waits for the syncs of a majority.".to_owned(),
            fix: format!(
                "iostat -x 1    # on {node}: shows whether other programs use the disk; else use a faster one"
            ),
        };
        Outcome::new(slow.map(problem).collect(), format!("99 % took at most {:.0} ms", SYNC_MAX_S * 1e3))
    }

    /// What makes no progress until an operator acts.
    fn stuck_work(&self) -> Outcome {
        let mut problems = Vec::new();
        let mut add = |problem: String, why: &str, fix: &str| {
            problems.push(Problem { problem, why: why.to_owned(), fix: fix.to_owned() });
        };
        for (node, status) in self.statuses() {
            if let Some(failure) = status["failure"].as_str() {
                add(
                    format!("{node} has stopped serving requests: {failure}"),
                    "It does not recover by itself.",
                    "journalctl -u quorate    # says what to do",
                );
            }
        }
        let total = |name| self.metrics.values().filter_map(|metrics| metrics.sum(name, "")).reduce(f64::max);
        if total("quorate_keyspace_alarms").is_some_and(|count| count > 0.0) {
            add(
                "a keyspace has an alarm".to_owned(),
                "It refuses writes, or a replica differs.",
                "etcdctl alarm list",
            );
        }
        let sagas: f64 = self
            .metrics
            .values()
            .filter_map(|metrics| metrics.sum("quorate_sagas_needing_operator", ""))
            .sum();
        if sagas > 0.0 {
            add(
                format!("{sagas} sagas need an operator"),
                "They make no progress.",
                "quorate saga count --needs-operator",
            );
        }
        Outcome::new(problems, "no failed node, no alarm, and no saga that needs an operator")
    }
}

fn now_s() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

fn host_and_port(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}

fn host_of(url: &str) -> &str {
    let address = host_and_port(url);
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// When a certificate expires.
fn in_days(days: f64) -> String {
    if days < 0.0 { "has expired".to_owned() } else { format!("expires in {days:.0} days") }
}

fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The nodes with each value.
fn grouped<'a>(values: impl Iterator<Item = (String, &'a str)>) -> BTreeMap<String, Vec<&'a str>> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    values.for_each(|(value, node)| groups.entry(value).or_default().push(node));
    groups
}

/// `0.1 on n1, n2; 0.2 on n3`.
fn listed(groups: &BTreeMap<String, Vec<&str>>) -> String {
    let group = |(value, nodes): (&String, &Vec<&str>)| format!("{value} on {}", nodes.join(", "));
    groups.iter().map(group).collect::<Vec<_>>().join("; ")
}

fn lasting(seconds: u64) -> String {
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7199 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}
