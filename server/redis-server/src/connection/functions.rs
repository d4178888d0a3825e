//! Changes of function libraries that clients of Redis Cluster send to every primary.
//!
//! **Problem.** In Redis Cluster, each primary has its own libraries. Here, they belong to the
//! keyspace, so all primaries but the first find the change done. **Idea.** For these clients, a
//! change succeeds if the libraries are already as it would leave them. Another library with the
//! same name is still an error.

use super::Connection;
use crate::commands::is;
use crate::reply_code::ReplyCode;
use crate::store::{Session, Store};
use bytes::Bytes;
use quorate_redis_data::{Command, ENTRY_LEN_MAX_BYTES, Request, Response, rdb};
use quorate_resp::Reply;
use std::collections::BTreeMap;
use tokio::io::{AsyncRead, AsyncWrite};

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// Whether other nodes may get the same command. It must be the last one of its batch.
    pub(super) fn may_be_repeated(&self, command: &Command) -> bool {
        self.state.is_cluster_client() && command.spec().name == "function"
    }

    /// The reply to a `FUNCTION` command that has failed with `error`, if it only repeats an
    /// earlier one.
    pub(super) async fn repeated_change(
        &mut self,
        command: &Command,
        error: &[u8],
    ) -> Option<Reply> {
        // Other codes say that the command was refused. With this one, the stored libraries show
        // what has happened.
        let was_executed = ReplyCode::parse(error) == Some(ReplyCode::Generic);
        match &command.arguments()[1..] {
            [name, _] if is(name, "delete") && crate::reply_code::is_missing_library(error) => {
                Some(Reply::OK)
            }
            [name, code] if is(name, "load") && was_executed => {
                self.libraries(command.database()).await?.remove(code).map(Reply::Bulk)
            }
            [name, dump, policy @ ..]
                if is(name, "restore")
                    && was_executed
                    && policy.len() <= 1
                    && policy.iter().all(|policy| is(policy, "append")) =>
            {
                let libraries = self.libraries(command.database()).await?;
                let codes = rdb::functions(dump, ENTRY_LEN_MAX_BYTES).ok()?;
                codes.iter().all(|code| libraries.contains_key(code)).then_some(Reply::OK)
            }
            _ => None,
        }
    }

    /// The names of the libraries, by their code.
    pub(super) async fn libraries(&mut self, database: u16) -> Option<BTreeMap<Bytes, Bytes>> {
        let list =
            Command::parse(["FUNCTION", "LIST", "WITHCODE"].map(Bytes::from).into(), database)
                .ok()?;
        let Ok(Response::Replies(replies)) =
            self.session.execute(Request::Commands(vec![list])).await
        else {
            return None;
        };
        let [Reply::Array(libraries)] = &replies[..] else { return None };
        let entry =
            |library| Some((field(library, "library_code")?, field(library, "library_name")?));
        libraries.iter().map(entry).collect()
    }
}

fn field(library: &Reply, name: &'static str) -> Option<Bytes> {
    let Reply::Map(fields) = library else { return None };
    match fields.iter().find(|(key, _)| *key == Reply::text(name))? {
        (_, Reply::Bulk(value)) => Some(value.clone()),
        _ => None,
    }
}
