//! The HTTP service.

use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_idempotency::{Begun, Problem, Response as Saved, fingerprint, key_of};
use quorate_postgres::{DatabaseError, IDEMPOTENCY_SQL, Pool, begin};
use quorate_tls::{Listener, TlsOptions};
use quorate_types::Bytes;
use std::io;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_postgres::{Config, Transaction};

const ACCOUNTS: &str =
    "CREATE TABLE IF NOT EXISTS account (customer text PRIMARY KEY, balance integer NOT NULL);
    INSERT INTO account VALUES ('ann', 100), ('bob', 10) ON CONFLICT DO NOTHING";
const CHARGE: &str =
    "UPDATE account SET balance = balance - $2 WHERE customer = $1 AND balance >= $2";
const BODY_LEN_MAX_BYTES: usize = 64 << 10;
const CONNECTIONS_MAX: usize = 16;

#[derive(Clone)]
pub struct Service {
    database: Arc<Pool>,
}

impl Service {
    pub async fn open(config: Config) -> Result<Service, DatabaseError> {
        let database = Pool::new(config, TlsOptions::default(), CONNECTIONS_MAX);
        database.client().await?.batch_execute(&format!("{IDEMPOTENCY_SQL}; {ACCOUNTS}")).await?;
        Ok(Service { database: Arc::new(database) })
    }

    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        let mut listener = Listener::new(listener);
        loop {
            let (socket, _) = listener.next().await;
            let service = self.clone();
            tokio::spawn(async move {
                let response = service_fn(|request| service.respond(request));
                drop(http1::Builder::new().serve_connection(TokioIo::new(socket), response).await);
            });
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> io::Result<Response<Full<Bytes>>> {
        let (parts, body) = request.into_parts();
        let Some(key) = key_of(&parts.headers) else { return Ok(Problem::NoKey.response()) };
        let Ok(body) = Limited::new(body, BODY_LEN_MAX_BYTES).collect().await else {
            return Ok(Problem::TooLong.response());
        };
        Ok(self
            .pay(&key, &body.to_bytes())
            .await
            .unwrap_or_else(|_| Problem::Unavailable.response()))
    }

    async fn pay(&self, key: &str, body: &[u8]) -> Result<Response<Full<Bytes>>, DatabaseError> {
        let mut client = self.database.client().await?;
        Ok(match begin(&mut client, "payments", key, &fingerprint(&[], body)).await? {
            Begun::Run(attempt) => {
                let response = charge(attempt.transaction(), body).await?;
                attempt.complete(&response).await?;
                response.to_http()
            }
            Begun::Repeated(saved) => saved.to_http(),
            Begun::InProgress => Problem::InProgress.response(),
            Begun::Mismatch => Problem::Mismatch.response(),
        })
    }
}

async fn charge(transaction: &Transaction<'_>, body: &[u8]) -> Result<Saved, DatabaseError> {
    let payment: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let (Some(customer), Some(amount)) = (payment["customer"].as_str(), payment["amount"].as_u64())
    else {
        return Ok(Saved::text(400, r#"{"title": "customer or amount is missing"}"#));
    };
    let amount = i32::try_from(amount).unwrap_or(i32::MAX);
    Ok(match transaction.execute(CHARGE, &[&customer, &amount]).await? {
        0 => Saved::text(402, r#"{"title": "there is not enough money"}"#),
        _ => Saved::text(201, format!(r#"{{"charged": {amount}}}"#)),
    })
}
