//! Alert rules for Prometheus.
//!
//! Nodes decide what is wrong, and show it in `quorate_finding`. The other rules are about what no
//! node can know.

use super::JOB;
use quorate_health::Severity;
use std::fmt::Write;

struct Alert {
    name: &'static str,
    severity: Severity,
    /// How long the condition must hold.
    lasting: &'static str,
    /// In PromQL; `JOB` stands for the selection of nodes.
    condition: &'static str,
    /// With labels of the result in double braces.
    summary: &'static str,
    /// What it means and what to do.
    description: &'static str,
}

const FINDING_SUMMARY: &str = "{{ $labels.kind }}{{ with $labels.node }}, node {{ . }}{{ end }}\
                               {{ with $labels.peer }} to {{ . }}{{ end }}\
                               {{ with $labels.keyspace }}, keyspace {{ . }}{{ end }}\
                               {{ with $labels.region }}, region {{ . }}{{ end }}";
const FINDING_DESCRIPTION: &str = "`quorate status --check` says which clients notice it, and prints the fix. \
                                   See docs/reference/findings.md#{{ $labels.kind }}";

const ALERTS: [Alert; 13] = [
    Alert {
        name: "QuorateCritical",
        severity: Severity::Critical,
        lasting: "30s",
        // Every node shows the findings of the whole cluster.
        condition: "max by (job, kind, node, peer, keyspace, region) (quorate_finding{JOB,severity=\"critical\"})",
        summary: FINDING_SUMMARY,
        description: FINDING_DESCRIPTION,
    },
    Alert {
        name: "QuorateWarning",
        severity: Severity::Warning,
        lasting: "2m",
        condition: "max by (job, kind, node, peer, keyspace, region) (quorate_finding{JOB,severity=\"warning\"})",
        summary: FINDING_SUMMARY,
        description: FINDING_DESCRIPTION,
    },
    Alert {
        name: "QuorateClusterDown",
        severity: Severity::Critical,
        lasting: "1m",
        condition: "sum by (job) (up{JOB}) == 0",
        summary: "No node responds",
        description: "Start them: systemctl start quorate. If they run, Prometheus cannot reach their ports for metrics.",
    },
    Alert {
        name: "QuorateNodeNotScraped",
        severity: Severity::Warning,
        lasting: "5m",
        // A node that is down has its own alert, and so has a cluster that is.
        condition: "up{JOB} == 0 unless on (job) (quorate_finding{JOB,kind=\"node-down\"} or sum by (job) (up{JOB}) == 0)",
        summary: "Prometheus cannot reach {{ $labels.instance }}",
        description: "No member is down. Check the port for metrics, or remove the target if it is no longer a member.",
    },
    Alert {
        name: "QuorateOutboxBlocked",
        severity: Severity::Warning,
        lasting: "5m",
        condition: "quorate_relay_blocked_aggregates > 0",
        summary: "The receiver does not accept the events of {{ $value }} aggregates",
        description: "Later events of these aggregates wait. The log of the relay says why.",
    },
    Alert {
        name: "QuorateOutboxLate",
        severity: Severity::Warning,
        lasting: "5m",
        condition: "quorate_relay_oldest_event_seconds > 300",
        summary: "An event has waited for {{ $value | humanizeDuration }}",
        description: "The relay on {{ $labels.instance }} cannot send it, or too many events arrive. Its log says why.",
    },
    Alert {
        name: "QuorateOutboxDeadLetters",
        severity: Severity::Warning,
        lasting: "0s",
        condition: "increase(quorate_relay_dead_letters_total[1h]) > 0",
        summary: "The relay on {{ $labels.instance }} has put events aside",
        description: "The receiver did not accept them. Repair it, then send them again: quorate service relay URL --resend-dead",
    },
    Alert {
        name: "QuorateOutboxKeepsLog",
        severity: Severity::Critical,
        lasting: "5m",
        condition: "quorate_relay_retained_wal_bytes > 10e9",
        summary: "PostgreSQL keeps {{ $value | humanize1024 }}B of its log for the relay",
        description: "The disk of the database fills up. Start the relay, or drop its replication slot.",
    },
    Alert {
        name: "QuorateOutboxSlotLost",
        severity: Severity::Critical,
        lasting: "0s",
        condition: "quorate_relay_is_slot_lost > 0",
        summary: "The relay on {{ $labels.instance }} has lost its replication slot",
        description: "It publishes nothing, and events may be lost. Its log says how to continue.",
    },
    Alert {
        name: "QuorateOutboxUnreadable",
        severity: Severity::Warning,
        lasting: "5m",
        condition: "increase(quorate_relay_database_errors_total[2m]) > 0",
        summary: "The relay on {{ $labels.instance }} cannot read its events",
        description: "The database is down, or refuses the relay. The log of the relay says why.",
    },
    Alert {
        name: "QuorateConsumerLostMessages",
        severity: Severity::Critical,
        lasting: "0s",
        // Not `increase`: a consumer that was down finds the loss before it is scraped for the
        // first time.
        condition: "quorate_consumer_lost_messages_total > 0 \
                    unless quorate_consumer_lost_messages_total == quorate_consumer_lost_messages_total offset 1h",
        summary: "{{ $value }} messages were deleted before {{ $labels.instance }} read them",
        description: "The log of the consumer says where. Keep messages for longer than any outage.",
    },
    Alert {
        name: "QuorateConsumerStalled",
        severity: Severity::Warning,
        lasting: "5m",
        condition: "quorate_consumer_delay_seconds > 300 or increase(quorate_consumer_failures_total[2m]) > 0",
        summary: "The consumer on {{ $labels.instance }} is late, or keeps failing",
        description: "It cannot read or apply messages, or too many arrive. Its log says why.",
    },
    Alert {
        name: "QuorateConsumerDeadLetters",
        severity: Severity::Warning,
        lasting: "0s",
        condition: "increase(quorate_consumer_dead_letters_total[1h]) > 0",
        summary: "The consumer on {{ $labels.instance }} has put messages aside",
        description: "They are in the list that --dead-letters names, each with the reason.",
    },
];

