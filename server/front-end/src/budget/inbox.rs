//! Memory for requests that do not arrive at once.
//!
//! **Problem.** Anybody can begin thousands of requests and finish none. They must neither use up
//! the memory nor delay the requests of others, even of those with the same address, such as all
//! clients of a proxy. **Idea.** Only long requests wait for memory. Short ones are received at
//! once. If they use too much, the connections with the oldest ones of the busiest address are
//! closed, because a client that sends its request needs less time than that.

use super::{Budget, Permit};
use crate::client::ClientId;
use crate::connections::Connection;
use quorate_types::Lock;
use std::sync::Arc;

/// A longer request waits for memory.
pub const SHORT_LEN_BYTES: usize = 64 << 10;

/// The memory for the requests of all clients. Clones share it.
#[derive(Clone)]
pub struct Requests {
    long: Budget,
    short: Budget,
}

/// The memory for the requests of one connection. It is a part of [`Requests`].
#[derive(Clone)]
pub struct Inbox {
    requests: Requests,
    client: ClientId,
    connection: Arc<Connection>,
}

impl Requests {
    /// Memory for long requests, and as much for short ones.
    pub fn new(len_bytes: usize) -> Self {
        Requests { long: Budget::new(len_bytes), short: Budget::new(len_bytes) }
    }

    pub fn inbox(&self, client: ClientId, connection: Arc<Connection>) -> Inbox {
        Inbox { requests: self.clone(), client, connection }
    }

    /// How much is in use.
    pub fn held_len_bytes(&self) -> u64 {
        self.long.held_len_bytes() + self.short.held_len_bytes()
    }
}

impl Inbox {
    /// Waits for the memory of a request, if it is long. While others wait, its client has as much
    /// time to send it as to read a response.
    pub(crate) async fn receive(&self, len_bytes: usize) -> Permit {
        let is_short = len_bytes <= SHORT_LEN_BYTES;
        let budget = if is_short { &self.requests.short } else { &self.requests.long };
        let mut permit = if is_short {
            budget.charge(self.client, len_bytes as u64)
        } else {
            budget.take(self.client, len_bytes as u64).await
        };
        permit.unread =
            Some(budget.state.hold().sent(self.client.origin, permit.len_bytes, &self.connection));
        if is_short {
            let crowding = budget.state.hold().crowding();
            crowding.iter().for_each(|connection| connection.close_stalled());
        }
        permit
    }
}

#[cfg(test)]
mod tests {
    use super::{Requests, SHORT_LEN_BYTES};
    use crate::budget::Permit;
    use crate::client::ClientId;
    use crate::connections::Connection;
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    /// The memory of a request and its connection; `None` if it must wait.
    fn begin(
        requests: &Requests,
        client: ClientId,
        len_bytes: usize,
    ) -> Option<(Permit, Arc<Connection>)> {
        let connection = Arc::new(Connection::none());
        let inbox = requests.inbox(client, connection.clone());
        match pin!(inbox.receive(len_bytes)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Some((permit, connection)),
            Poll::Pending => None,
        }
    }

    #[tokio::test]
    async fn a_short_request_never_waits_behind_unfinished_ones() {
        let requests = Requests::new(64 << 20);
        let long: Vec<_> = (0..1500)
            .map_while(|number| begin(&requests, ClientId::at(1, number), 1 << 20))
            .collect();
        assert_eq!(long.len(), 48, "the share of an address");
        let short = begin(&requests, ClientId::at(1, 2000), 31);
        assert!(short.is_some_and(|(_, connection)| !connection.stalled().is_raised()));
        assert!(long.iter().all(|(_, connection)| !connection.stalled().is_raised()));
    }

    #[test]
    fn too_many_short_requests_cost_their_address_the_oldest_connections() {
        let requests = Requests::new(8 * SHORT_LEN_BYTES);
        let short = |address, number| {
            begin(&requests, ClientId::at(address, number), SHORT_LEN_BYTES).unwrap()
        };
        let other = short(2, 0);
        let mut greedy: Vec<_> = (0..6).map(|number| short(1, number)).collect();
        greedy[0].0.received();
        let closed = |greedy: &[(Permit, Arc<Connection>)]| -> Vec<bool> {
            greedy.iter().map(|(_, connection)| connection.stalled().is_raised()).collect()
        };
        assert!(!closed(&greedy).contains(&true));
        greedy.push(short(1, 6));
        greedy.push(short(1, 7));
        let expect = [false, true, true, false, false, false, false, false];
        assert_eq!(closed(&greedy), expect, "the oldest that are not complete");
        assert!(!other.1.stalled().is_raised());
    }
}
