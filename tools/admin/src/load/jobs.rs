//! Starts the jobs of a command, gives each of their attempts its data, and follows them to their
//! end.

use super::feeder::{Feeder, Plan};
use super::on_thread;
use crate::api::{Api, repeated};
use crate::preview;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_control::jobs::{Feed, Stop};
use quorate_management::{JobInfo, JobPhase};
use quorate_redis_data::transfer::Counts;
use serde_json::json;

/// How long a request waits for the end of a job, before the command looks at its phase again.
const POLL_MS: u64 = 50;

/// Where the data comes from.
pub(crate) trait Source {
    /// Sends all keys to these jobs, and then their checks. Returns the numbers of the keys. It is
    /// called again for each further attempt.
    async fn send(&mut self, feeders: &[&Feeder<'_>]) -> Result<Counts, Stop>;
}

struct Started<'a> {
    feeder: Feeder<'a>,
    /// The last attempt that has got its data, or was ended; 0 before the first one.
    fed_attempt: u32,
    is_sealed: bool,
    is_approved: bool,
    confirmation: Confirmation,
    has_previewed: bool,
    /// The note in the last poll. The response to the start can have one, too, but is not printed.
    polled_note: Option<String>,
}

/// Runs the jobs until all are done. If `interrupted` ends before they have their data, they are
/// canceled.
///
/// # Errors
/// A [`Failure`] that says what has become of each job.
pub(crate) async fn run(
    api: &Api,
    plans: Vec<Plan>,
    source: &mut impl Source,
    interrupted: impl Future<Output = Result<(), Failure>>,
) -> Result<Vec<JobInfo>, Failure> {
    let mut jobs = Vec::new();
    let outcome = tokio::select! {
        biased;
        stopped = interrupted => stopped.and(Err(Failure::new("interrupted"))),
        outcome = drive(api, plans, source, &mut jobs) => outcome,
    };
    match outcome {
        Ok(()) => Ok(jobs.into_iter().map(|job| job.feeder.job).collect()),
        Err(failure) if jobs.is_empty() => Err(failure),
        Err(failure) => Err(give_up(api, &jobs, failure.to_string()).await),
    }
}

async fn drive<'a>(
    api: &'a Api,
    plans: Vec<Plan>,
    source: &mut impl Source,
    jobs: &mut Vec<Started<'a>>,
) -> Result<(), Failure> {
    for plan in plans {
        let is_approved = plan.request.load.is_approved;
        let confirmation = plan.confirmation;
        let feeder = Feeder::start(api, plan).await?;
        eprintln!("job {}: {}", feeder.job.id, feeder.job.summary);
        jobs.push(Started {
            feeder,
            fed_attempt: 0,
            is_sealed: false,
            is_approved,
            confirmation,
            has_previewed: false,
            polled_note: None,
        });
    }
    loop {
        let mut waiting = Vec::new();
        for job in jobs.iter_mut() {
            if job.needs_data(api).await? {
                waiting.push(job);
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        let sent = source.send(&waiting.iter().map(|job| &job.feeder).collect::<Vec<_>>()).await;
        for job in waiting {
            job.end_attempt(&sent).await?;
        }
    }
}

impl Started<'_> {
    /// Waits until the job is done, or a new attempt of it needs data.
    async fn needs_data(&mut self, api: &Api) -> Result<bool, Failure> {
        let id = self.feeder.job.id;
        let path = format!("/v1/jobs/{id}?wait_ms={POLL_MS}");
        loop {
            self.feeder.job = repeated(async || api.get(&path).await).await?;
            let Feeder { job, line, .. } = &self.feeder;
            let said = std::mem::replace(&mut self.polled_note, job.note.clone());
            let note = job.note.as_deref().unwrap_or_default();
            if job.note != said && !note.is_empty() && !job.needs_operator && !job.phase.has_ended()
            {
                line.suspend(|| eprintln!("job {id}: {note}"));
            }

            // A job that needs no answer has its whole preview when it begins to write.
            let is_writing =
                matches!(job.phase, JobPhase::Fencing | JobPhase::Finishing | JobPhase::Done);
            if is_writing && job.preview.is_some() && !self.has_previewed {
                line.suspend(|| eprintln!("{}", preview::describe(job, "change")));
                self.has_previewed = true;
            }

            match job.phase {
                JobPhase::Done => return Ok(false),
                JobPhase::Failed => {
                    return Err(Failure::new(format!("job {id} has failed: {note}")));
                }
                JobPhase::Canceled => {
                    return Err(Failure::new(format!(
                        "job {id} was canceled, and has been undone"
                    )));
                }
                JobPhase::Loading if job.attempt > self.fed_attempt => break,
                JobPhase::Loading if job.needs_operator && !self.is_approved => self.ask().await?,
                phase => line.set_message(phase.name()),
            }
        }
        self.fed_attempt = self.feeder.job.attempt;
        self.is_sealed = false;
        self.feeder.begin_attempt();
        Ok(true)
    }

    async fn ask(&mut self) -> Result<(), Failure> {
        let job = &self.feeder.job;
        let mut question = preview::describe(job, "would change");
        question.extend(job.note.iter().map(|note| format!("\nNote: {note}")));

        self.feeder.line.finish_and_clear();
        if self.confirmation.yes {
            eprintln!("{question}");
        } else {
            question += "\nClients keep writing until you answer, so these numbers can grow.";
            on_thread(move || Confirmation { yes: false }.ask(&question)).await?;
        }
        self.has_previewed = true;

        // If the attempt has ended meanwhile, the next one asks again.
        match self.feeder.request(Feed::Approve).await? {
            Some(Stop::Fail(reason)) => return Err(Failure::new(reason)),
            refusal => self.is_approved = refusal.is_none(),
        }
        self.feeder.line.reset();
        Ok(())
    }

    async fn end_attempt(&mut self, sent: &Result<Counts, Stop>) -> Result<(), Failure> {
        let own = |numbers: &[u64]| {
            let mut own = vec![0; numbers.len()];
            for (from, to) in self.feeder.databases.range(..numbers.len() as u16) {
                own[usize::from(*to)] += numbers[usize::from(*from)];
            }
            own
        };
        let feed = match sent {
            Ok(counts) => {
                Feed::Seal(Counts { keys: own(&counts.keys), expiring: own(&counts.expiring) })
            }
            Err(stop) => Feed::Stop(stop.clone()),
        };
        // If the attempt has ended meanwhile, the record of the job says why.
        let refusal = self.feeder.request(feed).await?;
        if let Some(Stop::Fail(reason)) = refusal {
            return Err(Failure::new(reason));
        }
        self.is_sealed = sent.is_ok() && refusal.is_none();
        Ok(())
    }
}

/// Cancels the jobs that need this command, and adds the state of each one to `text`.
async fn give_up(api: &Api, jobs: &[Started<'_>], mut text: String) -> Failure {
    let mut is_unchanged = true;
    for Started { feeder: Feeder { job, .. }, is_sealed, is_approved, .. } in jobs {
        let newest = api.get::<JobInfo>(&format!("/v1/jobs/{}", job.id)).await;
        let JobInfo { id, phase, summary, .. } = newest.as_ref().unwrap_or(job);
        let needs_command = !(*is_sealed && *is_approved);
        if matches!(phase, JobPhase::Failed | JobPhase::Canceled) {
            continue;
        } else if needs_command
            && api.send::<JobInfo>(&format!("/v1/jobs/{id}/cancel"), Some(&json!({}))).await.is_ok()
        {
            text += &format!(". Job {id} was canceled, and has changed nothing");
            continue;
        }
        is_unchanged = false;
        text += &match phase {
            JobPhase::Done => format!(". Job {id} is done: {summary}"),
            _ => format!(
                ". Job {id} continues in the cluster: `quorate job show {id} --follow` shows how it ends"
            ),
        };
    }
    if is_unchanged { Failure::new(text) } else { Failure::OutcomeUnknown(text) }
}
