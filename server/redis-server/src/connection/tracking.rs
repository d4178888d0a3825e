//! Client-side caching: `CLIENT TRACKING`.
//!
//! Messages about changed keys go through the mailbox of the connection. A key can change while a reply with its old
//! value is on the way. So a client that caches gets all messages after the replies, not before them.
//!
//! **Invariant.** A client learns nothing about a key that its user may not read. Refused commands track no keys. When
//! permissions change, the node forgets all tracked keys, and invalidates the caches of all clients.

use super::Connection;
use crate::commands::{is, syntax_error};
use crate::store::{Session, Store};
use bytes::Bytes;
use quorate_redis_data::Command;
use quorate_redis_data::pubsub::{CachingClient, Subscriber};
use quorate_resp::Reply;
use std::sync::{Arc, Weak};
use tokio::io::{AsyncRead, AsyncWrite};

/// These restrict what the node remembers. It remembers all keys that the client reads.
const OPTIONS: [&str; 3] = ["OPTIN", "OPTOUT", "NOLOOP"];

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// `CLIENT TRACKING`.
    pub(super) fn track(&mut self, arguments: &[Bytes]) -> Reply {
        let (mode, options) = (&arguments[2], &arguments[3..]);
        if !is(mode, "ON") && !is(mode, "OFF") {
            return syntax_error();
        }
        if !options.iter().all(|option| OPTIONS.iter().any(|known| is(option, known))) {
            return Reply::error(
                "ERR only OPTIN, OPTOUT and NOLOOP are supported: a client is informed about the keys that it has read, \
                 on the same connection",
            );
        }
        self.state.is_caching = is(mode, "ON");
        if self.state.is_caching {
            let rules = self.store.rules_revision();
            let mailbox = self.open_subscriptions(rules).mailbox.clone();
            let client: Weak<dyn CachingClient> = Arc::<crate::mailbox::Mailbox>::downgrade(&mailbox);
            self.store.broker(|broker| broker.tracked_keys().add(mailbox.id(), client));
        } else if let Some(subscriptions) = &self.subscriptions {
            let id = subscriptions.mailbox.id();
            self.store.broker(|broker| broker.tracked_keys().remove(id));
            self.note_subscriptions();
        }
        Reply::OK
    }

    /// Remembers the keys that the client is about to read. The commands of a transaction are refused together.
    pub(super) fn note_reads(&self, commands: &[Command], is_transaction: bool) {
        let Some(subscriptions) = self.subscriptions.as_ref().filter(|_| self.state.is_caching) else {
            return;
        };
        let (mailbox, rules) = (&subscriptions.mailbox, self.store.rules_revision());
        let is_permitted = |command: &Command| self.session.permit(command).is_ok();
        if is_transaction && !commands.iter().all(is_permitted) {
            return;
        }
        for command in commands.iter().filter(|command| command.spec().only_reads() && is_permitted(command))
        {
            if self.store.reports_changes(command.database()) {
                self.store.broker(|broker| broker.tracked_keys().read(mailbox.id(), command.keys()));
            } else {
                // The message follows the reply, so the client keeps nothing.
                command.keys().for_each(|key| mailbox.invalidate(Some(key)));
            }
        }
        if self.store.rules_revision() != rules {
            forget_tracked_keys(&self.store);
        }
    }
}

/// Permissions have changed, so clients must read their keys again.
pub(crate) fn forget_tracked_keys(store: &impl Store) {
    store.broker(|broker| broker.tracked_keys().changed(std::iter::once(None)));
}
