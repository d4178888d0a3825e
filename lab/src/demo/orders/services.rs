//! The services of the demo: an inventory, a courier, a payment service, an order service and one
//! that sends mails.
//!
//! They know nothing of the cluster. Each one keeps its own books, in memory or in a database, by
//! which the demo is judged in the end.

mod database;

use crate::children::reserve_port;
use database::Database;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_command::failure::Failure;
use quorate_os::ReservedPort;
use quorate_tls::Listener;
use quorate_types::{Bytes, Lock};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_postgres::Config;

/// While the payment service is slow, one in this many responses is lost, although the card was
/// charged.
const LOST_ONE_IN: u64 = 4;
/// One in this many orders is for something that is out of stock.
const OUT_OF_STOCK_ONE_IN: u64 = 25;
/// One in this many orders is paid with a card that is declined.
const DECLINED_ONE_IN: u64 = 10;
/// One in this many cards is refused with a response that the definition does not know.
const UNCLEAR_ONE_IN: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Inventory,
    Courier,
    Payment,
    Orders,
    Mailer,
}

/// What a service has done, by order.
#[derive(Clone, Default, Debug)]
pub(super) struct Books {
    pub(super) requests: u64,
    /// Requests that it recognized as repeated.
    pub(super) repeated: u64,
    /// How often something was reserved, charged or confirmed.
    pub(super) done: BTreeMap<String, u32>,
    /// How often something was undone.
    pub(super) undone: BTreeMap<String, u32>,
    /// A response for each order and operation. An action that comes after its compensation finds a
    /// row, too.
    pub(super) rows: BTreeMap<(String, String), (u16, Value)>,
}

struct ServiceState {
    role: Role,
    delay_ms: AtomicU64,
    /// See [`Service::fail_for`].
    bad_percent: AtomicU32,
    /// With a database, only the numbers of requests, and whose work is done.
    books: Mutex<Books>,
    database: Option<Database>,
}

/// A running service, or one that is down.
pub(super) struct Service {
    pub(super) address: SocketAddr,
    /// It stays reserved while the service is down.
    _port: ReservedPort,
    state: Arc<ServiceState>,
    server: Option<JoinHandle<()>>,
}

impl Service {
    /// `postgres` is the database for its books.
    pub(super) async fn start(role: Role, postgres: Option<&Config>) -> Result<Service, Failure> {
        let database = match postgres {
            Some(config) => Some(Database::open(config, role).await?),
            None => None,
        };
        let state = Arc::new(ServiceState {
            role,
            delay_ms: AtomicU64::new(0),
            bad_percent: AtomicU32::new(0),
            books: Mutex::default(),
            database,
        });
        let port = reserve_port()?;
        let mut service = Service { address: port.address(), _port: port, state, server: None };
        service.resume().await?;
        Ok(service)
    }

    /// Stops listening, and closes all connections.
    pub(super) async fn go_down(&mut self) {
        if let Some(server) = self.server.take() {
            server.abort();
            // The listener is closed only when the task has ended.
            let _ = server.await;
        }
    }

    /// Listens again at the same address.
    pub(super) async fn resume(&mut self) -> io::Result<()> {
        let listener = TcpListener::bind(self.address).await?;
        self.server = Some(tokio::spawn(serve(listener, self.state.clone())));
        Ok(())
    }

    /// Makes each response take this long. Then some are lost, too.
    pub(super) fn slow_down(&self, delay: Duration) {
        self.state.delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed);
    }

    /// Responds with status 500 to this share of the orders, however often they come.
    pub(super) fn fail_for(&self, bad_percent: u32) {
        self.state.bad_percent.store(bad_percent, Ordering::Relaxed);
    }

    pub(super) async fn books(&self) -> Result<Books, Failure> {
        let books = self.state.books.hold().clone();
        match &self.state.database {
            Some(database) => Ok(database.books(books).await?),
            None => Ok(books),
        }
    }

    /// For how many orders it has done its work.
    pub(super) fn done(&self) -> usize {
        self.state.books.hold().done.len()
    }
}

