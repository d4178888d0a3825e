//! Notifies Redis Sentinel clients on this node when the leader changes. Some libraries wait for
//! this message before they connect to the new leader.

use super::{Inner, visible_shards};
use quorate_redis_data::pubsub::{Kind, Message, SENTINEL_CHANNEL};
use quorate_redis_server::{Address, MASTER_NAME, sentinel_master};
use quorate_types::GroupId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A status changes with each write, so it is only read now and then.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until it is dropped.
pub(super) async fn announce_leaders(store: Arc<Inner>) {
    let mut last: BTreeMap<GroupId, Address> = BTreeMap::new();
    loop {
        let subscribed = store
            .handle
            .pubsub()
            .broker(|broker| broker.keyspaces_with(&SENTINEL_CHANNEL).collect::<Vec<_>>());
        last.retain(|keyspace, _| subscribed.contains(keyspace));
        for keyspace in subscribed.iter().filter_map(|id| store.handle.hosted_keyspace(*id)) {
            let nodes = store.nodes(&keyspace, &visible_shards(&keyspace));
            let (keyspace, Some(new)) = (keyspace.id(), sentinel_master(&nodes)) else { continue };
            let new = &new.address;
            if let Some(old) = last.insert(keyspace, new.clone()).filter(|old| old != new) {
                let payload =
                    format!("{MASTER_NAME} {} {} {} {}", old.host, old.port, new.host, new.port)
                        .into();
                let message =
                    Message { keyspace, kind: Kind::Channel, channel: SENTINEL_CHANNEL, payload };
                store.handle.pubsub().broker(|broker| broker.publish(&message));
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
