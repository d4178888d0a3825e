//! Notices that a server hangs, although a statement may take long.
//!
//! **Problem.** A server that hangs and a statement that takes long look the same: no response.
//! **Idea.** While a statement runs, a second connection is opened from time to time. A server that
//! works responds to it, even if it refuses it.

use crate::connect::{DatabaseError, in_time, is_responding};
use quorate_tls::TlsOptions;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::Config;

/// How long a response may take before the server is checked, and between checks.
const SILENCE: Duration = Duration::from_secs(5);

/// Detects a hung server while a statement runs.
#[derive(Clone)]
pub struct Server {
    config: Config,
    tls: TlsOptions,
    silence: Duration,
}

impl Server {
    #[must_use]
    pub fn new(config: Config, tls: TlsOptions) -> Server {
        Server { config, tls, silence: SILENCE }
    }

    /// Waits for a response, but not longer than `limit`, and only while the server responds to
    /// others. After [`DatabaseError::Unavailable`], close the connection, as with [`in_time`].
    ///
    /// # Errors
    /// The error of the response, or [`DatabaseError::Unavailable`].
    pub async fn in_time<T, E: Into<DatabaseError>>(
        &self,
        limit: Duration,
        response: impl Future<Output = Result<T, E>>,
    ) -> Result<T, DatabaseError> {
        let mut response = pin!(response);
        let watched = async {
            loop {
                if let Ok(response) = timeout(self.silence, response.as_mut()).await {
                    return response.map_err(Into::into);
                }
                tokio::select! {
                    biased;
                    response = response.as_mut() => return response.map_err(Into::into),
                    is_responding = is_responding(&self.config, &self.tls) => if !is_responding {
                        return Err(DatabaseError::Unavailable("the server accepts no other connection either".to_owned()));
                    },
                }
            }
        };
        in_time(limit, watched).await
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, DatabaseError, Server, TlsOptions};
    use std::future::pending;
    use std::time::Duration;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_server_that_accepts_but_does_not_respond_hangs() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let silence = Duration::from_millis(1);
        let mut config: Config =
            format!("host=127.0.0.1 port={port} user=a").parse().expect("valid");
        config.connect_timeout(Duration::from_millis(20));
        let server = Server { config, tls: TlsOptions::default(), silence };
        let response = pending::<Result<(), DatabaseError>>();
        let error = server.in_time(Duration::from_secs(600), response).await.expect_err("it hangs");
        assert_eq!(
            error.to_string(),
            "PostgreSQL does not respond: the server accepts no other connection either"
        );
    }
}