/// A file with alert rules.
pub(crate) fn alerts() -> String {
    let mut text =
        "# Alert rules for Prometheus. etcd's alert rules also work: nodes have etcd's metrics, too.\n\
                    groups:\n  - name: quorate\n    rules:\n"
            .to_owned();
    for Alert { name, severity, lasting, condition, summary, description } in &ALERTS {
        let condition = condition.replace("JOB", &format!("job=\"{JOB}\""));
        let severity = severity.name();
        let written = writeln!(
            text,
            "      - alert: {name}
        expr: '{condition}'
        for: {lasting}
        labels:
          severity: {severity}
        annotations:
          summary: '{summary}'
          description: '{description}'"
        );
        written.expect("a string takes everything");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{ALERTS, alerts};
    use crate::init::monitoring::metric_names;
    use std::process::Command;

    #[test]
    fn alerts_use_metrics_that_exist() {
        let known = metric_names();
        for alert in &ALERTS {
            let words = alert.condition.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            let metrics = words.filter(|word| word.starts_with("quorate_"));
            metrics.for_each(|name| {
                assert!(known.iter().any(|known| known == name), "{}: {name}", alert.name);
            });
            assert!(
                !alert.summary.contains('\'') && !alert.description.contains('\''),
                "{}",
                alert.name
            );
        }
    }

    #[test]
    fn the_helm_chart_has_the_same_alerts() {
        let copy = include_str!("../../../../../packaging/helm/quorate/files/alerts.yml");
        assert_eq!(copy, alerts(), "copy monitoring/quorate-alerts.yml from `quorate init`");
    }

    /// The cases are in the file `alerts_test.yml`.
    #[test]
    fn alerts_fire_when_they_should() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("alerts.yml"), alerts()).expect("written");
        std::fs::write(dir.path().join("test.yml"), include_str!("alerts_test.yml"))
            .expect("written");
        let tested =
            Command::new("promtool").args(["test", "rules", "test.yml"]).current_dir(&dir).output();
        match tested {
            Err(_) => quorate_processes::skip("promtool is not installed"),
            Ok(output) => {
                assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            }
        }
    }
}
