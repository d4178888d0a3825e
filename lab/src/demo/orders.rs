//! `quorate demo orders`: orders over several services, of which some fail, while a node of the
//! cluster is killed.

mod mails;
mod page;
mod services;
mod shop;
mod throughput;
mod verdict;

use super::leaderboard;
use crate::children::{Children, ChildrenConfig};
use crate::node_log::{LOG_DIR, keep_logs};
use crate::pace::{RateWatch, Slowdown, lowered_rate};
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, grouped, print_json};
use quorate_saga::{Saga, Status};
use quorate_serve::redis_port::Followers;
use quorate_serve::serving::{self, StopSignals};
use serde_json::json;
use services::{is_bad, number_of};
use shop::{Fault, Shop};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio_postgres::Config;
use verdict::AllBooks;

/// When troubles begin and end, in percent of the duration.
const FAULTS: [(u32, Fault); 5] = [
    (15, Fault::PaymentSlow),
    (35, Fault::PaymentFast),
    (50, Fault::InventoryDown),
    (65, Fault::InventoryUp),
    (75, Fault::NodeKilled),
];

/// If it takes longer to place and approve an order, the cluster is overloaded, and new customers
/// stay away. The faults of the services do not change that time.
const CHECKOUT_TIME: Duration = Duration::from_millis(100);
/// The lowest limit on concurrent customers.
const CUSTOMERS_MIN: usize = 4;

/// Take orders over several services, and lose none halfway
///
/// Starts a temporary cluster and five small HTTP services. Each order reserves goods and books a
/// courier at the same time, waits until the customer approves, charges a card and is confirmed.
/// Two seconds later, the saga publishes a request for a mail to a stream, and an event answers it.
/// Meanwhile, the payment service becomes slow and loses responses, the inventory is down for a
/// while, and a node that drives orders is killed. An operator repairs orders that are stuck. At
/// the end, the demo compares every order with the books of the services: it is either confirmed or
/// completely undone.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate demo orders
  quorate demo orders --per-minute 12000 --duration 1m
  quorate demo orders --html orders.html
  quorate demo orders --bad-orders 10
  quorate demo orders --in-flight 64
  quorate demo orders --postgres postgres://postgres@127.0.0.1/postgres
  quorate demo orders --json")]
pub(super) struct Args {
    /// Orders per minute; fewer if this machine cannot keep up
    #[arg(long, value_name = "N", default_value = "5000", value_parser = clap::value_parser!(u32).range(60..=100_000))]
    per_minute: u32,
    /// How long customers place orders
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = duration)]
    duration: Duration,
    /// Instead of the other troubles, the payment service responds with status 500 to this share of
    /// the orders. It is repaired only after all others have ended. Compare their times with those
    /// for 0
    #[arg(long, value_name = "PERCENT", conflicts_with = "in_flight", value_parser = clap::value_parser!(u32).range(0..=40))]
    bad_orders: Option<u32>,
    /// Measure the throughput instead: keep this number of orders in flight, without any trouble
    #[arg(long, value_name = "N", conflicts_with = "per_minute", value_parser = clap::value_parser!(u16).range(1..=4096))]
    in_flight: Option<u16>,
    /// Number of nodes, for the throughput. With one, there is only one copy of the data
    #[arg(long, value_name = "N", requires = "in_flight", default_value = "3", value_parser = clap::value_parser!(u8).range(1..=3))]
    nodes: u8,
    /// Let the services use this PostgreSQL database instead of their memory. The demo replaces the
    /// schemas quorate_demo_inventory, quorate_demo_courier, quorate_demo_payment,
    /// quorate_demo_orders and quorate_demo_mailer
    #[arg(long, value_name = "URL")]
    postgres: Option<Config>,
    /// Write a page that shows what happened to each order
    #[arg(long, value_name = "FILE", conflicts_with = "in_flight")]
    html: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// How the orders ended.
