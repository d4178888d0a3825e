//! Connections with a blocked command, so that `CLIENT UNBLOCK` can unblock them.

use quorate_types::Lock;
use std::collections::HashMap;
use std::sync::Mutex;
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct Waiting {
    clients: Mutex<HashMap<u64, oneshot::Sender<()>>>,
}

impl Waiting {
    /// The client's command blocks now, until the guard is dropped. The receiver says when another
    /// client unblocks it.
    pub fn enter(&self, client: u64) -> (oneshot::Receiver<()>, Blocked<'_>) {
        let (sender, receiver) = oneshot::channel();
        self.clients.hold().insert(client, sender);
        (receiver, Blocked { waiting: self, client })
    }

    /// Unblocks a client's command. Returns whether one was blocked.
    pub fn unblock(&self, client: u64) -> bool {
        let sender = self.clients.hold().remove(&client);
        sender.is_some_and(|sender| sender.send(()).is_ok())
    }
}

pub(super) struct Blocked<'a> {
    waiting: &'a Waiting,
    client: u64,
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.waiting.clients.hold().remove(&self.client);
    }
}
