//! `EXEC.STRICT`: a transaction that does nothing if one of its commands fails.
//!
//! **Problem:** a consumer saves its position together with the effects of its messages. `EXEC`
//! continues after an error, and a script copies the values of other shards. **Idea:** two-phase
//! commit can abort after an error, even with one shard. A write to a leaderboard with shards
//! becomes a write to each of them in the same transaction.
//!
//! **Invariant:** either all commands succeed and take effect, or nothing is done.

use crate::batch::Batch;
use crate::context::Context;
use crate::fan_out::{Outcome, all_replies};
use crate::leaderboard::{self, PlayerSplit};
use crate::plan;
use crate::transaction::Transaction;
use quorate_redis_data::{Command, Spread, Watched};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::task::{Poll, ready};

/// A database, and the name of a leaderboard.
type Name = (u16, Bytes);

pub(crate) struct Strict {
    watched: Vec<Watched>,
    commands: Vec<Command>,
    state: StrictRound,
}

/// What the current round is for.
enum StrictRound {
    /// Finds out which of these leaderboards have shards.
    Lookup(Vec<Name>, Batch),
    /// For each command of the client, how it was split, if it was.
    Commit(Transaction, Vec<Option<PlayerSplit>>),
}

/// The leaderboard whose scores a command changes.
fn leaderboard_of(command: &Command) -> Option<Name> {
    let is_write = matches!(command.spec().name, "lb.add" | "lb.rem");
    is_write.then(|| (command.database(), command.arguments()[1].clone()))
}

impl Strict {
    /// # Errors
    /// The reply, if the keyspace or a command does not support it.
    pub fn new(
        context: &Context<'_>,
        watched: Vec<Watched>,
        commands: Vec<Command>,
    ) -> Result<Strict, Reply> {
        if !context.shards().have_leaders {
            return Err(Reply::error(
                "NOSTRICT EXEC.STRICT needs a linearizable or sequential keyspace",
            ));
        }
        // A shard could not undo the others, or would not get them.
        if commands.iter().any(|command| command.runs_script() || command.keys().next().is_none()) {
            return Err(Reply::error(
                "NOSTRICT EXEC.STRICT takes only commands with keys, and no scripts",
            ));
        }
        let mut names = BTreeSet::new();
        names.extend(commands.iter().filter_map(leaderboard_of));
        let query = |(database, name): &Name| {
            let arguments = vec![Bytes::from_static(b"lb.info"), name.clone()];
            let mut query = Command::parse(arguments, *database).expect("the command exists");
            query.accept_redirect();
            query
        };
        let queries = Batch::new(context, names.iter().map(query).collect());
        Ok(Strict {
            watched,
            commands,
            state: StrictRound::Lookup(names.into_iter().collect(), queries),
        })
    }

    /// Returns the reply for the client.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        match &mut self.state {
            StrictRound::Lookup(names, queries) => {
                let replies = all_replies(ready!(queries.advance(context)), true)?;
                let spread = |(name, reply): (&Name, Reply)| {
                    Some((name.clone(), Spread::of(&reply, &name.1)?))
                };
                let spreads: BTreeMap<_, _> =
                    names.iter().zip(replies).filter_map(spread).collect();
                match self.begin_commit(context, &spreads) {
                    Ok(state) => self.state = state,
                    Err(refusal) => return Poll::Ready(Ok(refusal)),
                }
                Poll::Pending
            }
            StrictRound::Commit(transaction, splits) => {
                Poll::Ready(Ok(match ready!(transaction.advance(context))? {
                    Reply::Array(replies) => Reply::Array(merge(std::mem::take(splits), replies)),
                    refusal => refusal,
                }))
            }
        }
    }

    fn begin_commit(
        &mut self,
        context: &mut Context<'_>,
        spreads: &BTreeMap<Name, Spread>,
    ) -> Result<StrictRound, Reply> {
        let mut commands = Vec::with_capacity(self.commands.len());
        let mut splits = Vec::with_capacity(self.commands.len());
        for command in std::mem::take(&mut self.commands) {
            let spread = leaderboard_of(&command).and_then(|name| spreads.get(&name));
            match spread.and_then(|spread| leaderboard::split_by_player(&command, spread)) {
                Some((split, parts)) => {
                    commands.extend(parts);
                    splits.push(Some(split));
                }
                None => {
                    commands.push(command);
                    splits.push(None);
                }
            }
        }
        context.refresh_shards();
        let watched = std::mem::take(&mut self.watched);
        let plan = plan::transaction(context.shards(), &watched, &commands)?;
        Ok(StrictRound::Commit(Transaction::strict(plan, watched, commands), splits))
    }
}

/// The reply to each command of the client. The transaction has committed, so an error only
/// replaces a long reply.
fn merge(splits: Vec<Option<PlayerSplit>>, replies: Vec<Reply>) -> Vec<Reply> {
    let mut replies = replies.into_iter();
    let reply = |split: Option<PlayerSplit>| match split {
        Some(split) => split.merge(&mut replies),
        None => replies.next().expect("each command has a reply"),
    };
    splits.into_iter().map(reply).collect()
}