struct Ended {
    sagas: BTreeMap<String, Saga>,
    books: AllBooks,
    /// The orders that an operator has repaired.
    repaired: u64,
    /// How long customers waited until their order was saved.
    placed: Vec<Duration>,
    /// What went wrong, with its Unix time in milliseconds.
    faults: Vec<(u64, &'static str)>,
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let mut stop = StopSignals::listen()?;
        let slowdown = Slowdown::measure();
        slowdown.announce("election timeouts");

        let dir = tempfile::Builder::new().prefix("quorate-demo-").tempdir()?;
        let mut config = ChildrenConfig::temporary(dir.path(), &leaderboard::NODES, slowdown)?;
        config.members.truncate(self.nodes.into());
        config.redis.truncate(self.nodes.into());
        config.redis_followers = Followers::Forward;

        let nodes = counted(config.members.len(), "node", "nodes");
        eprintln!(
            "starting five services and {nodes}, with logs in {} …",
            dir.path().join(LOG_DIR).display()
        );
        let with_logs = |failure| keep_logs(dir.path(), failure);
        let children = Children::start(&config).await.map_err(with_logs)?;

        if let Some(in_flight) = self.in_flight {
            let urls = config.members.iter().flat_map(|member| member.client_urls.iter().cloned());
            let shop = Shop::open(urls.collect(), self.postgres.as_ref(), None)
                .await
                .map_err(with_logs)?;
            let outcome = throughput::measure(
                &shop,
                &children.pids,
                in_flight.into(),
                self.duration,
                self.json,
            )
            .await;
            children.stop().await;
            return outcome.map_err(with_logs);
        }

        let urls = config.members.iter().flat_map(|member| member.client_urls.iter().cloned());
        let outcome = tokio::select! {
            outcome = self.play(urls.collect(), format!("redis://{}", config.redis.join(",")), &children) => {
                outcome.map_err(with_logs)
            }
            stopped = stop.wait(&[]) => stopped.and(Err(Failure::new("stopped early: nothing was checked"))),
        };
        children.stop().await;

        let ended = outcome?;
        self.report(&ended)?;
        if let Some(notice) =
            lowered_rate(self.reached_rate(ended.sagas.len()), self.per_minute, "orders per minute")
        {
            eprintln!("{notice}");
        }
        Ok(())
    }

    /// In orders per minute.
    fn reached_rate(&self, orders: usize) -> f64 {
        orders as f64 * 60.0 / self.duration.as_secs_f64()
    }

    async fn play(
        &self,
        nodes: Vec<String>,
        redis: String,
        children: &Children,
    ) -> Result<Ended, Failure> {
        let mut shop = Shop::open(nodes, self.postgres.as_ref(), Some(&redis)).await?;
        let started = Instant::now();
        let interval = Duration::from_secs(60) / self.per_minute;
        let customers_max = (CHECKOUT_TIME.div_duration_f64(interval) as usize).max(CUSTOMERS_MIN);

        let mut orders = tokio::time::interval(interval);
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        let mut faults = FAULTS.into_iter().filter(|_| self.bad_orders.is_none()).peekable();
        shop.set_bad_orders(self.bad_orders.unwrap_or_default());
        let mut placing = JoinSet::new();
        let mut count = 0;
        let mut reported_count = 0;
        let mut rate = RateWatch::default();
        let mut caused = Vec::new();
        let mut placed = Vec::new();

        while started.elapsed() < self.duration {
            tokio::select! {
                Some(order) = placing.join_next() => placed.push(leaderboard::ended(order)?),
                _ = orders.tick() => if placing.len() < customers_max {
                    placing.spawn(shop.place(count));
                    count += 1;
                },
                _ = seconds.tick() => {
                    eprintln!("{:>4} s  {}", started.elapsed().as_secs(), shop.progress(count));
                    // The count of a second can miss the order that is due at its end.
                    let reached = f64::from(count - reported_count + 1);
                    if let Some(notice) = rate.on_second(reached, f64::from(self.per_minute) / 60.0) {
                        eprintln!("        {notice}");
                    }
                    reported_count = count;
                }
            }

            let percent = started.elapsed().as_millis() * 100 / self.duration.as_millis().max(1);
            while let Some((_, fault)) =
                faults.next_if(|(begins, _)| percent >= u128::from(*begins))
            {
                eprintln!("        {}", fault.describe());
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                caused.push((now.as_millis() as u64, fault.describe()));
                shop.cause(fault, children).await?;
            }
        }

        while let Some(order) = placing.join_next().await {
            placed.push(leaderboard::ended(order)?);
        }
        eprintln!("        no more orders; waiting until each one has ended …");
        let (sagas, repaired) = self.finish(&shop, count).await?;
        let books = shop.books().await?;
        verdict::check(&sagas, &books).map_err(Failure::new)?;
        Ok(Ended { sagas, books, repaired, placed, faults: caused })
    }

