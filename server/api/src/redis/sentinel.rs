//! Notifies Redis Sentinel clients on this node when the leader changes. Some libraries wait for this message before
//! they connect to the new leader.

use super::{Inner, visible_shards};
use quorate_redis_data::pubsub::{Kind, Message};
use quorate_redis_server::{Address, MASTER_NAME, sentinel_master};
use quorate_types::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// A status changes with each write, so it is only read now and then.
const INTERVAL: Duration = Duration::from_millis(250);
const CHANNEL: Bytes = Bytes::from_static(b"+switch-master");

/// Runs until it is dropped.
pub(super) async fn announce_leaders(store: Arc<Inner>) {
    let mut last: Option<Address> = None;
    loop {
        let nodes = store.nodes(&visible_shards(&store.shown(0)));
        if let Some(new) = sentinel_master(&nodes).map(|master| master.address.clone())
            && last.as_ref() != Some(&new)
        {
            if let Some(old) = &last {
                let payload =
                    format!("{MASTER_NAME} {} {} {} {}", old.host, old.port, new.host, new.port).into();
                let message = Message { kind: Kind::Channel, channel: CHANNEL, payload };
                store.handle.pubsub().broker(|broker| broker.deliver(&message));
            }
            last = Some(new);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
