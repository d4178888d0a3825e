//! Runs an experiment: hypothesis, method, hypothesis, rollbacks.
//!
//! **Invariants.** If the method has begun, the rollbacks run, even after an error or an
//! interruption. A fault that reached no connection is no success.

use super::declaration::{Activity, Experiment, Hypothesis};
use super::{effects, provider, tolerance};
use serde::Serialize;
use serde_json::{Value, json};
use std::pin::pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How often the hypothesis is checked while the method runs, unless the file says so.
const FREQUENCY: Duration = Duration::from_secs(1);
/// Checks during the method that the journal keeps.
const CHECKS_MAX: usize = 10_000;

/// How an experiment ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Everything ran.
    Completed,
    /// The hypothesis did not hold before the method, so nothing was done.
    Failed,
    Interrupted,
}

/// What an activity did. The names are those of Chaos Toolkit's journal.
#[derive(Clone, Debug, Serialize)]
pub struct Run {
    pub name: String,
    /// `succeeded` or `failed`.
    pub status: &'static str,
    pub output: Value,
    /// Why it failed.
    pub exception: Option<String>,
    /// `None` without a tolerance.
    pub tolerance_met: Option<bool>,
    /// Since the start of the experiment, in seconds.
    pub started_after: f64,
    /// In seconds.
    pub duration: f64,
}

/// One check of the hypothesis.
#[derive(Clone, Debug, Serialize)]
pub struct SteadyState {
    pub steady_state_met: bool,
    pub probes: Vec<Run>,
}

#[derive(Clone, Default, Debug, Serialize)]
pub struct SteadyStates {
    pub before: Option<SteadyState>,
    pub after: Option<SteadyState>,
    pub during: Vec<SteadyState>,
}

/// What happened. It serializes to the main part of Chaos Toolkit's journal.
#[derive(Clone, Debug, Serialize)]
pub struct Journal {
    pub title: String,
    pub status: Status,
    /// The hypothesis no longer held during or after the method.
    pub deviated: bool,
    /// In seconds since 1970.
    pub start: f64,
    /// In seconds.
    pub duration: f64,
    pub steady_states: SteadyStates,
    pub run: Vec<Run>,
    pub rollbacks: Vec<Run>,
    /// Why faults did not act: an action failed, or a toxic of `quorate chaos` reached no
    /// connection.
    pub idle_faults: Vec<String>,
    /// The rollbacks that failed, and why. Their faults may still be there.
    pub failed_rollbacks: Vec<String>,
}

impl Journal {
    /// Whether the experiment shows that the system survives the fault, and has removed it again.
    #[must_use]
    pub fn holds(&self) -> bool {
        let has_worked = self.idle_faults.is_empty() && self.failed_rollbacks.is_empty();
        self.status == Status::Completed && !self.deviated && has_worked
    }
}

struct Runner<'a> {
    start: Instant,
    report: &'a (dyn Fn(&str, &Run) + Sync),
}

