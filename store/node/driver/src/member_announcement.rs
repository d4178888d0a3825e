//! A node's own changes to the list of members. When it starts, it publishes its name and addresses, because
//! they may have changed while it was down.

use crate::keyspace::{Keyspace, RequestOptions};
use quorate_kv::{Command, Envelope};
use quorate_membership::{ClusterVersion, Member, MemberCommand};
use quorate_node::declaration::{self, DEFAULT_KEYSPACE, REDIS_KEYSPACE};
use std::time::Duration;
use tokio::runtime::Handle;

/// The pause before a node checks the list again.
const PUBLISH_PAUSE: Duration = Duration::from_millis(500);

/// Proposes a change once. The node repeats it while the list does not show it.
pub fn propose(runtime: &Handle, keyspace: Keyspace, change: MemberCommand) {
    let change = Envelope::by_node(Command::Members(change));
    runtime.spawn(async move { keyspace.execute(change, RequestOptions::default()).await });
}

/// Changes the list until its entry for this node matches the node's settings. Then reports keyspaces in its
/// configuration that differ from the catalog.
pub async fn publish(keyspace: Keyspace) {
    let config = &keyspace.node.config;
    let me = Member {
        id: keyspace.node.me,
        name: config.name.clone(),
        version: ClusterVersion::SUPPORTED,
        ..config.me().cloned().unwrap_or_default()
    };
    loop {
        let list = keyspace.local_view().members().clone();
        if let Some(listed) = list.present.get(&me.id) {
            let Some(next) = MemberCommand::to_update(listed, &me) else { break };
            // The list shows whether it worked.
            let next = Envelope::by_node(Command::Members(next));
            let _ = keyspace.execute(next, RequestOptions::default()).await;
        } else if list.removed.contains_key(&me.id) {
            return;
        }
        tokio::time::sleep(PUBLISH_PAUSE).await;
    }
    let node = crate::Handle { inner: keyspace.node.clone() };
    while node.sync_catalog().await.is_err() {
        tokio::time::sleep(PUBLISH_PAUSE).await;
    }
    let catalog = node.declarations();
    for declared in config.declarations.iter() {
        // A configuration has these even if its file does not declare them.
        let is_implied = declared.name == DEFAULT_KEYSPACE || declared.name == REDIS_KEYSPACE;
        let is_plain = declared
            .differences(&declaration::Keyspace::plain(&declared.name, declared.data))
            .iter()
            .all(|difference| difference.setting == "other_databases");
        let is_same =
            catalog.get(&declared.name).is_some_and(|was| declared.replacing(was).as_ref() == Ok(was));
        if !(is_same || is_implied && is_plain) {
            tracing::warn!(
                keyspace = declared.name,
                "ignoring a keyspace in the configuration that differs from the catalog: a file only declares the \
                 keyspaces of a new cluster. Run `quorate keyspace apply FILE`, or remove it from the file"
            );
        }
    }
}
