//! `quorate member replace`: starts the job that replaces a member with a new one.

use super::change::removal_effect;
use super::list::as_json;
use super::{is_named, start_command};
use crate::api::{Api, repeated};
use crate::job;
use quorate_client::Client;
use quorate_command::args::{duration, peer_url};
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_management::{JobInfo, ReplaceRequest};
use serde_json::json;
use std::time::Duration;

/// Replace a member: add the new one, wait until it has caught up, remove the old one
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member replace n3 http://10.0.0.4:2380

Start the new member when the command tells you to. If you start it earlier, it waits until it is added.

The cluster runs this as a job, so it continues if you interrupt the command: see `quorate job`. Repeat the command to follow the job again, or to add an option.")]
pub(crate) struct Args {
    /// Name or ID of the old member
    old: String,
    /// Peer URL of the new member
    #[arg(value_name = "URL", value_parser = peer_url)]
    new: String,
    /// Stop waiting after this time, with exit code 4. The job continues
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    wait: Duration,
    /// The old member is lost: give up writes in causal and eventual keyspaces that it accepted
    /// while it was cut off
    #[arg(long)]
    accept_lost_data: bool,
    /// Remove the old member even if too few replicas of some shards respond. They may then need
    /// `quorate member recover`
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Args {
    pub(super) async fn run(
        &self,
        client: &Client,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let api = Api::new(connection)?;
        let request = json!(ReplaceRequest {
            member: self.old.clone(),
            peer_url: self.new.clone(),
            accept_lost_data: self.accept_lost_data,
            force: self.force,
        });

        let mut named = client.member_list().await?.members;
        named.retain(|member| is_named(member, &self.old));
        if let Some(old) = named.first() {
            self.confirmation.ask(&removal_effect(old, self.accept_lost_data, self.force))?;
        }

        let started: JobInfo =
            job::start(repeated(async || api.send("/v1/members/replace", Some(&request)).await))
                .await?;
        let new_id = started.new_member.clone().unwrap_or_default();
        // A job can end before the response to its start is sent. The new member may have the name
        // of the old one.
        let was_removed = named.iter().all(|member| format!("{:x}", member.id) == new_id);
        let was_done = was_removed && started.phase.has_ended();

        let members = client.member_list().await?.members;
        let added = members.iter().find(|member| format!("{:x}", member.id) == new_id);
        // A member has no name until it has started.
        if let Some(added) = added.filter(|added| added.name.is_empty()) {
            eprintln!(
                "added member {new_id}; start it with:\n  {}",
                start_command(added, &members)
            );
        }

        let done = job::follow(&api, started, Some(self.wait)).await?;
        if json {
            return Ok(print_json(&json!({ "added": added.map(as_json), "job": done }))?);
        } else if was_done {
            println!("member {} was already replaced with {new_id}", self.old);
        } else {
            println!("replaced member {} with {new_id}", self.old);
        }
        Ok(())
    }
}
