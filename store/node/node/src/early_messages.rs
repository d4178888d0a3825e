//! Messages for shards that this node has not opened yet.
//!
//! Nodes open a new keyspace at different times. If the first request for votes were dropped, the
//! keyspace would have no leader until an election timeout has passed. A forwarded write is sent
//! only once, so its client would wait until its deadline. To the shard, a kept message looks like
//! one that the network has delayed.

use crate::declaration::MAX_SHARDS;
use crate::input::Input;
use quorate_types::codec::Codec;
use quorate_types::{GroupId, bug, reach};
use std::collections::VecDeque;

/// With more messages, the oldest one is dropped. Those for a deleted shard stay until a limit is
/// reached.
const COUNT_MAX: usize = MAX_SHARDS;
/// With more data, the largest message is dropped, so that a bulk load does not displace votes.
const LEN_MAX_BYTES: usize = 8 << 20;

struct Kept {
    group: GroupId,
    input: Input,
    len_bytes: usize,
}

/// The messages of peers that wait for their shards, oldest first.
#[derive(Default)]
pub struct EarlyMessages {
    waiting: VecDeque<Kept>,
    len_bytes: usize,
}

impl EarlyMessages {
    /// Keeps an [`Input::Peer`] of up to 8 MiB, and ignores other inputs.
    pub fn push(&mut self, input: Input) {
        reach!("node: a message arrived before its shard was open");
        bug!(EARLY_MESSAGE_DROPPED, return);
        let Input::Peer { group, ref message, .. } = input else { return };
        // Encoding copies a message, so it measures only those whose data has no known size.
        let len_bytes = match message.data_len_bytes() {
            0 => message.encoded().len(),
            known => known,
        };
        self.len_bytes += len_bytes;
        self.waiting.push_back(Kept { group, input, len_bytes });
        if self.waiting.len() > COUNT_MAX {
            self.remove(0);
        }
        if self.len_bytes > LEN_MAX_BYTES {
            let largest =
                (0..self.waiting.len()).rev().max_by_key(|index| self.waiting[*index].len_bytes);
            self.remove(largest.expect("one was just added"));
        }
        assert!(
            self.len_bytes <= LEN_MAX_BYTES,
            "the largest message is at least as large as the new one"
        );
    }

    fn remove(&mut self, index: usize) {
        self.len_bytes -= self.waiting.remove(index).expect("it is in the queue").len_bytes;
    }

    /// Removes the messages for open shards, oldest first. The others wait for a later version of
    /// the catalog.
    pub fn take(&mut self, is_open: impl Fn(GroupId) -> bool) -> Vec<(GroupId, Input)> {
        let mut taken = Vec::new();
        for kept in std::mem::take(&mut self.waiting) {
            if is_open(kept.group) {
                self.len_bytes -= kept.len_bytes;
                taken.push((kept.group, kept.input));
            } else {
                self.waiting.push_back(kept);
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::{COUNT_MAX, EarlyMessages, GroupId, Input, LEN_MAX_BYTES};
    use crate::PeerMessage;
    use quorate_types::{NodeId, Time};

    fn message(group: u32, len_bytes: usize) -> Input {
        let message = PeerMessage::Monitoring { body: vec![0; len_bytes].into() };
        Input::Peer { from: NodeId(2), group: GroupId(group), message, sent_at: Time(0) }
    }

    fn take_from(early: &mut EarlyMessages, first: u32) -> Vec<u32> {
        early.take(|group| group.0 >= first).iter().map(|(group, _)| group.0).collect()
    }

    #[test]
    fn small_and_new_messages_wait_for_their_shards() {
        let mut early = EarlyMessages::default();
        early.push(message(0, 1));
        (1..=4).for_each(|group| early.push(message(group, LEN_MAX_BYTES / 4)));
        early.push(message(5, LEN_MAX_BYTES));
        assert_eq!(take_from(&mut early, 3), [3, 4]);
        assert_eq!(take_from(&mut early, 0), [0, 2]);
        assert_eq!(early.len_bytes, 0);
        (0..=COUNT_MAX).for_each(|_| early.push(message(1, 0)));
        assert_eq!(take_from(&mut early, 0).len(), COUNT_MAX);
    }
}
