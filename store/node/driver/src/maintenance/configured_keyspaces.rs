//! Reports the keyspaces in the configuration of a node that differ from the catalog.

use crate::runtime::handle::Handle;
use quorate_node::declaration::{self, DEFAULT_KEYSPACE, REDIS_KEYSPACE};
use std::time::Duration;

/// The pause before the catalog is requested again.
const PAUSE: Duration = Duration::from_millis(500);

pub async fn report_differences(node: Handle) {
    let config = &node.inner.config;
    // A node that is not listed yet cannot read the catalog.
    while !node.metadata().present.contains_key(&node.inner.me)
        || node.sync_catalog().await.is_err()
    {
        tokio::time::sleep(PAUSE).await;
    }
    let catalog = node.declarations();
    for declared in config.declarations.iter() {
        // A configuration has these even if its file does not declare them.
        let is_implied = declared.name == DEFAULT_KEYSPACE || declared.name == REDIS_KEYSPACE;
        let is_plain = declared
            .differences(&declaration::Keyspace::plain(&declared.name, declared.data))
            .iter()
            .all(|difference| difference.setting == "other_databases");
        let is_same = catalog
            .get(&declared.name)
            .is_some_and(|was| declared.replacing(was).as_ref() == Ok(was));
        if !(is_same || is_implied && is_plain) {
            tracing::warn!(
                keyspace = declared.name,
                "ignoring a keyspace in the configuration that differs from the catalog: a file only declares the \
                 keyspaces of a new cluster. Run `quorate keyspace apply FILE`, or remove it from the file"
            );
        }
    }
}
