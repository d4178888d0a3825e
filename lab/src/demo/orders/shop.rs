//! Customers, who place orders at any node, and the troubles of the services.

use super::mails::{self, REPLIES, REQUESTS};
use super::services::{Role, Service};
use super::verdict::AllBooks;
use crate::children::{Children, Signal};
use http::Request;
use quorate_command::failure::Failure;
use quorate_command::output::grouped;
use quorate_http::HttpClient;
use quorate_saga::Saga;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio_postgres::Config;

/// How long the payment service takes when it is slow.
const SLOW: Duration = Duration::from_millis(400);
/// How long a node may take to respond before the customer tries the next one.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A customer gives up after this time. The demo fails then.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long orders may take to end after the last trouble.
const END_TIMEOUT: Duration = Duration::from_secs(120);
/// One in this many customers does not approve the payment.
const REGRETTED_ONE_IN: u64 = 40;
/// How long after the confirmation the customer gets a mail. In a real shop, this would be days.
pub(super) const MAIL_AFTER: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);
const RESPONSE_LEN_MAX_BYTES: usize = 1 << 20;
/// How many customers look at their orders at once.
const READERS: usize = 16;

/// What goes wrong, or works again.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    PaymentSlow,
    PaymentFast,
    InventoryDown,
    InventoryUp,
    NodeKilled,
}

impl Fault {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Fault::PaymentSlow => {
                "the payment service becomes slow, and loses every fourth response"
            }
            Fault::PaymentFast => "the payment service is fast again",
            Fault::InventoryDown => "the inventory is down",
            Fault::InventoryUp => "the inventory is back",
            Fault::NodeKilled => "killing n1, which drives a third of the orders",
        }
    }
}

/// The name of the definition.
pub(super) const DEFINITION: &str = "order";

pub(super) struct Shop {
    client: HttpClient,
    /// The nodes' URLs.
    nodes: Arc<[String]>,
    inventory: Service,
    courier: Service,
    payment: Service,
    orders: Service,
    mailer: Service,
    /// They end with the shop.
    _workers: JoinSet<()>,
}

impl Shop {
    /// Starts the services, and defines the order saga. Without the URL of the `redis` ports, it
    /// has only three steps.
    pub(super) async fn open(
        nodes: Vec<String>,
        postgres: Option<&Config>,
        redis: Option<&str>,
    ) -> Result<Shop, Failure> {
        let inventory = Service::start(Role::Inventory, postgres).await?;
        let courier = Service::start(Role::Courier, postgres).await?;
        let payment = Service::start(Role::Payment, postgres).await?;
        let orders = Service::start(Role::Orders, postgres).await?;
        let mailer = Service::start(Role::Mailer, postgres).await?;
        let mut workers = JoinSet::new();
        if let Some(redis) = redis {
            workers
                .spawn(mails::work(redis.to_owned(), format!("http://{}/mails", mailer.address)));
        }
        let definition = definition([&inventory, &courier, &payment, &orders], redis);
        let client = HttpClient::default();
        submit(&client, &nodes, 0, "PUT", "definitions/order", &definition)
            .await
            .map_err(Failure::new)?;
        Ok(Shop {
            client,
            nodes: nodes.into(),
            inventory,
            courier,
            payment,
            orders,
            mailer,
            _workers: workers,
        })
    }

