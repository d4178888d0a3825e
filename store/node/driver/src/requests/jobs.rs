//! Starts, cancels and awaits the jobs of the cluster. [`quorate_control::jobs`] decides.

use crate::requests::catalog::ChangeError;
use crate::requests::keyspace::{Keyspace, RequestOptions};
use crate::runtime::handle::Handle;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_control::jobs::{Delivery, FeedPlan, FeedRequest, Stop};
use quorate_control::{Effect, Outcome, Work, jobs};
use quorate_kv::{Command, Envelope};
use quorate_membership::{Job, JobId, Task};
use quorate_node::Quorum;
use quorate_node::declaration::Data;
use quorate_redis_data::transfer::{
    Cursor, IncompatibleKey, Target, TransferRequest, TransferResponse,
};
use quorate_types::RequestFailure;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause before a fence is sent again to a leader that does not know its catalog yet.
const FENCE_PAUSE: Duration = Duration::from_millis(5);
/// The maximum number of examples in [`IncompatibleKeys`].
const INCOMPATIBLE_KEYS_SHOWN: usize = 20;

/// The keys of a keyspace that another kind of keyspace cannot hold.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct IncompatibleKeys {
    pub count: u64,
    /// The first ones.
    pub examples: Vec<IncompatibleKey>,
}

impl Handle {
    /// Starts a job, or finds the one that runs with the same task. `user` is empty without access
    /// control.
    ///
    /// # Errors
    /// [`ChangeError`]. Only with [`ChangeError::Failed`], the job may have been started.
    pub async fn start_job(&self, task: Task, user: &str) -> Result<JobId, ChangeError> {
        let started = self.propose(|cluster| {
            let jobs::Started { id, change } = jobs::start(cluster, task.clone(), user)?;
            Ok((id, change))
        });
        Ok(started.await?.0)
    }

    /// Undoes a job that has not passed its commit point. It can be repeated.
    ///
    /// # Errors
    /// [`ChangeError`]. Only with [`ChangeError::Failed`], the job may have been canceled.
    pub async fn cancel_job(&self, id: JobId) -> Result<(), ChangeError> {
        let ((), version) = self.propose(|cluster| Ok(((), jobs::cancel(cluster, id)?))).await?;
        self.await_members(version).await;
        Ok(())
    }

    /// Handles a request of the client that sends the data of a load job. Returns a [`Stop`] if the
    /// client must end its attempt.
    ///
    /// # Errors
    /// [`ChangeError`], only for requests that can be repeated.
    pub async fn feed_job(
        &self,
        id: JobId,
        request: FeedRequest,
    ) -> Result<Option<Stop>, ChangeError> {
        if request.feed.changes_record() {
            let proposed =
                self.propose(|cluster| match jobs::plan_feed(cluster, id, request.clone()) {
                    Ok(FeedPlan::Change(change)) => Ok((None, Some(change))),
                    other => Ok((other.err(), None)),
                });
            return Ok(proposed.await?.0);
        }

        match self.with_cluster(self.metadata(), |cluster| jobs::plan_feed(cluster, id, request)) {
            Ok(FeedPlan::Deliver(delivery)) => Ok(self.deliver(delivery).await.err()),
            Ok(FeedPlan::Report(command)) => {
                let _ = self.default_keyspace().execute_own(command).await?;
                Ok(None)
            }
            other => Ok(other.err()),
        }
    }

    /// Runs a [`Delivery`], which sends a part of the data of a load job to its shards.
    async fn deliver(&self, mut delivery: Delivery) -> Result<(), Stop> {
        let clock = &self.inner.clock;
        let mut calls = FuturesUnordered::new();
        let mut effects = Vec::new();
        while !delivery.advance(clock.now(), &mut effects)? {
            for effect in effects.drain(..) {
                let Effect::Call { call, work } = effect else {
                    unreachable!("a delivery only calls")
                };
                calls.push(async move { (call, self.work(work).await) });
            }

            let pause = delivery
                .next_deadline()
                .map_or(self.timing().request_timeout(), |at| clock.until(at));
            tokio::select! {
                Some((call, outcome)) = calls.next() => delivery.on_done(clock.now(), call, outcome),
                () = sleep(pause) => {}
            }
        }
        Ok(())
    }

    /// The record of a job on this node, as soon as the job has ended, or after `wait`.
    pub async fn wait_for_job(&self, id: JobId, wait: Duration) -> Option<Job> {
        let mut changes = self.inner.shared.metadata.subscribe();
        let is_running = || self.metadata().jobs.get(&id).is_some_and(|job| !job.phase.has_ended());
        let ended = async { while is_running() && changes.changed().await.is_ok() {} };
        let _ = timeout(wait, ended).await;

        let metadata = self.metadata();
        let job = metadata.jobs.get(&id)?.clone();
        if job.phase.has_ended()
            && self.unix_s() <= job.advanced_s + self.timing().request_timeout().as_secs()
        {
            // A client that sees the end of a recent job expects its result on every node.
            self.await_members(metadata.catalog.version).await;
        }
        Some(job)
    }

    /// Returns once all shards of a keyspace with a leader have logged its newest fence.
    pub(crate) async fn fence(
        &self,
        keyspace: &quorate_node::declaration::Keyspace,
    ) -> Result<(), RequestFailure> {
        if keyspace.data == Data::Keys {
            let hosted = self.hosted_keyspace(keyspace.id).ok_or(RequestFailure::NoKeyspace)?;
            let fence =
                Envelope::by_node(Command::Fence { version: keyspace.restrictions.version });
            // The catalog has the change already, so each failure leaves its outcome open.
            let logged = hosted.execute_traced(fence, RequestOptions::default()).await;
            return logged.map(drop).map_err(|_| RequestFailure::TimedOut);
        }

        let deadline = Instant::now() + self.timing().request_timeout();
        for shard in keyspace.shards() {
            let request = TransferRequest::Fence { version: keyspace.restrictions.version };
            let work = Work::Transfer { shard, request, quorum: Quorum::default() };
            while !matches!(
                self.work(work.clone()).await,
                Ok(Outcome::Transfer(TransferResponse::Counts(_)))
            ) {
                if Instant::now() >= deadline {
                    return Err(RequestFailure::TimedOut);
                }
                sleep(FENCE_PAUSE).await;
            }
        }
        Ok(())
    }
}

impl Keyspace {
    /// Reads the names and types of all Redis keys, in small steps, and finds those that `target`
    /// cannot hold.
    ///
    /// # Errors
    /// [`RequestFailure`]. Nothing was changed.
    pub async fn incompatible_keys(
        &self,
        target: Target,
    ) -> Result<IncompatibleKeys, RequestFailure> {
        let mut found = IncompatibleKeys::default();
        // A keyspace with a leader and without shards holds everything.
        if target.has_leader && !target.is_sharded {
            return Ok(found);
        }

        for shard in self.shards() {
            let mut next = Some(Cursor::default());
            while let Some(from) = next {
                let request = TransferRequest::Inspect { target, from };
                let quorum = Quorum { reads: Some(1), writes: None };
                let TransferResponse::Inspected { mut obstacles, next: rest } =
                    self.transfer(shard, request, quorum).await?
                else {
                    return Err(RequestFailure::NotApplied);
                };
                next = rest;

                // What is in all shards counts only once.
                obstacles
                    .retain(|incompatible| shard.number() == 0 || !incompatible.is_in_all_shards());
                found.count += obstacles.len() as u64;
                found.examples.extend(
                    obstacles.into_iter().take(INCOMPATIBLE_KEYS_SHOWN - found.examples.len()),
                );
            }
        }
        Ok(found)
    }
}
