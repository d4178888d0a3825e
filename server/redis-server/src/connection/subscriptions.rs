//! `SUBSCRIBE`, `PUBLISH` and related commands, and the messages for this connection.
//!
//! A message can arrive at any time. It is sent while the connection waits for a request or for a
//! blocked command, and otherwise before the next reply, as in Redis.

use super::Connection;
use crate::failure::CommandFailure;
use crate::mailbox::Mailbox;
use crate::state::ReplyMode;
use crate::store::{Session, Store};
use crate::wire::{Filled, WhenIdle, Wire};
use bytes::Bytes;
use quorate_redis_data::pubsub::{
    CHANNEL_RESERVED, Kind, Message, SENTINEL_CHANNEL, Subscriber, Topic,
};
use quorate_resp::{Protocol, Reply};
use quorate_types::GroupId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// The maximum number of subscriptions of a connection.
const TOPICS_MAX: usize = 1 << 20;
/// The maximum number of different patterns in a keyspace. Each of its messages is compared with
/// all of them.
const PATTERNS_MAX: usize = 1 << 14;
/// Messages that are sent together, while the others wait in the mailbox.
const TOGETHER_LEN_BYTES: usize = 256 << 10;

/// The subscriptions of a connection, which end when this is dropped.
pub(super) struct Subscriptions<S: Store> {
    store: S,
    pub(super) mailbox: Arc<Mailbox>,
    /// All belong to the keyspace that the connection used when it subscribed to the first one.
    topics: BTreeSet<Topic>,
    /// The revision of the permissions that allowed all topics.
    pub(super) rules: u64,
}

impl<S: Store> Drop for Subscriptions<S> {
    fn drop(&mut self) {
        let topics: Vec<Topic> = std::mem::take(&mut self.topics).into_iter().collect();
        self.store.unsubscribe(self.mailbox.id(), &topics);
        self.store.broker(|broker| broker.tracked_keys().remove(self.mailbox.id()));
    }
}

/// About how much memory a subscription needs. Each node also knows those of the other nodes.
fn memory_bytes(topic: &Topic) -> usize {
    1024 + 3 * topic.name.len()
}

