//! Starts sagas, and runs the service that they call. Their records expire.

use super::{Clients, Fault, Load, Running};
use crate::soak::nodes::Addresses;
use crate::soak::wait::until;
use http::{Method, StatusCode};
use quorate_http::{HttpClient, Request};
use quorate_types::Lock as _;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

const PERIOD: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);
const BODY_LEN_MAX_BYTES: usize = 64 << 10;
const RETENTION_S: u64 = 10;
/// A node keeps a record for up to two minutes longer than its retention.
const EXPIRED_AFTER: Duration = Duration::from_secs(RETENTION_S + 150);

struct Sagas {
    clients: Rc<Clients>,
    http: HttpClient,
    count: usize,
    /// The sagas that were started, and have not called their last step.
    open: Arc<Mutex<BTreeSet<String>>>,
    /// The first acknowledged saga, and when it started.
    first: Option<(String, Instant)>,
}

pub async fn start(clients: &Rc<Clients>) -> Result<Running, String> {
    let failed = |source| format!("cannot start the service for sagas: {source}");
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
    let service = listener.local_addr().map_err(failed)?;
    let open = Arc::<Mutex<BTreeSet<String>>>::default();
    let http = HttpClient::default();
    let called = Arc::clone(&open);
    tokio::spawn(quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |request: Request| {
        let id = request.headers().get("saga-id").and_then(|id| id.to_str().ok());
        if let Some(id) = id.filter(|_| request.uri().path() == "/charge") {
            called.hold().remove(id);
        }
        async { http::Response::new("{}".to_owned()) }
    }));
    let definition = format!(
        "[saga]\nname = \"order\"\nretention_s = {RETENTION_S}\n\
         [[step]]\nname = \"reserve\"\ncall = \"http://{service}/reserve\"\nundo = \"http://{service}/release\"\n\
         [[step]]\nname = \"charge\"\nkind = \"pivot\"\ncall = \"http://{service}/charge\"\n"
    );
    let sagas = Sagas { clients: Rc::clone(clients), http, count: 0, open, first: None };
    let define =
        async || sagas.change(&clients.nodes[0], Method::PUT, "definitions/order", &definition).await;
    until("the saga is defined", define).await?;
    Ok(clients.spawn("sagas", PERIOD, sagas))
}

impl Sagas {
    async fn send(
        &self,
        node: &Addresses,
        method: Method,
        path: &str,
        body: &str,
    ) -> Result<StatusCode, String> {
        let request =
            http::Request::builder().method(method).uri(format!("http://{}/v1/sagas/{path}", node.client));
        let request = request.body(body.to_owned().into()).expect("the address and the path are valid");
        let response = self.http.send(request, TIMEOUT, BODY_LEN_MAX_BYTES).await;
        Ok(response.map_err(|error| error.to_string())?.status())
    }

    async fn change(&self, node: &Addresses, method: Method, path: &str, body: &str) -> Result<(), String> {
        let status = self.send(node, method, path, body).await?;
        if status.is_success() { Ok(()) } else { Err(format!("{path}: status {status}")) }
    }
}

impl Load for Sagas {
    async fn step(&mut self) -> Result<u64, Fault> {
        self.count += 1;
        let id = format!("order-{}", self.count);
        let nodes = &self.clients.nodes;
        self.open.hold().insert(id.clone());
        // The ID makes it safe to repeat the request at another node.
        let path = format!("order?id={id}");
        let start = async |at: usize| self.change(&nodes[at % nodes.len()], Method::POST, &path, "{}").await;
        if start(self.count).await.is_err()
            && let Err(error) = start(self.count + 1).await
        {
            self.open.hold().remove(&id);
            return Err(Fault::Failed(error));
        }
        self.first.get_or_insert((id, Instant::now()));
        Ok(1)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        if let Some(id) = self.open.hold().first() {
            return Err(Fault::Failed(format!("{id} has not reached its last step")));
        }
        let Some((id, _)) = self.first.as_ref().filter(|(_, at)| at.elapsed() > EXPIRED_AFTER) else {
            return Ok(());
        };
        match self.send(node, Method::GET, id, "").await? {
            StatusCode::NOT_FOUND => Ok(()),
            status => Err(Fault::Failed(format!("the record of {id} has not expired: status {status}"))),
        }
    }
}
