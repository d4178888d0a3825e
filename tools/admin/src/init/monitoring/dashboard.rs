//! A dashboard for Grafana. Each panel answers a question of an operator.

use super::JOB;
use quorate_health::Severity;
use serde_json::{Value, json};

/// A question, Grafana's name for the unit, the legend, and PromQL. There, `NODES` stands for the
/// selected nodes, `KEYSPACES` also for the selected keyspaces, and `[]` for the interval of rates.
type Chart = (&'static str, &'static str, &'static str, &'static str);

const KEYSPACE: &str = "{{keyspace}}";
const NODE: &str = "{{instance}}";
const COMMAND: &str = "{{keyspace}} {{command}} {{outcome}}";

/// Below the findings: rate, errors, latency and saturation.
const FIRST_SCREEN: [Chart; 9] = [
    (
        "How many requests are there?",
        "reqps",
        KEYSPACE,
        "sum by (keyspace) (rate(quorate_responses_total{KEYSPACES}[]))",
    ),
    (
        "How many fail?",
        "reqps",
        "{{keyspace}} {{outcome}}",
        "sum by (keyspace, outcome) (rate(quorate_responses_total{KEYSPACES,outcome!=\"ok\"}[]))",
    ),
    (
        "How long do 99 % take at most?",
        "s",
        KEYSPACE,
        "histogram_quantile(0.99, sum by (keyspace, le) (rate(quorate_request_duration_seconds_bucket{KEYSPACES}[])))",
    ),
    (
        "How many Redis requests wait?",
        "short",
        KEYSPACE,
        "sum by (keyspace) (quorate_redis_queued_requests{KEYSPACES})",
    ),
    (
        "How full are the quotas?",
        "percentunit",
        KEYSPACE,
        "max by (keyspace) (quorate_keyspace_quota_used_ratio{KEYSPACES})",
    ),
    (
        "How long do 99 % of the disk syncs take at most?",
        "s",
        NODE,
        "histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{NODES}[]))",
    ),
    ("How many cores are busy?", "short", NODE, "rate(process_cpu_seconds_total{NODES}[])"),
    (
        "How full is the memory?",
        "percentunit",
        NODE,
        "process_resident_memory_bytes{NODES} / quorate_memory_max_bytes",
    ),
    ("How much disk space is free?", "bytes", NODE, "quorate_disk_free_bytes{NODES}"),
];

/// The folded rows.
const ROWS: [(&str, &[Chart]); 4] = [
    (
        "Clients",
        &[
            (
                "Which commands are most frequent?",
                "reqps",
                COMMAND,
                "topk(10, sum by (keyspace, command) (rate(quorate_responses_total{KEYSPACES}[])))",
            ),
            (
                "Which commands fail?",
                "reqps",
                COMMAND,
                "topk(10, sum by (keyspace, command, outcome) (rate(quorate_responses_total{KEYSPACES,outcome!=\"ok\"}[])))",
            ),
            (
                "How many etcd and HTTP connections are open?",
                "short",
                NODE,
                "quorate_client_connections{NODES}",
            ),
        ],
    ),
    (
        "Data",
        &[
            (
                "How large is the data on a node?",
                "bytes",
                KEYSPACE,
                "max by (keyspace) (quorate_keyspace_live_bytes{KEYSPACES} or quorate_redis_data_memory_bytes{KEYSPACES})",
            ),
            (
                "How many reads miss their key?",
                "reqps",
                KEYSPACE,
                "sum by (keyspace) (rate(quorate_redis_keyspace_misses_total{KEYSPACES}[]))",
            ),
            (
                "How many keys are evicted?",
                "ops",
                KEYSPACE,
                "sum by (keyspace) (rate(quorate_redis_evicted_keys_total{KEYSPACES}[]))",
            ),
        ],
    ),
    (
        "Replication",
        &[
            (
                "How many elections are there in a minute?",
                "short",
                KEYSPACE,
                "max by (keyspace) (quorate_keyspace_recent_elections{KEYSPACES})",
            ),
            (
                "How long do 99 % of the round trips take at most?",
                "s",
                NODE,
                "histogram_quantile(0.99, sum by (instance, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{NODES}[])))",
            ),
            (
                "How much do the nodes send each other?",
                "Bps",
                NODE,
                "sum by (instance) (rate(etcd_network_peer_sent_bytes_total{NODES}[]))",
            ),
        ],
    ),
    (
        "Sagas and events",
        &[
            (
                "How do sagas end?",
                "ops",
                "{{keyspace}} {{status}}",
                "sum by (keyspace, status) (rate(quorate_sagas_ended_total{KEYSPACES}[]))",
            ),
            (
                "How old is the oldest event in an outbox?",
                "s",
                NODE,
                "quorate_relay_oldest_event_seconds",
            ),
            ("How late are the consumers?", "s", NODE, "quorate_consumer_delay_seconds"),
        ],
    ),
];
const COLUMNS: usize = 3;
const GRID_WIDTH: usize = 24;
const HEIGHT: usize = 6;

