//! Serves a dataset in memory: the front end and the commands, without a log.
//!
//! `cargo run --release -p quorate-redis-server --example in_memory -- [PORT] [THREADS]`

#[path = "../tests/in_memory/mod.rs"]
mod in_memory;

use quorate_redis_server::Config;
use std::net::Ipv4Addr;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let port = arguments.next().map_or(Ok(6379), |port| port.parse())?;
    let mut config = Config::default();
    if let Some(threads) = arguments.next() {
        config.threads = threads.parse()?;
    }
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        println!("Redis clients connect to {}", listener.local_addr()?);
        let store = in_memory::InMemory::new(None);
        Ok(quorate_redis_server::serve(listener, store, config, std::future::pending()).await?)
    })
}
