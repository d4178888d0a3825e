//! Limits the replies that a node collects for one client, from several shards or requests.
//!
//! **Problem.** Each shard limits only its own replies. A pipeline or a leaderboard can query all shards at once, and a
//! node buffers the replies until the last shard has responded. **Idea.** All these replies share one limit. Beyond it,
//! no further command begins, and long replies of commands that had begun are dropped.

use quorate_resp::Reply;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Shorter replies are never dropped.
const SHORT_BYTES: usize = 4 << 10;

/// The memory for the replies to commands that arrived together.
#[derive(Debug)]
pub struct ReplyBudget {
    max_bytes: usize,
    taken_bytes: AtomicUsize,
}

impl ReplyBudget {
    pub(super) fn new(max_bytes: usize) -> ReplyBudget {
        ReplyBudget { max_bytes, taken_bytes: AtomicUsize::new(0) }
    }

    /// Counts a reply, or replaces it with an error if there is no memory for it.
    pub fn keep(&self, reply: &mut Reply) {
        let len_bytes = reply.memory_bytes();
        if len_bytes > SHORT_BYTES
            && self.taken_bytes.fetch_add(len_bytes, Ordering::Relaxed) + len_bytes > self.max_bytes
        {
            *reply = Reply::error(
                "ERR the command was executed, but its reply was dropped: the replies to these commands need too much \
                 memory. Use shorter pipelines, or request less at a time",
            );
        }
    }

    /// The reply to a command that must not begin, because there is no memory left.
    pub fn refusal(&self) -> Option<Reply> {
        (self.taken_bytes.load(Ordering::Relaxed) > self.max_bytes / 2).then(|| {
            Reply::error(
                "ERR nothing was done: the replies to earlier commands need too much memory. Use shorter pipelines",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_stop_before_replies_are_dropped() {
        let (reply_budget, long) = (ReplyBudget::new(100_000), || Reply::Bulk(vec![0; 30_000].into()));
        let kept = |mut reply: Reply| {
            reply_budget.keep(&mut reply);
            !reply.is_error()
        };
        assert!(kept(long()) && reply_budget.refusal().is_none());
        assert!(kept(long()) && reply_budget.refusal().is_some());
        assert!(kept(long()) && !kept(long()));
        assert!(kept(Reply::OK), "a short reply tells the client what was done");
    }
}
