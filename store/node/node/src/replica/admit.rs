//! Which requests and updates a replica accepts.

use super::merging;
use crate::crash_loop::EntryGuard;
use quorate_crdt::{DecodedUpdate, MergedData, Terms, UPDATE_LEN_MAX_BYTES, update_len_bytes};
use quorate_leaderless::{Body, Message};
use quorate_redis_data::transfer::TransferRequest;
use quorate_redis_data::{Command, ShardRequest};
use quorate_resp::Reply;
use quorate_types::Dot;
use std::collections::BTreeMap;

/// The reason why none of these commands can be executed, if there is one.
pub fn refusal(commands: &[Command], is_transaction: bool, terms: Terms) -> Option<Reply> {
    if commands.iter().map(update_len_bytes).sum::<usize>() > UPDATE_LEN_MAX_BYTES {
        let text =
            "ERR too much at once for a keyspace without a leader: send fewer or smaller values";
        return Some(Reply::error(text));
    }
    // A transaction is executed as a whole or not at all.
    commands
        .iter()
        .filter(|_| is_transaction)
        .find_map(|command| quorate_crdt::refusal(command, terms))
}

/// Whether the response to a request contains data.
pub fn has_read(request: &ShardRequest) -> bool {
    match request {
        ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
            commands.iter().any(|command| command.spec().is_read() || command.runs_script())
        }
        ShardRequest::Session { request, .. } => has_read(request),
        ShardRequest::Watch(_) | ShardRequest::ReadRows { .. } => true,
        ShardRequest::Transfer(request) => request.is_read(),
        _ => false,
    }
}

/// Whether a request reads rows for a backup.
pub fn is_backup(request: &ShardRequest) -> bool {
    backup_chunk(request).is_some()
}

/// The number of the chunk that a request reads for a backup. Chunk 0 takes a snapshot.
pub fn backup_chunk(request: &ShardRequest) -> Option<u64> {
    match request {
        ShardRequest::Session { request, .. } => backup_chunk(request),
        ShardRequest::ReadRows { chunk, .. } => Some(*chunk),
        _ => None,
    }
}

/// Whether a request can do more than read and delete.
pub fn may_add_data(request: &ShardRequest) -> bool {
    match request {
        ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
            commands.iter().any(|command| command.spec().may_take_memory())
        }
        ShardRequest::Session { request, .. } => may_add_data(request),
        ShardRequest::Transfer(request) => matches!(**request, TransferRequest::Load(_)),
        _ => false,
    }
}

/// Decodes the updates in a message. Drops invalid updates and those with a time after `latest`,
/// and returns whether there were any. The sender may be newer than this node. Dropped updates do
/// not count as received, so they are requested again until this node can read them.
pub fn decode(
    data: &MergedData,
    guard: &EntryGuard,
    latest: u64,
    message: &mut Message,
) -> (BTreeMap<Dot, DecodedUpdate>, bool) {
    let mut decoded = BTreeMap::new();
    match &mut message.body {
        Body::Updates { request, updates } => {
            let count = updates.len();
            updates.retain_mut(|update| {
                let read = merging::decode(data, guard, update);
                let read = read.ok().filter(|_| update.time <= latest);
                let Some(read) = read else { return false };
                decoded.insert(update.dot, read);
                true
            });

            let has_dropped = updates.len() < count;
            if has_dropped {
                // The request stays open, so that it is only repeated after its timeout.
                *request = None;
            }
            (decoded, has_dropped)
        }
        Body::Rows(rows) if !data.can_merge_rows(&rows.data, latest) => {
            message.body = Body::Updates { request: None, updates: Vec::new() };
            (decoded, true)
        }
        _ => (decoded, false),
    }
}