/// Runs the experiment until it ends or `interrupt` completes. `report` gets each activity with the
/// name of its phase.
pub async fn run(
    experiment: &Experiment,
    interrupt: impl Future<Output = ()>,
    report: &(dyn Fn(&str, &Run) + Sync),
) -> Journal {
    let runner = Runner { start: Instant::now(), report };
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut journal = Journal {
        title: experiment.title.clone(),
        status: Status::Completed,
        deviated: false,
        start: since_epoch.as_secs_f64(),
        duration: 0.0,
        steady_states: SteadyStates::default(),
        run: Vec::new(),
        rollbacks: Vec::new(),
        idle_faults: Vec::new(),
        failed_rollbacks: Vec::new(),
    };

    let strategy = &experiment.runtime.hypothesis;
    let hypothesis = experiment.hypothesis.as_ref();
    if let Some(hypothesis) = hypothesis.filter(|_| strategy.checks_before()) {
        let state = runner.check("before", hypothesis).await;
        let is_met = state.steady_state_met;
        journal.steady_states.before = Some(state);
        if !is_met {
            // The method has not begun, so there is nothing to roll back.
            journal.status = Status::Failed;
            journal.duration = runner.start.elapsed().as_secs_f64();
            return journal;
        }
    }

    let mut interrupt = pin!(interrupt);
    let during = hypothesis.filter(|_| strategy.checks_during());
    let frequency =
        strategy.frequency.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let is_interrupted = tokio::select! {
        () = runner.work(&experiment.method, &mut journal.run, &mut journal.idle_faults) => false,
        () = runner.watch(during, frequency.unwrap_or(FREQUENCY), &mut journal.steady_states.during) => false,
        () = &mut interrupt => true,
    };
    if is_interrupted {
        journal.status = Status::Interrupted;
    } else if let Some(hypothesis) = hypothesis.filter(|_| strategy.checks_after()) {
        tokio::select! {
            state = runner.check("after", hypothesis) => journal.steady_states.after = Some(state),
            () = &mut interrupt => journal.status = Status::Interrupted,
        }
    }

    // The rollbacks may remove the faults, and their counters.
    journal.idle_faults.extend(effects::idle_faults(&experiment.method).await);
    for activity in &experiment.rollbacks {
        let run = runner.act("rollback", activity).await;
        journal.failed_rollbacks.extend(failure(&run));
        journal.rollbacks.push(run);
        pause_after(activity).await;
    }

    let states = journal.steady_states.during.iter().chain(&journal.steady_states.after);
    journal.deviated = states.into_iter().any(|state| !state.steady_state_met);
    journal.duration = runner.start.elapsed().as_secs_f64();
    journal
}

impl Runner<'_> {
    async fn check(&self, phase: &str, hypothesis: &Hypothesis) -> SteadyState {
        let mut probes = Vec::new();
        for probe in &hypothesis.probes {
            probes.push(self.act(phase, probe).await);
            pause_after(probe).await;
        }
        let steady_state_met = probes.iter().all(|probe| probe.tolerance_met == Some(true));
        SteadyState { steady_state_met, probes }
    }

    /// Checks the hypothesis again and again. Never returns.
    async fn watch(
        &self,
        hypothesis: Option<&Hypothesis>,
        frequency: Duration,
        states: &mut Vec<SteadyState>,
    ) {
        while let Some(hypothesis) = hypothesis.filter(|_| states.len() < CHECKS_MAX) {
            states.push(self.check("during", hypothesis).await);
            sleep(frequency).await;
        }
        std::future::pending::<()>().await;
    }

    /// Does the activities one after another. Returns when those in the background have ended, too.
    async fn work(&self, method: &[Activity], runs: &mut Vec<Run>, failures: &mut Vec<String>) {
        let mut background = JoinSet::new();
        for activity in method {
            if activity.background {
                let activity = activity.clone();
                let start = self.start;
                background.spawn(async move {
                    let run = perform(&activity, start).await;
                    pause_after(&activity).await;
                    (run, activity)
                });
            } else {
                let run = self.act("method", activity).await;
                failures.extend(failure(&run).filter(|_| activity.kind == "action"));
                runs.push(run);
                pause_after(activity).await;
            }
        }
        while let Some(ended) = background.join_next().await {
            let Ok((run, activity)) = ended else { continue };
            (self.report)("method", &run);
            failures.extend(failure(&run).filter(|_| activity.kind == "action"));
            runs.push(run);
        }
    }

    async fn act(&self, phase: &str, activity: &Activity) -> Run {
        let run = perform(activity, self.start).await;
        (self.report)(phase, &run);
        run
    }
}

/// Why an activity failed, if that is so.
fn failure(run: &Run) -> Option<String> {
    let why = run
        .exception
        .as_deref()
        .or((run.tolerance_met == Some(false)).then_some("not as expected"));
    Some(format!("`{}` failed: {}", run.name, why?))
}

async fn pause_after(activity: &Activity) {
    let [_, after] = activity.pauses.durations().unwrap_or_default();
    sleep(after).await;
}

