//! The Cluster service: lists and changes the members.
//!
//! A call changes the member list in the default keyspace's log. The leaders of the groups then
//! change their voters to match it. A new member first receives all data without a vote, and gets
//! its vote automatically once it has caught up. So adding a member never delays writes.

use crate::error;
use crate::grpc::{CallError, Reply};
use crate::metadata::member_option::MemberOption;
use crate::requests::call::Rpc;
use crate::server::Server;
use quorate_consensus::raft::Configuration;
use quorate_control::{Removal, RemovalRefusal, Survey};
use quorate_kv::{Command, Outcome, Refusal};
use quorate_membership::{ClusterMetadata, Member, MemberCommand, MemberRefusal, is_same_address};
use quorate_proto::etcdserverpb as pb;
use quorate_types::{NodeId, Revision};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Members that work send something at least once a second.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long a call waits until the voters match the list. Then it returns anyway.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits until the replicas of keyspaces without a leader match the list.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a call checks for the initial members, just after the cluster was created.
const BOOTSTRAP_POLL: Duration = Duration::from_millis(20);

pub(super) async fn member_list(
    call: Rpc,
    request: pb::MemberListRequest,
) -> Result<Reply, CallError> {
    let view = if request.linearizable {
        call.view(false).await?
    } else {
        call.served.keyspace.local_view()
    };
    let header = Some(call.header(Revision(0)));
    let members = match call.member_option {
        Some(MemberOption::Removed) => {
            view.members().removed.values().map(|member| shown(&call, member)).collect()
        }
        _ => members(&call, view.members()),
    };
    Reply::new(&pb::MemberListResponse { header, members })
}

/// The peer URLs of a new member, in their usual form.
///
/// # Errors
/// The status for the client, if the cluster cannot get a member there.
pub fn checked_peer_urls(
    server: &Server,
    list: &ClusterMetadata,
    urls: Vec<String>,
) -> Result<Vec<String>, CallError> {
    let peer_urls = checked_urls(urls)?;
    if !has_all_addresses(list) {
        return Err(error::no_peer_address());
    }
    check_client_ports(server, list, None, &peer_urls)?;
    Ok(peer_urls)
}

/// Whether a new member could reach all nodes. A replaced member has left its address to its
/// successor.
fn has_all_addresses(list: &ClusterMetadata) -> bool {
    list.present.values().all(|member| !member.peer_urls.is_empty() || list.is_replaced(member.id))
}

fn refused(refusal: &RemovalRefusal) -> CallError {
    match refusal {
        // The clients of etcd know this text.
        RemovalRefusal::NoMajority => error::not_enough_started(),
        other => CallError::failed_precondition(format!("re-configuration failed: {other}")),
    }
}

/// Adds a member. Rejects it if the new member could not reach the others.
pub(super) async fn member_add(
    call: Rpc,
    request: pb::MemberAddRequest,
) -> Result<Reply, CallError> {
    let list = call.view(false).await?.members().clone();
    let peer_urls = checked_peer_urls(&call.server, &list, request.peer_ur_ls)?;
    // The number is so large that a duplicate is practically impossible. The log would reject it.
    let random = getrandom::u64()
        .map_err(|_| CallError::internal("the operating system provides no random numbers"))?;
    let id = NodeId((random >> 1).max(1));
    let member = Member { id, peer_urls, is_learner: request.is_learner, ..Member::default() };
    let list = change(&call, MemberCommand::Add { member: member.clone() }).await?;
    Reply::new(&pb::MemberAddResponse {
        header: Some(call.header(Revision(0))),
        member: Some(shown(&call, &member)),
        members: members(&call, &list),
    })
}

/// Removes a member, unless too few of the others could serve a keyspace.
pub(super) async fn member_remove(
    call: Rpc,
    request: pb::MemberRemoveRequest,
) -> Result<Reply, CallError> {
    let id = NodeId(request.id);
    let list = call.view(false).await?.members().clone();
    let handle = &call.server.handle;
    let is_forced = call.member_option == Some(MemberOption::Force);
    let survey = if list.is_replaced(id) { handle.survey().await } else { Survey::new() };
    let (checked, risk) = handle.with_cluster(list.clone(), |cluster| {
        let removal = Removal::new(cluster, id);
        (removal.check(&survey, is_forced), removal.risk_of_lost_writes())
    });
    checked.map_err(|refusal| refused(&refusal))?;
    if list.is_last_replica(id) {
        settle_replicas(&call, |list| {
            list.replicas.values().any(|placement| placement.replicas.is_moving())
        })
        .await;
    }
    let is_last_replica = call.view(false).await?.members().is_last_replica(id);
    if request.accept_lost_data && is_last_replica {
        change(&call, MemberCommand::Abandon { id }).await?;
    } else if !request.accept_lost_data
        && !is_last_replica
        && let Some(refusal) = risk
        && is_silent(&call, id).await
    {
        return Err(refused(&refusal));
    }
    let list = change(&call, MemberCommand::Remove { id }).await?;
    settle(&call, |members| !members.contains(id)).await;
    settle_replicas(&call, |list| {
        list.replicas.values().any(|placement| placement.replicas.is_shrinking())
    })
    .await;
    let header = Some(call.header(Revision(0)));
    Reply::new(&pb::MemberRemoveResponse { header, members: members(&call, &list) })
}

