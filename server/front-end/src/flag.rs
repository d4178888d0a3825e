//! A condition that tasks can wait for.

use tokio::sync::watch;

/// A waiter's copy of a flag.
#[derive(Clone)]
pub struct Flag(watch::Receiver<bool>);

impl Flag {
    pub fn of(flag: &watch::Sender<bool>) -> Self {
        Flag(flag.subscribe())
    }

    /// Returns when the flag is true, or its sender was dropped.
    pub async fn raised(&mut self) {
        let _ = self.0.wait_for(|raised| *raised).await;
    }

    pub(crate) fn is_raised(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns when the flag is false, or its sender was dropped.
    #[cfg(test)]
    pub(crate) async fn lowered(&mut self) {
        let _ = self.0.wait_for(|raised| !*raised).await;
    }
}
