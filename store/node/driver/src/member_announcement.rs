//! A node's own changes to the list of members. When it starts, it publishes its name, addresses and keyspaces, because
//! they may have changed while it was down.

use crate::keyspace::{Freshness, Keyspace, RequestOptions};
use quorate_kv::{Command, Envelope};
use quorate_membership::{ClusterVersion, Member, MemberCommand};
use quorate_node::declaration;
use std::time::Duration;
use tokio::runtime::Handle;

/// The pause before a node checks the list again.
const PUBLISH_PAUSE: Duration = Duration::from_millis(500);

/// Proposes a change once. The node repeats it while the list does not show it.
pub fn propose(runtime: &Handle, keyspace: Keyspace, change: MemberCommand) {
    let change = Envelope::by_node(Command::Members(change));
    runtime.spawn(async move { keyspace.execute(change, RequestOptions::default()).await });
}

/// Changes the list until its entry for this node matches the node's settings. Then checks whether a keyspace of the
/// cluster is missing here. A keyspace that is declared later does not count, nor one that was declared here before:
/// nodes get a new configuration one after another.
pub async fn publish(keyspace: Keyspace) {
    let config = &keyspace.node.config;
    let me = Member {
        id: keyspace.node.me,
        name: config.name.clone(),
        version: ClusterVersion::SUPPORTED,
        groups: config.declarations.iter().flat_map(declaration::Keyspace::shards).collect(),
        ..config.me().cloned().unwrap_or_default()
    };
    let mut before = None;
    loop {
        let list = keyspace.local_view().members().clone();
        if let Some(listed) = list.present.get(&me.id) {
            before.get_or_insert_with(|| listed.groups.clone());
            let Some(next) = MemberCommand::to_update(listed, &me) else { break };
            // The list shows whether it worked.
            let next = Envelope::by_node(Command::Members(next));
            let _ = keyspace.execute(next, RequestOptions::default()).await;
        } else if list.removed.contains_key(&me.id) {
            return;
        }
        tokio::time::sleep(PUBLISH_PAUSE).await;
    }
    loop {
        if let Ok(view) = keyspace.view(Freshness::Linearizable, RequestOptions::default()).await {
            let was_declared = |group| before.as_ref().is_some_and(|groups| groups.contains(group));
            if view.members().lacking_groups(me.id).any(|group| !was_declared(group)) {
                tracing::error!(
                    "the configuration of this node does not declare all keyspaces of the cluster, so it has no copy of \
                     their data: start it with the same `--config` as the other nodes"
                );
            }
            return;
        }
        tokio::time::sleep(PUBLISH_PAUSE).await;
    }
}
