//! `quorate member`: changes the members of a running cluster.

mod change;
mod directory;
mod list;
mod recover;
mod replace;
mod scrub;

use clap::Subcommand;
use quorate_client::{Client, pb};

use quorate_command::connection::{Connected, block_on};
use quorate_command::failure::Failure;
use quorate_membership::is_same_address;

/// List, add, remove and replace the nodes of a cluster
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate member list
  quorate member add http://10.0.0.4:2380
  quorate member replace n3 http://10.0.0.4:2380
  quorate member remove n3

You can specify a member by its name or ID. A new member first receives all data without a vote. Once it has caught up, it gets its vote automatically. Changes that would cost the quorum are rejected. You can repeat each command: it continues, or says that it is already done.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    List(Connected<list::Args>),
    Add(Connected<change::Add>),
    Remove(Connected<change::Remove>),
    Alter(Connected<change::Alter>),
    Promote(Connected<change::Promote>),
    Replace(Connected<replace::Args>),
    Scrub(Connected<scrub::Args>),
    Recover(recover::Args),
    Move(directory::Move),
    Fork(directory::Fork),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        block_on(async {
            match self.command {
                Command::List(call) => call.args.run(&call.connection.client()?, call.json).await,
                Command::Add(call) => call.args.run(&call.connection.client()?, call.json).await,
                Command::Remove(call) => call.args.run(&call.connection.client()?, call.json).await,
                Command::Alter(call) => call.args.run(&call.connection.client()?, call.json).await,
                Command::Promote(call) => {
                    call.args.run(&call.connection.client()?, call.json).await
                }
                Command::Scrub(call) => call.args.run(&call.connection, call.json).await,
                Command::Replace(call) => {
                    call.args.run(&call.connection.client()?, &call.connection, call.json).await
                }
                Command::Recover(args) => args.run().await,
                Command::Move(args) => args.run(),
                Command::Fork(args) => args.run(),
            }
        })
    }
}

/// The member that a command names.
enum Named {
    Present(pb::Member),
    Removed(pb::Member),
}

/// Like [`find`], but also among the removed members. So a repeated command differs from a
/// misspelled name.
async fn find_or_removed(
    client: &Client,
    members: &[pb::Member],
    named: &str,
) -> Result<Named, Failure> {
    if !members.iter().any(|member| is_named(member, named)) {
        let removed = client.member_list_removed().await?.members;
        if let Some(member) = removed.into_iter().find(|member| is_named(member, named)) {
            return Ok(Named::Removed(member));
        }
    }
    find(members, named).map(Named::Present)
}

fn is_named(member: &pb::Member, named: &str) -> bool {
    member.name == named || u64::from_str_radix(named, 16) == Ok(member.id)
}

/// Whether this is one of the member's peer addresses, in any spelling.
fn is_at(member: &pb::Member, url: &str) -> bool {
    member.peer_ur_ls.iter().any(|peer_url| is_same_address(peer_url, url))
}

/// Finds a member by its name or by its ID in hexadecimal.
fn find(members: &[pb::Member], named: &str) -> Result<pb::Member, Failure> {
    let found: Vec<&pb::Member> = members.iter().filter(|member| is_named(member, named)).collect();
    match found[..] {
        [member] => Ok(member.clone()),
        [] => {
            let known: Vec<String> = members.iter().map(shown).collect();
            let known = known.join(", ");
            Err(Failure::new(format!(
                "no member has the name or ID {named:?}; the members are {known}"
            )))
        }
        _ => {
            let ids: Vec<String> = found.iter().map(|member| format!("{:x}", member.id)).collect();
            Err(Failure::new(format!(
                "several members match {named:?}: use one of the IDs {}",
                ids.join(", ")
            )))
        }
    }
}

/// A member's name, or its ID if it has none.
fn shown(member: &pb::Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

/// The command that starts a new member. The options that protect the cluster are not known here.
fn start_command(added: &pb::Member, members: &[pb::Member]) -> String {
    let address = |member: &pb::Member| {
        let url = member.peer_ur_ls.first().map(String::as_str).unwrap_or_default();
        url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/').to_owned()
    };
    let others = members.iter().filter(|member| member.id != added.id).map(address);
    let others: Vec<String> = others.filter(|address| !address.is_empty()).collect();
    let is_free = |name: &String| members.iter().all(|member| member.name != *name);
    // Other members that have not started yet were told the first free names.
    let unnamed =
        members.iter().filter(|member| member.name.is_empty() && member.id != added.id).count();
    let name = (1..=members.len() + 1)
        .map(|number| format!("n{number}"))
        .filter(is_free)
        .nth(unnamed)
        .expect("there are more names");
    let host = |member: &pb::Member| {
        address(member).rsplit_once(':').map(|(host, _)| host.to_owned()).unwrap_or_default()
    };
    let started =
        members.iter().filter(|member| !member.name.is_empty() && !member.peer_ur_ls.is_empty());
    let nodes: String =
        started.map(|member| format!(" {}={}", member.name, host(member))).collect();
    let has_tls =
        members.iter().flat_map(|member| &member.peer_ur_ls).any(|url| url.starts_with("https://"));
    let tls = if has_tls { " --peer-auto-tls" } else { "" };
    format!(
        "quorate serve --name {name} --data-dir /var/lib/quorate --cluster {name}={address} --join {others} \\
    --listen-client {host}:2379 --listen-redis {host}:6379 --peer-secret-file /etc/quorate/peer-secret{tls}
Copy the secret from another member, and add the flags for certificates and users that it has.
If the cluster comes from `quorate init`, use its files instead. Unless they exist, this command writes them:
  quorate init{nodes} {name}={host}",
        address = address(added),
        host = host(added),
        others = others.join(","),
    )
}
