//! The result for one file, and how it is printed.

use quorate_check::explain;
use quorate_check::explain::verify::Check;
use quorate_check::format::Format;
use quorate_check::history::{History, OpId, Order};
use quorate_check::judge;
use quorate_check::level::Level;
use quorate_check::subject::Subject;
use quorate_check::verdict::{Refutation, Report, Verdict, VerdictKind, Violation, Witness};
use quorate_command::output::counted;
use serde_json::{Value, json};
use std::fmt::{self, Write as _};
use std::time::Duration;

/// Explain at most this many findings; only count the others.
const FINDINGS_SHOWN: usize = 5;

/// The result for one file.
pub(super) struct CheckedFile {
    pub(super) name: String,
    pub(super) format: Format,
    pub(super) history: History,
    pub(super) subject: Subject,
    /// Why this model was chosen.
    pub(super) chosen: String,
    /// The level that the exit code is about.
    pub(super) demanded: Level,
    pub(super) report: Report,
    /// The result of the independent verifier for each level's proof.
    pub(super) confirmed: Vec<(Level, Check)>,
    /// How much of the time was spent reading the file.
    pub(super) read: Duration,
    pub(super) took: Duration,
}

impl CheckedFile {
    /// The verdict for the requested level.
    pub(super) fn verdict_kind(&self) -> VerdictKind {
        self.report.verdict(self.demanded).map_or(VerdictKind::Unknown, Verdict::kind)
    }

    /// The levels that hold and are not implied by another one that holds.
    fn strongest(&self) -> String {
        let strongest: Vec<&str> = self.report.strongest().into_iter().map(Level::name).collect();
        if strongest.is_empty() { "none".to_owned() } else { strongest.join(", ") }
    }

    /// One line, for many files.
    pub(super) fn line(&self) -> String {
        let verdict_kind = self.verdict_kind();
        let model = self.subject.name();
        let strongest = self.strongest();
        format!(
            "{verdict_kind:<9} {:<24} {model:<14} strongest: {strongest:<24} {}",
            self.demanded, self.name
        )
    }

