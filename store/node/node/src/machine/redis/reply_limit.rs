//! Limits for the size of replies.
//!
//! **Problem.** A command of a few bytes can have a reply of gigabytes. And a command that takes
//! elements from a list must not lose them because its reply is too long to forward. **Idea.** Each
//! reply is measured before the command takes effect. If it is too long, the command is undone, and
//! fails. After a long reply or much work, commands that may be costly are postponed: the client's
//! node sends them again when the client has read the first reply.

use crate::messages::redis_messages::Origin;
use quorate_redis_data::{Command, Dataset, is_costly};
use quorate_resp::Reply;

/// The maximum size of a reply, which is also that of a string.
const REPLY_LEN_MAX_BYTES: usize = 512 << 20;
/// The maximum size of a response to another member, which accepts messages of up to 64 MiB.
pub(crate) const FORWARDED_LEN_MAX_BYTES: usize = 48 << 20;

/// A shorter reply needs so little memory that it is not compared with that of the node.
const SHORT_LEN_BYTES: usize = 64 << 10;

/// The space that is left for the replies to one request.
#[derive(Clone, Copy)]
pub(super) struct ReplyLimit {
    is_forwarded: bool,
    taken_len_bytes: usize,
    /// [`Dataset::steps`] before the request.
    steps: u64,
}

impl ReplyLimit {
    pub fn new(origin: Origin, dataset: &Dataset) -> ReplyLimit {
        ReplyLimit {
            is_forwarded: matches!(origin, Origin::Member(..)),
            taken_len_bytes: 0,
            steps: dataset.steps(),
        }
    }

    /// The same limit, without any replies.
    pub fn emptied(self) -> ReplyLimit {
        ReplyLimit { taken_len_bytes: 0, ..self }
    }

    /// Whether `next` can be executed now.
    pub fn is_left_for(&self, next: &Command, dataset: &Dataset) -> bool {
        !is_costly(dataset.steps() - self.steps, self.taken_len_bytes)
            || !next.spec().may_be_costly()
    }

    /// The maximum size of the next reply.
    pub fn len_max_bytes(&self) -> usize {
        if self.is_forwarded {
            FORWARDED_LEN_MAX_BYTES.saturating_sub(self.taken_len_bytes)
        } else {
            REPLY_LEN_MAX_BYTES
        }
    }

    /// Reserves the space for a reply.
    ///
    /// # Errors
    /// The error reply that replaces it, if it is too long.
    pub fn take(&mut self, reply: &Reply, dataset: &Dataset) -> Result<(), Reply> {
        let len_bytes = reply.len_bytes();
        if len_bytes > self.len_max_bytes() {
            return Err(self.refusal());
        }

        let taken_len_bytes = self.taken_len_bytes + len_bytes;
        if taken_len_bytes > SHORT_LEN_BYTES {
            dataset.check_replies(self.taken_len_bytes + reply.memory_bytes())?;
        }
        self.taken_len_bytes = taken_len_bytes;
        Ok(())
    }

    /// Replaces a reply that is too long.
    pub fn refusal(&self) -> Reply {
        Reply::error(if self.is_forwarded {
            "TOOLARGE nothing was done: the reply is too long for a follower to forward (48 MiB). Request less \
             at a time, or connect to the leader"
        } else {
            "TOOLARGE nothing was done: the reply would be longer than 512 MiB. Request less at a time"
        })
    }
}
