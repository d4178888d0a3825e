//! Causes and repairs one fault, and watches the findings of `n1` meanwhile.

use super::disk::SlowDisk;
use super::nodes::{Nodes, Outcome};
use super::table::Fault;
use quorate_health::{Finding, Health, Severity};
use std::collections::BTreeMap;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A finding must appear within this time, and end within it after the repair.
const LIMIT: Duration = Duration::from_secs(15);
/// Only a missing finding takes this long, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);
/// A timed run watches for this long whether the repair leaves another finding behind.
const AFTERWARD: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(250);
const GUIDE: &str = include_str!("../../../../docs/reference/findings.md");

/// A line of the printed table.
pub fn row(fault: &str, appears: &str, ends: &str, finding: &str) -> String {
    format!("{fault:<24} {appears:>8} {ends:>8}  {finding}")
}

/// Runs a fault, and prints its row. Unless it `is_timed`, a slow machine cannot make it fail:
/// there is no [`LIMIT`], and unrelated findings only have to end.
pub fn run(fault: &Fault, binary: &Path, dir: &Path, is_timed: bool) -> Outcome {
    if !fault.setup.on_disk.is_empty() && !SlowDisk::is_possible() {
        println!(
            "{}",
            row(fault.name, "-", "-", "skipped: this machine cannot limit the speed of disks")
        );
        return Ok(());
    }
    let mut trial = Trial { fault, is_timed, times: Vec::new(), unrelated: BTreeMap::new() };
    let outcome = Nodes::new(fault.setup, binary, dir).and_then(|mut nodes| trial.run(&mut nodes));
    let time = |at: usize| {
        trial.times.get(at).map_or("-".to_owned(), |time| format!("{:.1} s", time.as_secs_f64()))
    };
    println!("{}", row(fault.name, &time(0), &time(1), &fault.findings.join("; ")));
    outcome.and_then(|()| trial.judge()).map_err(|reason| format!("{}: {reason}", fault.name))
}

struct Trial<'a> {
    fault: &'a Fault,
    is_timed: bool,
    /// Until the findings appeared, and until they ended.
    times: Vec<Duration>,
    /// The findings above a note that the fault does not explain, with their problems.
    unrelated: BTreeMap<String, String>,
}

impl Trial<'_> {
    fn run(&mut self, nodes: &mut Nodes) -> Outcome {
        let fault = self.fault;
        (fault.prepare)(nodes)?;
        self.watch(nodes, "nothing is wrong at first", |health| is_well(fault, nodes, health))?;
        self.unrelated.clear();

        (fault.cause)(nodes)?;
        let appeared =
            self.watch(nodes, "the finding appears", |health| is_shown(fault, nodes, health))?;
        self.times.push(appeared);

        (fault.repair)(nodes)?;
        let ended =
            self.watch(nodes, "the finding ends", |health| is_well(fault, nodes, health))?;
        self.times.push(ended);
        let end = Instant::now() + if self.is_timed { AFTERWARD } else { Duration::ZERO };
        self.watch(nodes, "nothing else is wrong", |health| match Instant::now() < end {
            true => Err("it is too early".to_owned()),
            false => is_well(fault, nodes, health),
        })
        .map(drop)
    }

    /// Polls until health is as expected, and returns how long this took.
    fn watch(
        &mut self,
        nodes: &Nodes,
        goal: &str,
        check: impl Fn(&Health) -> Outcome,
    ) -> Result<Duration, String> {
        let begun = Instant::now();
        loop {
            let checked = nodes.health().and_then(|health| {
                let unrelated =
                    health.findings.iter().filter(|finding| is_unrelated(self.fault, finding));
                self.unrelated
                    .extend(unrelated.map(|finding| (brief(finding), finding.problem.clone())));
                let all: Vec<String> = health.findings.iter().map(describe).collect();
                check(&health).map_err(|reason| format!("{reason}; the findings are {all:#?}"))
            });
            match checked {
                Ok(()) => return Ok(begun.elapsed()),
                Err(reason) if begun.elapsed() > TIMEOUT => {
                    return Err(format!("waited {TIMEOUT:?} until {goal}: {reason}"));
                }
                Err(_) => sleep(POLL),
            }
        }
    }

    fn judge(&self) -> Outcome {
        if self.is_timed && !self.unrelated.is_empty() {
            return Err(format!("unrelated findings have appeared: {:#?}", self.unrelated));
        }
        match self.is_timed && self.times.iter().any(|time| *time > LIMIT) {
            true => Err(format!("the finding took more than {LIMIT:?} to appear or to end")),
            false => Ok(()),
        }
    }
}

