//! `quorate member list`.

use quorate_client::{Client, Error, pb};
use serde_json::{Value, json};

use quorate_command::failure::Failure;
use quorate_command::output::print_json;

/// List the members
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member list --endpoints 10.0.0.1:2379 --json")]
pub(crate) struct Args {}

impl Args {
    pub(super) async fn run(&self, client: &Client, json: bool) -> Result<(), Failure> {
        let members = match client.member_list().await {
            Err(error @ Error::Unavailable { .. }) => {
                let local = client.member_list_local().await.map_err(|_| error)?;
                eprintln!(
                    "warning: no majority responds; this list is from one node, and may be out of date"
                );
                local.members
            }
            confirmed => confirmed?.members,
        };
        print(&members, json)
    }
}

pub(super) fn print(members: &[pb::Member], json: bool) -> Result<(), Failure> {
    if json {
        let members: Vec<Value> = members.iter().map(as_json).collect();
        return Ok(print_json(&json!({ "members": members }))?);
    }
    println!("{:<16}  {:<10}  {:<9}  {:<28}  CLIENTS", "ID", "NAME", "STATUS", "PEERS");
    for member in members {
        let status = match (member.name.is_empty(), member.is_learner) {
            (true, _) => "unstarted",
            (false, true) => "learner",
            (false, false) => "started",
        };
        let peers = member.peer_ur_ls.join(",");
        let clients = member.client_ur_ls.join(",");
        println!("{:<16x}  {:<10}  {status:<9}  {peers:<28}  {clients}", member.id, member.name);
    }
    Ok(())
}

pub(super) fn as_json(member: &pb::Member) -> Value {
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "peer_urls": member.peer_ur_ls,
        "client_urls": member.client_ur_ls,
        "is_learner": member.is_learner,
    })
}
