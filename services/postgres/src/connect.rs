//! Connects to a server, with or without TLS.

use quorate_tls::{Connector, DialledStream, HandshakeError, TlsError, TlsOptions};
use quorate_types::BoxFuture;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres::{Client, Config, NoTls, Socket};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// PostgreSQL offers nothing to choose from inside TLS.
const NO_ALPN: &[&str] = &[];
/// Both sides notice within about 20 seconds that the other machine is gone: the time without
/// messages, between probes, and the number of probes.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(10), Duration::from_secs(3), 3);
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(20);
/// The server notices this early that the client is gone, and releases its locks. A statement must
/// see what was committed while the one before it waited for a lock, whatever the database's own
/// default is.
const SESSION: &str =
    "SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 3; SET tcp_keepalives_count = 3;
    SET application_name = 'quorate';
    SET default_transaction_isolation = 'read committed'";

/// The server ends statements that take longer.
pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request to PostgreSQL failed.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    /// It did not respond, or the connection broke.
    #[error("PostgreSQL does not respond: {0}")]
    Unavailable(String),
    /// It responded with an error.
    #[error("PostgreSQL: {0}")]
    Refused(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl From<tokio_postgres::Error> for DatabaseError {
    fn from(error: tokio_postgres::Error) -> DatabaseError {
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        match error.as_db_error() {
            // Class 57 is an intervention, such as a restart; 53 and 08 are a lack of resources or
            // connections.
            Some(refused) if !["57", "53", "08"].contains(&&refused.code().code()[..2]) => {
                DatabaseError::Refused(refused.message().to_owned())
            }
            _ => DatabaseError::Unavailable(cause.unwrap_or_else(|| error.to_string())),
        }
    }
}

/// Waits for a response, but not longer than `limit`. After [`DatabaseError::Unavailable`], the
/// response may still come, and later ones come after it: close the connection.
///
/// # Errors
/// The error of the response, or [`DatabaseError::Unavailable`].
pub async fn in_time<T, E: Into<DatabaseError>>(
    limit: Duration,
    response: impl Future<Output = Result<T, E>>,
) -> Result<T, DatabaseError> {
    match timeout(limit, response).await {
        Ok(response) => response.map_err(Into::into),
        Err(_) => Err(DatabaseError::Unavailable(format!("no response within {limit:?}"))),
    }
}

/// Connects, with TLS if the URL says `sslmode=require`. Then the server's certificate must be
/// valid. Of several hosts in the URL, it takes the first one that allows writes.
///
/// # Errors
/// [`DatabaseError`].
pub async fn connect(config: &Config, tls: &TlsOptions) -> Result<Client, DatabaseError> {
    Ok(Connection::open(config, tls, STATEMENT_TIMEOUT).await?.client)
}

/// A client, and the task that serves it.
pub(crate) struct Connection {
    pub(crate) client: Client,
    task: AbortHandle,
}

impl Connection {
    pub(crate) async fn open(
        config: &Config,
        tls: &TlsOptions,
        statement_timeout: Duration,
    ) -> Result<Connection, DatabaseError> {
        let (config, limit) = with_limits(config);
        let dialed = async { Ok::<_, DatabaseError>(dial(&config, tls).await??) };
        let connection = in_time(dial_time(&config, limit), dialed).await?;
        let session =
            format!("{SESSION}; SET statement_timeout = {}", statement_timeout.as_millis());
        match in_time(limit, connection.client.batch_execute(&session)).await {
            Ok(()) => Ok(connection),
            Err(error) => {
                connection.abort();
                Err(error)
            }
        }
    }

    /// Closes the connection without waiting for responses.
    pub(crate) fn abort(self) {
        self.task.abort();
    }
}

/// The configuration of each connection, and how long a host may take to accept one.
fn with_limits(config: &Config) -> (Config, Duration) {
    let mut config = config.clone();
    let limit = config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
    let (idle, interval, retries) = KEEPALIVE;
    config.keepalives_idle(idle).keepalives_interval(interval).keepalives_retries(retries);
    config.tcp_user_timeout(UNACKNOWLEDGED_MAX);
    config.connect_timeout(limit).target_session_attrs(TargetSessionAttrs::ReadWrite);
    (config, limit)
}

/// A server that hangs accepts a connection, but does not respond. So there is a limit for all
/// hosts together, too.
fn dial_time(config: &Config, limit: Duration) -> Duration {
    let hosts = u32::try_from(config.get_hosts().len()).unwrap_or(u32::MAX);
    limit.saturating_mul(hosts.saturating_add(1))
}

/// Whether the server responds to a new connection, even if it refuses it.
pub(crate) async fn is_responding(config: &Config, tls: &TlsOptions) -> bool {
    let (config, limit) = with_limits(config);
    match timeout(dial_time(&config, limit), dial(&config, tls)).await {
        Ok(Ok(Ok(connection))) => {
            connection.abort();
            true
        }
        Ok(Ok(Err(error))) => error.as_db_error().is_some(),
        Ok(Err(_)) | Err(_) => false,
    }
}

fn dial<'a>(
    config: &'a Config,
    tls: &'a TlsOptions,
) -> BoxFuture<'a, Result<Result<Connection, tokio_postgres::Error>, TlsError>> {
    Box::pin(async move {
        Ok(if config.get_ssl_mode() == SslMode::Require {
            let connector = Connector::new(tls, NO_ALPN)?;
            let dialed = config.connect(MakeTls(connector)).await;
            dialed.map(|(client, connection)| Connection {
                client,
                task: tokio::spawn(connection).abort_handle(),
            })
        } else {
            let dialed = config.clone().ssl_mode(SslMode::Disable).connect(NoTls).await;
            dialed.map(|(client, connection)| Connection {
                client,
                task: tokio::spawn(connection).abort_handle(),
            })
        })
    })
}

/// Connects `tokio-postgres` with this project's TLS.
struct MakeTls(Connector);

struct Dial {
    connector: Connector,
    host: String,
}

impl MakeTlsConnect<Socket> for MakeTls {
    type Stream = Secure;
    type TlsConnect = Dial;
    type Error = HandshakeError;

    fn make_tls_connect(&mut self, host: &str) -> Result<Dial, HandshakeError> {
        Ok(Dial { connector: self.0.clone(), host: host.to_owned() })
    }
}

impl TlsConnect<Socket> for Dial {
    type Stream = Secure;
    type Error = HandshakeError;
    type Future = Pin<Box<dyn Future<Output = Result<Secure, HandshakeError>> + Send>>;

    fn connect(self, stream: Socket) -> Self::Future {
        Box::pin(async move { self.connector.connect(&self.host, stream).await.map(Secure) })
    }
}

struct Secure(DialledStream<Socket>);

impl TlsStream for Secure {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Secure {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Secure {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