/// Whether this node receives nothing from the member for a while.
async fn is_silent(call: &Rpc, id: NodeId) -> bool {
    let traffic = &call.server.handle.meters().traffic;
    let received = || {
        traffic.by_peer().get(&id).map(|traffic| traffic.received_len_bytes.load(Ordering::Relaxed))
    };
    let before = received();
    let contact = async {
        while received() == before {
            tokio::time::sleep(BOOTSTRAP_POLL).await;
        }
    };
    id != call.server.handle.node_id() && tokio::time::timeout(SILENCE_MAX, contact).await.is_err()
}

pub(super) async fn member_update(
    call: Rpc,
    request: pb::MemberUpdateRequest,
) -> Result<Reply, CallError> {
    let peer_urls = match checked_urls(request.peer_ur_ls) {
        Ok(urls) => urls,
        Err(refused) => {
            let is_known =
                call.view(false).await?.members().present.contains_key(&NodeId(request.id));
            return Err(if is_known {
                refused
            } else {
                error::refusal(Refusal::Members(MemberRefusal::NotFound))
            });
        }
    };
    check_client_ports(
        &call.server,
        call.served.keyspace.local_view().members(),
        Some(NodeId(request.id)),
        &peer_urls,
    )?;
    let list = change(&call, MemberCommand::Update { id: NodeId(request.id), peer_urls }).await?;
    let header = Some(call.header(Revision(0)));
    Reply::new(&pb::MemberUpdateResponse { header, members: members(&call, &list) })
}

/// Gives a learner its vote. The leader rejects it if the learner has not caught up. Other members
/// only know whether it runs. They accept it then, and the learner gets its vote once it has caught
/// up.
pub(super) async fn member_promote(
    call: Rpc,
    request: pb::MemberPromoteRequest,
) -> Result<Reply, CallError> {
    let id = NodeId(request.id);
    let status = call.served.status();
    let list = call.view(false).await?.members().clone();
    let is_learner = list.present.get(&id).is_some_and(|member| member.is_learner);
    let is_ready = if status.is_leader() {
        status.caught_up.contains(&id)
    } else {
        call.server.handle.connected_members().contains(&id)
    };
    if is_learner && !is_ready {
        return Err(error::learner_not_ready());
    }
    let list = change(&call, MemberCommand::Promote { id }).await?;
    settle(&call, |members| list.has_joined(id, members) && !members.is_joint()).await;
    let header = Some(call.header(Revision(0)));
    Reply::new(&pb::MemberPromoteResponse { header, members: members(&call, &list) })
}

async fn change(call: &Rpc, command: MemberCommand) -> Result<Arc<ClusterMetadata>, CallError> {
    wait_for_bootstrap(call).await;
    match call.execute(Command::Members(command)).await?.outcome {
        Outcome::Members(list) => Ok(list),
        other => unreachable!("members have a list's outcome, not {other:?}"),
    }
}

/// Waits until the first leader has written the initial members to the log, just after the cluster
/// was created. Before that, members cannot change. After a timeout, the change itself fails.
async fn wait_for_bootstrap(call: &Rpc) {
    let written = async {
        while call.served.keyspace.local_view().members().present.is_empty() {
            tokio::time::sleep(BOOTSTRAP_POLL).await;
        }
    };
    let _ = tokio::time::timeout(timeout(call, SETTLE_TIMEOUT), written).await;
}

/// Waits until the group's configuration is as `wanted`, as far as this node knows. It gives up
/// after a while, because the change itself is done.
async fn settle(call: &Rpc, wanted: impl Fn(&Configuration) -> bool) {
    let mut status = call.served.keyspace.first_shard().status();
    let settled = status.wait_for(|status| wanted(&status.members));
    let _ = tokio::time::timeout(timeout(call, SETTLE_TIMEOUT), settled).await;
}

/// How long the call may wait for something that its success does not need: at most this long, and
/// so that the client still gets the response.
fn timeout(call: &Rpc, max: Duration) -> Duration {
    let left = call.deadline().map(|deadline| deadline.saturating_duration_since(Instant::now()));
    left.map_or(max, |left| max.min(left / 2))
}

/// Waits while the replicas of a causal or eventual keyspace change. It gives up after a while,
/// because a new member may need long to copy the data.
async fn settle_replicas(call: &Rpc, are_unsettled: impl Fn(&ClusterMetadata) -> bool) {
    let settled = async {
        while are_unsettled(call.served.keyspace.local_view().members()) {
            tokio::time::sleep(BOOTSTRAP_POLL).await;
        }
    };
    let _ = tokio::time::timeout(timeout(call, REPLICAS_TIMEOUT), settled).await;
}

