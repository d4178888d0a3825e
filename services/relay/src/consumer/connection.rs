//! A connection to a Redis server. After an error, it opens again, to the next node if there are several.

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
        let exchange = timeout(TIMEOUT, async {
            let mut link = match self.link.take() {
                Some(link) => link,
                None => self.server.connect().await?,
            };
            let reply = link.send_request(request).await?;
            Ok::<_, io::Error>((link, reply))
        });
        let exchange =
            exchange.await.map_err(|_| Failure::Transient(format!("no response within {TIMEOUT:?}")))?;
        let (link, reply) = exchange?;
        match reply {
            Reply::Error(text) => {
                let reason = String::from_utf8_lossy(&text).into_owned();
                if is_rejection(&reason) {
                    self.link = Some(link);
                    return Err(Failure::Final(reason));
                }
                Err(Failure::Transient(reason))
            }
            reply => {
                self.link = Some(link);
                Ok(reply)
            }
        }
    }
}
