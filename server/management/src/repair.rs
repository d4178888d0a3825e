//! Drives [`Repair`] with the failure detector, and with the statuses of the members.

use crate::monitor::{blocking, collect};
use quorate_driver::MemberState;
use quorate_front_end::server::Server;
use quorate_health::NodeStatus;
use quorate_membership::{Capacity, MemberCommand, Members, Repair};
use quorate_types::{CollectMap, GroupId, Lock, NodeId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is dropped, unless another port of the node does so.
pub(crate) async fn run(server: Arc<Server>) {
    let handle = &server.handle;
    let monitor = &server.options.monitor;
    let _repairing = monitor.repairing.lock().await;
    let default = handle.default_keyspace();
    let mut repair = Repair::new(handle.repair_after());
    loop {
        monitor.withheld.hold().clone_from(repair.withheld());
        tokio::time::sleep(INTERVAL).await;
        let now = Time::default() + handle.uptime();
        let list = default.local_view().members().clone();
        let silent =
            handle.member_health().into_iter().filter(|(_, health)| health.state != MemberState::Alive);
        let leads = default.status().borrow().is_leader();
        if !repair.observe(now, &list, silent.map(|(id, _)| id).collect(), leads) {
            continue;
        }
        let collected = collect(&server).await;
        let members = list.clone();
        let decide = move |server: &Server| {
            let capacities = capacities(server, &members, collected.others.iter().chain([&collected.own]));
            (repair.decide(now, &members, &capacities), repair)
        };
        let command;
        (command, repair) = blocking(&server, decide).await;
        // After a failure, the next decision repeats it.
        if let Some(command @ MemberCommand::Mark { id, is_dead }) = command
            && default.execute_own(command).await == Ok(Ok(()))
        {
            let member = &list.present[&id].name;
            match is_dead {
                true => tracing::warn!(member, "marked a member as dead: others get its shards"),
                false => tracing::info!(member, "a dead member is back, and gets shards again"),
            }
        }
    }
}

fn capacities<'a>(
    server: &Server,
    list: &Members,
    statuses: impl Iterator<Item = &'a NodeStatus>,
) -> BTreeMap<NodeId, Capacity> {
    let declarations = server.handle.declarations();
    let capacity = |status: &NodeStatus| {
        let id = list.present.keys().find(|id| id.to_string() == status.node_id)?;
        let keyspaces =
            declarations.iter().filter_map(|keyspace| Some((keyspace.id, status.keyspace(&keyspace.name)?)));
        let shards = keyspaces.flat_map(|(id, keyspace)| {
            keyspace.shards.iter().map(move |shard| (id.shard(shard.number as usize), shard))
        });
        let sizes = shards.filter_map(|(group, shard)| Some((group, shard.replica.as_ref()?.len_bytes)));
        let sizes =
            sizes.chain(status.dropped_shards.iter().map(|(group, len_bytes)| (GroupId(*group), *len_bytes)));
        Some((*id, Capacity { free_bytes: status.room_bytes(), shard_bytes: sizes.collect() }))
    };
    statuses.filter_map(capacity).collect_map()
}