/// The dashboard as JSON, to import into Grafana.
pub(crate) fn dashboard() -> String {
    let mut panels = laid_out(
        [findings(), tolerance(), firing()].into_iter().chain(FIRST_SCREEN.iter().map(chart)),
        0,
    );
    for (y, (title, charts)) in (panels.len().div_ceil(COLUMNS) * HEIGHT..).zip(ROWS) {
        panels.push(json!({
            "type": "row", "title": title, "collapsed": true, "panels": laid_out(charts.iter().map(chart), y + 1),
            "gridPos": { "x": 0, "y": y, "w": GRID_WIDTH, "h": 1 },
        }));
    }
    let mut id = 0;
    panels.iter_mut().for_each(|panel| number(panel, &mut id));
    let dashboard = json!({
        "title": "Quorate",
        "uid": "quorate",
        "schemaVersion": 39,
        "refresh": "30s",
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": [
            { "name": "source", "label": "Data source", "type": "datasource", "query": "prometheus" },
            variable("instance", "Node", "up"),
            variable("keyspace", "Keyspace", "quorate_keyspace_tolerated_nodes"),
        ] },
        "panels": panels,
    });
    format!("{dashboard:#}\n")
}

fn source() -> Value {
    json!({ "type": "prometheus", "uid": "${source}" })
}

/// Gives each panel an id.
fn number(panel: &mut Value, id: &mut u64) {
    *id += 1;
    panel["id"] = (*id).into();
    let inner = panel.get_mut("panels").and_then(Value::as_array_mut);
    inner.into_iter().flatten().for_each(|inner| number(inner, id));
}

/// What is wrong, above everything else. Every node shows the whole cluster, so the selection of
/// nodes does not apply.
fn findings() -> Value {
    let target = |(value, severity): (usize, Severity)| {
        let name = severity.name();
        json!({
            "refId": name,
            "expr": format!("{value} * max by (kind, node, peer, keyspace, region) (quorate_finding{{severity=\"{name}\"}})"),
            "legendFormat": "{{kind}} {{node}} {{peer}} {{keyspace}} {{region}}",
        })
    };
    let targets =
        [(3, Severity::Critical), (2, Severity::Warning), (1, Severity::Note)].map(target);
    json!({
        "type": "state-timeline",
        "title": "What is wrong?",
        "description": "`quorate status --check` prints the fixes. docs/reference/findings.md has a section for each kind.",
        "datasource": source(),
        "fieldConfig": { "defaults": {
            "noValue": "no findings",
            "mappings": [{ "type": "value", "options": {
                "1": { "text": "note", "color": "blue" },
                "2": { "text": "warning", "color": "orange" },
                "3": { "text": "critical", "color": "red" },
            } }],
        }, "overrides": [] },
        "targets": targets,
    })
}

