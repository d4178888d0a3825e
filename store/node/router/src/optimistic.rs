//! Commands that need the values of several shards of a keyspace at once, such as scripts and
//! `RENAME`.
//!
//! **Problem:** each shard has only its own keys. **Idea:** optimistic concurrency control, as
//! clients do it with `WATCH`:
//!
//! 1. Watch all keys.
//! 2. Read their values, unless one has changed.
//! 3. One shard evaluates the commands with these values, without changing anything: a *dry run*.
//! 4. Write what they would change in a transaction, unless a key has changed.
//!
//! After a change, the steps begin again, and step 1 also *locks* the keys, one shard after the
//! other. Other writers then wait, so nothing starves. A lock is only in the memory of a leader,
//! and ends by itself.
//!
//! Step 3 can lack keys that a script does not declare, and replies to commands on large values,
//! which step 2 has left in their shards. Then the steps 1 and 2 add these, and step 3 runs again
//! (ADR 59).
//!
//! For an [`ElementMove`], step 2 reads only what decides it, and the router does step 3 itself.
//!
//! **Invariant:** all keys had the values of step 2 at one moment, between the steps 1 and 2. So
//! commands that change nothing end after step 3.
//!
//! **Invariant:** only the versions decide whether an attempt counts. Locks make it likely.
//!
//! Source: ADR 0030. Thomson et al., *Calvin* (2012), §3.2.1, for keys that are only known after a
//! first run.

