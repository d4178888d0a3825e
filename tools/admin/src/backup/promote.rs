//! `quorate backup promote`.

use super::moment::show;
use super::remote::{self, Info, Remote, RemoteTls};
use crate::import::standby::{PROMOTE, StandbyState};
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::block_on;
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, progress_line};
use quorate_resp::Reply;
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A standby compares all its data before it serves.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(3600);
/// With a smaller lag, the source is still running.
const RUNNING_LAG_MAX_MS: i64 = 15_000;

/// Let a standby cluster serve the data that it has followed
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup promote
  quorate backup promote --follower valkeys://:password@10.1.0.9:6380 --standby 10.1.0.1:6379 --yes

A standby is a cluster that `quorate import --follow` fills from the port of `quorate backup follow`. Its clients see nothing until this command. It names the last moment that the standby will have, and asks. Later writes are lost.

The command cannot stop the old cluster. Keep its clients away from it, or both sides accept different writes.")]
pub(crate) struct Args {
    /// The port of `quorate backup follow`
    #[arg(long, value_name = "URL", default_value = "valkey://127.0.0.1:6380")]
    follower: String,
    /// Which standby, if the follower has several: the first address that its import sends data to
    #[arg(long, value_name = "HOST:PORT")]
    standby: Option<String>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    tls: RemoteTls,
}

/// The names of the standbys, with their states.
fn standbys(info: &Info) -> impl Iterator<Item = (&str, &str)> {
    (0..).map_while(|number| info.text(&format!("standby{number}"))?.split_once(','))
}

impl Args {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let url = remote::url("--follower", &self.follower)?;
        let follower = Remote::new("follower", &url, &self.tls);
        let info = block_on(follower.follower_info())?;

        let name = self.choose(&follower, &info)?;
        let no_copy = || follower.failure(&info.progress());
        let at_ms = info.moment_ms().ok_or_else(no_copy)?;
        let mut effect = format!(
            "This lets the cluster at {name} serve the writes until {}. It gets no later ones.",
            show(at_ms)
        );
        if info.number("lag_ms").is_some_and(|lag_ms: i64| lag_ms < RUNNING_LAG_MAX_MS) {
            effect += "\nwarning: the old cluster still writes its backup, so it is running. Stop its writers first, and wait until that moment is later than their last write.";
        }
        self.confirmation.ask(&effect)?;

        block_on(promote(&follower, name))?;
        if self.json {
            return Ok(print_json(&json!({ "standby": name, "moment_ms": at_ms }))?);
        }
        println!(
            "promoted: the cluster at {name} serves at least the writes until {}",
            show(at_ms)
        );
        Ok(())
    }

    fn choose<'a>(&self, follower: &Remote<'_>, info: &'a Info) -> Result<&'a str, Failure> {
        let waiting = standbys(info).filter(|(_, state)| *state != StandbyState::Promoted.name());
        let names = Vec::from_iter(waiting.map(|(name, _)| name));
        let is_wanted = |name: &&&str| self.standby.as_ref().is_none_or(|wanted| wanted == *name);

        match Vec::from_iter(names.iter().filter(is_wanted))[..] {
            [name] => Ok(name),
            _ if names.is_empty() => Err(follower.failure(
                &"has no standby. Start one with `quorate import URL --follow`, or use `quorate backup restore --from`",
            )),
            _ => Err(Failure::Usage(format!("choose with --standby: {}", names.join(", ")))),
        }
    }
}

async fn promote(follower: &Remote<'_>, name: &str) -> Result<(), Failure> {
    let unknown = |why: &dyn std::fmt::Display| {
        Failure::OutcomeUnknown(format!(
            "{why}. The output of the import, and `quorate job list` in the cluster at {name}, show whether it was promoted"
        ))
    };

    let ordered = follower.ask(&[PROMOTE.as_bytes(), name.as_bytes()]).await;
    if ordered.map_err(|failure| unknown(&failure))? == Reply::Integer(0) {
        return Err(Failure::new(format!("nothing was promoted: the standby {name} has ended")));
    }

    let progress = progress_line("the standby compares its data ({elapsed})");
    let started = Instant::now();
    while started.elapsed() < PROMOTION_TIMEOUT {
        progress.tick();
        tokio::time::sleep(POLL_INTERVAL).await;

        let info = follower.follower_info().await.map_err(|failure| unknown(&failure))?;
        match standbys(&info).find(|(other, _)| *other == name) {
            Some((_, state)) if state == StandbyState::Promoted.name() => return Ok(()),
            Some((_, state)) if state == StandbyState::Promoting.name() => {}
            _ => return Err(unknown(&"the standby has lost its connection, or has failed")),
        }
    }
    Err(unknown(&"the standby has not ended within an hour"))
}
