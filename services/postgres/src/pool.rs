//! A connection pool.
//!
//! **Invariant.** A connection is used again only after the server has responded to everything that
//! was sent over it.

use crate::DatabaseError;
use crate::connect::{Connection, STATEMENT_TIMEOUT, in_time};
use quorate_tls::TlsOptions;
use quorate_types::Lock;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_postgres::{Client, Config};

/// How long a statement that nobody waits for anymore may occupy its connection.
const ABANDONED_MAX: Duration = Duration::from_secs(5);

/// Up to a number of connections to one database.
pub struct Pool {
    config: Config,
    tls: TlsOptions,
    statement_timeout: Duration,
    idle: Arc<Mutex<Vec<Connection>>>,
    permits: Arc<Semaphore>,
}

/// A connection that goes back to its pool as soon as the server has responded to everything.
pub struct Pooled {
    idle: Arc<Mutex<Vec<Connection>>>,
    connection: Option<Connection>,
    permit: Option<OwnedSemaphorePermit>,
}

/// Closes a connection whose server does not respond. The idle ones probably lead to the same
/// server.
fn discard(idle: &Mutex<Vec<Connection>>, connection: Connection) {
    connection.abort();
    std::mem::take(&mut *idle.hold()).into_iter().for_each(Connection::abort);
}

impl Pool {
    /// A pool without connections.
    #[must_use]
    pub fn new(config: Config, tls: TlsOptions, connections_max: usize) -> Pool {
        let permits = Arc::new(Semaphore::new(connections_max));
        Pool { config, tls, statement_timeout: STATEMENT_TIMEOUT, idle: Arc::default(), permits }
    }

    /// The server ends statements that take longer. The default is 30 seconds.
    #[must_use]
    pub fn with_statement_timeout(self, statement_timeout: Duration) -> Pool {
        Pool { statement_timeout, ..self }
    }

    /// Waits until a connection is free. If the caller gives up while a new one is being opened,
    /// the next caller gets it. Otherwise, callers with a short timeout would never get a
    /// connection to a busy server.
    ///
    /// # Errors
    /// [`DatabaseError`], if a new connection fails.
    pub async fn client(&self) -> Result<Pooled, DatabaseError> {
        let permit =
            self.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let free = self.idle.hold().pop().filter(|connection| !connection.client.is_closed());
        let mut pooled = Pooled { idle: self.idle.clone(), connection: free, permit: Some(permit) };
        if pooled.connection.is_some() {
            return Ok(pooled);
        }
        let config = self.config.clone();
        let tls = self.tls.clone();
        let statement_timeout = self.statement_timeout;
        let opening = tokio::spawn(async move {
            pooled.connection = Some(Connection::open(&config, &tls, statement_timeout).await?);
            Ok(pooled)
        });
        opening.await.unwrap_or_else(|error| Err(DatabaseError::Unavailable(error.to_string())))
    }
}

impl Pooled {
    /// Returns the connection at once. Only for callers that have got all responses, and have no
    /// open transaction.
    pub fn release(mut self) {
        self.idle.hold().extend(self.connection.take());
    }

    /// Closes the connection, because the server does not respond.
    pub fn discard(mut self) {
        if let Some(connection) = self.connection.take() {
            discard(&self.idle, connection);
        }
    }
}

impl Deref for Pooled {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.connection.as_ref().expect("it is there until it is dropped").client
    }
}

impl DerefMut for Pooled {
    fn deref_mut(&mut self) -> &mut Client {
        &mut self.connection.as_mut().expect("it is there until it is dropped").client
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        let (Some(connection), Ok(runtime)) = (self.connection.take(), Handle::try_current())
        else {
            return;
        };
        let idle = self.idle.clone();
        let permit = self.permit.take();
        runtime.spawn(async move {
            match in_time(ABANDONED_MAX, connection.client.check_connection()).await {
                Ok(()) => idle.hold().push(connection),
                Err(_) => discard(&idle, connection),
            }
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Pool;
    use quorate_tls::TlsOptions;
    use quorate_types::Lock;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_connection_is_opened_although_its_caller_gives_up() {
        let Some(url) = quorate_processes::postgres_database() else { return };
        let pool = Pool::new(url.parse().expect("a URL"), TlsOptions::default(), 1);
        assert!(timeout(Duration::ZERO, pool.client()).await.is_err());
        let _permit = pool.permits.acquire().await.expect("it is never closed");
        assert_eq!(pool.idle.hold().len(), 1);
    }
}
