//! `quorate member add`, `remove`, `alter` and `promote`: one change each.

use quorate_client::{CallFuture, Client, pb};
use quorate_command::confirmation::Confirmation;
use serde_json::json;

use super::list::{as_json, print};
use super::{Named, find, find_or_removed, is_at, shown, start_command};
use quorate_command::args::peer_url;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;

/// Add a member, and print the command that starts it
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member add http://10.0.0.4:2380")]
pub(crate) struct Add {
    /// Peer URL of the new member
    #[arg(required = true, value_name = "URL", value_parser = peer_url)]
    peer_urls: Vec<String>,
    /// Do not give it a vote until you promote it
    #[arg(long)]
    learner: bool,
}

impl Add {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let members = client.member_list().await?.members;
        let earlier =
            members.iter().find(|member| self.peer_urls.iter().any(|url| is_at(member, url)));
        let added = match earlier {
            Some(member) => self.check_repeated(member).map(|()| member.clone())?,
            None if self.learner
                && let Some(waiting) =
                    members.iter().find(|member| member.is_learner && member.name.is_empty()) =>
            {
                return Err(Failure::new(format!(
                    "the learner {:x} has not started yet: start or remove it, and then add the next one",
                    waiting.id
                )));
            }
            None => client
                .member_add(self.peer_urls.clone(), self.learner)
                .await?
                .member
                .unwrap_or_default(),
        };
        if json {
            return Ok(print_json(&json!({ "added": as_json(&added) }))?);
        }
        match earlier {
            Some(_) => println!("member {:x} was already added; start it with:", added.id),
            None => println!("added member {:x}; start it with:", added.id),
        }
        println!("  {}", start_command(&added, &members));
        Ok(())
    }

    /// Checks that this command has added the member before, and that it still waits for its first
    /// start.
    fn check_repeated(&self, member: &pb::Member) -> Result<(), Failure> {
        let name = shown(member);
        let urls = member.peer_ur_ls.join(", ");
        if !member.name.is_empty() {
            return Err(Failure::new(format!(
                "{name} is already a member at {urls}, and has been started; nothing was changed. If it has lost its \
                 data, start it with an empty data directory: it rejoins by itself"
            )));
        }
        if member.is_learner != self.learner || !self.peer_urls.iter().all(|url| is_at(member, url))
        {
            return Err(Failure::new(format!(
                "member {name} was already added at {urls} with other options; nothing was changed. To add it \
                 differently, first run: quorate member remove {name}"
            )));
        }
        Ok(())
    }
}

/// Remove a member; its node then stops automatically
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member remove n3")]
pub(crate) struct Remove {
    /// Name or ID of the member
    member: String,
    /// Give up data of causal and eventual keyspaces that only this member has, because it is lost.
    /// That includes writes that it accepted while it was cut off
    #[arg(long)]
    accept_lost_data: bool,
    /// Remove it even if too few replicas of some shards respond. These shards may then need
    /// `quorate member recover`
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Remove {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let members = client.member_list().await?.members;
        match find_or_removed(client, &members, &self.member).await? {
            Named::Removed(member) => {
                report(&format!("member {} was already removed", shown(&member)), &members, json)
            }
            Named::Present(member) => {
                // A member that has never started has no data.
                if !member.name.is_empty() {
                    let effect = removal_effect(&member, self.accept_lost_data, self.force);
                    self.confirmation.ask(&format!(
                        "{effect} {} of {} members remain.",
                        members.len() - 1,
                        members.len()
                    ))?;
                }
                let removed = remove(client, &member, self.accept_lost_data, self.force).await;
                let members = removed?.members;
                report(&format!("removed member {}", shown(&member)), &members, json)
            }
        }
    }
}

pub(super) fn removal_effect(member: &pb::Member, accept_lost_data: bool, force: bool) -> String {
    let mut effect = format!("{} is removed, and can never return with its data.", shown(member));
    effect.extend(
        accept_lost_data.then_some(" Causal and eventual writes that only it has are lost."),
    );
    effect.extend(force.then_some(" Shards with too few other replicas stop."));
    effect
}

fn remove<'a>(
    client: &'a Client,
    member: &pb::Member,
    accept_lost_data: bool,
    force: bool,
) -> CallFuture<'a, pb::MemberRemoveResponse> {
    if force {
        client.member_remove_forced(member.id, accept_lost_data)
    } else {
        client.member_remove(member.id, accept_lost_data)
    }
}

/// Change the peer URL of a member
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member alter n3 http://10.0.0.5:2380")]
pub(crate) struct Alter {
    /// Name or ID of the member
    member: String,
    /// The new peer URL
    #[arg(required = true, value_name = "URL", value_parser = peer_url)]
    peer_urls: Vec<String>,
}

impl Alter {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let member = find(&client.member_list().await?.members, &self.member)?;
        let response = client.member_update(member.id, self.peer_urls.clone()).await?;
        let text = format!(
            "member {} now has the peer address {}",
            shown(&member),
            self.peer_urls.join(", ")
        );
        report(&text, &response.members, json)
    }
}

/// Give a learner its vote
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member promote n4")]
pub(crate) struct Promote {
    /// Name or ID of the member
    member: String,
}

impl Promote {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let members = client.member_list().await?.members;
        let member = find(&members, &self.member)?;
        if !member.is_learner {
            return report(
                &format!("member {} is already a voting member", shown(&member)),
                &members,
                json,
            );
        }
        let response = client.member_promote(member.id).await?;
        report(&format!("promoted member {}", shown(&member)), &response.members, json)
    }
}

/// Prints what happened, or the members as JSON.
fn report(text: &str, members: &[pb::Member], json: bool) -> Result<(), Failure> {
    if json {
        return print(members, json);
    }
    println!("{text}");
    Ok(())
}
