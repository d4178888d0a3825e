//! Sends the commands for a leaderboard to all its pieces at once.

use super::RedisSession;
use crate::redis::spread::{Databases, RankHistograms};
use futures_util::future::join_all;
use quorate_driver::{RedisOptions, RequestFailure, SeenUpdates};
use quorate_node::RedisResponse;
use quorate_redis_data::{Command, Request, Response};
use quorate_redis_server::CommandFailure;
use quorate_resp::Reply;

impl Databases for RedisSession {
    async fn ask_at_once(&mut self, commands: Vec<Command>) -> Result<Vec<Reply>, CommandFailure> {
        let writes = commands.iter().any(|command| !command.spec().is_read());
        let homes: Vec<usize> = commands.iter().map(|command| self.store.home(command.database())).collect();
        let level = |home: usize| self.store.keyspaces[home].level();
        let max_staleness = self.max_staleness.filter(|_| !writes);
        if max_staleness.is_some() && homes.iter().any(|home| !level(*home).has_leader()) {
            return Err(CommandFailure::StalenessUnknown);
        }
        let updates = homes.iter().map(|home| self.seen.updates(*home, level(*home)).cloned());
        let updates: Vec<Option<SeenUpdates>> = updates.collect();
        let room = &self.store.rules.reply_room();
        let pending = commands.into_iter().zip(&homes).zip(updates).map(|((command, home), mut updates)| {
            let (keyspace, seen) = (&self.store.keyspaces[*home], self.seen.position(*home));
            let request = Request::Commands(vec![command]);
            async move {
                let updates_seen = updates.as_mut();
                let options =
                    RedisOptions { seen, max_staleness, updates: updates_seen, ..RedisOptions::default() };
                let mut answer = keyspace.execute_redis(request, options).await;
                if let Ok(RedisResponse { body: Response::Replies(replies), .. }) = &mut answer {
                    replies.iter_mut().for_each(|reply| room.keep(reply));
                }
                (answer, updates)
            }
        });
        let answers = join_all(pending).await;
        let mut replies = Vec::with_capacity(answers.len());
        let mut failure = None;
        for ((answer, updates), home) in answers.into_iter().zip(homes) {
            if let Some(updates) = updates {
                self.seen.note_updates(home, &updates);
            }
            match answer {
                Ok(answer) => {
                    self.seen.note_position(home, answer.seen);
                    if let Response::Replies(one) = answer.body {
                        replies.extend(one);
                    }
                }
                Err(other) if !failure.is_some_and(RequestFailure::may_be_done) => failure = Some(other),
                Err(_) => {}
            }
        }
        match failure {
            None => Ok(replies),
            Some(_) if writes && !replies.is_empty() => Err(RequestFailure::TimedOut.into()),
            Some(failure) => Err(failure.into()),
        }
    }

    fn histograms(&self) -> &RankHistograms {
        &self.store.histograms
    }
}
