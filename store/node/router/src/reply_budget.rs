//! Limits the replies that a node collects for one client, from several shards or requests.
//!
//! **Problem.** Each shard limits only its own replies. A pipeline or a leaderboard can query all
//! shards at once, and a node buffers the replies until the last shard has responded. **Idea.** All
//! these replies share one limit. Beyond it, no further command begins, and long replies of
//! commands that had begun are dropped.

use quorate_resp::Reply;

/// Shorter replies are never dropped.
const SHORT_BYTES: usize = 4 << 10;

/// The memory for the replies to commands that arrived together.
#[derive(Debug)]
pub struct ReplyBudget {
    max_bytes: usize,
    taken_bytes: usize,
}

impl ReplyBudget {
    pub(crate) fn new(max_bytes: usize) -> ReplyBudget {
        ReplyBudget { max_bytes, taken_bytes: 0 }
    }

    /// Counts a reply, or replaces it with an error if there is no memory for it.
    pub fn keep(&mut self, reply: &mut Reply) {
        let len_bytes = reply.memory_bytes();
        if len_bytes <= SHORT_BYTES {
            return;
        }
        self.taken_bytes += len_bytes;
        if self.taken_bytes > self.max_bytes {
            *reply = Reply::error(
                "ERR the command was executed, but its reply was dropped: the replies to these commands need too much \
                 memory. Use shorter pipelines, or request less at a time",
            );
        }
    }

    /// The reply to a command that must not begin, because there is no memory left.
    #[must_use]
    pub fn refusal(&self) -> Option<Reply> {
        (self.taken_bytes > self.max_bytes / 2).then(|| {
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
        let mut budget = ReplyBudget::new(100_000);
        let long = || Reply::Bulk(vec![0; 30_000].into());
        let mut keep = |mut reply: Reply| {
            budget.keep(&mut reply);
            (!reply.is_error(), budget.refusal().is_some())
        };
        let expect = [(true, false), (true, true), (true, true), (false, true)];
        assert_eq!([long(), long(), long(), long()].map(&mut keep), expect);
        assert!(keep(Reply::OK).0, "a short reply tells the client what was done");
    }
}
