//! An import that follows `quorate backup follow` is a *standby*. Only an order ends it well.
//!
//! The import asks the follower for its order every second, and `quorate backup promote` leaves the
//! order there. These commands of the follower's port take the name of the standby:
//!
//! ```text
//! STANDBY    returns an `Order`
//! PROMOTE    orders the promotion. Returns 0 if no such standby is connected
//! PROMOTED   says that the destination serves the data
//! ```
//!
//! **Invariant:** no signal promotes a standby, because a reboot sends one, too.

use super::primary::Servers;
use crate::load::redis_port::info_field;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::Mutex;

pub(crate) const STANDBY: &str = "standby";
pub(crate) const PROMOTE: &str = "promote";
pub(crate) const PROMOTED: &str = "promoted";
/// Only the `INFO` of a follower has this field. It names the keyspace.
pub(crate) const FOLLOWER_FIELD: &str = "followed_keyspace";

const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// What a standby must do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Follow,
    Promote,
    /// The backup ends in the middle of a job or at a gap. The standby has the last whole cut, but
    /// the follower has no dump to compare it with.
    PromoteWithoutDump,
}

impl Order {
    pub fn name(self) -> &'static str {
        match self {
            Order::Follow => "follow",
            Order::Promote => "promote",
            Order::PromoteWithoutDump => "promote-without-dump",
        }
    }
}

/// How far a standby is, in the follower's `INFO`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum StandbyState {
    Following,
    Promoting,
    Promoted,
}

impl StandbyState {
    pub fn name(self) -> &'static str {
        match self {
            StandbyState::Following => "following",
            StandbyState::Promoting => "promoting",
            StandbyState::Promoted => "promoted",
        }
    }
}

pub(super) struct Standby<'a> {
    servers: &'a Servers<'a>,
    /// The first address of the destination.
    name: &'a str,
    /// The follower forgets a standby when this closes.
    link: Mutex<Option<RedisLink>>,
    order: Cell<Order>,
}

impl<'a> Standby<'a> {
    /// `None` unless the source is a follower.
    ///
    /// # Errors
    /// If the source does not respond. It could be a follower, so a signal must not end the import.
    pub async fn of(
        servers: &'a Servers<'a>,
        name: &'a str,
    ) -> std::io::Result<Option<Standby<'a>>> {
        let mut link = servers.connect(&servers.source.addresses[0]).await?;
        let info = link.send_request(&[b"INFO", b"replication"]).await?;

        let order = Cell::new(Order::Follow);
        let standby = Standby { servers, name, link: Mutex::new(Some(link)), order };
        Ok(info_field(&info, FOLLOWER_FIELD).map(|_| standby))
    }

    pub fn order(&self) -> Order {
        self.order.get()
    }

    /// Returns when the promotion is ordered.
    pub async fn wait_for_order(&self) {
        loop {
            let reply = self.send(STANDBY).await;
            let is_ordered = |order: &Order| reply == Some(Reply::text(order.name()));
            if let Some(order) =
                [Order::Promote, Order::PromoteWithoutDump].into_iter().find(is_ordered)
            {
                return self.order.set(order);
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }

    pub async fn report_promoted(&self) {
        self.send(PROMOTED).await;
    }

    /// `None` if the follower cannot be reached. The connection for its changes reports that.
    async fn send(&self, command: &str) -> Option<Reply> {
        let mut kept = self.link.lock().await;
        let mut link = match kept.take() {
            Some(link) => link,
            None => self.servers.connect(&self.servers.source.addresses[0]).await.ok()?,
        };
        let reply = link.send_request(&[command.as_bytes(), self.name.as_bytes()]).await.ok()?;
        *kept = Some(link);
        Some(reply)
    }
}