/// Whether the findings of the fault are in `health` and in the metric, and no unrelated ones are.
fn is_shown(fault: &Fault, nodes: &Nodes, health: &Health) -> Outcome {
    if health.findings.iter().any(|finding| is_unrelated(fault, finding)) {
        return Err("there is an unrelated finding".to_owned());
    }
    for pattern in fault.findings {
        let finding = health.with_effects().find(|finding| matches(pattern, finding));
        let finding = finding.ok_or_else(|| format!("`{pattern}` is missing"))?;
        let anchor = finding.guide.strip_prefix("reference/findings.md#");
        if !anchor.is_some_and(|anchor| GUIDE.contains(&format!("\n### {anchor}\n"))) {
            return Err(format!("there is no section {}", finding.guide));
        }
        // An effect raises no alert of its own.
        if health.findings.contains(finding) && !samples(nodes)?.contains(&brief(finding)) {
            return Err(format!("the metric lacks `{}`", brief(finding)));
        }
    }
    (fault.check)(nodes)
}

/// Whether the findings of the fault are neither in `health` nor in the metric, and all others are
/// notes.
fn is_well(fault: &Fault, nodes: &Nodes, health: &Health) -> Outcome {
    let is_expected = |brief: &str| fault.findings.iter().any(|pattern| has_words(brief, pattern));
    if health.severity.is_some()
        || health.findings.iter().any(|finding| is_expected(&brief(finding)))
    {
        return Err("a finding remains".to_owned());
    }
    if let Some(sample) = samples(nodes)?.iter().find(|sample| is_expected(sample)) {
        return Err(format!("the metric has `{sample}`"));
    }
    nodes.block_on(nodes.api.get(0, "/health")).map(drop)
}

/// The samples of `quorate_finding`, in the form of [`brief`].
fn samples(nodes: &Nodes) -> Result<Vec<String>, String> {
    let sample = |line: &str| {
        let labels = line.strip_prefix("quorate_finding{kind=")?.strip_suffix("} 1")?;
        Some(labels.replace("severity=", "").replace('"', "").replace(',', " "))
    };
    Ok(nodes.block_on(nodes.api.get(0, "/metrics"))?.lines().filter_map(sample).collect())
}

fn is_unrelated(fault: &Fault, finding: &Finding) -> bool {
    let mut related = fault.findings.iter().chain(fault.related);
    finding.severity > Severity::Note && !related.any(|pattern| matches(pattern, finding))
}

fn matches(pattern: &str, finding: &Finding) -> bool {
    has_words(&brief(finding), pattern)
}

fn has_words(text: &str, words: &str) -> bool {
    words.split(' ').all(|word| text.split(' ').any(|found| found == word))
}

/// Such as `link-broken warning node=n1 peer=n2`.
pub(super) fn brief(finding: &Finding) -> String {
    let of = &finding.subject;
    let subject = [
        ("node", &of.node),
        ("peer", &of.peer),
        ("keyspace", &of.keyspace),
        ("region", &of.region),
    ];
    let subject = subject
        .into_iter()
        .filter_map(|(label, value)| Some(format!(" {label}={}", value.as_ref()?)));
    format!("{} {}{}", finding.kind.name(), finding.severity.name(), subject.collect::<String>())
}

fn describe(finding: &Finding) -> String {
    format!("{}: {}", brief(finding), finding.problem)
}
