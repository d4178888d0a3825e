//! `quorate member replace`: replaces a dead member with a new one, in one command.
//!
//! The command adds the new member first, waits until it has its vote, and only then removes the old one. So the
//! cluster never tolerates fewer failures than before.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use quorate_client::{Client, pb};
use serde_json::json;

use super::change::explained;
use super::list::as_json;
use super::{find, shown, start_command};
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
}

impl Args {
    pub(super) async fn run(
        &self,
        client: &Client,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let old = find(client, &self.old).await?;
        let members = client.member_list().await?.members;
        let added = match members.iter().find(|member| member.peer_ur_ls.contains(&self.new)) {
            // The command was interrupted before and runs again.
            Some(member) if member.id == old.id => {
                return Err(Failure::new("the new member needs a different peer address than the old one"));
            }
            Some(member) => match member.client_ur_ls.first() {
                Some(url) if votes(connection, url).await => return Err(is_member(member, &old)),
                _ => member.clone(),
            },
            None => self.add(client).await?,
        };
        self.wait_for_vote(client, connection, &added).await?;
        self.remove(client, &old).await?;
        if json {
            return Ok(print_json(&json!({ "added": as_json(&added), "removed": as_json(&old) }))?);
        }
        println!("replaced member {} with {:x}", shown(&old), added.id);
        Ok(())
    }

    /// Removes the old member, as soon as the others have the data of all keyspaces.
    async fn remove(&self, client: &Client, old: &pb::Member) -> Result<(), Failure> {
        let started = Instant::now();
        while let Err(error) = client.member_remove(old.id, false).await {
            let text = error.to_string();
            // The others have everything else by now.
            if self.accept_lost_data && text.contains("may have accepted writes") {
                client.member_remove(old.id, true).await.map_err(explained)?;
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

    async fn add(&self, client: &Client) -> Result<pb::Member, Failure> {
        let response = client.member_add(vec![self.new.clone()], false).await?;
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
        let (started, shows) = (Instant::now(), std::io::stderr().is_terminal());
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

/// The new member was there before: by mistake, or because the command was interrupted just before its end.
fn is_member(new: &pb::Member, old: &pb::Member) -> Failure {
    let (new, old) = (shown(new), shown(old));
    Failure::new(format!(
        "{new} has this peer address, and is already a full member. If it was added to replace {old}, run: quorate member remove {old}"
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
