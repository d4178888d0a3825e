//! `quorate job`: lists, shows and cancels the jobs of a cluster. The commands that start a job
//! follow it here.

use crate::api::{Api, repeated};
use crate::preview;
use crate::time_text::rounded;
use clap::Subcommand;
use quorate_command::args::duration;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_columns, print_json, progress_line};
use quorate_management::{JobInfo, JobKind, JobList, JobPhase};
use quorate_serve::serving::StopSignals;
use serde_json::json;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::Mutex;

/// How long each request waits for the end of a job, before the progress is shown again.
const POLL_MS: u64 = 250;

/// List, follow and cancel operations that the cluster runs, such as conversions, restores and
/// imports
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate job list
  quorate job show 12 --follow
  quorate job cancel 12

A job continues without the command that has started it, and when nodes fail. It ends as done, or is undone. The cluster keeps ended jobs for a week.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// List the running and the recent jobs, newest first
    #[command(after_help = "Example:
  quorate job list")]
    List,
    /// Show the progress of a job, and what it waits for
    #[command(after_help = "Examples:
  quorate job show 12
  quorate job show 12 --follow")]
    Show {
        /// Id of the job
        id: u64,
        /// Wait until it has ended. The exit code is 0 only if it is done
        #[arg(long)]
        follow: bool,
        /// Stop following after this time, with exit code 4 [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = duration, requires = "follow")]
        wait: Option<Duration>,
    },
    /// Undo a job that has not passed its commit point
    #[command(after_help = "Example:
  quorate job cancel 12

A copy, a conversion, a restore or an import deletes what it has copied, and all keyspaces serve as before. A replacement removes the new member. A recovery cannot be canceled.")]
    Cancel {
        /// Id of the job
        id: u64,
    },
}

impl Args {
    /// # Errors
    /// A [`Failure`], also if a job that the command follows does not end as done.
    pub fn run(self) -> Result<(), Failure> {
        block_on(async {
            let api = Api::new(&self.connection)?;
            let job = match self.command {
                Command::List => return list(&api, self.json).await,
                Command::Show { id, follow: false, .. } => {
                    api.get(&format!("/v1/jobs/{id}")).await?
                }
                Command::Show { id, wait, .. } => {
                    follow(&api, api.get(&format!("/v1/jobs/{id}")).await?, wait).await?
                }
                Command::Cancel { id } => {
                    repeated(async || {
                        api.send(&format!("/v1/jobs/{id}/cancel"), Some(&json!({}))).await
                    })
                    .await?
                }
            };
            if self.json {
                return Ok(print_json(&json!(job))?);
            }
            show(&job);
            Ok(())
        })
    }
}

async fn list(api: &Api, json: bool) -> Result<(), Failure> {
    let list: JobList = api.get_of_any("/v1/jobs").await?;
    if json {
        return Ok(print_json(&json!(list))?);
    } else if list.jobs.is_empty() {
        println!("no job has run in the last week");
        return Ok(());
    }
    let row = |job: &JobInfo| {
        [
            job.id.to_string(),
            job.phase.name().to_owned(),
            ago(job.started_s),
            progress(job),
            job.summary.clone(),
        ]
    };
    let header = ["ID", "PHASE", "STARTED", "PROGRESS", "JOB"].map(str::to_owned);
    print_columns(&std::iter::once(header).chain(list.jobs.iter().map(row)).collect::<Vec<_>>());
    Ok(())
}

fn show(job: &JobInfo) {
    let last = if job.phase.has_ended() { "ended" } else { "last progress" };
    let rows = [
        ("job", format!("{}: {}", job.id, job.summary)),
        ("phase", job.phase.name().to_owned()),
        ("attempt", if job.attempt > 1 { job.attempt.to_string() } else { String::new() }),
        ("progress", progress(job)),
        ("pause", if job.pause_ms > 0 { format!("{} ms", job.pause_ms) } else { String::new() }),
        ("note", job.remark().unwrap_or_default()),
        ("user", job.user.clone().unwrap_or_default()),
        ("started", ago(job.started_s)),
        (last, ago(job.advanced_s)),
    ];
    let rows = rows.into_iter().filter(|(_, value)| !value.is_empty());
    print_columns(&rows.map(|(name, value)| [name.to_owned(), value]).collect::<Vec<_>>());
    if job.preview.is_some() {
        println!("\n{}", preview::describe(job, "it has found to change"));
    }
}

fn ago(unix_s: u64) -> String {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    format!("{} ago", rounded(now_s.saturating_sub(unix_s)))
}

