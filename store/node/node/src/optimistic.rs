//! Commands that need the values of several shards of a keyspace at once, such as scripts and `RENAME`.
//!
//! **Problem:** each shard has only its own keys. **Idea:** optimistic concurrency control, as clients do it with
//! `WATCH`:
//!
//! 1. Watch all keys.
//! 2. Read their values, unless one has changed.
//! 3. One shard evaluates the commands with these values, without changing anything.
//! 4. Write what they would change in a transaction, unless a key has changed. In that case, begin again.
//!
//! A script can use keys that it does not declare. Then step 3 names them, and the steps begin again with these keys.
//!
//! **Invariant:** all keys had the values of step 2 at one moment, between the steps 1 and 2. So commands that change
//! nothing end after step 3.
//!
//! Source: Thomson et al., *Calvin* (2012), §3.2.1, for keys that are only known after a first run.

use crate::fan_out::ShardMap;
use quorate_redis_data::pubsub::Message;
use quorate_redis_data::{Command, Group, MissingKeys, OptimisticRequest, Request, Response, Watched};
use quorate_resp::Reply;
use quorate_types::{Bytes, bug};
use std::collections::{BTreeMap, BTreeSet};

/// How often the commands are tried.
const TRIES_MAX: usize = 8;
/// How many keys a script can use without declaring them. Each one can cost three round trips.
const UNDECLARED_MAX: usize = 64;
/// The maximum size of all values. Meanwhile, the shard that evaluates the commands does nothing else.
const VALUES_LEN_MAX_BYTES: usize = 16 << 20;

/// A database and a key.
type Key = (u16, Bytes);

/// Executes commands with values of several shards.
#[derive(Debug)]
pub struct Optimistic {
    shards: ShardMap,
    /// Whether the client waits for the reply to a transaction.
    is_transaction: bool,
    /// The keys that the client watches.
    watched: Vec<Watched>,
    commands: Vec<Command>,
    /// The keys that scripts have used without declaring them.
    undeclared: Vec<Key>,
    tries: usize,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Watch,
    /// Reads the values of these keys, while they have these versions.
    Read(Vec<Key>, Vec<Watched>),
    Evaluate(Vec<Watched>),
    /// Writes what has changed. Then the client gets these replies.
    Write(Vec<Reply>, Vec<Message>),
}

/// How to continue.
#[derive(Debug)]
pub enum Progress {
    /// Send these requests, at the same time or one after the other. [`Request::key`] says to which shard.
    Send(Vec<Request>),
    /// The response for the client, and what to publish.
    Done(Response, Vec<Message>),
}

impl Optimistic {
    /// Begins to execute this request if no shard can do it alone, or together with others ([`ShardMap::place`]).
    /// `None` also if it is refused.
    #[must_use]
    pub fn begin_if_needed(request: &Request, shards: ShardMap) -> Option<(Optimistic, Vec<Request>)> {
        let (watched, commands) = match request {
            Request::Commands(commands) => (&[][..], commands),
            Request::Transaction { watched, commands } => (&watched[..], commands),
            _ => return None,
        };
        let keys = watched.iter().map(|watched| &watched.key).chain(commands.iter().flat_map(Command::keys));
        let needs_several = shards.crossing(keys).is_some() && shards.last_of(request).is_none();
        needs_several.then(|| Optimistic::begin(request, shards)).flatten()
    }

    /// Begins to execute this request. `None` if it may block, or uses keys that nobody can know in advance.
    #[must_use]
    pub fn begin(request: &Request, shards: ShardMap) -> Option<(Optimistic, Vec<Request>)> {
        let (watched, commands) = match request {
            Request::Commands(commands) if commands.len() == 1 && request.waiting().is_none() => {
                (Vec::new(), commands)
            }
            Request::Transaction { watched, commands } => (watched.clone(), commands),
            _ => return None,
        };
        let is_transaction = matches!(request, Request::Transaction { .. });
        let is_script = !is_transaction && commands[0].spec().group == Group::Script;
        if !is_script && !commands.iter().all(Command::names_its_keys) {
            return None;
        }
        let (commands, undeclared, step) = (commands.clone(), Vec::new(), Step::Watch);
        let mut begun = Optimistic { shards, is_transaction, watched, commands, undeclared, tries: 0, step };
        let requests = begun.watch();
        Some((begun, requests))
    }

    /// The keys of the commands.
    fn keys(&self) -> BTreeSet<Key> {
        let named =
            self.commands.iter().flat_map(|command| command.keys().map(|key| (command.database(), key)));
        named.map(|(database, key)| (database, key.clone())).chain(self.undeclared.iter().cloned()).collect()
    }

    fn by_shard<T>(&self, all: impl IntoIterator<Item = T>, key: impl Fn(&T) -> &Bytes) -> Vec<Vec<T>> {
        let mut shards: BTreeMap<usize, Vec<T>> = BTreeMap::new();
        for one in all {
            shards.entry(self.shards.of(key(&one))).or_default().push(one);
        }
        shards.into_values().collect()
    }

