//! Runs the [policy](quorate_node::shard_policy) that splits and moves shards.

use crate::handle::Handle;
use crate::keyspace::Keyspace;
use quorate_membership::Members;
use quorate_node::declaration::{Change, ChangeRefusal, Declarations};
use quorate_node::shard_policy::{Observation, Proposal, ShardPolicy, Surroundings};

pub async fn split_and_move(node: Handle) {
    let default = node.default_keyspace();
    let mut policy = ShardPolicy::default();
    loop {
        tokio::time::sleep(ShardPolicy::INTERVAL).await;
        let list = &default.local_view().members().clone();
        let declarations = &node.declarations();
        let mut led = Vec::new();
        for keyspace in node.hosted_keyspaces().filter(|keyspace| keyspace.declaration().may_split()) {
            led.extend(keyspace.shards().filter_map(|shard| observe(&shard, list)));
        }
        let cluster = Surroundings {
            me: node.node_id(),
            list,
            declarations,
            leads_list: default.shard().group.status.borrow().is_leader(),
            silent: list.voters().filter(|id| !node.responds(*id)).collect(),
            is_disk_low: node.disk_is_low(),
        };
        // What fails is proposed again.
        for proposal in policy.step(node.inner.clock.now(), &cluster, &led) {
            match proposal {
                Proposal::Members(command) => _ = default.execute_own(command).await,
                Proposal::Split { keyspace: id, at, usage } => {
                    let name = |all: &Declarations| {
                        Some(all.iter().find(|keyspace| keyspace.id == id)?.name.clone())
                    };
                    let split = |all: &Declarations| {
                        Ok(Change::Split { name: name(all).ok_or(ChangeRefusal::Overtaken)?, at })
                    };
                    if node.change_keyspace(split).await.is_ok() {
                        let keyspace = name(declarations);
                        let len_bytes = usage.len_bytes;
                        let busy_permille = usage.busy_permille;
                        tracing::info!(
                            keyspace,
                            new_shard = at,
                            len_bytes,
                            busy_permille,
                            "splitting a shard"
                        );
                    }
                }
            }
        }
    }
}

/// `None` unless this node leads the shard.
fn observe(shard: &Keyspace, list: &Members) -> Option<Observation> {
    let group = &shard.shard().group;
    let load = group.activity.load.take();
    let data = shard.redis_shard().status;
    let status = group.status.borrow();
    status.is_leader().then(|| {
        let is_placed =
            list.configuration(group.id).is_some_and(|target| target.voters() == status.members.voters());
        Observation {
            group: group.id,
            len_bytes: data.memory_bytes,
            load,
            must_stay_whole: data.shares_pages || data.split_needs_bytes > 0 || !is_placed,
        }
    })
}