/// Returns the URLs, if each one is `http://host:port` or `https://host:port`.
fn checked_urls(urls: Vec<String>) -> Result<Vec<String>, CallError> {
    let is_valid = |url: &String| {
        let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        let parts = address.and_then(|address| address.trim_end_matches('/').rsplit_once(':'));
        parts.is_some_and(|(host, port)| {
            !host.is_empty()
                && !host.contains(['/', '?', '#'])
                && !is_unusual_ipv4(host)
                && port.parse::<u16>().is_ok()
        })
    };
    if urls.is_empty() || !urls.iter().all(is_valid) {
        Err(error::bad_member_urls())
    } else {
        Ok(urls)
    }
}

/// Whether resolvers take a host for an IPv4 address, although it is not four decimal numbers:
/// `10.9.6`, `012.9.0.6` and `0xa090006` are all 10.9.0.6. Such a spelling would hide that a member
/// has the address.
fn is_unusual_ipv4(host: &str) -> bool {
    let is_number = |label: &str| match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|digit| digit.is_ascii_hexdigit()),
        None => label.bytes().all(|digit| digit.is_ascii_digit()),
    };
    host.to_ascii_lowercase().split('.').all(is_number) && host.parse::<Ipv4Addr>().is_err()
}

/// Refuses peer URLs at which a member other than `own` serves clients.
fn check_client_ports(
    server: &Server,
    list: &ClusterMetadata,
    own: Option<NodeId>,
    urls: &[String],
) -> Result<(), CallError> {
    for member in list.present.values().filter(|member| Some(member.id) != own) {
        let mut ports = client_urls(server, member);
        ports.extend(server.handle.redis_address(member.id));
        if let Some(url) =
            urls.iter().find(|url| ports.iter().any(|port| is_same_address(port, url)))
        {
            return Err(CallError::failed_precondition(format!(
                "the member {} serves clients at {url}; nothing was changed. Give the address of --listen-peer",
                member.name
            )));
        }
    }
    Ok(())
}

/// The members for clients. Before there is a list, these are the members that this node was
/// started with.
fn members(call: &Rpc, list: &ClusterMetadata) -> Vec<pb::Member> {
    if list.present.is_empty() {
        return call.server.handle.members().iter().map(|member| shown(call, member)).collect();
    }
    list.present.values().map(|member| shown(call, member)).collect()
}

fn shown(call: &Rpc, member: &Member) -> pb::Member {
    let client_urls = client_urls(&call.server, member);
    pb::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: client_urls,
        is_learner: member.is_learner,
    }
}

fn client_urls(server: &Server, member: &Member) -> Vec<String> {
    let own_urls = &server.options.advertise_client_urls;
    if member.id == server.handle.node_id() && !own_urls.is_empty() {
        own_urls.clone()
    } else if member.client_urls.is_empty() {
        let known = server.handle.members().into_iter().find(|known| known.id == member.id);
        known.map(|known| known.client_urls).unwrap_or_default()
    } else {
        member.client_urls.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::checked_urls;

    #[test]
    fn a_replaced_disk_keeps_no_new_member_out() {
        use super::{ClusterMetadata, Member, MemberCommand, NodeId, has_all_addresses};

        let member = |id| Member::new(NodeId(id), &format!("n{id}"), &format!("host{id}:1"));
        let successor = Member { id: NodeId(9), replaces: Some(NodeId(2)), ..member(2) };
        let list = ClusterMetadata::of((1..=3).map(member), 1);
        let list = list.apply(&MemberCommand::Add { member: successor }).expect("it may rejoin");
        let started = Member::new(NodeId(9), "n2", "");
        let list = list.apply(&MemberCommand::Publish { member: started }).expect("it is listed");
        assert!(list.present[&NodeId(2)].peer_urls.is_empty() && has_all_addresses(&list));

        let alone = Member { peer_urls: Vec::new(), ..member(1) };
        assert!(!has_all_addresses(&ClusterMetadata::of([alone], 1)));
    }

    #[test]
    fn peer_urls_name_a_host_and_a_port() {
        let check = |url: &str, expect| {
            assert_eq!(checked_urls(vec![url.to_owned()]).is_ok(), expect, "{url}");
        };
        check("http://10.0.0.1:2380", true);
        check("https://[::1]:2380", true);
        check("http://host:2380/", true);
        check("http://1.example:2380", true);
        for host in ["10.9.6", "012.9.0.6", "0xA.9.0.6", "168361990", "10.9.0.6."] {
            check(&format!("http://{host}:2380"), false);
        }
        check("http://host", false);
        check("host:2380", false);
        check("http://:2380", false);
        check("http://host:port", false);
        check("http://host/path:80", false);
        assert!(checked_urls(Vec::new()).is_err());
    }
}
