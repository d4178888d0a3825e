//! A dashboard for Grafana: the findings, what each keyspace can lose, and a chart for each metric.

use super::{Family, JOB, families};
use quorate_health::Severity;
use serde_json::{Value, json};

/// The rows, each with the beginning of its metrics. The first one that fits counts.
const ROWS: [(&str, &str); 11] = [
    ("Keyspaces", "quorate_keyspace_"),
    ("Redis data", "quorate_redis_"),
    ("Members", "quorate_member_"),
    ("Clients", "quorate_client_"),
    ("Sagas", "quorate_sagas_"),
    ("Outbox", "quorate_relay_"),
    ("Consumers", "quorate_consumer_"),
    ("Nodes", "quorate_"),
    ("Calls of etcd clients", "grpc_"),
    ("Log, network and the default keyspace", "etcd_"),
    ("Processes", "process_"),
];
const COLUMNS: usize = 3;
const GRID_WIDTH: usize = 24;
const HEIGHT: usize = 7;

/// The dashboard as JSON, to import into Grafana.
pub(crate) fn dashboard() -> String {
    let families = families();
    let row_of = |family: &Family| ROWS.iter().position(|(_, start)| family.name.starts_with(start));
    let mut panels = vec![findings(), tolerance(), firing()];
    for (number, (title, _)) in ROWS.iter().enumerate() {
        let y = 2 * HEIGHT + number;
        let own = families.iter().filter(|family| row_of(family) == Some(number));
        let charts: Vec<Value> = own.enumerate().map(|(at, family)| chart(family, at, y + 1)).collect();
        panels.push(json!({
            "type": "row", "title": title, "collapsed": true, "panels": charts,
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
            { "name": "instance", "label": "Node", "type": "query", "datasource": source(), "refresh": 2,
              "query": { "query": format!("label_values(up{{job=\"{JOB}\"}}, instance)"), "refId": "instance" },
              "includeAll": true, "allValue": ".*", "multi": true, "current": { "text": "All", "value": "$__all" } },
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

/// What is wrong, above everything else. Every node shows the whole cluster, so the selection of nodes does not apply.
fn findings() -> Value {
    let target = |(value, severity): (usize, Severity)| {
        let name = severity.name();
        json!({
            "refId": name,
            "expr": format!("{value} * max by (kind, node, peer, keyspace, region) (quorate_finding{{severity=\"{name}\"}})"),
            "legendFormat": "{{kind}} {{node}} {{peer}} {{keyspace}} {{region}}",
        })
    };
    let targets = [(3, Severity::Critical), (2, Severity::Warning), (1, Severity::Note)].map(target);
    json!({
        "type": "state-timeline",
        "title": "Findings",
        "description": "`quorate doctor` prints the fixes. docs/operating/health.md has a section for each kind.",
        "datasource": source(),
        "gridPos": { "x": 0, "y": 0, "w": GRID_WIDTH, "h": HEIGHT },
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
        "title": "Nodes that each keyspace can lose",
        "description": "How many more nodes may fail while all shards accept writes.",
        "datasource": source(),
        "gridPos": { "x": 0, "y": HEIGHT, "w": GRID_WIDTH / 2, "h": HEIGHT },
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
        "title": "Alerts",
        "description": "Empty if nothing is wrong.",
        "datasource": source(),
        "gridPos": { "x": GRID_WIDTH / 2, "y": HEIGHT, "w": GRID_WIDTH / 2, "h": HEIGHT },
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

fn chart(family: &Family, at: usize, y: usize) -> Value {
    let Family { name, kind, help } = family;
    let selected = "{instance=~\"$instance\"}";
    let is_of_node = !name.starts_with("quorate_relay_") && !name.starts_with("quorate_consumer_");
    let selected = if is_of_node { selected } else { "" };
    let (title, expression) = match kind.as_str() {
        "counter" => (format!("{name}, per second"), format!("rate({name}{selected}[$__rate_interval])")),
        "histogram" => (
            format!("{name}, 99 %"),
            format!(
                "histogram_quantile(0.99, sum by (instance, le) (rate({name}_bucket{selected}[$__rate_interval])))"
            ),
        ),
        _ => (name.clone(), format!("{name}{selected}")),
    };
    let width = GRID_WIDTH / COLUMNS;
    json!({
        "type": "timeseries",
        "title": title,
        "description": help,
        "datasource": source(),
        "gridPos": { "x": at % COLUMNS * width, "y": y + at / COLUMNS * HEIGHT, "w": width, "h": HEIGHT },
        "fieldConfig": { "defaults": { "unit": unit(name) }, "overrides": [] },
        "targets": [{ "refId": "A", "expr": expression }],
    })
}

/// Grafana's name for the unit in a metric's name.
fn unit(name: &str) -> &'static str {
    match name {
        _ if name.ends_with("_timestamp_seconds") => "dateTimeAsIso",
        _ if name.ends_with("_seconds") => "s",
        _ if name.ends_with("_bytes_total") => "Bps",
        _ if name.ends_with("bytes") => "bytes",
        _ => "short",
    }
}

#[cfg(test)]
mod tests {
    use super::{ROWS, dashboard, families};

    #[test]
    fn every_metric_has_a_chart() {
        let text = dashboard();
        serde_json::from_str::<serde_json::Value>(&text).expect("JSON");
        assert!(!text.contains("null"), "Grafana's schema has no such values");
        for family in families() {
            assert!(ROWS.iter().any(|(_, start)| family.name.starts_with(start)), "{family:?}");
            assert!(text.contains(&family.name), "{family:?}");
        }
    }
}
