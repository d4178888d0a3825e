//! Messages for shards that this node has not opened yet.
//!
//! Nodes open a new keyspace at different times. If the first request for votes were dropped, the keyspace would have
//! no leader until an election timeout has passed.

use crate::inbox::Event;
use crate::registry::Registry;
use quorate_node::Input;
use quorate_types::Lock;
use std::collections::VecDeque;
use std::sync::Mutex;

/// With more messages, the oldest ones are dropped.
const COUNT_MAX: usize = quorate_node::declaration::MAX_SHARDS;
/// Longer messages are dropped.
const LEN_MAX_BYTES: usize = 256;

#[derive(Default)]
pub struct EarlyMessages(Mutex<VecDeque<Input>>);

impl EarlyMessages {
    pub fn push(&self, input: Input) {
        if matches!(&input, Input::Peer { message, .. } if message.data_len_bytes() <= LEN_MAX_BYTES) {
            let mut waiting = self.0.hold();
            if waiting.len() == COUNT_MAX {
                waiting.pop_front();
            }
            waiting.push_back(input);
        }
    }

    /// Passes on the messages for the shards in `registry`. The others wait for a later version of the catalog.
    pub(crate) fn deliver(&self, registry: &Registry) {
        let mut waiting = self.0.hold();
        for input in std::mem::take(&mut *waiting) {
            match input.group().and_then(|group| registry.shards.get(&group)) {
                Some(shard) => shard.inbox.complete_while_busy(Event::Input(input)),
                None => waiting.push_back(input),
            }
        }
    }
}
