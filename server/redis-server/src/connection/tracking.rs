//! Client-side caching: `CLIENT TRACKING`.
//!
//! Messages about changed keys go through the mailbox of the connection. A key can change while a
//! reply with its old value is on the way. So a client that caches gets all messages after the
//! replies, not before them. With `REDIRECT`, its connection passes them on at the same moment.
//!
//! **Invariant.** A client learns nothing about a key that its user may not read. Refused commands
//! track no keys. When permissions change, the node forgets all tracked keys, and invalidates the
//! caches of all clients.

use super::Connection;
use crate::commands::{is, syntax_error};
use crate::failure::CommandFailure;
use crate::state::{TrackingMode, TrackingOptions};
use crate::store::{Session, Store};
use bytes::Bytes;
use quorate_redis_data::pubsub::{CachingClient, Subscriber};
use quorate_redis_data::{Command, Group};
use quorate_resp::{Protocol, Reply, parse_integer};
use std::sync::{Arc, Weak};
use tokio::io::{AsyncRead, AsyncWrite};

/// The maximum number of prefixes of a client, and the maximum length of each. A changed key is
/// looked up once for each length.
const PREFIXES_MAX: usize = 256;
const PREFIX_LEN_MAX_BYTES: usize = 256;

/// The options of `CLIENT TRACKING`.
fn parse(arguments: &[Bytes]) -> Result<TrackingOptions, Reply> {
    let mut options = TrackingOptions::default();
    let mut arguments = arguments.iter();
    let mut has_optin = false;
    let mut has_optout = false;
    let mut has_bcast = false;
    while let Some(option) = arguments.next() {
        match &option.to_ascii_lowercase()[..] {
            b"optin" => has_optin = true,
            b"optout" => has_optout = true,
            b"bcast" => has_bcast = true,
            b"noloop" => options.has_noloop = true,
            b"prefix" => {
                options
                    .prefixes
                    .push(Bytes::copy_from_slice(arguments.next().ok_or_else(syntax_error)?));
            }
            b"redirect" => {
                let id = parse_integer(arguments.next().ok_or_else(syntax_error)?);
                let id =
                    id.ok_or_else(|| Reply::error("ERR value is not an integer or out of range"))?;
                if options.redirect.replace(id as u64).is_some() {
                    return Err(Reply::error(
                        "ERR A client can only redirect to a single other client",
                    ));
                }
            }
            _ => return Err(syntax_error()),
        }
    }

    options.mode = match (has_bcast, has_optin, has_optout) {
        (false, ..) if !options.prefixes.is_empty() => {
            return Err(Reply::error("ERR PREFIX option requires BCAST mode to be enabled"));
        }
        (true, false, false) => TrackingMode::Broadcast,
        (true, ..) => {
            return Err(Reply::error("ERR OPTIN and OPTOUT are not compatible with BCAST"));
        }
        (false, true, true) => return Err(Reply::error("ERR You can't use both OPTIN and OPTOUT")),
        (false, true, false) => TrackingMode::OptIn,
        (false, false, true) => TrackingMode::OptOut,
        (false, false, false) => TrackingMode::Reads,
    };

    // Each key has the empty prefix.
    if has_bcast && options.prefixes.is_empty() {
        options.prefixes.push(Bytes::new());
    }
    Ok(options)
}

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// `CLIENT TRACKING`.
    pub(super) async fn track(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let mut options = parse(&arguments[3..])?;
        let rules = self.store.rules_revision();

        if is(&arguments[2], "OFF") {
            self.state.tracking = None;
            self.state.connected().seen().is_caching = false;
            if let Some(subscriptions) = &self.subscriptions {
                self.store
                    .broker(|broker| broker.tracked_keys().remove(subscriptions.mailbox.id()));
                self.note_subscriptions();
            }
            return Ok(Reply::OK);
        }

        if !is(&arguments[2], "ON") {
            return Err(syntax_error());
        }

        let selected = self.session.use_channels(self.state.database).await;
        let channels = selected.map_err(|failure| failure.reply())?;
        options.keyspace = self.store.keyspace_id(self.state.database).unwrap_or(channels);
        if let Some(before) = &self.state.tracking {
            if (before.mode == TrackingMode::Broadcast) != (options.mode == TrackingMode::Broadcast)
            {
                return Err(Reply::error(
                    "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
                     re-enabling it with a different mode.",
                ));
            }
            options.prefixes.extend(before.prefixes.iter().cloned());
        }

        options.prefixes.sort();
        options.prefixes.dedup();
        self.check_prefixes(&options)?;
        if let Some(id) = options.redirect {
            self.check_redirect(id)?;
        }

        self.store.begin_tracking().await;
        let mailbox = self.open_subscriptions(rules).mailbox.clone();
        mailbox.set_redirect(options.redirect);
        let client: Weak<dyn CachingClient> = Arc::<crate::mailbox::Mailbox>::downgrade(&mailbox);
        self.store.broker(|broker| {
            broker.tracked_keys().add(mailbox.id(), client, options.keyspace, &options.prefixes);
        });

        self.state.cache_from(self.state.database, options.keyspace);
        self.state.tracking = Some(Box::new(options));
        self.state.connected().seen().is_caching = true;
        Ok(Reply::OK)
    }

    fn check_prefixes(
        &self,
        TrackingOptions { keyspace, prefixes, .. }: &TrackingOptions,
    ) -> Result<(), Reply> {
        if prefixes.len() > PREFIXES_MAX
            || prefixes.iter().any(|prefix| prefix.len() > PREFIX_LEN_MAX_BYTES)
        {
            return Err(Reply::error(
                "ERR a client can track 256 prefixes, each of up to 256 bytes",
            ));
        }
        if !prefixes.is_empty() && !self.store.reports_changes(self.state.database) {
            return Err(Reply::error("ERR BCAST needs a linearizable or sequential keyspace"));
        }
        let is_permitted = prefixes.iter().all(|prefix| self.session.may_track(*keyspace, prefix));
        if is_permitted { Ok(()) } else { Err(CommandFailure::KeyNotPermitted.reply()) }
    }

    /// Checks whether the client with this id can get the messages of this one.
    fn check_redirect(&self, id: u64) -> Result<(), Reply> {
        let other = self.state.port.clients.get(id).map(|other| other.seen().clone());
        let other = other
            .ok_or_else(|| Reply::error("ERR The client ID you want redirect to does not exist"))?;
        if other.user != self.state.connected().seen().user {
            return Err(Reply::error(
                "ERR the client that gets the messages must have the same user",
            ));
        }
        let has_mailbox =
            id == self.client.id || other.mailbox.is_some_and(|mailbox| mailbox.strong_count() > 0);
        if other.protocol == Protocol::Resp3 && !has_mailbox {
            return Err(Reply::error(
                "ERR the client that gets the messages must subscribe to __redis__:invalidate first",
            ));
        }
        Ok(())
    }

    /// Remembers the keys that the client is about to read. The commands of a transaction are
    /// refused together.
    pub(super) fn note_reads(&self, commands: &[Command], is_transaction: bool) {
        let Some((tracking, subscriptions)) =
            self.state.tracking.as_ref().zip(self.subscriptions.as_ref())
        else {
            return;
        };
        let mailbox = &subscriptions.mailbox;
        let rules = self.store.rules_revision();
        let is_permitted = |command: &Command| self.session.permit(command).is_ok();
        if is_transaction && !commands.iter().all(is_permitted) {
            return;
        }
        let reads = |command: &&Command| {
            command.spec().only_reads() || command.spec().group == Group::Script
        };
        for command in commands.iter().filter(reads).filter(|command| is_permitted(command)) {
            let database = command.database();
            let is_broadcast = tracking.mode == TrackingMode::Broadcast;
            let is_reported = |keyspace: &_| {
                // The scores of a leaderboard are in other keys.
                self.store.reports_changes(database)
                    && command.spec().group != Group::Leaderboard
                    && (!is_broadcast || *keyspace == tracking.keyspace)
            };
            match self.store.keyspace_id(database).filter(is_reported) {
                // The message follows the reply, so the client keeps nothing.
                None => command.keys().for_each(|key| mailbox.invalidate(Some(key))),
                Some(_) if is_broadcast => {}
                Some(keyspace) => {
                    self.state.cache_from(database, keyspace);
                    self.store.broker(|broker| {
                        broker.tracked_keys().read(mailbox.id(), keyspace, command.keys());
                    });
                }
            }
        }
        if self.store.rules_revision() != rules {
            forget_tracked_keys(&self.store);
        }
    }

    /// Tells a tracking client not to keep the reply to a blocking read. Noting its keys would not
    /// help: the write that ends the wait would use up that note.
    pub(super) fn forget_reply(&self, command: &Command) {
        if let Some(subscriptions) = self.state.tracking.as_ref().and(self.subscriptions.as_ref())
            && command.only_reads()
        {
            command.keys().for_each(|key| subscriptions.mailbox.invalidate(Some(key)));
        }
    }
}

/// Permissions have changed, so clients must read their keys again.
pub(crate) fn forget_tracked_keys(store: &impl Store) {
    store.broker(|broker| broker.tracked_keys().invalidate_all());
}