    /// The full report as text.
    pub(super) fn text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out).expect("a string takes everything");
        out
    }

    fn write(&self, out: &mut String) -> fmt::Result {
        let counts = self.counts();
        writeln!(
            out,
            "{}: {}; checked as {} ({})",
            self.name,
            counts,
            self.subject.name(),
            self.chosen
        )?;
        writeln!(out)?;
        let mut levels: Vec<&(Level, Verdict)> = self.report.levels.iter().collect();
        levels.sort_by_key(|(level, _)| *level != self.demanded);
        for (level, verdict) in levels {
            let line = format!("  {level:<36}{:<10}{}", verdict.kind(), remark(verdict));
            writeln!(out, "{}", line.trim_end())?;
        }
        for (name, value) in &self.report.statistics {
            writeln!(out, "  {name:<36}{value}")?;
        }
        let strongest = if self.report.levels.len() == judge::levels(self.subject).len() {
            "strongest level that holds"
        } else {
            "strongest level decided"
        };
        writeln!(out, "  {strongest:<36}{}", self.strongest())?;
        self.explain(out)
    }

    fn counts(&self) -> String {
        let ops = counted(self.history.ops.len(), "operation", "operations");
        let processes = counted(self.history.processes.len(), "process", "processes");
        let order = match self.history.order {
            Order::RealTime => "",
            Order::Sessions => ", without real time",
        };
        format!("{}, {ops} by {processes}{order}", self.format.name())
    }

    /// Explains why levels are violated.
    fn explain(&self, out: &mut String) -> fmt::Result {
        for (levels, violation) in self.explained() {
            let names: Vec<&str> = levels.iter().map(|level| level.name()).collect();
            let are = if names.len() == 1 { "is" } else { "are" };
            let count = violation.ops.len();
            let all = counted(self.history.ops.len(), "operation", "operations");
            writeln!(out, "\n{} {are} violated, shown by {count} of {all}:\n", names.join(", "))?;
            out.push_str(&explain::text(&self.history, violation));
        }
        let explained = |violation: &Violation| {
            self.own_violations().any(|(_, reported)| reported.ops == violation.ops)
        };
        let more: Vec<_> =
            self.report.findings.iter().filter(|finding| !explained(&finding.violation)).collect();
        for finding in more.iter().take(FINDINGS_SHOWN) {
            writeln!(out, "\nalso found: {}\n", finding.violation.anomaly)?;
            out.push_str(&explain::text(&self.history, &finding.violation));
        }
        if more.len() > FINDINGS_SHOWN {
            writeln!(
                out,
                "\n{} more findings are in the output of --json.",
                more.len() - FINDINGS_SHOWN
            )?;
        }
        self.proofs(out)?;
        writeln!(out, "Took {} ms.", self.took.as_millis())
    }

    /// The results of the independent verifier.
    fn proofs(&self, out: &mut String) -> fmt::Result {
        let decided = self.confirmed.iter().filter(|(level, _)| {
            self.report
                .verdict(*level)
                .is_some_and(|verdict| verdict.kind() != VerdictKind::Unknown)
        });
        let confirmed = decided.clone().filter(|(_, check)| *check == Check::Confirmed).count();
        writeln!(
            out,
            "\nIndependently verified proofs: {confirmed} of {}.",
            decided.clone().count()
        )?;
        for (level, check) in decided {
            match check {
                Check::Confirmed => {}
                Check::Unconfirmed(why) => writeln!(out, "  {level}: not verified: {why}")?,
                Check::Flawed(flaw) => {
                    writeln!(
                        out,
                        "  {level}: THE PROOF IS WRONG: {flaw}. This is a bug in quorate: please report it."
                    )?;
                }
            }
        }
        Ok(())
    }

    /// The violations to explain: that of the requested level and those of the weakest levels.
    /// Violations with the same operations are merged.
    fn explained(&self) -> Vec<(Vec<Level>, &Violation)> {
        let is_weakest = |level: Level| {
            !self.own_violations().any(|(other, _)| other != level && level.is_at_least(other))
        };
        let mut explained: Vec<(Vec<Level>, &Violation)> = Vec::new();
        for (level, violation) in self.own_violations() {
            if level != self.demanded && !is_weakest(level) {
                continue;
            }
            match explained.iter_mut().find(|(_, other)| other.ops == violation.ops) {
                Some((levels, _)) => levels.push(level),
                None => explained.push((vec![level], violation)),
            }
        }
        // The violation of the requested level comes first, even if it follows from a weaker level.
        let cause = match self.report.verdict(self.demanded) {
            Some(Verdict::Violated(violation)) => match violation.refutation {
                Refutation::Implied(weaker) => weaker,
                _ => self.demanded,
            },
            _ => self.demanded,
        };
        explained.sort_by_key(|(levels, _)| !levels.contains(&cause));
        explained
    }

    fn own_violations(&self) -> impl Iterator<Item = (Level, &Violation)> {
        self.report.levels.iter().filter_map(|(level, verdict)| match verdict {
            Verdict::Violated(violation)
                if !matches!(violation.refutation, Refutation::Implied(_)) =>
            {
                Some((*level, &**violation))
            }
            _ => None,
        })
    }

    /// The full report as JSON.
    pub(super) fn json(&self) -> Value {
        let levels: Vec<Value> =
            self.report.levels.iter().map(|(level, verdict)| self.level(*level, verdict)).collect();
        let findings = self.report.findings.iter().map(|finding| {
            let rules_out: Vec<&str> = finding.rules_out.iter().map(|level| level.name()).collect();
            json!({ "violation": self.violation(&finding.violation), "rules_out": rules_out })
        });
        let strongest: Vec<&str> = self.report.strongest().into_iter().map(Level::name).collect();
        json!({
            "file": self.name,
            "format": self.format.name(),
            "model": self.subject.name(),
            "chosen": self.chosen,
            "operations": self.history.ops.len(),
            "processes": self.history.processes.len(),
            "sessions": self.history.sessions.len(),
            "real_time": self.history.order == Order::RealTime,
            "demanded": self.demanded.name(),
            "verdict": self.verdict_kind().to_string(),
            "strongest": strongest,
            "levels": levels,
            "findings": findings.collect::<Vec<_>>(),
            "statistics": Value::from_iter(self.report.statistics.iter().cloned()),
            "read_ms": self.read.as_millis() as u64,
            "took_ms": self.took.as_millis() as u64,
            "peak_memory_bytes": peak_memory_bytes(),
        })
    }

    fn level(&self, level: Level, verdict: &Verdict) -> Value {
        let mut json = self.verdict(level, verdict);
        if let Some((_, check)) = self.confirmed.iter().find(|(at, _)| *at == level) {
            json["proof"] = match check {
                Check::Confirmed => "confirmed".into(),
                Check::Unconfirmed(why) => format!("unconfirmed: {why}").into(),
                Check::Flawed(flaw) => format!("flawed: {flaw}").into(),
            };
        }
        json
    }

    fn verdict(&self, level: Level, verdict: &Verdict) -> Value {
        let verdict_kind = verdict.kind().to_string();
        match verdict {
            Verdict::Holds(Witness::Implied(stronger)) => {
                json!({ "level": level.name(), "verdict": verdict_kind, "because": stronger.name() })
            }
            Verdict::Holds(Witness::Orders(orders)) => {
                let orders = orders.iter().map(
                    |order| json!({ "scope": order.scope, "operations": self.ids(&order.ops) }),
                );
                json!({ "level": level.name(), "verdict": verdict_kind, "orders": orders.collect::<Vec<_>>() })
            }
            Verdict::Holds(Witness::Views(views)) => {
                let views = views.iter().map(|view| {
                    let session = &*self.history.sessions[view.session.0 as usize];
                    json!({ "session": session, "for": view.op.map(|id| id.0), "operations": self.ids(&view.order) })
                });
                json!({ "level": level.name(), "verdict": verdict_kind, "views": views.collect::<Vec<_>>() })
            }
            Verdict::Holds(Witness::Argument(argument)) => {
                json!({ "level": level.name(), "verdict": verdict_kind, "argument": argument })
            }
            Verdict::Violated(violation) => {
                json!({ "level": level.name(), "verdict": verdict_kind, "violation": self.violation(violation) })
            }
            Verdict::Unknown(unknown) => {
                json!({ "level": level.name(), "verdict": verdict_kind, "why": unknown.to_string() })
            }
        }
    }

    fn violation(&self, violation: &Violation) -> Value {
        let proof = match &violation.refutation {
            Refutation::Cycle(edges) => json!({ "cycle": edges.iter().map(|edge| json!({
                "from": edge.from.0, "to": edge.to.0, "relation": edge.relation.to_string(), "why": edge.why,
            })).collect::<Vec<_>>() }),
            Refutation::Stuck(stuck) => json!({ "stuck": {
                "scope": stuck.scope, "order": self.ids(&stuck.order), "state": stuck.state,
                "blocked": stuck.blocked.iter().map(|(id, why)| json!({ "operation": id.0, "why": why })).collect::<Vec<_>>(),
            } }),
            Refutation::Direct => json!("direct"),
            Refutation::Implied(weaker) => json!({ "because": weaker.name() }),
        };
        let ops: Vec<Value> = violation.ops.iter().map(|id| self.op(*id)).collect();
        json!({ "anomaly": violation.anomaly, "reason": violation.reason, "operations": ops, "proof": proof })
    }

    fn op(&self, id: OpId) -> Value {
        let lines = self.history.op(id).lines;
        json!({ "operation": id.0, "lines": [lines.call, lines.ret], "text": self.history.describe(id) })
    }

    fn ids(&self, ids: &[OpId]) -> Vec<u32> {
        ids.iter().map(|id| id.0).collect()
    }
}

/// The peak memory of this process, if the system reports it.
fn peak_memory_bytes() -> Option<u64> {
    quorate_os::Process::current().memory().ok()?.resident_peak_bytes
}

/// The remark beside a verdict in the table.
fn remark(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Holds(Witness::Implied(stronger)) => format!("because {stronger} does"),
        Verdict::Holds(_) => String::new(),
        Verdict::Violated(violation) => match violation.refutation {
            Refutation::Implied(weaker) => format!("because {weaker} is"),
            _ => violation.anomaly.to_owned(),
        },
        Verdict::Unknown(unknown) => unknown.to_string(),
    }
}