    fn watch(&mut self) -> Vec<Request> {
        self.step = Step::Watch;
        let watched = self.watched.iter().map(|watched| (watched.database, watched.key.clone()));
        let all: BTreeSet<Key> = self.keys().into_iter().chain(watched).collect();
        self.by_shard(all, |(_, key)| key).into_iter().map(Request::Watch).collect()
    }

    /// Handles the responses to all requests, in their order.
    pub fn on_responses(&mut self, responses: Vec<Response>) -> Progress {
        let mut replies = Vec::new();
        let (mut versions, mut dry_run) = (Vec::new(), None);
        for response in responses {
            match response {
                Response::Watching(watched) => versions.extend(watched),
                Response::Replies(all) => replies.extend(all),
                Response::DryRun { replies, changes, messages } => {
                    dry_run = Some((replies, changes, messages));
                }
                other => unreachable!("{other:?} is the response to another request"),
            }
        }
        let missing = MissingKeys::named_in(&replies);
        if !missing.is_empty() && self.undeclared.len() + missing.len() <= UNDECLARED_MAX {
            self.undeclared.extend(missing);
            return Progress::Send(self.watch());
        }
        if let Some(error) = replies.iter().position(Reply::is_error) {
            return Progress::Done(Response::Replies(vec![replies.swap_remove(error)]), Vec::new());
        }
        if replies.contains(&Reply::NullArray) {
            return self.try_again();
        }
        match std::mem::replace(&mut self.step, Step::Watch) {
            Step::Watch => self.read(versions),
            Step::Read(keys, versions) => self.evaluate(keys, versions, replies),
            Step::Evaluate(mut watched) => {
                let (replies, commands, messages) = dry_run.expect("it is no error");
                if commands.is_empty() {
                    return self.end(replies, messages);
                }
                bug!(ChangesUnwatched, watched.clear());
                bug!(UndeclaredUnwatched, {
                    watched.retain(|one| !self.undeclared.contains(&(one.database, one.key.clone())));
                });
                self.step = Step::Write(replies, messages);
                let write = OptimisticRequest::Write { watched, commands };
                Progress::Send(vec![Request::CrossShard(Box::new(Request::Optimistic(write)))])
            }
            Step::Write(replies, messages) => self.end(replies, messages),
        }
    }

    fn try_again(&mut self) -> Progress {
        self.tries += 1;
        if self.tries < TRIES_MAX {
            return Progress::Send(self.watch());
        }
        let text = "ERR nothing was done: the keys are in several shards of this keyspace, and others changed them in each of 8 \
                    attempts. Put the same {tag} into the names of all keys";
        Progress::Done(Response::Replies(vec![Reply::error(text)]), Vec::new())
    }

    fn read(&mut self, versions: Vec<Watched>) -> Progress {
        let seen: BTreeMap<(u16, &Bytes), &Watched> =
            versions.iter().map(|version| ((version.database, &version.key), version)).collect();
        if !self.watched.iter().all(|watched| seen.get(&(watched.database, &watched.key)) == Some(&watched)) {
            return Progress::Done(Response::Replies(vec![Reply::NullArray]), Vec::new());
        }
        let (used, shards) = (self.keys(), self.by_shard(versions.clone(), |version| &version.key));
        let len_max_bytes = VALUES_LEN_MAX_BYTES / shards.len().max(1);
        let mut all = Vec::new();
        let read = |watched: Vec<Watched>| {
            let keys = watched.iter().map(|version| (version.database, version.key.clone()));
            let keys: Vec<Key> = keys.filter(|key| used.contains(key)).collect();
            all.extend(keys.iter().cloned());
            Request::Optimistic(OptimisticRequest::Read { watched, keys, len_max_bytes })
        };
        let requests = shards.into_iter().map(read).collect();
        self.step = Step::Read(all, versions);
        Progress::Send(requests)
    }

    fn evaluate(&mut self, keys: Vec<Key>, versions: Vec<Watched>, replies: Vec<Reply>) -> Progress {
        let replies = replies.into_iter().flat_map(|reply| match reply {
            Reply::Array(replies) => replies,
            other => unreachable!("{other:?} is no reply to a transaction"),
        });
        let replies: Vec<Reply> = replies.collect();
        // Each key has two replies.
        let state = keys.into_iter().zip(replies.chunks(2));
        let state =
            state.map(|((database, key), replies)| Command::put_state(database, key, replies)).collect();
        self.step = Step::Evaluate(versions);
        let commands = self.commands.clone();
        Progress::Send(vec![Request::Optimistic(OptimisticRequest::DryRun { state, commands })])
    }

    fn end(&self, replies: Vec<Reply>, messages: Vec<Message>) -> Progress {
        let replies = if self.is_transaction { vec![Reply::Array(replies)] } else { replies };
        Progress::Done(Response::Replies(replies), messages)
    }
}