    /// Waits until all orders have ended. Also returns how many an operator has repaired meanwhile.
    async fn finish(
        &self,
        shop: &Shop,
        count: u32,
    ) -> Result<(BTreeMap<String, Saga>, u64), Failure> {
        let all: Vec<u32> = (0..count).collect();
        let good: Vec<u32> = (0..count).filter(|number| self.is_good((*number).into())).collect();
        let ended = async {
            if good.len() < all.len() {
                shop.ended(&good).await?;
                eprintln!(
                    "        all good orders have ended; the payment service works for the others now"
                );
                shop.set_bad_orders(0);
            }
            shop.ended(&all).await
        };
        let mut repaired = 0;
        let operator = async {
            loop {
                repaired += shop.repair().await;
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        let sagas = tokio::select! {
            sagas = ended => sagas?,
            () = operator => unreachable!("operators do not stop"),
        };
        Ok((sagas, repaired))
    }

    fn is_good(&self, number: u64) -> bool {
        !is_bad(number, self.bad_orders.unwrap_or_default())
    }

    /// The percentiles of the time until a good order was confirmed.
    fn good_times_ms(&self, sagas: &BTreeMap<String, Saga>) -> [u64; 2] {
        let is_measured =
            |saga: &&Saga| saga.status == Status::Completed && self.is_good(number_of(&saga.id));
        percentiles(sagas.values().filter(is_measured).map(took_ms))
    }

    fn report(&self, ended: &Ended) -> Result<(), Failure> {
        let Ended { sagas, books, repaired, placed, .. } = ended;
        if let Some(path) = &self.html {
            std::fs::write(path, page::page(ended)).map_err(|error| {
                Failure::new(format!("cannot write {}: {error}", path.display()))
            })?;
            eprintln!("        {} shows every order", path.display());
        }

        let confirmed = sagas.values().filter(|saga| saga.status == Status::Completed).count();
        let undone = sagas.len() - confirmed;
        let taken_over = sagas.values().filter(|saga| saga.was_taken_over()).count();
        let waited = percentiles(placed.iter().map(|time| time.as_millis() as u64));
        // Few customers wait during a failover, so percentiles can miss it.
        let longest_ms = placed.iter().max().map_or(0, |time| time.as_millis() as u64);
        let total = percentiles(sagas.values().map(took_ms));
        let good = self.good_times_ms(sagas);
        let services = [
            ("inventory", &books.inventory),
            ("courier", &books.courier),
            ("payment", &books.payment),
            ("orders", &books.orders),
            ("mailer", &books.mailer),
        ];

        if self.json {
            let value = json!({
                "orders": sagas.len(), "confirmed": confirmed, "undone": undone, "half_done": 0,
                "taken_over": taken_over, "repaired": repaired,
                "placed_p50_ms": waited[0], "placed_p99_ms": waited[1], "placed_max_ms": longest_ms,
                "ended_p50_ms": total[0], "ended_p99_ms": total[1],
                "good_p50_ms": good[0], "good_p99_ms": good[1],
                "requests": services.iter().map(|(_, books)| books.requests).sum::<u64>(),
                "orders_per_minute": self.reached_rate(sagas.len()),
            });
            return Ok(print_json(&value)?);
        }

        print_books(&services);
        print_example(sagas);
        println!(
            "\nOf {} orders, {} are confirmed and {} are completely undone. None is half done.",
            grouped(sagas.len() as u64),
            grouped(confirmed as u64),
            grouped(undone as u64)
        );
        println!("Nobody was charged twice, or without a reservation.");
        match self.bad_orders {
            None => println!(
                "  {} orders were taken over from the killed node",
                grouped(taken_over as u64)
            ),
            Some(percent) => {
                println!(
                    "  beside {percent} % bad orders, a good one took: p50 {} ms, p99 {} ms",
                    good[0], good[1]
                );
            }
        }

        println!(
            "  each confirmed order got one mail through a stream, after a timer of {} s",
            shop::MAIL_AFTER.as_secs()
        );
        println!(
            "  {} orders had a payment with an unknown result; the demo resolved them as an operator would",
            grouped(*repaired)
        );
        println!(
            "  until an order was accepted:      p50 {} ms, p99 {} ms, longest {longest_ms} ms",
            waited[0], waited[1]
        );
        println!(
            "  until it was confirmed or undone: p50 {} ms, p99 {} ms",
            total[0],
            grouped(total[1])
        );
        Ok(())
    }
}

fn print_books(services: &[(&str, &services::Books)]) {
    println!("\n{:<11}{:>9}{:>10}{:>8}{:>8}", "service", "requests", "repeated", "done", "undone");
    for (name, books) in services {
        let numbers =
            [books.requests, books.repeated, books.done.len() as u64, books.undone.len() as u64];
        let [requests, repeated, done, undone] = numbers.map(grouped);
        println!("{name:<11}{requests:>9}{repeated:>10}{done:>8}{undone:>8}");
    }
}

/// Prints the timeline of the order with the most events.
fn print_example(sagas: &BTreeMap<String, Saga>) {
    let interesting = |saga: &&Saga| (saga.drivers.len(), saga.reason.is_none(), took_ms(saga));
    let Some(saga) = sagas.values().max_by_key(interesting) else { return };
    println!("\nWhat happened to {}:", saga.id);
    for moment in saga.timeline() {
        println!("{:>9} ms  {}", grouped(moment.after_ms), moment.text);
    }
}

/// How long it took until the order was confirmed or undone. The mail comes later.
fn took_ms(saga: &Saga) -> u64 {
    let confirmed =
        saga.steps.iter().find(|step| step.name == "confirm").and_then(|step| step.ended_at_ms);
    let ended_at_ms = confirmed.or(saga.ended_at_ms).unwrap_or_default();
    ended_at_ms.saturating_sub(saga.created_at_ms)
}

/// The median and the 99th percentile.
fn percentiles(values: impl Iterator<Item = u64>) -> [u64; 2] {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    [50, 99].map(|percent| values.get(values.len() * percent / 100).copied().unwrap_or_default())
}