/// Returns when the client closes the connection, and sends published messages until then.
pub(super) async fn ended<S: Store, T: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<T>,
    subscriptions: Option<&Subscriptions<S>>,
) {
    let Some(Subscriptions { store, mailbox, rules, .. }) = subscriptions else {
        return wire.ended().await;
    };
    loop {
        tokio::select! {
            () = wire.ended() => return,
            () = mailbox.filled() => {}
        }
        // After a change of the permissions, they are checked before the next message.
        if store.rules_revision() == *rules {
            mailbox.take(&mut wire.output, TOGETHER_LEN_BYTES);
            if wire.flush().await.is_err() {
                return;
            }
        }
    }
}

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// Waits for more input, and sends published messages until then.
    pub(super) async fn fill(&mut self, when_idle: WhenIdle) -> io::Result<Filled> {
        loop {
            let Some(subscriptions) = &self.subscriptions else {
                return self.wire.fill(when_idle).await;
            };
            tokio::select! {
                filled = self.wire.fill(when_idle) => return filled,
                () = subscriptions.mailbox.filled() => {}
            }
            self.read_clock();
            self.collect_some(TOGETHER_LEN_BYTES);
            if self.state.is_closing {
                return Ok(Filled::End);
            }

            // Requests may arrive while the messages cannot be sent.
            let received_len_bytes = self.wire.received_len_bytes;
            self.wire.flush().await?;
            if self.wire.received_len_bytes > received_len_bytes {
                return Ok(Filled::Input);
            }
        }
    }

    /// Moves published messages to the output. If the user has lost the permission for a topic, the
    /// connection ends, as in Redis. A client that [caches](super::tracking) gets them later.
    pub(super) fn collect_messages(&mut self) {
        if !self.state.is_caching() {
            self.collect_some(usize::MAX);
        }
    }

    /// As [`Connection::collect_messages`], until the output has `max` bytes.
    pub(super) fn collect_some(&mut self, max: usize) {
        let Some(subscriptions) = self.subscriptions.as_mut() else { return };
        let rules = self.store.rules_revision();
        if subscriptions.mailbox.is_empty() && subscriptions.rules == rules || self.state.is_closing
        {
            return;
        }
        if subscriptions.rules != rules {
            let may_monitor = !self.state.is_monitor || self.session.may_administer();
            let may_track = self.state.tracking.iter().all(|tracking| {
                tracking
                    .prefixes
                    .iter()
                    .all(|prefix| self.session.may_track(tracking.keyspace, prefix))
            });
            if !may_monitor
                || !may_track
                || !subscriptions.topics.iter().all(|topic| self.session.may_subscribe(topic))
            {
                self.state.is_closing = true;
                return;
            }
            subscriptions.mailbox.hide_invalidated_keys();
            subscriptions.rules = rules;
        }
        subscriptions.mailbox.take(&mut self.wire.output, max);
        self.session.on_messages();
    }

    /// Writes a confirmation, whether or not the client wants replies.
    fn confirm(&mut self, name: &'static str, kind: Kind, topic: Option<&Bytes>) {
        let [channels, patterns, shard_channels] = self.state.subscribed;
        let left = if kind == Kind::ShardChannel { shard_channels } else { channels + patterns };
        let topic = topic.map_or(Reply::Null, |name| Reply::Bulk(name.clone()));
        let confirmation = Reply::Push(vec![Reply::text(name), topic, Reply::count(left)]);
        confirmation.write(self.state.protocol, &mut self.wire.output);
    }

    /// The subscriptions, without any at first. `rules` is the revision of the permissions that
    /// were checked.
    pub(super) fn open_subscriptions(&mut self, rules: u64) -> &mut Subscriptions<S> {
        self.subscriptions.get_or_insert_with(|| {
            let port = self.state.port.clone();
            let connected = self.state.connected().clone();
            let mailbox = Mailbox::open(port, connected, self.state.protocol);
            Box::new(Subscriptions {
                store: self.store.clone(),
                mailbox,
                topics: BTreeSet::new(),
                rules,
            })
        })
    }

    fn subscribed_keyspace(&self) -> Option<GroupId> {
        Some(self.subscriptions.as_ref()?.topics.first()?.keyspace)
    }

    pub(super) async fn subscribe(
        &mut self,
        name: &'static str,
        kind: Kind,
        names: &[Bytes],
    ) -> Option<Reply> {
        if self.is_in_exec && kind == Kind::ShardChannel {
            return Some(Reply::error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"));
        }

        let selected = match self.session.use_channels(self.state.database).await {
            Ok(selected) => selected,
            Err(failure) => return Some(failure.reply()),
        };
        let keyspace = self.subscribed_keyspace().unwrap_or(selected);
        // The names are kept for long, so they must not keep the read buffer.
        let topic = |name: &Bytes| Topic { keyspace, kind, name: Bytes::copy_from_slice(name) };
        let topics: Vec<Topic> = names.iter().map(topic).collect();

        let rules = self.store.rules_revision();
        if !topics.iter().all(|topic| self.session.may_subscribe(topic)) {
            return Some(CommandFailure::ChannelNotPermitted.reply());
        }
        if kind == Kind::Pattern
            && self.store.broker(|broker| broker.patterns(keyspace)) + topics.len() > PATTERNS_MAX
        {
            return Some(Reply::error(
                "ERR too many patterns: the clients of a keyspace can subscribe to 16384. Use SUBSCRIBE for single channels",
            ));
        }
        if self.wire.topics_len_bytes + topics.iter().map(memory_bytes).sum::<usize>()
            > self.state.port.config.memory.pool().len_bytes() / 2
        {
            return Some(Reply::error("ERR too many subscriptions"));
        }

        if keyspace == selected {
            self.state.listen_to(self.state.database, keyspace);
        }
        let subscriptions = self.open_subscriptions(rules);
        if subscriptions.topics.len() + topics.len() > TOPICS_MAX {
            return Some(Reply::error("ERR too many subscriptions"));
        }

        let mut added = vec![false; topics.len()];
        for (topic, is_new) in topics.iter().zip(&mut added) {
            *is_new = subscriptions.topics.insert(topic.clone());
        }
        let client: Arc<dyn Subscriber> = subscriptions.mailbox.clone();
        self.store.subscribe(&client, &topics).await;

        for (topic, is_new) in topics.iter().zip(added) {
            if is_new {
                self.state.subscribed[kind as usize] += 1;
                self.wire.topics_len_bytes += memory_bytes(topic);
            }
            self.confirm(name, kind, Some(&topic.name));
        }
        self.note_subscriptions();
        self.skip_reply();
        None
    }

    /// `CLIENT REPLY SKIP` counts a command whose confirmations were written nevertheless.
    fn skip_reply(&mut self) {
        if self.state.wanted == ReplyMode::AllButNext {
            self.state.wanted = ReplyMode::All;
        }
    }

    /// Ends the subscriptions to these names, or to all of this kind if there are no names.
    pub(super) fn unsubscribe(&mut self, name: &'static str, kind: Kind, names: &[Bytes]) {
        let known = self.subscriptions.iter().flat_map(|subscriptions| &subscriptions.topics);
        let topics: Vec<Topic> = if names.is_empty() {
            known.filter(|topic| topic.kind == kind).cloned().collect()
        } else {
            let keyspace = self.subscribed_keyspace().unwrap_or_default();
            names.iter().map(|name| Topic { keyspace, kind, name: name.clone() }).collect()
        };
        if let Some(subscriptions) = &self.subscriptions {
            self.store.unsubscribe(subscriptions.mailbox.id(), &topics);
        }
        // Messages that were published before.
        self.collect_messages();
        for topic in &topics {
            let subscriptions = self.subscriptions.as_mut();
            let is_known =
                subscriptions.is_some_and(|subscriptions| subscriptions.topics.remove(topic));
            self.state.subscribed[kind as usize] -= usize::from(is_known);
            self.wire.topics_len_bytes -= usize::from(is_known) * memory_bytes(topic);
            self.confirm(name, kind, Some(&topic.name));
        }
        if topics.is_empty() {
            self.confirm(name, kind, None);
        }
        self.note_subscriptions();
        self.skip_reply();
    }

    pub(super) fn note_subscriptions(&mut self) {
        self.state.connected().seen().subscribed = self.state.subscribed;
        if !self.state.is_subscriber() && !self.state.is_monitor && !self.state.is_caching() {
            self.subscriptions = None;
            self.state.connected().seen().listens_to.clear();
            self.state.connected().seen().caches_from.clear();
            self.wire.topics_len_bytes = 0;
        }
    }

    pub(super) async fn publish(&mut self, kind: Kind, arguments: &[Bytes]) -> Reply {
        let message = match self.session.use_channels(self.state.database).await {
            Ok(keyspace) => Message {
                keyspace,
                kind,
                channel: arguments[1].clone(),
                payload: arguments[2].clone(),
            },
            Err(failure) => return failure.reply(),
        };
        if !self.session.may_publish(&message) {
            return CommandFailure::ChannelNotPermitted.reply();
        }
        if message.channel == SENTINEL_CHANNEL {
            return CHANNEL_RESERVED;
        }
        Reply::count(self.store.publish(&message))
    }

    /// The error for a command that a subscriber cannot use. In version 2 of the protocol, clients
    /// could not tell replies from messages.
    pub(super) fn refuse_if_subscribed(&self, name: &str) -> Option<Reply> {
        const ALLOWED: [&str; 9] = [
            "subscribe",
            "unsubscribe",
            "psubscribe",
            "punsubscribe",
            "ssubscribe",
            "sunsubscribe",
            "ping",
            "quit",
            "reset",
        ];
        let is_limited = self.state.is_subscriber() && self.state.protocol == Protocol::Resp2;
        (is_limited && !ALLOWED.contains(&name)).then(|| {
            Reply::error(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
                 in this context"
            ))
        })
    }
}
