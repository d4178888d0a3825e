//! `quorate member replace`: replaces a dead member with a new one, in one command.
//!
//! The command adds the new member first, waits until it has its vote, and only then removes the old one. So the
//! cluster never tolerates fewer failures than before.
//!
//! A repeated command must tell the member that it has added from one whose address was given by mistake. So half of
//! the new member's id is derived from the id of the old one.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use quorate_client::{Client, pb};
use serde_json::json;

use super::change::{explained, remove};
use super::list::as_json;
use super::{Named, find, find_or_removed, is_at, is_named, shown, start_command};
use quorate_command::args::{duration, peer_url};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;

const PAUSE: Duration = Duration::from_millis(300);

/// Replace a member: add the new one, wait until it has its vote, remove the old one
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member replace n3 http://10.0.0.4:2380

Start the new member when the command tells you to. If you start it earlier, it waits until it is added.")]
pub(crate) struct Args {
    /// Name or ID of the old member
    old: String,
    /// Peer URL of the new member
    #[arg(value_name = "URL", value_parser = peer_url)]
    new: String,
    /// How long the new member may take to start and catch up
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    wait: Duration,
    /// The old member is lost: give up writes in causal and eventual keyspaces that it accepted while it was cut off
    #[arg(long)]
    accept_lost_data: bool,
    /// Remove the old member even if too few replicas of some shards respond. They may then need `quorate recover`
    #[arg(long)]
    force: bool,
}

impl Args {
    pub(super) async fn run(
        &self,
        client: &Client,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let members = client.member_list().await?.members;
        let earlier = members.iter().find(|member| is_at(member, &self.new));
        // The new member may have taken the name of the old one.
        let others: Vec<_> = members.iter().filter(|member| Some(*member) != earlier).cloned().collect();
        let (old, is_removed) = match find_or_removed(client, &others, &self.old).await {
            Ok(Named::Present(member)) => (member, false),
            Ok(Named::Removed(member))
                if earlier.is_none_or(|new| !is_named(new, &self.old) || replaces(new.id, member.id)) =>
            {
                (member, true)
            }
            Err(failure) if earlier.is_none() => return Err(failure),
            _ => (find(&members, &self.old)?, false),
        };
        let added = match earlier {
            Some(member) if member.id == old.id => {
                return Err(Failure::new("the new member needs a different peer address than the old one"));
            }
            Some(member) if member.is_learner => {
                return Err(Failure::new(format!(
                    "the learner {0} has this peer address; nothing was changed. Run `quorate member promote {0}` first",
                    shown(member)
                )));
            }
            // The command runs again.
            Some(member) if is_removed || replaces(member.id, old.id) => member.clone(),
            Some(member) if member.name.is_empty() => member.clone(),
            Some(member) => return Err(is_member(member, &old)),
            None => self.add(client, &old).await?,
        };
        let is_done = is_removed && !added.name.is_empty();
        if earlier.is_some() && !is_done {
            eprintln!("member {} was already added; continuing", shown(&added));
            if added.name.is_empty() {
                eprintln!("start it with:\n  {}", start_command(&added, &members));
            }
        }
        if !is_done {
            self.wait_for_vote(client, connection, &added).await?;
        }
        if !is_removed {
            self.remove(client, &old).await?;
        }
        if json {
            return Ok(print_json(&json!({ "added": as_json(&added), "removed": as_json(&old) }))?);
        }
        if is_done {
            println!(
                "member {} was already removed, and {} is a member at this address",
                shown(&old),
                shown(&added)
            );
        } else {
            println!("replaced member {} with {:x}", shown(&old), added.id);
        }
        Ok(())
    }

    /// Removes the old member, as soon as the others have the data of all keyspaces.
    async fn remove(&self, client: &Client, old: &pb::Member) -> Result<(), Failure> {
        let started = Instant::now();
        while let Err(error) = remove(client, old, false, self.force).await {
            let text = error.to_string();
            // The others have everything else by now.
            if self.accept_lost_data && text.contains("may have accepted writes") {
                remove(client, old, true, self.force).await.map_err(explained)?;
                return Ok(());
            }
            let is_needed = text.contains("no other member has all data") || text.contains("still copying");
            if !is_needed || started.elapsed() >= self.wait {
                return Err(explained(error));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn add(&self, client: &Client, old: &pb::Member) -> Result<pb::Member, Failure> {
        let random =
            getrandom::u32().map_err(|_| Failure::new("the operating system provides no random numbers"))?;
        let response =
            client.member_add_with_id(vec![self.new.clone()], replacement_id(old.id, random)).await?;
        let added = response.member.unwrap_or_default();
        eprintln!(
            "added member {:x}; start it with:\n  {}",
            added.id,
            start_command(&added, &response.members)
        );
        Ok(added)
    }

    /// Waits until the new member has started and reports that it has a vote.
    async fn wait_for_vote(
        &self,
        client: &Client,
        connection: &ConnectionArgs,
        added: &pb::Member,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        let shows = std::io::stderr().is_terminal();
        while started.elapsed() < self.wait {
            let members = client.member_list().await?.members;
            let member = members.into_iter().find(|member| member.id == added.id);
            let member = member.ok_or_else(|| {
                Failure::new("the new member was removed while this command was waiting for it")
            })?;
            let state = match member.client_ur_ls.first() {
                None => "has not started yet",
                Some(url) if votes(connection, url).await => {
                    if shows {
                        eprintln!("\rthe new member has its vote             ");
                    }
                    return Ok(());
                }
                Some(_) => "is catching up",
            };
            if shows {
                eprint!("\r{:>4} s: the new member {state}   ", started.elapsed().as_secs());
                let _ = std::io::stderr().flush();
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(Failure::new(format!(
            "the new member still has no vote after {} s, and the old one was not removed. Run the same command again to \
             continue waiting",
            self.wait.as_secs()
        )))
    }
}

/// The id for a member that replaces `old`: 31 random bits, and a hash of `old`.
fn replacement_id(old: u64, random: u32) -> u64 {
    u64::from(random >> 1) << 32 | old.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

/// Whether this command has added the member `new` to replace `old`.
fn replaces(new: u64, old: u64) -> bool {
    new & u64::from(u32::MAX) == replacement_id(old, 0)
}

/// Another member has the new address.
fn is_member(new: &pb::Member, old: &pb::Member) -> Failure {
    let new = shown(new);
    let old = shown(old);
    Failure::new(format!(
        "{new} has this peer address, and is already a member; nothing was changed. If it was added to replace {old}, run: quorate member remove {old}"
    ))
}

/// Whether the member at the client URL `url` has a vote and knows a leader. False if it does not respond.
async fn votes(connection: &ConnectionArgs, url: &str) -> bool {
    let Ok(client) = connection.client_of(url) else { return false };
    client
        .status()
        .await
        .is_ok_and(|status| status.leader != 0 && !status.is_learner && status.raft_index > 0)
}
