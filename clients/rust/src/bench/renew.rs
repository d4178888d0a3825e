//! Lease renewals: each caller has some leases and a stream, and renews them in turn as fast as
//! responses arrive.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use quorate_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::BenchError;
use super::connection::Connection;
use super::run::{FAILURE_PAUSE, Run, call, settle};
use super::tally::Tally;
use super::wire::{self, Failure, Stream};

/// For a lease that is renewed continuously: long enough to survive a pause, short enough to
/// disappear soon after the run.
const LEASE_TTL_S: i64 = 60;
/// For one of many leases on a stream: long enough that even the slowest server renews all of them
/// in time.
const SHARED_LEASE_TTL_S: i64 = 3600;

/// Grants this number of leases before the run. Returns those of each caller; with 0, each caller
/// grants one itself.
pub(super) async fn grant(
    run: &Arc<Run>,
    connections: &[Rc<Connection>],
    leases: usize,
) -> Result<Vec<Vec<i64>>, BenchError> {
    let callers = connections.len() * run.options.in_flight;
    let mut granting = JoinSet::new();
    for number in 0..callers {
        let run = Arc::clone(run);
        let connection = Rc::clone(&connections[number % connections.len()]);
        let share = leases / callers + usize::from(number < leases % callers);
        granting.spawn_local(async move {
            let mut granted = Vec::with_capacity(share);
            for _ in 0..share {
                granted.push(grant_one(&run, &connection, SHARED_LEASE_TTL_S).await?);
            }
            Ok(granted)
        });
    }
    let granted: Result<Vec<Vec<i64>>, Failure> = granting.join_all().await.into_iter().collect();
    granted.map_err(|kind| BenchError::SetUp { reason: kind.name() })
}

/// Renews the leases of each caller until the run ends.
pub(super) async fn run(
    run: &Arc<Run>,
    connections: &[Rc<Connection>],
    leases: Vec<Vec<i64>>,
) -> Tally {
    let tally = Rc::new(RefCell::new(Tally::new()));
    let mut holders = JoinSet::new();
    for (number, leases) in leases.into_iter().enumerate() {
        let connection = Rc::clone(&connections[number % connections.len()]);
        holders.spawn_local(renew_in_turn(Arc::clone(run), connection, Rc::clone(&tally), leases));
    }
    holders.join_all().await;
    tally.replace(Tally::new())
}

async fn renew_in_turn(
    run: Arc<Run>,
    connection: Rc<Connection>,
    tally: Rc<RefCell<Tally>>,
    mut leases: Vec<i64>,
) {
    let mut stream = None;
    let mut turn = 0;
    while run.take(Instant::now()).is_some() {
        let open = match &mut stream {
            Some(open) => open,
            None => match hold(&run, &connection, &mut leases).await {
                Ok(opened) => stream.insert(opened),
                Err(kind) => {
                    settle(&run, &tally, Instant::now(), Instant::now(), Err(kind));
                    tokio::time::sleep(FAILURE_PAUSE).await;
                    continue;
                }
            },
        };
        turn = (turn + 1) % leases.len();
        let begun = Instant::now();
        let renewal = timeout(run.options.timeout, renew(open, leases[turn])).await;
        let outcome = renewal.unwrap_or(Err(Failure::Timeout));
        settle(&run, &tally, begun, Instant::now(), outcome);
        if let Err(kind) = outcome {
            stream = None;
            if kind == Failure::Missing {
                leases.swap_remove(turn);
            }
            tokio::time::sleep(FAILURE_PAUSE).await;
        }
    }
}

/// Opens a stream for renewals, and grants a lease if there is none.
async fn hold(
    run: &Run,
    connection: &Connection,
    leases: &mut Vec<i64>,
) -> Result<Stream, Failure> {
    if leases.is_empty() {
        leases.push(grant_one(run, connection, LEASE_TTL_S).await?);
    }
    let (mut sender, _) = connection.sender().await?;
    Stream::open(&mut sender, &run.methods.keep_alive).await
}

async fn grant_one(run: &Run, connection: &Connection, ttl_s: i64) -> Result<i64, Failure> {
    let grant = wire::frame(&pb::LeaseGrantRequest { ttl: ttl_s, id: 0 });
    let response = call(run, connection, &run.methods.grant, grant).await?;
    Ok(wire::decode::<pb::LeaseGrantResponse>(response)?.id)
}

async fn renew(stream: &mut Stream, id: i64) -> Result<(), Failure> {
    stream.send(&pb::LeaseKeepAliveRequest { id })?;
    let response: pb::LeaseKeepAliveResponse = stream.receive().await?;
    if response.ttl > 0 { Ok(()) } else { Err(Failure::Missing) }
}
