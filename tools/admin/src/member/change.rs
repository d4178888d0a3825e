//! `quorate member add`, `remove`, `update` and `promote`: one change each.

use quorate_client::{Client, pb};
use serde_json::json;

use super::list::{as_json, print};
use super::{find, shown, start_command};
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
        let response = client.member_add(self.peer_urls.clone(), self.learner).await?;
        let added = response.member.unwrap_or_default();
        if json {
            return Ok(print_json(&json!({ "added": as_json(&added) }))?);
        }
        println!(
            "added member {:x}; start it with:\n  {}",
            added.id,
            start_command(&added, &response.members)
        );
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
    /// Give up data of causal and eventual keyspaces that only this member has, because it is lost. That includes
    /// writes that it accepted while it was cut off
    #[arg(long)]
    accept_lost_data: bool,
}

impl Remove {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let member = find(client, &self.member).await?;
        let response = client.member_remove(member.id, self.accept_lost_data).await.map_err(explained)?;
        if !json {
            println!("removed member {}", shown(&member));
        }
        print_rest(&response.members, json)
    }
}

/// Change the peer URL of a member
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member update n3 http://10.0.0.5:2380")]
pub(crate) struct Update {
    /// Name or ID of the member
    member: String,
    /// The new peer URL
    #[arg(required = true, value_name = "URL", value_parser = peer_url)]
    peer_urls: Vec<String>,
}

impl Update {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let member = find(client, &self.member).await?;
        let response = client.member_update(member.id, self.peer_urls.clone()).await?;
        if !json {
            println!("member {} now has the peer address {}", shown(&member), self.peer_urls.join(", "));
        }
        print_rest(&response.members, json)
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
        let member = find(client, &self.member).await?;
        let response = client.member_promote(member.id).await?;
        if !json {
            println!("promoted member {}", shown(&member));
        }
        print_rest(&response.members, json)
    }
}

/// Prints the remaining members as JSON; the text output has already reported the change.
fn print_rest(members: &[pb::Member], json: bool) -> Result<(), Failure> {
    if json { print(members, json) } else { Ok(()) }
}

/// Adds the reason to the error that protects the quorum.
pub(super) fn explained(error: quorate_client::Error) -> Failure {
    let protects_quorum = error.to_string().contains("not enough started members");
    if protects_quorum {
        return Failure::new(format!(
            "{error}: too few of the remaining members are connected to form a majority, so writes would stop. Restart a member \
             first, or add a new one"
        ));
    }
    error.into()
}
