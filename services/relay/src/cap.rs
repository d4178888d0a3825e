//! Limits the length of a stream, without deleting unread entries.
//!
//! **Problem.** `XADD MAXLEN` deletes the oldest entries, whether they were read or not. A writer
//! does not know the readers, which save their positions elsewhere. **Idea.** Consumer groups are
//! where Redis keeps the positions of readers, so our readers copy theirs into one. A writer that
//! finds the stream full deletes what all groups have finished. If the stream is still full, the
//! writer waits.
//!
//! **Invariant.** An entry is deleted only if the stream has a group, and each group has read and
//! acknowledged it.

use crate::consumer::{EntryId, entry_id, text};
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::io;

/// How many more entries a stream takes.
pub(crate) struct Room {
    free: u64,
    /// What to report when it takes no more.
    reason: String,
}

impl Room {
    /// Measures the room in a stream. If `wanted` entries do not fit, deletes what all readers have
    /// finished.
    pub(crate) async fn make(
        link: &mut RedisLink,
        key: &str,
        max_len: u64,
        wanted: u64,
    ) -> io::Result<Room> {
        match Room::measure(link, key, max_len, wanted).await {
            Ok(room) => Ok(room),
            Err(Failure::Connection(error)) => Err(error),
            // Other streams may work.
            Err(Failure::Refused(error)) => Ok(Room {
                free: 0,
                reason: format!("cannot keep the stream {key} within max-len: {error}"),
            }),
        }
    }

    async fn measure(
        link: &mut RedisLink,
        key: &str,
        max_len: u64,
        wanted: u64,
    ) -> Result<Room, Failure> {
        let mut len = number(&request(link, &["XLEN", key]).await?);
        let mut advice = "more events are due than it takes at once".to_owned();

        if len > 0 && len + wanted > max_len {
            advice = match slowest_group(link, key).await? {
                None => "it has no consumer group, so nothing counts as read. Start its reader"
                    .to_owned(),
                Some(((ms, sequence), group)) => {
                    let deleted =
                        request(link, &["XTRIM", key, "MINID", &format!("{ms}-{sequence}")])
                            .await?;
                    len = len.saturating_sub(number(&deleted));
                    format!(
                        "the group {group} is behind. Start its reader, or remove it with XGROUP DESTROY {key} {group}"
                    )
                }
            };
        }

        let reason = format!("the stream {key} has reached max-len={max_len}: {advice}");
        Ok(Room { free: max_len.saturating_sub(len), reason })
    }

    /// Takes the room for a batch. The last batch may exceed it, because one that is larger than
    /// the cap must not wait forever.
    ///
    /// # Errors
    /// Why the batch has to wait.
    pub(crate) fn take(&mut self, entries: u64) -> Result<(), String> {
        if self.free == 0 {
            return Err(self.reason.clone());
        }
        self.free = self.free.saturating_sub(entries);
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
}

/// The first id that a group still needs, and the name of this group. `None` if there is no group.
async fn slowest_group(
    link: &mut RedisLink,
    key: &str,
) -> Result<Option<(EntryId, String)>, Failure> {
    let mut needs = Vec::new();
    for group in items(&request(link, &["XINFO", "GROUPS", key]).await?) {
        let (fields, _) = items(group).as_chunks::<2>();
        let field = |name: &str| {
            fields.iter().find(|[found, _]| text(found) == name).map(|[_, value]| value)
        };
        let name = field("name").map(text).unwrap_or_default();

        let first_needed = if field("pending").map(number) == Some(0) {
            id_in(field("last-delivered-id")).map(|(ms, sequence)| (ms, sequence.saturating_add(1)))
        } else {
            // The reply begins with the number of unacknowledged entries, and the lowest of their
            // ids.
            id_in(items(&request(link, &["XPENDING", key, &name]).await?).get(1))
        };
        // In doubt, the group needs everything.
        needs.push((first_needed.unwrap_or_default(), name));
    }
    Ok(needs.into_iter().min())
}

async fn request(link: &mut RedisLink, args: &[&str]) -> Result<Reply, Failure> {
    let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
    match link.send_request(&args).await? {
        Reply::Error(error) => Err(Failure::Refused(String::from_utf8_lossy(&error).into_owned())),
        reply => Ok(reply),
    }
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

fn number(reply: &Reply) -> u64 {
    if let Reply::Integer(number) = reply { number.unsigned_abs() } else { 0 }
}

fn id_in(reply: Option<&Reply>) -> Option<EntryId> {
    entry_id(&text(reply?))
}