    /// Places an order at one node after another until one accepts it, and approves the payment.
    /// Returns how long the first one took.
    pub(super) fn place(
        &self,
        number: u32,
    ) -> impl Future<Output = Result<Duration, String>> + use<> {
        let client = self.client.clone();
        let nodes = self.nodes.clone();
        async move {
            let body = format!(r#"{{"order": "order-{number}", "item": "book", "amount": 30}}"#);
            let accepted =
                submit(&client, &nodes, number, "POST", &format!("order?id=order-{number}"), &body)
                    .await?;
            let refusal = if u64::from(number) % REGRETTED_ONE_IN == 5 {
                "?refused=changed-mind"
            } else {
                ""
            };
            submit(
                &client,
                &nodes,
                number,
                "POST",
                &format!("order-{number}/signal/approve{refusal}"),
                "",
            )
            .await?;
            Ok(accepted)
        }
    }

    /// What an operator does while orders are stuck: the payment service has refused some cards in
    /// a way that the definition does not know, so nobody was charged. Returns for how many orders
    /// this was declared.
    pub(super) async fn repair(&self) -> u64 {
        let body =
            json!({ "step": "charge", "reason": "the payment service has refused the card" })
                .to_string();
        let query = "operation=not-done&needs_operator&step=charge&because=status%20400&limit=1000";
        for node in &*self.nodes {
            let url = format!("{node}/v1/sagas?{query}");
            if let Ok((200, response)) = send(&self.client, "POST", &url, body.clone()).await {
                let response: Value = serde_json::from_str(&response).unwrap_or_default();
                return response["changed"].as_u64().unwrap_or_default();
            }
        }
        0
    }

    /// From now on, the payment service fails for this share of the orders.
    pub(super) fn set_bad_orders(&self, percent: u32) {
        self.payment.fail_for(percent);
    }

    /// The node that this customer prefers.
    pub(super) fn node(&self, customer: usize) -> &str {
        &self.nodes[customer % self.nodes.len()]
    }

    pub(super) fn progress(&self, placed: u32) -> String {
        let done = [&self.inventory, &self.payment, &self.orders, &self.mailer].map(Service::done);
        let [reserved, charged, confirmed, mailed] = done.map(|count| grouped(count as u64));
        format!(
            "{:>6} orders placed, {reserved:>6} reserved, {charged:>6} charged, {confirmed:>6} confirmed, {mailed:>6} mailed",
            grouped(placed.into())
        )
    }

    pub(super) async fn cause(&mut self, fault: Fault, children: &Children) -> Result<(), Failure> {
        match fault {
            Fault::PaymentSlow => self.payment.slow_down(SLOW),
            Fault::PaymentFast => self.payment.slow_down(Duration::ZERO),
            Fault::InventoryDown => self.inventory.go_down().await,
            Fault::InventoryUp => self.inventory.resume().await?,
            Fault::NodeKilled => children.signals.send(0, Signal::Kill),
        }
        Ok(())
    }

    pub(super) async fn books(&self) -> Result<AllBooks, Failure> {
        Ok(AllBooks {
            inventory: self.inventory.books().await?,
            courier: self.courier.books().await?,
            payment: self.payment.books().await?,
            orders: self.orders.books().await?,
            mailer: self.mailer.books().await?,
        })
    }

    /// Waits until the orders with these numbers have ended, and returns their records.
    pub(super) async fn ended(&self, numbers: &[u32]) -> Result<BTreeMap<String, Saga>, Failure> {
        let deadline = Instant::now() + END_TIMEOUT;
        let mut readers = JoinSet::new();
        for first in 0..READERS {
            let numbers: Vec<u32> = numbers.iter().copied().skip(first).step_by(READERS).collect();
            let client = self.client.clone();
            let nodes = self.nodes.clone();
            readers.spawn(async move {
                let mut sagas = Vec::new();
                for number in numbers {
                    sagas.push(ended(&client, &nodes, number, deadline).await?);
                }
                Ok(sagas)
            });
        }
        let mut all = BTreeMap::new();
        while let Some(sagas) = readers.join_next().await {
            let sagas: Result<Vec<Saga>, String> =
                sagas.map_err(|error| Failure::new(error.to_string()))?;
            all.extend(
                sagas.map_err(Failure::new)?.into_iter().map(|saga| (saga.id.clone(), saga)),
            );
        }
        Ok(all)
    }
}

/// The saga of an order. Without `redis`, it has only three steps.
fn definition([inventory, courier, payment, orders]: [&Service; 4], redis: Option<&str>) -> String {
    let more = format!(
        r#"
            [[step]]
            name = "book"
            parallel = true
            call = "http://{}/bookings"
            undo = "http://{}/bookings/cancel"
            [[step]]
            name = "approve"
            kind = "wait"
            signal = true
            wait_s = 60
            "#,
        courier.address, courier.address
    );

    let mail = format!(
        r#"
            [[step]]
            name = "deliver"
            kind = "wait"
            wait_s = {}
            [[step]]
            name = "mail"
            kind = "retriable"
            call = "{streams}?stream={REQUESTS}"
            replies = "{streams}?stream={REPLIES}"
            wait_s = 10
            "#,
        MAIL_AFTER.as_secs(),
        streams = redis.unwrap_or_default()
    );

    let [more, mail] = if redis.is_none() { ["", ""] } else { [&more[..], &mail] };
    format!(
        r#"
            [saga]
            name = "order"
            [[step]]
            name = "reserve"
            call = "http://{}/reservations"
            undo = "http://{}/reservations/{{reserve.id}}/cancel"
            refusals = ["out-of-stock"]
            {more}
            [[step]]
            name = "charge"
            kind = "pivot"
            call = "http://{}/charges"
            refusals = ["402"]
            [[step]]
            name = "confirm"
            kind = "retriable"
            call = "http://{}/orders/{{input.order}}/confirm"
            {mail}
            "#,
        inventory.address, inventory.address, payment.address, orders.address
    )
}

/// Sends a request to one node after another until one accepts it, or says that the order has
/// ended. Returns how long that took.
async fn submit(
    client: &HttpClient,
    nodes: &[String],
    number: u32,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Duration, String> {
    let since = Instant::now();
    let mut next = number as usize;
    loop {
        let url = format!("{}/v1/sagas/{path}", nodes[next % nodes.len()]);
        let why = match send(client, method, &url, body.to_owned()).await {
            Ok((200 | 202, _)) => return Ok(since.elapsed()),
            Ok((409, body)) if has_ended(&body) => return Ok(since.elapsed()),
            Ok((status, body)) => format!("HTTP status {status}: {body}"),
            Err(error) => error,
        };
        if since.elapsed() > ORDER_TIMEOUT {
            return Err(format!("no node accepts {path}: {why}"));
        }
        next += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether the body of an error says that the saga has ended.
fn has_ended(body: &str) -> bool {
    serde_json::from_str::<Value>(body).is_ok_and(|error| error["code"] == "saga_ended")
}

/// Returns the status and the body of the response.
async fn send(
    client: &HttpClient,
    method: &str,
    url: &str,
    body: String,
) -> Result<(u16, String), String> {
    let request = Request::builder().method(method).uri(url).body(body.into());
    let request = request.map_err(|error| error.to_string())?;
    let response = client.send(request, TIMEOUT, RESPONSE_LEN_MAX_BYTES).await;
    let response = response.map_err(|error| error.to_string())?;
    Ok((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
}

/// The record of an order when it has ended.
async fn ended(
    client: &HttpClient,
    nodes: &[String],
    number: u32,
    deadline: Instant,
) -> Result<Saga, String> {
    let mut next = number as usize;
    loop {
        let url = format!("{}/v1/sagas/order-{number}", nodes[next % nodes.len()]);
        let why = match send(client, "GET", &url, String::new()).await {
            Ok((200, body)) => match serde_json::from_str::<Saga>(&body) {
                Ok(saga) if saga.has_ended() => return Ok(saga),
                Ok(_) => body,
                Err(error) => error.to_string(),
            },
            Ok((status, body)) => format!("HTTP status {status}: {body}"),
            Err(error) => error,
        };
        if Instant::now() > deadline {
            return Err(format!("order-{number} has not ended: {why}"));
        }
        next += 1;
        tokio::time::sleep(PAUSE).await;
    }
}
