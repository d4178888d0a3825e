//! Counts and collects anomalies.
//!
//! **Idea.** A faulty database may show the same anomaly a thousand times. Only a few of each name
//! are reported; the others are counted.

use crate::history::OpId;
use crate::level::Level;
use crate::verdict::{Finding, Refutation, Violation};

/// Maximum number of reported findings per name.
pub const MAX_FINDINGS_PER_NAME: u64 = 8;

#[derive(Debug, Default)]
pub struct Tally {
    findings: Vec<Finding>,
    /// By name.
    counts: Vec<(&'static str, u64)>,
}

impl Tally {
    /// Counts an anomaly. Returns whether it should be reported.
    pub fn count(&mut self, anomaly: &'static str) -> bool {
        let at = self.counts.partition_point(|(name, _)| *name < anomaly);
        if self.counts.get(at).is_none_or(|(name, _)| *name != anomaly) {
            self.counts.insert(at, (anomaly, 0));
        }
        let (_, count) = &mut self.counts[at];
        *count += 1;
        *count <= MAX_FINDINGS_PER_NAME
    }

    /// Reports an anomaly that the operations prove by themselves.
    pub fn direct_violation(
        &mut self,
        anomaly: &'static str,
        level: Level,
        ops: Vec<OpId>,
        reason: String,
    ) {
        self.report(anomaly, level, ops, reason, Refutation::Direct);
    }

    /// Reports an anomaly that was counted.
    pub fn report(
        &mut self,
        anomaly: &'static str,
        level: Level,
        mut ops: Vec<OpId>,
        reason: String,
        refutation: Refutation,
    ) {
        ops.sort_unstable();
        ops.dedup();
        let violation = Violation { anomaly, ops, reason, refutation };
        self.findings.push(Finding { violation, rules_out: vec![level] });
    }

    /// The reported findings in order, and the number of anomalies per name.
    pub fn finish(self) -> (Vec<Finding>, Vec<(&'static str, u64)>) {
        (self.findings, self.counts)
    }
}
