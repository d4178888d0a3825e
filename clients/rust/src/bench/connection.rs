//! One connection of the load. Its calls share it, and replace it together when it breaks.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use tokio::sync::Mutex;

use super::target::Target;
use super::wire::{self, Failure};

/// How long to wait after a failed connection attempt.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Connection {
    targets: Vec<Target>,
    next_target: Cell<usize>,
    /// Incremented with each connection, so that a failure does not count against the next
    /// connection.
    generation: Cell<u64>,
    sender: RefCell<Option<SendRequest<Bytes>>>,
    connecting: Mutex<()>,
}

impl Connection {
    /// Its first target is number `first`, modulo the number of targets.
    pub(super) fn new(targets: Vec<Target>, first: usize) -> Self {
        Connection {
            targets,
            next_target: Cell::new(first),
            generation: Cell::new(0),
            sender: RefCell::new(None),
            connecting: Mutex::new(()),
        }
    }

    /// The target of the next connection.
    pub(super) fn target(&self) -> &Target {
        &self.targets[self.next_target.get() % self.targets.len()]
    }

    /// Connects once.
    pub(super) async fn connect(&self) -> std::io::Result<()> {
        let sender = wire::connect(self.target()).await?;
        self.generation.set(self.generation.get() + 1);
        *self.sender.borrow_mut() = Some(sender);
        Ok(())
    }

    /// The connection and its generation. Connects first if necessary, with a single attempt to the
    /// next target.
    pub(super) async fn sender(&self) -> Result<(SendRequest<Bytes>, u64), Failure> {
        if let Some(sender) = self.sender.borrow().clone() {
            return Ok((sender, self.generation.get()));
        }
        let _guard = self.connecting.lock().await;
        if self.sender.borrow().is_none() && self.connect().await.is_err() {
            self.next_target.set(self.next_target.get() + 1);
            tokio::time::sleep(RECONNECT_PAUSE).await;
            return Err(Failure::Transport);
        }
        let sender = self.sender.borrow().clone().ok_or(Failure::Transport)?;
        Ok((sender, self.generation.get()))
    }

    /// Drops the connection of this generation. The next one goes to another target.
    pub(super) fn disconnect(&self, generation: u64) {
        if self.generation.get() == generation && self.sender.borrow_mut().take().is_some() {
            self.next_target.set(self.next_target.get() + 1);
        }
    }
}
