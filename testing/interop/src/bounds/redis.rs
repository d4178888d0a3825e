//! A Redis client that changes to the next node after an error.

use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use quorate_types::Bytes;

/// A command with its arguments.
pub type Request = Vec<Bytes>;

/// The words of `line`, followed by `values`.
pub fn request(line: &str, values: impl IntoIterator<Item = Bytes>) -> Request {
    line.split(' ').map(|word| Bytes::from(word.to_owned())).chain(values).collect()
}

/// A client of one database.
pub struct Redis {
    addresses: Vec<String>,
    database: u8,
    /// A connection to the first of the addresses.
    link: Option<RedisLink>,
}

impl Redis {
    pub fn new(addresses: Vec<String>, database: u8) -> Redis {
        Redis { addresses, database, link: None }
    }

    /// Closes the connection. The next request goes to the next node.
    fn change_node(&mut self) {
        self.link = None;
        self.addresses.rotate_left(1);
    }

    /// Sends requests in a pipeline.
    ///
    /// # Errors
    /// If the connection fails or a reply is an error. Any of the requests may have been executed.
    pub async fn send(&mut self, requests: &[Request]) -> Result<Vec<Reply>, String> {
        let replies = self.exchange(requests).await;
        if replies.is_err() {
            self.change_node();
        }
        replies
    }

    /// Sends one request. It fails like [`Redis::send`].
    pub async fn send_request(&mut self, request: Request) -> Result<Reply, String> {
        Ok(self.send(&[request]).await?.swap_remove(0))
    }

    /// Sends one request whose reply is a number. It fails like [`Redis::send`].
    pub async fn count(&mut self, request: Request) -> Result<u64, String> {
        match self.send_request(request).await? {
            Reply::Integer(count) => Ok(count.unsigned_abs()),
            other => Err(format!("expected a number, but got {other:?}")),
        }
    }

    async fn exchange(&mut self, requests: &[Request]) -> Result<Vec<Reply>, String> {
        // The connection is kept only after a complete exchange.
        let mut link = match self.link.take() {
            Some(link) => link,
            None => {
                let mut link = RedisLink::open(&self.addresses[0], None)
                    .await
                    .map_err(|error| error.to_string())?;
                exchange(&mut link, &[request(&format!("SELECT {}", self.database), [])]).await?;
                link
            }
        };
        let replies = exchange(&mut link, requests).await?;
        self.link = Some(link);
        Ok(replies)
    }
}

async fn exchange(link: &mut RedisLink, requests: &[Request]) -> Result<Vec<Reply>, String> {
    for request in requests {
        link.put(&request.iter().map(|word| &word[..]).collect::<Vec<_>>());
    }
    let replies = link.exchange().await.map_err(|error| error.to_string())?;
    first_error(&replies).map_or(Ok(replies), Err)
}

fn first_error(replies: &[Reply]) -> Option<String> {
    replies.iter().find_map(|reply| match reply {
        Reply::Error(text) => Some(String::from_utf8_lossy(text).into_owned()),
        Reply::Array(replies) => first_error(replies),
        _ => None,
    })
}
