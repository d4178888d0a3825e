//! Findings as text, for `quorate status` and `quorate status --check`.

use quorate_health::text::time;
use quorate_health::{Finding, Health, Severity};

/// The exit code if no node has responded. Other commands use it if they reach no server.
pub(crate) const EXIT_UNKNOWN: u8 = 3;

/// A paragraph for each finding. Those above a note have numbers. After `details_max` findings of a
/// kind, further ones have only their first line.
pub(crate) fn paragraphs(health: &Health, details_max: usize) -> Vec<String> {
    let paragraph = |(at, finding): (usize, &Finding)| {
        let heading = heading(at + 1, finding.severity, &finding.problem);
        if health.findings[..at].iter().filter(|other| other.kind == finding.kind).count()
            >= details_max
        {
            return heading;
        }
        let since = finding.since_unix_s.map_or("unknown".to_owned(), |since_s| {
            format!("{} ago", time(health.unix_s.saturating_sub(since_s).max(1) * 1000))
        });
        let effects: Vec<&str> =
            finding.effects.iter().map(|effect| effect.problem.as_str()).collect();
        let details = details(&[
            ("key", finding.key.as_deref().unwrap_or_default()),
            ("since", &since),
            ("keyspaces", &finding.affects.join(", ")),
            ("impact", &finding.impact),
            ("causes", &finding.causes.join("\n")),
            ("effects", &effects.join("\n")),
            ("fix", &finding.fix),
            ("guide", &format!("docs/{}", finding.guide)),
        ]);
        format!("\n{heading}{details}")
    };
    health.findings.iter().enumerate().map(paragraph).collect()
}

pub(crate) fn heading(number: usize, severity: Severity, problem: &str) -> String {
    match severity {
        Severity::Note => format!("note: {problem}"),
        Severity::Warning | Severity::Critical => {
            format!("{number}. {}: {problem}", severity.name())
        }
    }
}

/// Indented lines, each after a line break. Empty values are left out.
pub(crate) fn details(values: &[(&str, &str)]) -> String {
    let mut lines = vec![String::new()];
    for (label, value) in values {
        let labels = std::iter::once(*label).chain(std::iter::repeat(""));
        lines.extend(
            labels.zip(value.lines()).map(|(label, line)| format!("   {label:<9}  {line}")),
        );
    }
    lines.join("\n")
}
