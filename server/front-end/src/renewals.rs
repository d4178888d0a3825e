//! Combines lease renewals.
//!
//! **Problem.** Each client renews its leases every few seconds, and each renewal is a log entry.
//! **Idea.** Renewals that arrive while an entry is being written share the next one. If an entry
//! takes long, the next one starts without waiting for it. **Invariant.** [`QUEUE_LEN`] bounds the
//! waiting renewals. Each one gets its response only when its entry was applied.

use quorate_driver::{Keyspace, RequestFailure, RequestOptions};
use quorate_kv::{Command, Envelope, Outcome};
use quorate_types::LeaseId;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of waiting renewals.
const QUEUE_LEN: usize = 1 << 16;
/// The approximate maximum number of leases in an entry.
const ENTRY_LEASES: usize = 4096;
/// How long an entry waits for the previous one.
const TIMEOUT: Duration = Duration::from_millis(50);

type Renewed = Result<Vec<Option<i64>>, RequestFailure>;

struct Renewal {
    ids: Vec<LeaseId>,
    response: oneshot::Sender<Renewed>,
}

/// Sends renewals of a keyspace to their task.
pub(crate) struct Renewals {
    queue: mpsc::Sender<Renewal>,
}

impl Renewals {
    /// The sender, and the task, which ends when the sender is dropped.
    pub fn new(keyspace: Keyspace) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (queue, renewals) = mpsc::channel(QUEUE_LEN);
        (Renewals { queue }, gather(keyspace, renewals))
    }

    /// Renews leases. Returns the TTL of each in seconds, in order, and `None` for those that do
    /// not exist.
    pub(crate) async fn renew(&self, ids: Vec<LeaseId>) -> Renewed {
        let (response, receiver) = oneshot::channel();
        self.queue.try_send(Renewal { ids, response }).map_err(|_| RequestFailure::Overloaded)?;
        receiver.await.unwrap_or(Err(RequestFailure::Stopped))
    }
}

async fn gather(keyspace: Keyspace, mut renewals: mpsc::Receiver<Renewal>) {
    while let Some(first) = renewals.recv().await {
        let mut leases = first.ids.len();
        let mut gathered = vec![first];
        while leases < ENTRY_LEASES
            && let Ok(next) = renewals.try_recv()
        {
            leases += next.ids.len();
            gathered.push(next);
        }
        // If it takes longer, it continues in parallel.
        let _ =
            tokio::time::timeout(TIMEOUT, tokio::spawn(renew(keyspace.clone(), gathered))).await;
    }
}

async fn renew(keyspace: Keyspace, gathered: Vec<Renewal>) {
    let ids = gathered.iter().flat_map(|renewal| &renewal.ids).copied().collect();
    // The renewals come from many users, who are all authorized, so the node proposes them in its
    // own name.
    let renewals = Envelope::by_node(Command::LeaseRenew { ids });
    let response = keyspace.execute(renewals, RequestOptions::default()).await;
    let mut ttls_s = match response.map(|response| response.outcome) {
        Ok(Ok(Outcome::LeaseRenewed { ttls_s })) => Ok(ttls_s.into_iter()),
        Ok(other) => {
            unreachable!("a renewal is never refused and has its own outcome, not {other:?}")
        }
        Err(error) => Err(error),
    };
    for renewal in gathered {
        let response = match &mut ttls_s {
            Ok(ttls_s) => Ok(ttls_s.take(renewal.ids.len()).collect()),
            Err(error) => Err(*error),
        };
        // The stream that requested it may have ended.
        let _ = renewal.response.send(response);
    }
}
