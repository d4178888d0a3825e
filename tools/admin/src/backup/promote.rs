//! `quorate backup promote`.

use super::follow::LAG_USUAL_MAX_MS;
use super::moment::show;
use super::remote::{self, Info, Remote, RemoteTls};
use crate::import::standby::{PROMOTE, Promotion, StandbyState};
use crate::job::interrupted;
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

/// Let a standby cluster serve the data that it has followed
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup promote
  quorate backup promote --follower valkeys://:password@10.1.0.9:6400 --standby 10.1.0.1:6379 --yes

A standby is a cluster that `quorate import --follow` fills from the port of `quorate backup follow`. Its clients see nothing until this command. It shows the time up to which the standby has all writes, and asks you to confirm. Later writes are lost.

If the standby cannot be promoted, the command says why, and the standby keeps following.

The command cannot stop the old cluster. Keep its clients away from it, or both sides accept different writes.")]
pub(crate) struct Args {
    /// The port of `quorate backup follow`
    #[arg(long, value_name = "URL", default_value = "valkey://127.0.0.1:6400")]
    follower: String,
    /// Which standby, if the follower has several: the first address that its import sends data to
    #[arg(long, value_name = "HOST:PORT")]
    standby: Option<String>,
    /// Promote it although clients have written keys to it. The followed data overwrites keys that
    /// are in both; all others stay
    #[arg(long)]
    replace: bool,
    /// Do not compare the standby with a dump of the follower. That comparison doubles the memory
    /// of the import
    #[arg(long)]
    no_compare: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    tls: RemoteTls,
}

/// The names of the standbys, with their states and their last refusals.
fn standbys(info: &Info) -> impl Iterator<Item = (&str, &str, &str)> {
    (0..).map_while(|number| {
        let (name, rest) = info.text(&format!("standby{number}"))?.split_once(',')?;
        let (state, refusal) = rest.split_once(',')?;
        Some((name, state, refusal))
    })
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
        if info.number("lag_ms").is_some_and(|lag_ms: i64| lag_ms < LAG_USUAL_MAX_MS) {
            effect += "\nwarning: the old cluster wrote its backup seconds ago, so it is probably running. Stop its writers first, and wait until that moment is later than their last write.";
        } else {
            effect += "\nwarning: the backup has stopped, but the old cluster may still run. Keep its clients away from it.";
        }
        self.confirmation.ask(&effect)?;

        let promotion = Promotion { replaces: self.replace, skips_comparison: self.no_compare };
        block_on(promote(&follower, name, promotion))?;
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
        let waiting = standbys(info).filter(|(_, state, _)| *state != StandbyState::PROMOTED);
        let names = Vec::from_iter(waiting.map(|(name, ..)| name));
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

async fn promote(follower: &Remote<'_>, name: &str, promotion: Promotion) -> Result<(), Failure> {
    let ended = tokio::select! {
        biased;
        _ = interrupted() => Err(Failure::new("interrupted, but the promotion continues")),
        ended = order_and_wait(follower, name, promotion) => ended,
    };

    match ended {
        Ok(None) => Ok(()),
        Ok(Some(refusal)) => Err(Failure::new(format!("nothing was promoted: {refusal}"))),
        Err(why) => Err(Failure::OutcomeUnknown(format!(
            "{why}. The output of the import, and `quorate job list` in the cluster at {name}, show whether it was promoted"
        ))),
    }
}

/// Returns why nothing was promoted, if that is certain. After an error, the outcome is unknown.
async fn order_and_wait(
    follower: &Remote<'_>,
    name: &str,
    promotion: Promotion,
) -> Result<Option<String>, Failure> {
    let mut request = vec![PROMOTE.as_bytes(), name.as_bytes()];
    promotion.options().for_each(|option| request.push(option));
    if follower.ask(&request).await? == Reply::Integer(0) {
        return Ok(Some(format!("the standby {name} has ended")));
    }

    let progress = progress_line("the standby compares its data ({elapsed})");
    let started = Instant::now();
    while started.elapsed() < PROMOTION_TIMEOUT {
        progress.tick();
        tokio::time::sleep(POLL_INTERVAL).await;

        let info = follower.follower_info().await?;
        match standbys(&info).find(|(other, ..)| *other == name) {
            Some((_, StandbyState::PROMOTED, _)) => return Ok(None),
            Some((_, StandbyState::PROMOTING, _)) => {}
            Some((_, _, refusal)) if !refusal.is_empty() => {
                return Ok(Some(format!(
                    "{refusal}\nThe standby keeps following. Remove the cause and try again, or see --replace and --no-compare"
                )));
            }
            _ => return Err(Failure::new("the standby has lost its connection, or has failed")),
        }
    }
    Err(Failure::new("the standby has not ended within an hour"))
}