use crate::commit::{Commit, Reads};
use crate::context::{Context, Stop, unexpected};
use crate::coverage_points;
use crate::interface::Effect;
use crate::{plan, script_search};
use quorate_redis_data::{
    Command, DryRun, DryRunInput, ElementMove, Lacking, LockId, MoveDecision, Refusal,
    ShardRequest, ShardResponse, WHOLE_VALUES_MAX_BYTES, Watched, too_large,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure, Time, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

/// How many keys a script can use without declaring them.
const UNDECLARED_MAX: usize = 65_536;
/// The maximum number of dry runs. A script needs one for each reply that it cannot continue
/// without.
const RUNS_MAX: usize = 4_096;
/// After this many, a script probably loops over a large value. Then it is cheaper to copy those up
/// to this size for each run so far.
const RUNS_BEFORE_COPY: usize = 32;
const COPIED_BYTES_PER_RUN: usize = 32 << 10;
/// How long the first locks last. The time doubles with each attempt, because distant shards need
/// more.
const FIRST_LOCK_MS: u64 = 1_000;

/// A database and a key.
type Key = (u16, Bytes);

pub(crate) struct Optimistic {
    /// The keys that the client watches.
    watched: Vec<Watched>,
    commands: Vec<Command>,
    /// The keys that scripts have used without declaring them.
    undeclared: Vec<Key>,
    /// The keys whose values must be copied, even if they are large.
    whole: BTreeSet<Key>,
    /// The number of incomplete dry runs in all attempts.
    runs: usize,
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
    /// What the current attempt has read.
    known: DryRunInput,
    /// The commands that the next read rehearses.
    calls: Vec<Command>,
    state: OptimisticRound,
}

/// What the current round is for.
enum OptimisticRound {
    Begin,
    /// Watches the keys of a shard or of all. The keys of these shards are still to be locked.
    Watch(BTreeMap<usize, Vec<Key>>),
    Read,
    DryRun,
    /// Searches a script for the dry run.
    Search(Bytes),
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
            whole: BTreeSet::new(),
            runs: 0,
            known: DryRunInput::default(),
            calls: Vec::new(),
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

        // The attempt has changed nothing. Another one begins, if there is time.
        if context.now >= self.deadline {
            context.release_all();
            return Poll::Ready(Err(RequestFailure::NotApplied.into()));
        }
        self.known = DryRunInput::default();
        self.calls.clear();
        self.state = if must_lock { self.lock(context) } else { OptimisticRound::Begin };
        Poll::Pending
    }

    /// Continues the current attempt after a round. The steps are those of the module.
    fn next(&mut self, context: &mut Context<'_>) -> Poll<Result<Vec<Reply>, Stop>> {
        self.state = match std::mem::replace(&mut self.state, OptimisticRound::Begin) {
            // Steps 1 and 2.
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
                self.on_values(context.take_responses()?)?;
                self.dry_run(context)
            }

            // Step 3 has ended.
            OptimisticRound::DryRun => match context.take_response() {
                Ok(ShardResponse::DryRun(result)) => {
                    if let Some(error) =
                        result.replies.iter().find(|reply| self.is_strict && reply.is_error())
                    {
                        return Poll::Ready(Err(Stop::Refused(Refusal::Error(error.clone()))));
                    }
                    // All values are from one moment, so commands that change nothing need no
                    // commit.
                    if result.changes.is_empty() {
                        return publish(context, result);
                    }
                    OptimisticRound::Write(self.commit(context, &result.changes, true), result)
                }
                Ok(other) => unexpected(&other),
                Err(Stop::Refused(Refusal::MissingScript(name))) => {
                    script_search::begin(context, &name);
                    OptimisticRound::Search(name)
                }
                Err(Stop::Refused(Refusal::Incomplete(lacking))) => {
                    self.on_lacking(context, lacking)?
                }
                Err(stop) => return Poll::Ready(Err(stop)),
            },
            OptimisticRound::Search(name) => {
                script_search::end(context, &name, &mut self.commands)?;
                self.dry_run(context)
            }

            // Step 4 has ended. Messages are published only if the changes are committed.
            OptimisticRound::Write(mut commit, result) => {
                commit.replies(context)?;
                return publish(context, result);
            }

            // The move of an element needs no dry run.
            OptimisticRound::ReadElement(mut reads, element) => {
                match element.decide(&reads.replies(context)?) {
                    MoveDecision::Reply(reply) => return Poll::Ready(Ok(vec![reply])),
                    // The error of a single change is the reply.
                    MoveDecision::Write(changes) => OptimisticRound::MoveElement(self.commit(
                        context,
                        &changes,
                        changes.len() > 1,
                    )),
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
        self.commands
            .iter()
            .flat_map(Command::database_keys)
            .chain(self.undeclared.iter().cloned())
            .collect()
    }

    fn all_keys(&self) -> BTreeSet<Key> {
        let mut keys = self.used_keys();
        keys.extend(self.watched.iter().map(|watched| (watched.database, watched.key.clone())));
        keys
    }

    /// Begins an attempt with locks. All routers and coordinators lock shards in ascending order,
    /// so none of them waits for another in a cycle.
    fn lock(&mut self, context: &mut Context<'_>) -> OptimisticRound {
        coverage_points::KEYS_LOCKED.reach();
        context.release_all();
        self.versions.clear();
        // Undeclared keys, such as the next job, are mostly others by now. Their locks would only
        // stop the current holder.
        if self.lock.is_none() && self.commands.iter().any(|command| command.first_key().is_some())
        {
            self.undeclared.clear();
        }
        let duration_ms = self.lock.map_or(FIRST_LOCK_MS, |(_, last_ms)| last_ms.saturating_mul(2));
        self.lock = Some((LockId(context.random()), duration_ms));
        let keys = context.shards().group(self.all_keys(), |(_, key)| key);
        self.lock_next(context, keys)
    }

    fn lock_next(
        &self,
        context: &mut Context<'_>,
        mut left: BTreeMap<usize, Vec<Key>>,
    ) -> OptimisticRound {
        if let Some(((shard, keys), (id, duration_ms))) = left.pop_first().zip(self.lock) {
            context.release_later(shard, ShardRequest::Unlock { id });
            context.send(shard, ShardRequest::Lock { id, keys, duration_ms });
        }
        OptimisticRound::Watch(left)
    }

    fn read(&mut self, context: &mut Context<'_>) -> Result<OptimisticRound, Stop> {
        let versions: BTreeMap<(u16, &Bytes), &Watched> = self
            .versions
            .iter()
            .map(|version| ((version.database, &version.key), version))
            .collect();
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
        self.read_values(context);
        self.rehearse(context);
        Ok(OptimisticRound::Read)
    }

    /// The used keys whose values this attempt does not have.
    fn uncopied_keys(&self) -> BTreeSet<Key> {
        let mut keys = self.used_keys();
        self.known.values.iter().for_each(|value| _ = keys.remove(&value.database_key()));
        keys
    }

    /// Even a shard without new keys checks its versions, so that all values are from one moment.
    fn read_values(&self, context: &mut Context<'_>) {
        let wanted = self.uncopied_keys();
        let shards = context.shards().group(self.versions.clone(), |version| &version.key);
        let value_max_bytes = if self.runs < RUNS_BEFORE_COPY {
            context.routing.copied_max_bytes
        } else {
            self.runs * COPIED_BYTES_PER_RUN
        };
        let len_max_bytes =
            WHOLE_VALUES_MAX_BYTES.saturating_sub(self.known.len_bytes()) / shards.len().max(1);
        for (shard, mut watched) in shards {
            let keys = watched.iter().map(|version| (version.database, version.key.clone()));
            let (whole, keys): (Vec<Key>, Vec<Key>) =
                keys.filter(|key| wanted.contains(key)).partition(|key| self.whole.contains(key));
            bug!(VALUES_READ_UNWATCHED, watched.clear());
            if !whole.is_empty() {
                let watched = watched.clone();
                context.send(
                    shard,
                    ShardRequest::ReadValues {
                        watched,
                        keys: whole,
                        value_max_bytes: usize::MAX,
                        len_max_bytes: WHOLE_VALUES_MAX_BYTES,
                    },
                );
            }
            context.send(
                shard,
                ShardRequest::ReadValues { watched, keys, value_max_bytes, len_max_bytes },
            );
        }
    }

    fn rehearse(&mut self, context: &mut Context<'_>) {
        let calls = std::mem::take(&mut self.calls);
        let keys: BTreeSet<Key> = calls.iter().map(Command::database_key).collect();
        self.known.rehearsed.retain(|call| !keys.contains(&call.database_key()));
        let versions = self
            .versions
            .iter()
            .filter(|version| keys.contains(&(version.database, version.key.clone())));
        let mut versions = context.shards().group(versions.cloned(), |version| &version.key);
        for (shard, commands) in
            context.shards().group(calls, |call| call.first_key().expect("it uses a large key"))
        {
            let mut watched = versions.remove(&shard).expect("a large key is watched");
            bug!(VALUES_READ_UNWATCHED, watched.clear());
            context.send(shard, ShardRequest::Rehearse { watched, commands });
        }
    }

    fn on_values(&mut self, responses: Vec<ShardResponse>) -> Result<(), Stop> {
        for response in responses {
            let ShardResponse::Values(commands) = response else { unexpected(&response) };
            let are_rehearsed = commands.first().is_some_and(Command::is_rehearsed);
            if are_rehearsed {
                self.known.rehearsed.extend(commands);
            } else {
                self.known.values.extend(commands);
            }
        }
        let large = self.uncopied_keys();
        if !large.is_disjoint(&self.whole) || self.known.len_bytes() > 2 * WHOLE_VALUES_MAX_BYTES {
            return Err(Stop::Refused(Refusal::Error(too_large())));
        }
        self.known.large = large.into_iter().collect();
        Ok(())
    }

    /// Gets what a dry run has lacked. The locks stay, because the names of new keys can depend on
    /// locked values.
    fn on_lacking(
        &mut self,
        context: &mut Context<'_>,
        lacking: Box<Lacking>,
    ) -> Result<OptimisticRound, Stop> {
        self.runs += 1;
        if self.runs > RUNS_MAX || self.undeclared.len() + lacking.keys.len() > UNDECLARED_MAX {
            return Err(Stop::Refused(Refusal::Incomplete(lacking)));
        }
        let Lacking { keys, calls, clock } = *lacking;
        self.known.clock = Some(clock);
        self.calls = calls.into_iter().filter_map(Command::of_call).collect();
        if keys.is_empty() && !self.runs.is_multiple_of(RUNS_BEFORE_COPY) {
            self.rehearse(context);
            return Ok(OptimisticRound::Read);
        }
        let watched = self.all_keys();
        context.watch(keys.iter().filter(|key| !watched.contains(key)).cloned());
        for key in keys {
            if self.known.large.binary_search(&key).is_ok() {
                self.whole.insert(key);
            } else {
                self.undeclared.push(key);
            }
        }
        Ok(OptimisticRound::Watch(BTreeMap::new()))
    }

    fn dry_run(&self, context: &mut Context<'_>) -> OptimisticRound {
        let shard = plan::first_shard(context.shards(), &[], &self.commands);
        let input =
            DryRunInput { commands: self.commands.clone(), seed: self.seed, ..self.known.clone() };
        context.send(shard, ShardRequest::DryRun(Box::new(input)));
        OptimisticRound::DryRun
    }

    fn commit(
        &mut self,
        context: &mut Context<'_>,
        changes: &[Command],
        aborts_on_error: bool,
    ) -> Commit {
        bug!(CHANGES_UNWATCHED, self.versions.clear());
        bug!(UNDECLARED_UNWATCHED, {
            self.versions.retain(|watched| {
                !self.undeclared.contains(&(watched.database, watched.key.clone()))
            });
        });
        let lock = Some(self.lock.map_or(LockId(self.seed), |(id, _)| id));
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
