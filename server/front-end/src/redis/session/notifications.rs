//! `CONFIG SET notify-keyspace-events` for one keyspace. Frameworks for sessions send it when they
//! start.

use super::RedisSession;
use quorate_node::declaration::{Change, ChangeRefusal, Declarations, Events, Keyspace};
use quorate_redis_data::pubsub::Notifications;
use quorate_redis_server::{CommandFailure, Session};
use quorate_resp::Reply;
use quorate_types::{GroupId, Lock};
use std::time::{Duration, Instant};

/// Each change of the catalog costs all nodes a write. So a node makes one for a keyspace in this
/// time.
const INTERVAL: Duration = Duration::from_millis(500);
/// A client waits for this many intervals.
const TURNS_MAX: usize = 10;

impl RedisSession {
    /// Writes the setting into the declaration of the keyspace that has this database.
    pub(super) async fn declare_notifications(
        &mut self,
        database: u16,
        wanted: Notifications,
    ) -> Result<(), Reply> {
        for _ in 0..TURNS_MAX {
            self.follow_catalog();
            let keyspace =
                self.databases.get(database).filter(|_| self.has_own_notifications(database));
            let keyspace = keyspace.ok_or_else(|| {
                CommandFailure::CommandNotPermitted { command: "config|set" }.reply()
            })?;
            if keyspace.declaration().notifications() == Some(wanted) {
                return Ok(());
            }
            let id = keyspace.id();
            if self.take_turn(id) {
                let changed =
                    self.store.handle.change_keyspace(|all| altered(all, id, wanted)).await;
                return changed
                    .map(drop)
                    .map_err(|error| Reply::error(format!("ERR CONFIG SET failed: {error}")));
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Err(Reply::error("TRYAGAIN nothing was done: other clients keep changing this setting"))
    }

    fn take_turn(&self, keyspace: GroupId) -> bool {
        let mut configured_at = self.store.configured_at.hold();
        configured_at.retain(|_, at| at.elapsed() < INTERVAL);
        let is_free = !configured_at.contains_key(&keyspace);
        configured_at.entry(keyspace).or_insert_with(Instant::now);
        is_free
    }
}

fn altered(
    all: &Declarations,
    id: GroupId,
    wanted: Notifications,
) -> Result<Change, ChangeRefusal> {
    let was = all.iter().find(|keyspace| keyspace.id == id).ok_or(ChangeRefusal::Overtaken)?;
    Ok(Change::Alter {
        keyspace: Keyspace { notify_keyspace_events: Some(Events(wanted)), ..was.clone() },
    })
}
