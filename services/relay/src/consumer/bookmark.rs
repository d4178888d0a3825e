//! Shows the writers of a stream how far a reader is, so that a [cap](crate::cap) spares its unread
//! entries.
//!
//! The bookmark is the position of a consumer group that nobody reads through. It is only a copy of
//! the saved position: if it lags, entries stay longer.

use super::Failure;
use super::connection::Connection;
use quorate_resp::Reply;
use std::time::{Duration, Instant};

/// A busy reader moves its bookmark only this often, because each move is a write.
const MOVE_EVERY: Duration = Duration::from_secs(1);
/// After a refusal, an operator has to act first.
const RETRY_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Bookmark {
    group: String,
    /// The id that the server has, and since when.
    written: Option<(String, Instant)>,
    refused_at: Option<Instant>,
}

impl Bookmark {
    pub fn new(group: String) -> Bookmark {
        Bookmark { group, written: None, refused_at: None }
    }

    /// Notes that the reader has finished all entries up to `id`. The stream must exist.
    pub async fn set(
        &mut self,
        connection: &mut Connection,
        key: &str,
        id: &str,
        is_idle: bool,
    ) -> Result<(), Failure> {
        let is_due = |(written, at): &(String, Instant)| {
            written != id && (is_idle || at.elapsed() >= MOVE_EVERY)
        };
        if !self.written.as_ref().is_none_or(is_due)
            || self.refused_at.is_some_and(|at| at.elapsed() < RETRY_EVERY)
        {
            return Ok(());
        }

        // Only a group that is missing is created: the server's health counts each refused command.
        let command =
            |verb: &'static str| ["XGROUP", verb, key, &self.group, id].map(str::as_bytes);
        let mut reply = connection.send_all(&[&command("SETID")]).await?.pop();
        if matches!(&reply, Some(Reply::Error(error)) if error.starts_with(b"NOGROUP")) {
            reply = connection.send_all(&[&command("CREATE")]).await?.pop();
        }

        let Some(Reply::Error(error)) = reply else {
            self.written = Some((id.to_owned(), Instant::now()));
            return Ok(());
        };

        // A reader without a bookmark still works, and reports entries that it has missed.
        if self.refused_at.replace(Instant::now()).is_none() {
            tracing::warn!(
                stream = key,
                error = %String::from_utf8_lossy(&error),
                "cannot show writers with max-len how far this reader is: check that it may use XGROUP on the stream"
            );
        }
        Ok(())
    }
}
