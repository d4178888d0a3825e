//! A connection to a Redis server. After an error, it opens again, to the next node if there are
//! several.

use super::Failure;
use crate::redis::{RedisServer, is_rejection};
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// A node that does not respond for this long may be partitioned.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    server: RedisServer,
    link: Option<RedisLink>,
}

impl Connection {
    pub fn new(server: RedisServer) -> Connection {
        Connection { server, link: None }
    }

    /// Sends a request. After an error, the server may have executed it.
    pub async fn send_request(&mut self, request: &[&[u8]]) -> Result<Reply, Failure> {
        let reply = self.send_all(&[request]).await?.pop().expect("a request has a reply");
        self.accept(reply)
    }

    /// Sends requests together. Their replies can be errors.
    pub async fn send_all(&mut self, requests: &[&[&[u8]]]) -> Result<Vec<Reply>, Failure> {
        let exchange = timeout(TIMEOUT, async {
            let mut link = match self.link.take() {
                Some(link) => link,
                None => self.server.connect().await?,
            };
            requests.iter().for_each(|request| link.put(request));
            let replies = link.exchange().await?;
            Ok::<_, io::Error>((link, replies))
        });
        let exchange = exchange
            .await
            .map_err(|_| Failure::Transient(format!("no response within {TIMEOUT:?}")))?;
        let (link, replies) = exchange?;
        self.link = Some(link);
        Ok(replies)
    }

    /// Turns an error reply into a failure. After a transient one, the next request goes to another
    /// node.
    pub fn accept(&mut self, reply: Reply) -> Result<Reply, Failure> {
        let Reply::Error(text) = reply else { return Ok(reply) };
        let reason = String::from_utf8_lossy(&text).into_owned();
        if is_rejection(&reason) {
            return Err(Failure::Final(reason));
        }
        self.link = None;
        Err(Failure::Transient(reason))
    }
}
