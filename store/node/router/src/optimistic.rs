//! Commands that need the values of several shards of a keyspace at once, such as scripts and `RENAME`.
//!
//! **Problem:** each shard has only its own keys. **Idea:** optimistic concurrency control, as clients do it with
//! `WATCH`:
//!
//! 1. Watch all keys.
//! 2. Read their values, unless one has changed.
//! 3. One shard evaluates the commands with these values, without changing anything: a *dry run*.
//! 4. Write what they would change in a transaction, unless a key has changed.
//!
//! After a change, the steps begin again, and step 1 also *locks* the keys, one shard after the other. Other writers
//! then wait, so nothing starves. A lock is only in the memory of a leader, and ends by itself.
//!
//! A script can use keys that it does not declare. Then step 3 names them, and the steps begin again with these keys.
//!
//! For an [`ElementMove`], step 2 reads only what decides it, and the router does step 3 itself.
//!
//! **Invariant:** all keys had the values of step 2 at one moment, between the steps 1 and 2. So commands that change
//! nothing end after step 3.
//!
//! **Invariant:** only the versions decide whether an attempt counts. Locks make it likely.
//!
//! Source: ADR 0030. Thomson et al., *Calvin* (2012), §3.2.1, for keys that are only known after a first run.

use crate::commit::{Commit, Reads};
use crate::context::{Context, Stop, unexpected};
use crate::coverage_points;
use crate::element_move::{Decision, ElementMove};
use crate::interface::Effect;
use crate::{plan, script_search};
use quorate_redis_data::{Command, DryRun, LockId, Refusal, ShardRequest, ShardResponse, Watched};
use quorate_resp::Reply;
use quorate_types::{Bytes, CollectMap, RequestFailure, Time, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

/// How many keys a script can use without declaring them. Each one can cost three round trips.
const UNDECLARED_MAX: usize = 64;
/// The maximum size of all values. Meanwhile, the shard that evaluates the commands does nothing else.
const VALUES_LEN_MAX_BYTES: usize = 16 << 20;
/// How long the first locks last. The time doubles with each attempt, because distant shards need more.
const FIRST_LOCK_MS: u64 = 1_000;

/// A database and a key.
type Key = (u16, Bytes);

pub(crate) struct Optimistic {
    /// The keys that the client watches.
    watched: Vec<Watched>,
    commands: Vec<Command>,
    /// The keys that scripts have used without declaring them.
    undeclared: Vec<Key>,
    /// Whether nothing is done if a command fails.
    is_strict: bool,
    /// Gives all attempts the same random numbers, because a script can name keys with them.
    seed: u64,
    /// No attempt begins later.
    deadline: Time,
    /// The locks of the last attempt that took any, and how long they last.
    lock: Option<(LockId, u64)>,
    /// The versions of all keys in the current attempt.
    versions: Vec<Watched>,
    state: OptimisticRound,
}

/// What the current round is for.
enum OptimisticRound {
    Begin,
    /// Watches the keys of a shard or of all. The keys of these shards are still to be locked.
    Watch(BTreeMap<usize, Vec<Key>>),
    Read,
    /// Evaluates the commands with these values.
    DryRun(Vec<Command>),
    /// Searches a script for the dry run.
    Search(Vec<Command>, Bytes),
    Write(Commit, DryRun),
    ReadElement(Reads, ElementMove),
    MoveElement(Commit),
}

impl Optimistic {
    pub fn new(
        context: &Context<'_>,
        watched: Vec<Watched>,
        commands: Vec<Command>,
        undeclared: Vec<Key>,
        is_strict: bool,
    ) -> Optimistic {
        let deadline = context.now + context.routing.timeout;
        Optimistic {
            watched,
            commands,
            undeclared,
            is_strict,
            seed: context.random(),
            deadline,
            lock: None,
            versions: Vec::new(),
            state: OptimisticRound::Begin,
        }
    }

    /// Returns the reply to each command.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Result<Vec<Reply>, Stop>> {
        let was_watching = matches!(self.state, OptimisticRound::Watch(_));
        let mut progress = self.next(context);
        bug!(UNKNOWN_WRITE_REPEATED, {
            if matches!(progress, Poll::Ready(Err(Stop::Failed(RequestFailure::TimedOut)))) {
                self.deadline = context.now + context.routing.timeout;
                progress = Poll::Ready(Err(Stop::Refused(Refusal::Changed)));
            }
        });
        let must_lock = match progress {
            Poll::Pending => return Poll::Pending,
            // After step 1, this is a key that the client watches.
            Poll::Ready(Err(Stop::Refused(Refusal::Changed))) if !was_watching => true,
            Poll::Ready(Err(Stop::Refused(Refusal::MissingKeys(keys))))
                if self.undeclared.len() + keys.len() <= UNDECLARED_MAX =>
            {
                // The locks stay, because the name of the next key can depend on a locked value.
                self.undeclared.extend(keys);
                false
            }
            Poll::Ready(Err(Stop::Refused(Refusal::Moved { .. }))) => {
                context.release_all();
                context.refresh_shards();
                false
            }
            end => {
                context.release_all();
                return end;
            }
        };
        if context.now >= self.deadline {
            context.release_all();
            return Poll::Ready(Err(RequestFailure::NotApplied.into()));
        }
        self.state = if must_lock { self.lock(context) } else { OptimisticRound::Begin };
        Poll::Pending
    }

    fn next(&mut self, context: &mut Context<'_>) -> Poll<Result<Vec<Reply>, Stop>> {
        self.state = match std::mem::replace(&mut self.state, OptimisticRound::Begin) {
            OptimisticRound::Begin => {
                self.versions.clear();
                context.watch(self.all_keys());
                OptimisticRound::Watch(BTreeMap::new())
            }
            OptimisticRound::Watch(left) => {
                self.versions.extend(context.take_responses()?.into_iter().flat_map(plan::watched));
                if left.is_empty() { self.read(context)? } else { self.lock_next(context, left) }
            }
            OptimisticRound::Read => {
                let values = |response| {
                    if let ShardResponse::Values(all) = response { all } else { unexpected(&response) }
                };
                let values = context.take_responses()?.into_iter().flat_map(values).collect();
                self.dry_run(context, values)
            }
            OptimisticRound::DryRun(values) => match context.take_response() {
                Ok(ShardResponse::DryRun(result)) => {
                    if let Some(error) =
                        result.replies.iter().find(|reply| self.is_strict && reply.is_error())
                    {
                        return Poll::Ready(Err(Stop::Refused(Refusal::Error(error.clone()))));
                    } else if result.changes.is_empty() {
                        return publish(context, result);
                    }
                    OptimisticRound::Write(self.commit(context, &result.changes, true), result)
                }
                Ok(other) => unexpected(&other),
                Err(Stop::Refused(Refusal::MissingScript(name))) => {
                    script_search::begin(context, &name);
                    OptimisticRound::Search(values, name)
                }
                Err(stop) => return Poll::Ready(Err(stop)),
            },
            OptimisticRound::Search(values, name) => {
                script_search::end(context, &name, &mut self.commands)?;
                self.dry_run(context, values)
            }
            OptimisticRound::Write(mut commit, result) => {
                commit.replies(context)?;
                return publish(context, result);
            }
            OptimisticRound::ReadElement(mut reads, element) => {
                match element.decide(&reads.replies(context)?) {
                    Decision::Reply(reply) => return Poll::Ready(Ok(vec![reply])),
                    // The error of a single change is the reply.
                    Decision::Write(changes) => {
                        OptimisticRound::MoveElement(self.commit(context, &changes, changes.len() > 1))
                    }
                }
            }
            OptimisticRound::MoveElement(mut commit) => {
                return Poll::Ready(Ok(commit.replies(context)?.into_iter().take(1).collect()));
            }
        };
        Poll::Pending
    }

    /// The keys that the commands use.
    fn used_keys(&self) -> BTreeSet<Key> {
        self.commands.iter().flat_map(Command::database_keys).chain(self.undeclared.iter().cloned()).collect()
    }

    fn all_keys(&self) -> BTreeSet<Key> {
        let mut keys = self.used_keys();
        keys.extend(self.watched.iter().map(|watched| (watched.database, watched.key.clone())));
        keys
    }

    /// Begins an attempt with locks. All routers and coordinators lock shards in ascending order, so none of them waits
    /// for another in a cycle.
    fn lock(&mut self, context: &mut Context<'_>) -> OptimisticRound {
        coverage_points::KEYS_LOCKED.reach();
        context.release_all();
        self.versions.clear();
        let duration_ms = self.lock.map_or(FIRST_LOCK_MS, |(_, last_ms)| last_ms.saturating_mul(2));
        self.lock = Some((LockId(context.random()), duration_ms));
        let keys = context.shards().group(self.all_keys(), |(_, key)| key);
        self.lock_next(context, keys)
    }

    fn lock_next(&self, context: &mut Context<'_>, mut left: BTreeMap<usize, Vec<Key>>) -> OptimisticRound {
        if let Some(((shard, keys), (id, duration_ms))) = left.pop_first().zip(self.lock) {
            context.release_later(shard, ShardRequest::Unlock { id });
            context.send(shard, ShardRequest::Lock { id, keys, duration_ms });
        }
        OptimisticRound::Watch(left)
    }

    fn read(&self, context: &mut Context<'_>) -> Result<OptimisticRound, Stop> {
        let versions: BTreeMap<(u16, &Bytes), &Watched> =
            self.versions.iter().map(|version| ((version.database, &version.key), version)).collect_map();
        let mut is_unchanged = self
            .watched
            .iter()
            .all(|watched| versions.get(&(watched.database, &watched.key)) == Some(&watched));
        bug!(CLIENT_WATCH_IGNORED, is_unchanged = true);
        if !is_unchanged {
            return Err(Stop::Refused(Refusal::Changed));
        }
        if let Some(element) = ElementMove::of(&self.commands).filter(|_| !self.is_strict) {
            return Ok(OptimisticRound::ReadElement(
                Reads::send(context, &self.versions, &element.reads()),
                element,
            ));
        }
        let used = self.used_keys();
        let shards = context.shards().group(self.versions.clone(), |version| &version.key);
        let len_max_bytes = VALUES_LEN_MAX_BYTES / shards.len().max(1);
        for (shard, mut watched) in shards {
            let keys = watched.iter().map(|version| (version.database, version.key.clone()));
            let keys = keys.filter(|key| used.contains(key)).collect();
            bug!(VALUES_READ_UNWATCHED, watched.clear());
            context.send(shard, ShardRequest::ReadValues { watched, keys, len_max_bytes });
        }
        Ok(OptimisticRound::Read)
    }

    fn dry_run(&self, context: &mut Context<'_>, values: Vec<Command>) -> OptimisticRound {
        let shard = plan::first_shard(context.shards(), &[], &self.commands);
        let commands = self.commands.clone();
        let seed = self.seed;
        context.send(shard, ShardRequest::DryRun { values: values.clone(), commands, seed });
        OptimisticRound::DryRun(values)
    }

    fn commit(&mut self, context: &mut Context<'_>, changes: &[Command], aborts_on_error: bool) -> Commit {
        bug!(CHANGES_UNWATCHED, self.versions.clear());
        bug!(UNDECLARED_UNWATCHED, {
            self.versions
                .retain(|watched| !self.undeclared.contains(&(watched.database, watched.key.clone())));
        });
        let lock = self.lock.map(|(id, _)| id);
        Commit::send(context, &self.versions, changes, aborts_on_error, lock)
    }
}

/// Publishes the messages of commands that have taken effect. Returns their replies.
fn publish(context: &mut Context<'_>, result: DryRun) -> Poll<Result<Vec<Reply>, Stop>> {
    if !result.messages.is_empty() {
        context.out.push(Effect::Publish(result.messages));
    }
    Poll::Ready(Ok(result.replies))
}
