//! `quorate member scrub`: lets members read all their data now, and reports what they find.

use crate::api::{Api, repeated};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_health::text::bytes;
use quorate_management::{MemberScrub, ScrubProgress, ScrubRequest};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the command waits for a member that does not respond, and for repairs. A repair
/// restarts the member.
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
        let mut run = Run::new(self.members.clone());
        run.observe(&api.send("/v1/scrub", Some(&json!(run.request))).await?);
        let mut after = follow(&api, &mut run).await?;
        after.members.sort_by(|one, other| one.name.cmp(&other.name));
        if json {
            print_json(&json!(after))?;
        } else {
            for member in &after.members {
                print(member, run.first_reports.get(&member.name));
            }
        }
        match after.members.iter().all(is_intact) {
            true => Ok(()),
            false => Err(Failure::new(
                "not all data is known to be intact: `quorate status` says what to do",
            )),
        }
    }
}

/// Tells the passes and findings of this command from earlier ones.
struct Run {
    /// The next one.
    request: ScrubRequest,
    /// By the name of the member. Each is from before that member got a request.
    first_reports: BTreeMap<String, MemberScrub>,
}

impl Run {
    fn new(members: Vec<String>) -> Run {
        Run { request: ScrubRequest { members, id: None }, first_reports: BTreeMap::new() }
    }

    /// Returns false if `progress` counts an earlier pass. The next request then begins new ones.
    fn observe(&mut self, progress: &ScrubProgress) -> bool {
        // The id is new only to the members that responded when it was chosen.
        let mut is_id_new = true;
        for member in progress.members.iter().filter(|member| member.scrub.is_some()) {
            if !member.is_done {
                self.first_reports.entry(member.name.clone()).or_insert_with(|| member.clone());
            }
            is_id_new &= self.first_reports.contains_key(&member.name);
        }
        self.request.id = is_id_new.then_some(self.request.id.unwrap_or(progress.id));
        is_id_new
    }
}

fn is_intact(member: &MemberScrub) -> bool {
    member.is_done
        && !member.is_damaged
        && member.scrub.as_ref().is_some_and(|scrub| scrub.error.is_none())
}

async fn follow(api: &Api, run: &mut Run) -> Result<ScrubProgress, Failure> {
    let mut read_at = Instant::now();
    let mut reported_at = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let request = json!(run.request);
        let progress: ScrubProgress =
            repeated(async || api.send("/v1/scrub", Some(&request)).await).await?;
        if !run.observe(&progress) {
            continue;
        }
        let reading = progress.members.iter().filter(|member| !member.is_done);
        let reading = reading.filter_map(|member| {
            Some(format!("{} has read {}", member.name, bytes(member.scrub.as_ref()?.read_bytes?)))
        });
        let reading: Vec<String> = reading.collect();
        if reading.is_empty() {
            if progress.members.iter().all(is_intact) || read_at.elapsed() >= PATIENCE {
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
    let known =
        before.and_then(|before| before.scrub.as_ref()).map_or(&[][..], |before| &before.damage);
    let found: Vec<_> =
        scrub.damage.iter().filter(|found| member.is_damaged || !known.contains(found)).collect();
    let read = bytes(scrub.last_bytes);
    match &scrub.error {
        Some(error) => println!("{name}: not checked: {error}"),
        None if member.is_damaged => println!("{name}: read {read}; damage is not repaired yet"),
        None if found.is_empty() => println!("{name}: read {read}; no damage"),
        None => {
            println!(
                "{name}: read {read}; found damage, and has replaced the data or no longer needs it"
            );
        }
    }
    found.iter().for_each(|found| println!("  {}", found.description));
}

#[cfg(test)]
mod tests {
    use super::{MemberScrub, Run, ScrubProgress};

    /// `is_done` is `None` if the member does not respond.
    fn progress(id: u64, is_done: Option<bool>) -> ScrubProgress {
        let scrub = is_done.map(|_| quorate_health::status::ScrubStatus::default());
        let member = MemberScrub {
            name: "n2".to_owned(),
            is_done: is_done == Some(true),
            is_damaged: false,
            scrub,
        };
        ScrubProgress { id, members: vec![member] }
    }

    #[test]
    fn an_earlier_pass_of_a_late_member_does_not_count() {
        let mut run = Run::new(Vec::new());
        assert!(run.observe(&progress(7, None)));
        assert!(!run.observe(&progress(7, Some(true))));
        assert_eq!(run.request.id, None);
        assert!(run.observe(&progress(8, Some(false))));
        assert!(run.observe(&progress(8, Some(true))));
        assert_eq!(run.request.id, Some(8));
    }
}
