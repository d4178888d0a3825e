//! Blocking commands of Redis clients.
//!
//! **Problem.** A client can disconnect at the moment when it is served. **Invariant.** Then the element that was taken
//! for it returns to its list or sorted set.

use super::RedisOptions;
use crate::keyspace::Keyspace;
use crate::waiters::{Completion, Waiting};
use quorate_node::{Origin, RedisResponse, ToGroup, ToMachine};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_types::{LogIndex, RequestFailure};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The maximum number of attempts to put an element back.
const REQUEUE_ATTEMPTS_MAX: u32 = 300;
/// The pause between attempts to put an element back.
const REQUEUE_PAUSE: Duration = Duration::from_millis(100);

/// A waiting blocking command. If its client disconnects, this is dropped: it then cancels the request, and puts back
/// any element that was already popped.
pub struct BlockingRequest<'a> {
    pub keyspace: &'a Keyspace,
    pub command: Command,
    /// `None` once it is completed.
    pub request: Option<(Waiting<'a>, oneshot::Receiver<Completion>)>,
    /// Whether the request was sent to the group, not to the machine.
    pub via_group: bool,
}

impl BlockingRequest<'_> {
    pub async fn wait(
        mut self,
        unblocked: Option<oneshot::Receiver<()>>,
    ) -> Result<Completion, RequestFailure> {
        let unblocked = async {
            match unblocked {
                Some(unblocked) => unblocked.await.is_ok(),
                None => false,
            }
        };
        let (waiting, completion) = self.request.as_mut().expect("it is not completed");
        let mut is_unblocked = false;
        let completed = tokio::select! {
            biased;
            completed = &mut *completion => completed,
            // If the pattern does not match, this branch is disabled: nothing can unblock the command any more.
            true = unblocked => {
                is_unblocked = true;
                cancel(self.keyspace, waiting.sequence, self.via_group);
                completion.await
            }
        };
        self.request = None;
        let completion = completed.map_err(|_| RequestFailure::Stopped)?;
        let took_nothing = match &completion {
            // An integer reply means that the leader has put back the popped elements.
            Completion::Redis(RedisResponse { body: Response::Replies(replies), .. }) => {
                matches!(replies[..], [Reply::Integer(_)])
            }
            completion => matches!(completion, Completion::Failed(RequestFailure::NotApplied)),
        };
        Ok(if is_unblocked && took_nothing {
            let body = Response::Replies(vec![Reply::NullArray]);
            Completion::Redis(RedisResponse { body, seen: LogIndex(0) })
        } else {
            completion
        })
    }
}

/// Cancels a blocking command. It gets a response nevertheless.
fn cancel(keyspace: &Keyspace, sequence: u64, via_group: bool) {
    let origin = Origin::Here(sequence);
    // The cancellation takes the same way as the request, so that it does not overtake it. The group may have the
    // request by now even if it was sent to the machine. If not, it informs the machine.
    let via_group = via_group || keyspace.shard().group.is_reloading();
    let is_sent = via_group && keyspace.send_to_group(ToGroup::Cancel { origin }).is_ok();
    if !is_sent {
        keyspace.send_to_machine(ToMachine::Cancel { origin });
    }
}

impl Drop for BlockingRequest<'_> {
    fn drop(&mut self) {
        let Some((waiting, completion)) = self.request.take() else { return };
        // Without a runtime, the program is ending, and nobody can wait for the response.
        let sequence = if let Ok(runtime) = Handle::try_current() {
            let (keyspace, command) = (self.keyspace.clone(), self.command.clone());
            runtime.spawn(async move {
                if let Ok(Completion::Redis(response)) = completion.await {
                    keyspace.requeue(command, response.body).await;
                }
            });
            waiting.detach()
        } else {
            waiting.sequence
        };
        cancel(self.keyspace, sequence, self.via_group);
    }
}

impl Keyspace {
    /// Puts back what a blocking command took from a list or sorted set, because its client disconnected before it got
    /// this response. Does nothing if nothing was taken.
    pub async fn requeue(&self, command: Command, response: Response) {
        let Some(request) = Request::requeue(command.clone(), response) else { return };
        for _ in 0..REQUEUE_ATTEMPTS_MAX {
            let response = self.execute_redis(request.clone(), RedisOptions::default()).await;
            match response.map(|response| Request::requeue(command.clone(), response.body)) {
                Ok(None) => return,
                // If a leader is replaced before it has put the element back, it returns what was taken.
                Ok(Some(_))
                | Err(RequestFailure::NoLeader | RequestFailure::NotApplied | RequestFailure::Overloaded) => {
                    tokio::time::sleep(REQUEUE_PAUSE).await;
                }
                Err(error) => {
                    tracing::warn!(%error, "an element was taken from a list for a client that had left, \
                         and may be lost");
                    return;
                }
            }
        }
        tracing::warn!(
            "an element was taken from a list for a client that had left, and is lost: no leader \
             put it back"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::request;
    use crate::{Quorate, RedisOptions};
    use quorate_node::declaration::{Declarations, REDIS_KEYSPACE};
    use quorate_redis_data::Response;
    use quorate_resp::Reply;
    use quorate_types::Bytes;
    use std::time::Duration;

    /// The client is served, but disconnects before it reads the response.
    #[tokio::test]
    async fn what_was_taken_for_a_client_that_disconnected_is_put_back() {
        let declarations = Declarations::default().with_redis().expect("room for it");
        let store = Quorate::open_with(None, declarations).expect("a store");
        let keyspace = store.handle().keyspace(REDIS_KEYSPACE).expect("it is declared");
        let mut waiting =
            Box::pin(keyspace.execute_redis(request(&["BLPOP", "list", "0"]), RedisOptions::default()));
        let response = tokio::time::timeout(Duration::from_millis(1), &mut waiting).await;
        assert!(response.is_err(), "the list is empty");
        keyspace
            .execute_redis(request(&["RPUSH", "list", "a"]), RedisOptions::default())
            .await
            .expect("done");
        drop(waiting);
        let element = keyspace
            .execute_redis(request(&["BLPOP", "list", "5"]), RedisOptions::default())
            .await
            .expect("done");
        let pair = ["list", "a"].map(|text| Reply::Bulk(Bytes::from_static(text.as_bytes())));
        assert_eq!(element.body, Response::Replies(vec![Reply::Array(pair.to_vec())]));
    }
}
