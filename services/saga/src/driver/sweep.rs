//! Finds sagas whose driver has stopped.

use crate::driver::choreographies::now_ms;
use crate::{DEFINITIONS, DRIVERS, Definition, RUNNING, Saga};
use quorate_ledger::{Entry, Freshness, Ledger, LedgerError};
use std::collections::BTreeSet;

const PAGE_LEN: usize = 500;
/// How many definitions, with all their versions, a node reads.
const DEFINITIONS_MAX: usize = 10_000;

/// Whether any saga is running. This only reads the node's own data.
pub(crate) async fn is_needed(ledger: &impl Ledger) -> bool {
    ledger.scan(RUNNING, "", 1, Freshness::Local).await.is_ok_and(|found| !found.is_empty())
}

/// The epochs of all drivers whose lease has not expired.
pub(crate) async fn drivers(ledger: &impl Ledger) -> Result<Vec<i64>, LedgerError> {
    let entries = ledger.scan(DRIVERS, "", PAGE_LEN, Freshness::Local).await?;
    Ok(entries.iter().map(|entry| entry.revision).collect())
}

/// What a driver finds among the running sagas.
pub(crate) struct Found {
    /// Its share of the sagas without a driver. All drivers see the same ones, and each takes different ones.
    pub(crate) orphans: Vec<(Saga, i64)>,
    /// The sagas that it drives.
    pub(crate) driven: BTreeSet<String>,
    /// How many sagas of its share are parked. It does not take them over.
    pub(crate) parked: usize,
}

pub(crate) async fn running(ledger: &impl Ledger, epoch: i64) -> Result<Found, LedgerError> {
    let mut running: Vec<(Saga, i64)> = Vec::new();
    let mut after = String::new();
    loop {
        let page = ledger.scan(RUNNING, &after, PAGE_LEN, Freshness::Local).await?;
        let Some(last) = page.last() else { break };
        after.clone_from(&last.key);
        running.extend(page.iter().filter_map(read));
    }
    // These are read last: whoever drives a saga that was read registered before.
    let drivers = drivers(ledger).await?;
    let is_driven = |saga: &Saga| saga.driver().is_some_and(|driver| driver.epoch == epoch);
    let driven =
        running.iter().filter(|(saga, _)| is_driven(saga)).map(|(saga, _)| saga.id.clone()).collect();
    let Some(rank) = drivers.iter().position(|driver| *driver == epoch) else {
        return Ok(Found { orphans: Vec::new(), driven, parked: 0 });
    };
    running.retain(|(saga, _)| {
        let is_mine = is_driven(saga) || share(&saga.id, drivers.len()) == rank;
        is_mine && saga.may_be_orphan(&drivers, epoch, now_ms())
    });
    let parked = running.extract_if(.., |(saga, _)| saga.is_parked()).count();
    Ok(Found { orphans: running, driven, parked })
}

fn read(entry: &Entry) -> Option<(Saga, i64)> {
    match serde_json::from_slice(&entry.value) {
        Ok(saga) => Some((saga, entry.revision)),
        Err(error) => {
            tracing::warn!(key = entry.key, %error, "cannot read the record of a saga");
            None
        }
    }
}

/// Which of the drivers takes a saga. All versions of this program must agree.
fn share(id: &str, drivers: usize) -> usize {
    let hash = id.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    (hash % drivers as u64) as usize
}

/// All versions of all definitions.
pub(crate) async fn definitions(
    ledger: &impl Ledger,
    freshness: Freshness,
) -> Result<Vec<(Definition, u32)>, LedgerError> {
    let entries = ledger.scan(DEFINITIONS, "", DEFINITIONS_MAX, freshness).await?;
    let read = |entry: &Entry| {
        let version = entry.key.rsplit('/').next()?.parse().ok()?;
        let text = str::from_utf8(&entry.value).ok()?;
        let definition = Definition::parse(text);
        let definition = definition
            .inspect_err(|error| tracing::warn!(key = entry.key, %error, "cannot read a definition"));
        Some((definition.ok()?, version))
    };
    Ok(entries.iter().filter_map(read).collect())
}