pub(super) fn number_of(order: &str) -> u64 {
    order.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Whether an order is among the bad ones. The factor spreads them over each hundred orders.
pub(super) fn is_bad(number: u64, bad_percent: u32) -> bool {
    number.wrapping_mul(37) % 100 < bad_percent.into()
}

async fn serve(listener: TcpListener, state: Arc<ServiceState>) {
    // When this task is aborted, the connections are closed with it.
    let mut listener = Listener::new(listener);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (socket, _) = listener.next() => {
                let state = state.clone();
                connections.spawn(async move {
                    let service = service_fn(|request| respond(&state, request));
                    // The other side may close the connection at any time.
                    let _ = http1::Builder::new().writev(false).serve_connection(TokioIo::new(socket), service).await;
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn respond(
    state: &ServiceState,
    request: Request<Incoming>,
) -> io::Result<Response<Full<Bytes>>> {
    let header = |name| {
        request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    let order = header("saga-id");
    let operation = header("saga-operation");

    let (status, body) = match &state.database {
        _ if is_bad(number_of(order), state.bad_percent.load(Ordering::Relaxed)) => {
            state.books.hold().requests += 1;
            (500, json!({ "title": "this order hits a bug" }))
        }
        None => state.books.hold().on_request(state.role, order, operation),
        Some(database) => {
            let (response, is_repeated) = database
                .on_request(
                    state.role,
                    order,
                    header("saga-run"),
                    operation,
                    header("saga-refusals"),
                )
                .await;

            let mut books = state.books.hold();
            books.requests += 1;
            books.repeated += u64::from(is_repeated);
            if response.0 == 200 && operation == "action" {
                books.done.insert(order.to_owned(), 1);
            }
            response
        }
    };

    // A lost response comes after the request has taken effect.
    let number = state.books.hold().requests;
    let delay = Duration::from_millis(state.delay_ms.load(Ordering::Relaxed));
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
        if number.is_multiple_of(LOST_ONE_IN) {
            return Err(io::Error::other("this response is lost"));
        }
    }

    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = StatusCode::from_u16(status).map_err(io::Error::other)?;
    Ok(response)
}

impl Books {
    fn on_request(&mut self, role: Role, order: &str, operation: &str) -> (u16, Value) {
        self.requests += 1;
        let row = |operation: &str| (order.to_owned(), operation.to_owned());
        if let Some(response) = self.rows.get(&row(operation)) {
            self.repeated += 1;
            return response.clone();
        }
        let response = if operation == "action" {
            self.act(role, order)
        } else {
            // If the action arrives later, it must not happen anymore.
            let late = || (410, json!({ "error": "this order was canceled" }));
            self.rows.entry(row("action")).or_insert_with(late);
            if self.done.contains_key(order) {
                *self.undone.entry(order.to_owned()).or_default() += 1;
            }
            (200, json!({}))
        };
        self.rows.insert(row(operation), response.clone());
        response
    }

    fn act(&mut self, role: Role, order: &str) -> (u16, Value) {
        if let Some(refusal) = role.refusal(order) {
            return refusal;
        }
        *self.done.entry(order.to_owned()).or_default() += 1;
        (200, json!({ "id": order }))
    }
}

impl Role {
    /// The response if this order cannot be carried out.
    fn refusal(self, order: &str) -> Option<(u16, Value)> {
        let number = number_of(order);
        match self {
            Role::Inventory if number % OUT_OF_STOCK_ONE_IN == 3 => {
                Some((409, json!({ "type": "out-of-stock", "title": "out of stock" })))
            }
            Role::Payment if number % UNCLEAR_ONE_IN == 11 => {
                Some((400, json!({ "title": "this card does not exist" })))
            }
            Role::Payment if number % DECLINED_ONE_IN == 7 => {
                Some((402, json!({ "title": "the card was declined" })))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Books, Role};

    #[test]
    fn repeated_and_late_requests_change_nothing() {
        let mut books = Books::default();
        let mut send_request =
            |order: &str, operation: &str| books.on_request(Role::Inventory, order, operation).0;
        assert_eq!(
            [
                send_request("o-1", "action"),
                send_request("o-1", "action"),
                send_request("o-1", "compensation")
            ],
            [200, 200, 200]
        );
        assert_eq!(
            [send_request("o-2", "compensation"), send_request("o-2", "action")],
            [200, 410]
        );
        assert_eq!(send_request("o-3", "action"), 409);
        assert_eq!((books.done["o-1"], books.undone["o-1"], books.done.len()), (1, 1, 1));
    }
}