fn tolerance() -> Value {
    json!({
        "type": "stat",
        "title": "How many nodes can each keyspace lose?",
        "description": "How many more nodes may fail while all shards accept writes.",
        "datasource": source(),
        "options": { "textMode": "value_and_name" },
        "fieldConfig": { "defaults": {
            "color": { "mode": "fixed", "fixedColor": "green" },
            "mappings": [{ "type": "value", "options": {
                "-1": { "text": "has lost too many", "color": "red" },
                "0": { "text": "none", "color": "orange" },
            } }],
        }, "overrides": [] },
        "targets": [{
            "refId": "A",
            "expr": "max by (keyspace) (quorate_keyspace_tolerated_nodes)",
            "instant": true,
            "legendFormat": "{{keyspace}}",
        }],
    })
}

/// The alerts, including those that are not findings.
fn firing() -> Value {
    json!({
        "type": "state-timeline",
        "title": "Which alerts fire?",
        "description": "Empty if nothing is wrong.",
        "datasource": source(),
        "fieldConfig": { "defaults": {
            "noValue": "no alerts",
            "mappings": [{ "type": "value", "options": { "1": { "text": "firing", "color": "red" } } }],
        }, "overrides": [] },
        "targets": [{
            "refId": "A",
            "expr": "max by (alertname, kind, instance, node, keyspace) (ALERTS{alertname=~\"Quorate.*\",alertstate=\"firing\"})",
            "legendFormat": "{{alertname}} {{kind}} {{instance}} {{node}} {{keyspace}}",
        }],
    })
}

/// A selection among the values of a label in a metric.
fn variable(label: &str, title: &str, metric: &str) -> Value {
    json!({
        "name": label, "label": title, "type": "query", "datasource": source(), "refresh": 2,
        "query": { "query": format!("label_values({metric}{{job=\"{JOB}\"}}, {label})"), "refId": label },
        "includeAll": true, "allValue": ".*", "multi": true, "current": { "text": "All", "value": "$__all" },
    })
}

/// Places panels in columns, from the height `y` on.
fn laid_out(panels: impl Iterator<Item = Value>, y: usize) -> Vec<Value> {
    let width = GRID_WIDTH / COLUMNS;
    let place = |(at, mut panel): (usize, Value)| {
        panel["gridPos"] = json!({ "x": at % COLUMNS * width, "y": y + at / COLUMNS * HEIGHT, "w": width, "h": HEIGHT });
        panel
    };
    panels.enumerate().map(place).collect()
}

fn chart((question, unit, legend, expression): &Chart) -> Value {
    let expression = expression
        .replace("KEYSPACES", "NODES,keyspace=~\"$keyspace\"")
        .replace("NODES", &format!("job=\"{JOB}\",instance=~\"$instance\""))
        .replace("[]", "[$__rate_interval]");
    json!({
        "type": "timeseries",
        "title": question,
        "datasource": source(),
        "fieldConfig": { "defaults": { "unit": unit, "min": 0, "noValue": "none" }, "overrides": [] },
        "targets": [{ "refId": "A", "expr": expression, "legendFormat": legend }],
    })
}

#[cfg(test)]
mod tests {
    use super::dashboard;
    use crate::init::monitoring::metric_names;

    #[test]
    fn the_first_screen_has_twelve_questions_and_all_metrics_exist() {
        let text = dashboard();
        assert!(!text.contains("null"), "Grafana's schema has no such values");
        let json: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let visible =
            json["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
        assert_eq!(
            visible
                .map(|panel| panel["title"].as_str().unwrap().ends_with('?'))
                .collect::<Vec<_>>(),
            [true; 12]
        );
        let known = metric_names();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in words.filter(|word| {
            ["quorate_", "etcd_", "process_"].iter().any(|start| word.starts_with(start))
        }) {
            assert!(known.iter().any(|known| known == name.trim_end_matches("_bucket")), "{name}");
        }
    }
}
