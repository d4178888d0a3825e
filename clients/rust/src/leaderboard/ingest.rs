//! Collects scores that arrive faster than single calls could send them.
//!
//! **Problem:** a game reports thousands of scores per second, and a call for each costs a round
//! trip and a log entry.
//! **Idea:** while a call is in progress, new scores are collected, one for each player, and sent
//! with the next call. So calls become larger under load. **Invariant:** the number of collected
//! players is bounded. Beyond that, callers wait, and nothing is dropped.

use super::{Leaderboard, Merge};
use crate::Error;
use crate::call::pause;
use quorate_resilience::Backoff;
use quorate_types::Lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tonic::Code;

/// The maximum number of players in a call.
const PLAYERS_MAX: usize = 10_000;
const PAUSES: Backoff = Backoff { first: Duration::from_millis(25), max: Duration::from_secs(1) };

/// Collects scores and sends them to a leaderboard in batches. Created by [`Leaderboard::ingest`].
///
/// Scores that were certainly not applied are sent again, also to other nodes. If the outcome is
/// unknown, because a node or its leader was lost, they are sent again only if the highest or
/// lowest score counts. Otherwise, the ingest ends, and [`Ingest::finish`] returns them. If you do
/// not call `finish`, the collected scores are still sent, but errors are lost.
#[derive(Debug)]
pub struct Ingest {
    shared: Arc<Shared>,
    sending: JoinHandle<Result<(), Undelivered>>,
}

impl Drop for Ingest {
    fn drop(&mut self) {
        self.shared.expect_no_more();
    }
}

/// Scores that an [`Ingest`] may not have delivered.
#[derive(Debug, thiserror::Error)]
#[error("the scores of {} players were not delivered: {error}", scores.len())]
pub struct Undelivered {
    /// The reason. If [the outcome is unknown](Error::is_ambiguous), some of the scores may have
    /// been applied.
    #[source]
    pub error: Error,
    /// The scores that would have been sent.
    pub scores: HashMap<String, f64>,
}

/// An [`Ingest`] has ended; [`Ingest::finish`] returns the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the leaderboard no longer accepts scores; `finish` returns the reason")]
pub struct Ended;

/// Why a score was not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotTaken {
    /// It is infinite or not a number.
    #[error("a score must be a finite number")]
    NotFinite,
    /// The ingest has ended.
    #[error(transparent)]
    Ended(#[from] Ended),
}

#[derive(Debug)]
struct Shared {
    merge: Merge,
    state: Mutex<Backlog>,
    /// Notified when there are scores to send, or no more will come.
    work: Notify,
    /// Notified when scores were sent, or the ingest has ended.
    progress: Notify,
}

#[derive(Default, Debug)]
struct Backlog {
    gathered: HashMap<String, f64>,
    /// The number of accepted scores, and of delivered ones.
    given: u64,
    arrived: u64,
    is_finishing: bool,
    has_ended: bool,
}

impl Leaderboard {
    /// Collects scores and sends them in batches. `merge` must be the leaderboard's own rule
    /// ([`Merge::Last`] for a sorted set without rules), because scores of a player are combined
    /// here first.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::leaderboard::Merge;
    ///
    /// let scores = client.leaderboard("weekly").ingest(Merge::Max);
    /// scores.give("ann", 1200.0).await?;
    /// scores.give("ann", 900.0).await?;
    /// scores.finish().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn ingest(&self, merge: Merge) -> Ingest {
        let shared = Arc::new(Shared {
            merge,
            state: Mutex::default(),
            work: Notify::new(),
            progress: Notify::new(),
        });
        let sending = tokio::spawn(send(self.clone(), Arc::clone(&shared)));
        Ingest { shared, sending }
    }
}

impl Ingest {
    /// Accepts a player's score. Waits while too many players have unsent scores.
    ///
    /// # Errors
    /// [`NotTaken`]; other scores are not affected.
    pub async fn give(&self, player: impl Into<String>, score: f64) -> Result<(), NotTaken> {
        let player = player.into();
        if !score.is_finite() {
            return Err(NotTaken::NotFinite);
        }
        let taken = self
            .until(|state| {
                let has_capacity =
                    state.gathered.len() < PLAYERS_MAX || state.gathered.contains_key(&player);
                has_capacity.then(|| {
                    let merge = self.shared.merge;
                    state
                        .gathered
                        .entry(player.clone())
                        .and_modify(|old| *old = met(merge, *old, score))
                        .or_insert(score);
                    state.given += 1;
                    self.shared.work.notify_one();
                })
            })
            .await;
        Ok(taken?)
    }