fn progress(job: &JobInfo) -> String {
    if job.kind == JobKind::Load && job.needs_operator {
        return "waits for an answer".to_owned();
    }
    if !matches!(job.kind, JobKind::Copy | JobKind::Convert | JobKind::Load)
        || job.loaded == 0 && job.phase != JobPhase::Done
    {
        return String::new();
    }
    let skipped = if job.skipped > 0 {
        format!(", {} left behind", grouped(job.skipped))
    } else {
        String::new()
    };
    let keys = format!("{} {}", grouped(job.keys), if job.keys == 1 { "key" } else { "keys" });
    match job.phase {
        JobPhase::Done if job.kind != JobKind::Convert || job.skipped == 0 => {
            format!("{keys}{skipped}")
        }
        JobPhase::Done => format!("{keys}{skipped} with the old data"),
        _ if job.compared > 0 => {
            format!("compared {} of about {keys}{skipped}", grouped(job.compared))
        }
        _ => format!("copied {} of about {keys}{skipped}", grouped(job.loaded)),
    }
}

/// What a job that is done has copied and checked, and what that has cost clients.
pub(crate) fn result(job: &JobInfo) -> String {
    let pause = if job.pause_ms > 0 {
        format!("; requests waited for {} ms", job.pause_ms)
    } else {
        String::new()
    };
    format!("copied and compared {}{pause}", progress(job))
}

/// Waits for the response to a request that can start a job.
///
/// # Errors
/// Those of the request. [`Failure::OutcomeUnknown`] if the user interrupts it.
pub(crate) async fn start<T>(
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let text = "interrupted. If its job has started, it continues in the cluster: `quorate job list` shows it, and `quorate \
                job cancel` undoes it";
    tokio::select! {
        biased;
        stopped = interrupted() => stopped.and(Err(Failure::OutcomeUnknown(text.to_owned()))),
        response = request => response,
    }
}

/// Returns at a signal to stop. All calls share one listener, so a signal between two of them is
/// not lost.
pub(crate) async fn interrupted() -> Result<(), Failure> {
    static SIGNALS: Mutex<Option<StopSignals>> = Mutex::const_new(None);
    let mut signals = SIGNALS.lock().await;
    let listener = signals.take().map_or_else(StopSignals::listen, Ok)?;
    signals.insert(listener).wait(&[]).await
}

/// Shows the progress of a job until it is done, but no longer than `wait`.
///
/// # Errors
/// If it has failed or was canceled. [`Failure::OutcomeUnknown`] if it continues without this
/// command.
pub(crate) async fn follow(
    api: &Api,
    job: JobInfo,
    wait: Option<Duration>,
) -> Result<JobInfo, Failure> {
    let id = job.id;
    let cancel = if job.kind == JobKind::Recover {
        String::new()
    } else {
        format!(", and `quorate job cancel {id}` undoes it")
    };
    let continues = |why: &str| {
        Failure::OutcomeUnknown(format!(
            "{why}. Job {id} continues in the cluster: `quorate job show {id} --follow` shows it{cancel}"
        ))
    };
    if !job.phase.has_ended() {
        eprintln!("job {id}: {}", job.summary);
    }
    let job = tokio::select! {
        job = until_end(api, job, wait) => job.map_err(|why| continues(&why))?,
        stopped = interrupted() => return stopped.and(Err(continues("interrupted"))),
    };
    match job.phase {
        JobPhase::Done => Ok(job),
        JobPhase::Canceled => {
            Err(Failure::new(format!("job {id} was canceled, and has been undone")))
        }
        _ => Err(Failure::new(format!("job {id} has failed: {}", job.note.unwrap_or_default()))),
    }
}

/// The error says why the command stops following.
async fn until_end(api: &Api, mut job: JobInfo, wait: Option<Duration>) -> Result<JobInfo, String> {
    let started = Instant::now();
    let line = progress_line("{elapsed:>4} {msg}");
    let path = format!("/v1/jobs/{}?wait_ms={POLL_MS}", job.id);
    let mut said = None;
    while !job.phase.has_ended() {
        if job.needs_operator {
            return Err(job.remark().unwrap_or_default());
        } else if job.note != said {
            job.note.iter().for_each(|note| line.suspend(|| eprintln!("job {}: {note}", job.id)));
            said.clone_from(&job.note);
        }
        if let Some(wait) = wait.filter(|wait| started.elapsed() >= *wait) {
            let note = job.note.map(|note| format!(", and {note}")).unwrap_or_default();
            return Err(format!("the job has not ended after {} s{note}", wait.as_secs()));
        }
        line.set_message(format!("{} {}", job.phase.name(), progress(&job)));
        job =
            repeated(async || api.get(&path).await).await.map_err(|failure| failure.to_string())?;
    }
    Ok(job)
}
