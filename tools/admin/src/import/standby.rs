//! An import that follows `quorate backup follow` is a *standby*. Only an order ends it well.
//!
//! The import asks the follower for its order every second, and `quorate backup promote` leaves the
//! order there. These commands of the follower's port take the name of the standby:
//!
//! ```text
//! STANDBY NAME             returns the options of the promotion, or nil without an order
//! PROMOTE NAME [OPTION …]  orders the promotion. Returns 0 if no such standby is connected
//! REFUSED NAME REASON      says that the standby has changed nothing, and keeps following
//! PROMOTED NAME            says that the destination serves the data
//! ```
//!
//! **Invariants:** no signal promotes a standby, because a reboot sends one, too. And no refused
//! promotion ends it, because it may be the last copy.

use super::primary::Servers;
use crate::load::redis_port::info_field;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Mutex;

pub(crate) const STANDBY: &str = "standby";
pub(crate) const PROMOTE: &str = "promote";
pub(crate) const REFUSED: &str = "refused";
pub(crate) const PROMOTED: &str = "promoted";
/// Only the `INFO` of a follower has this field. It names the keyspace.
pub(crate) const FOLLOWER_FIELD: &str = "followed_keyspace";

const ASK_INTERVAL: Duration = Duration::from_secs(1);
const REASON_CHARS_MAX: usize = 1_000;
const REPLACE: &[u8] = b"replace";
const NO_COMPARE: &[u8] = b"no-compare";

/// The order to promote a standby.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Promotion {
    /// Keys that clients have written to the standby are no obstacle.
    pub replaces: bool,
    /// The standby requests no dump. The follower has none in the middle of a job, or at a gap.
    pub skips_comparison: bool,
}

impl Promotion {
    pub fn options(self) -> impl Iterator<Item = &'static [u8]> {
        let all = [(self.replaces, REPLACE), (self.skips_comparison, NO_COMPARE)];
        all.into_iter().filter(|(is_set, _)| *is_set).map(|(_, option)| option)
    }

    /// `has` says whether an option was given.
    pub fn with(has: impl Fn(&[u8]) -> bool) -> Promotion {
        Promotion { replaces: has(REPLACE), skips_comparison: has(NO_COMPARE) }
    }
}

/// How far a standby is, in the follower's `INFO`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StandbyState {
    /// It has refused its last promotion for this reason, unless that is empty.
    Following {
        refusal: String,
    },
    Promoting(Promotion),
    Promoted,
}

impl StandbyState {
    pub const FOLLOWING: &str = "following";
    pub const PROMOTING: &str = "promoting";
    pub const PROMOTED: &str = "promoted";
}

/// Its name, a comma, and the refusal.
impl std::fmt::Display for StandbyState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StandbyState::Following { refusal } => write!(f, "{},{refusal}", Self::FOLLOWING),
            StandbyState::Promoting(_) => write!(f, "{},", Self::PROMOTING),
            StandbyState::Promoted => write!(f, "{},", Self::PROMOTED),
        }
    }
}

pub(super) struct Standby<'a> {
    servers: &'a Servers<'a>,
    /// The first address of the destination.
    name: &'a str,
    /// The follower forgets a standby when this closes.
    link: Mutex<Option<RedisLink>>,
    /// The order that is being carried out.
    promotion: Cell<Option<Promotion>>,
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

        let link = Mutex::new(Some(link));
        let standby = Standby { servers, name, link, promotion: Cell::default() };
        Ok(info_field(&info, FOLLOWER_FIELD).map(|_| standby))
    }

    pub fn promotion(&self) -> Option<Promotion> {
        self.promotion.get()
    }

    /// Asks for orders until it is dropped. It also asks during a promotion, because the follower
    /// closes idle connections.
    pub async fn ask_for_orders(&self) -> Infallible {
        loop {
            if let Some(Reply::Array(options)) = self.send(STANDBY, None).await
                && self.promotion.get().is_none()
            {
                eprintln!("promoting the standby: applying the last changes");
                let has = |option: &[u8]| options.contains(&Reply::Bulk(option.to_vec().into()));
                self.promotion.set(Some(Promotion::with(has)));
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }

    /// Ends the promotion without a change.
    pub async fn refuse(&self, reason: &str) {
        eprintln!("the standby was not promoted, and keeps following: {reason}");
        let reason = String::from_iter(reason.chars().take(REASON_CHARS_MAX));
        // The follower must drop its order first, or that would be taken for a new one.
        self.send(REFUSED, Some(&reason)).await;
        self.promotion.set(None);
    }

    pub async fn report_promoted(&self) {
        self.send(PROMOTED, None).await;
    }

    /// `None` if the follower cannot be reached. The connection for its changes reports that.
    async fn send(&self, command: &str, argument: Option<&str>) -> Option<Reply> {
        let mut kept = self.link.lock().await;
        let mut link = match kept.take() {
            Some(link) => link,
            None => self.servers.connect(&self.servers.source.addresses[0]).await.ok()?,
        };

        let words = [command, self.name].into_iter().chain(argument);
        let reply = link.send_request(&Vec::from_iter(words.map(str::as_bytes))).await.ok()?;
        *kept = Some(link);
        Some(reply)
    }
}