async fn perform(activity: &Activity, start: Instant) -> Run {
    let [before, _] = activity.pauses.durations().unwrap_or_default();
    sleep(before).await;
    let began = Instant::now();
    let output = match &activity.provider {
        Some(provider) => provider::run(provider).await,
        None => Err("there is no provider".to_owned()),
    };
    let duration = began.elapsed().as_secs_f64();
    let is_met = match (&activity.tolerance, &output) {
        (Some(tolerance), Ok(output)) => tolerance::holds(tolerance, output).map(Some),
        (Some(_), Err(_)) => Ok(Some(false)),
        (None, _) => Ok(None),
    };
    let exception = output.as_ref().err().or(is_met.as_ref().err()).cloned();
    let exception = exception.or_else(|| effects::failure(activity, output.as_ref().ok()?));
    Run {
        name: activity.name.clone(),
        status: if exception.is_none() { "succeeded" } else { "failed" },
        output: output.unwrap_or(json!(null)),
        exception,
        tolerance_met: is_met.unwrap_or(Some(false)),
        started_after: began.duration_since(start).as_secs_f64(),
        duration,
    }
}

#[cfg(test)]
mod tests {
    use super::{Journal, Status, run};
    use crate::experiment::declaration::Experiment;
    use serde_json::{Value, json};

    /// `probe` and `rollback` are arguments of a shell.
    async fn outcome(probe: &str, method: &[&str], strategy: &str) -> (Status, bool, Vec<String>) {
        let journal = journal(probe, method, strategy, "true").await;
        let done =
            journal.run.iter().chain(&journal.rollbacks).map(|run| run.name.clone()).collect();
        (journal.status, journal.holds(), done)
    }

    async fn journal(probe: &str, method: &[&str], strategy: &str, undo: &str) -> Journal {
        let shell = |name: &str, text: &str| {
            json!({
                "type": "action", "name": name, "provider": { "type": "process", "path": "sh", "arguments": ["-c", text] },
            })
        };
        let mut probe = shell("probe", probe);
        probe["tolerance"] = json!(0);
        let method: Vec<Value> = method.iter().map(|text| shell(text, text)).collect();
        let text = json!({
            "title": "t", "description": "d", "method": method, "rollbacks": [shell("undo", undo)],
            "steady-state-hypothesis": { "title": "h", "probes": [probe] },
            "runtime": { "hypothesis": { "strategy": strategy } },
        });
        let experiment = Experiment::parse(&text.to_string(), |_| None).expect("valid");
        // An experiment that hangs is interrupted.
        let interrupt = tokio::time::sleep(std::time::Duration::from_millis(300));
        run(&experiment, interrupt, &|_, _| {}).await
    }

    #[tokio::test]
    async fn a_failed_rollback_is_no_success() {
        let journal = journal("true", &["true"], "default", "echo no such host >&2; exit 3").await;
        assert_eq!((journal.holds(), journal.rollbacks[0].status), (false, "failed"));
        assert_eq!(journal.failed_rollbacks, ["`undo` failed: exit code 3: no such host"]);
    }

    #[tokio::test]
    async fn rollbacks_run_whenever_the_method_has_begun() {
        let undone = |method: &str| vec![method.to_owned(), "undo".to_owned()];
        assert_eq!(
            outcome("true", &["true"], "default").await,
            (Status::Completed, true, undone("true"))
        );
        let failed = outcome("true", &["false"], "default").await;
        assert_eq!(failed, (Status::Completed, false, undone("false")), "nothing was tested");
        assert_eq!(outcome("false", &["true"], "default").await, (Status::Failed, false, vec![]));
        let late = outcome("false", &["true"], "after-method-only").await;
        assert_eq!(late, (Status::Completed, false, undone("true")));
        let hanging = outcome("true", &["sleep 9"], "default").await;
        assert_eq!(hanging, (Status::Interrupted, false, vec!["undo".to_owned()]));
    }
}
