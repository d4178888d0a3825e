//! `quorate member scrub`: lets members read all their data now, and reports what they find.

use crate::api::{Api, repeated};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_health::text::bytes;
use quorate_management::{MemberScrub, ScrubProgress, ScrubRequest};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the command waits for a member that does not respond, and for repairs. A repair restarts the member.
const PATIENCE: Duration = Duration::from_secs(20);

/// Read all data of members now, to find and repair damage
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate member scrub
  quorate member scrub n2

Each member reads at most 64 MiB per second, and continues if you interrupt the command. The exit code is 1 if a member
was not checked, or if damage is not repaired 20 seconds later. Members also do this daily, and more slowly.")]
pub(crate) struct Args {
    /// Names of the members [default: all]
    #[arg(value_name = "MEMBER")]
    members: Vec<String>,
}

impl Args {
    pub(super) async fn run(&self, connection: &ConnectionArgs, json: bool) -> Result<(), Failure> {
        let api = Api::new(connection)?;
        let request = |id| json!(ScrubRequest { members: self.members.clone(), id });
        let before: ScrubProgress = api.send("/v1/scrub", Some(&request(None))).await?;
        let mut after = follow(&api, &request(Some(before.id))).await?;
        after.members.sort_by(|one, other| one.name.cmp(&other.name));
        if json {
            print_json(&json!(after))?;
        } else {
            for member in &after.members {
                print(member, before.members.iter().find(|earlier| earlier.name == member.name));
            }
        }
        match after.members.iter().all(is_sound) {
            true => Ok(()),
            false => {
                Err(Failure::new("not all data is known to be intact: `quorate status` says what to do"))
            }
        }
    }
}

fn is_sound(member: &MemberScrub) -> bool {
    member.is_done && !member.is_damaged && member.scrub.as_ref().is_some_and(|scrub| scrub.error.is_none())
}

async fn follow(api: &Api, request: &serde_json::Value) -> Result<ScrubProgress, Failure> {
    let mut read_at = Instant::now();
    let mut reported_at = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let progress: ScrubProgress = repeated(async || api.send("/v1/scrub", Some(request)).await).await?;
        let reading = progress.members.iter().filter(|member| !member.is_done);
        let reading = reading.filter_map(|member| {
            Some(format!("{} has read {}", member.name, bytes(member.scrub.as_ref()?.read_bytes?)))
        });
        let reading: Vec<String> = reading.collect();
        if reading.is_empty() {
            if progress.members.iter().all(is_sound) || read_at.elapsed() >= PATIENCE {
                return Ok(progress);
            }
            continue;
        }
        read_at = Instant::now();
        if reported_at.elapsed() >= REPORT_INTERVAL {
            reported_at = read_at;
            eprintln!("{}", reading.join(", "));
        }
    }
}

fn print(member: &MemberScrub, before: Option<&MemberScrub>) {
    let name = &member.name;
    let Some(scrub) = member.scrub.as_ref().filter(|_| member.is_done) else {
        return println!("{name}: not checked, because it does not respond");
    };
    let known = before.and_then(|before| before.scrub.as_ref()).map_or(&[][..], |before| &before.damage);
    let found: Vec<_> =
        scrub.damage.iter().filter(|found| member.is_damaged || !known.contains(found)).collect();
    let read = bytes(scrub.last_bytes);
    match &scrub.error {
        Some(error) => println!("{name}: not checked: {error}"),
        None if member.is_damaged => println!("{name}: read {read}; damage is not repaired yet"),
        None if found.is_empty() => println!("{name}: read {read}; no damage"),
        None => {
            println!("{name}: read {read}; found damage, and has replaced the data or no longer needs it");
        }
    }
    found.iter().for_each(|found| println!("  {}", found.description));
}