    /// Waits until all previous scores were delivered.
    ///
    /// # Errors
    /// [`Ended`]; some scores may not have been delivered then.
    pub async fn settle(&self) -> Result<(), Ended> {
        let given = self.shared.state.hold().given;
        self.until(|state| (state.arrived >= given).then_some(())).await
    }

    /// Sends the remaining scores and ends.
    ///
    /// # Errors
    /// [`Undelivered`], with the scores that may be missing.
    ///
    /// # Panics
    /// If the runtime has ended before.
    #[expect(clippy::result_large_err, reason = "it returns only once")]
    pub async fn finish(mut self) -> Result<(), Undelivered> {
        self.shared.expect_no_more();
        (&mut self.sending).await.expect("it ends by itself, and the runtime with all its tasks")
    }

    /// Repeats `attempt` after each progress until it succeeds, or the ingest has ended.
    async fn until<T>(
        &self,
        mut attempt: impl FnMut(&mut Backlog) -> Option<T>,
    ) -> Result<T, Ended> {
        loop {
            let progress = self.shared.progress.notified();
            tokio::pin!(progress);
            // From here on, no notification is missed.
            progress.as_mut().enable();
            {
                let mut state = self.shared.state.hold();
                if state.has_ended {
                    return Err(Ended);
                }
                if let Some(done) = attempt(&mut state) {
                    return Ok(done);
                }
            }
            progress.await;
        }
    }
}

impl Shared {
    fn expect_no_more(&self) {
        self.state.hold().is_finishing = true;
        self.work.notify_one();
    }

    /// The collected scores, and the number of accepted ones up to here; `None` when no more will
    /// come.
    async fn next(&self) -> Option<(HashMap<String, f64>, u64)> {
        loop {
            {
                let mut state = self.state.hold();
                if !state.gathered.is_empty() {
                    return Some((std::mem::take(&mut state.gathered), state.given));
                }
                if state.is_finishing {
                    return None;
                }
            }
            self.work.notified().await;
        }
    }

    fn change(&self, change: impl FnOnce(&mut Backlog)) {
        change(&mut self.state.hold());
        self.progress.notify_waiters();
    }
}

/// Whether nothing was applied, and a retry may succeed.
fn is_undone(error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Refused { source, .. } => source.code() == Code::FailedPrecondition,
        _ => false,
    }
}

/// Combines the scores `old` and `new`.
fn met(merge: Merge, old: f64, new: f64) -> f64 {
    match merge {
        Merge::Last => new,
        Merge::Max => old.max(new),
        Merge::Min => old.min(new),
        Merge::Sum => old + new,
    }
}

/// Sends the collected scores until no more come, or the leaderboard rejects them.
#[expect(clippy::result_large_err, reason = "it returns only once")]
async fn send(board: Leaderboard, shared: Arc<Shared>) -> Result<(), Undelivered> {
    while let Some((mut scores, given)) = shared.next().await {
        // New scores can be collected during the call.
        shared.progress.notify_waiters();
        let mut failures = 0;
        while let Err(error) =
            board.add(scores.iter().map(|(player, score)| (player.as_str(), *score))).await
        {
            // Of two calls, the first one may be applied last. With these rules, the result is the
            // same.
            let may_repeat = matches!(shared.merge, Merge::Max | Merge::Min);
            if !(is_undone(&error) || error.is_ambiguous() && may_repeat) {
                shared.change(|state| {
                    state.has_ended = true;
                    for (player, score) in state.gathered.drain() {
                        scores
                            .entry(player)
                            .and_modify(|old| *old = met(shared.merge, *old, score))
                            .or_insert(score);
                    }
                });
                return Err(Undelivered { error, scores });
            }
            board.core.move_on();
            failures += 1;
            sleep(pause(PAUSES, failures)).await;
        }
        shared.change(|state| state.arrived = given);
    }
    Ok(())
}
