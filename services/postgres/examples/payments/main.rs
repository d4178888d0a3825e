//! A payment service with a database. Each payment is made once, however often a client sends it.
//!
//! ```sh
//! cargo run -p quorate-postgres --example payments -- postgres://postgres@127.0.0.1/postgres 127.0.0.1:8083
//! curl 127.0.0.1:8083/payments -H 'Idempotency-Key: "1"' -d '{"customer": "ann", "amount": 30}'
//! ```

mod service;

use std::error::Error;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let database =
        arguments.next().ok_or("the first argument must be the URL of a PostgreSQL database")?;
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:8083".to_owned());
    let service = service::Service::open(database.parse()?).await?;
    service.serve(TcpListener::bind(address).await?).await?;
    Ok(())
}
