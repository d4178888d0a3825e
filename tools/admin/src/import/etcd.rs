//! Imports from an etcd cluster: all keys at one revision, and then every later change.
//!
//! The keys get new revisions. Their leases get the same ids. While this command runs, it keeps each lease alive for as
//! long as the source does, so that clients can renew it after they have moved.

use super::Args;
use bytes::Bytes;
use quorate_client::{Client, Config, Keys, Op, Txn, WatchOptions, Watcher, pb};
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, progress_line};
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};
use quorate_serve::serving::StopSignals;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Keys in one request to the source.
const PAGE_KEYS: i64 = 500;
/// Maximum number of operations in a transaction; etcd's default limit is 128.
const TOGETHER_MAX: usize = 100;
/// Maximum size of a transaction; the default limit for a request is 1.5 MiB.
const TOGETHER_LEN_MAX_BYTES: usize = 512 << 10;
/// How long the destination can be without a leader.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often leases are checked, and how far the watch is.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of renewals within a lease's time to live.
const RENEWALS_PER_LIFETIME: u32 = 3;

/// Copies the keys and leases of an etcd cluster, and optionally follows its changes.
///
/// # Errors
/// A [`Failure`] that says what the destination has.
pub(super) async fn import(args: &Args) -> Result<(), Failure> {
    let mut signals = StopSignals::listen()?;
    let mut config = Config::new(args.source.addresses.iter().cloned());
    config.user.clone_from(&args.source.user);
    config.tls = args.source.tls(&args.source_tls)?;
    let source = Client::connect(config)?;
    let endpoints = args.destination(|| args.connection.endpoints())?;
    let destination = args.connection.connect_with(&endpoints, |config| {
        config.exactly_once = true;
        config.timeout = config.timeout.max(TIMEOUT);
    })?;
    if !args.options.replace {
        let any = destination.range(pb::RangeRequest { limit: 1, ..all_from(Bytes::new(), 0) }).await?;
        if any.count > 0 {
            return Err(Failure::new(format!(
                "{} already contains {} keys: use --replace to import anyway and overwrite keys that are in both; keys that the source has deleted since an earlier import stay",
                endpoints.join(", "),
                any.count
            )));
        }
    }
    let mut import = Import { source, destination, leases: BTreeMap::new(), pending: Vec::new(), changes: 0 };
    let revision = tokio::select! {
        revision = import.copy() => revision?,
        stopped = signals.wait(&[]) => {
            stopped?;
            return Err(Failure::new("stopped: some keys are missing"));
        }
    };
    if !args.follow {
        return Ok(());
    }
    // Newer versions of etcd report no progress to a watch that starts in the future.
    let options = WatchOptions { start_revision: revision, ..WatchOptions::default() };
    let watcher = import.source.watch(Keys::all(), options);
    import.follow(watcher, revision, &mut signals).await
}

/// All keys from `first` on, at this revision.
fn all_from(first: Bytes, revision: i64) -> pb::RangeRequest {
    let Keys { key, range_end } = Keys::from(first);
    pb::RangeRequest { key, range_end, revision, ..Default::default() }
}

/// A lease that exists on both sides.
struct Lease {
    ttl_s: i64,
    renew_at: Instant,
}

struct Import {
    source: Client,
    destination: Client,
    leases: BTreeMap<i64, Lease>,
    /// Changes for the next transaction. No key occurs twice.
    pending: Vec<Event>,
    changes: u64,
}

impl Import {
    /// Copies all keys. Returns their revision.
    async fn copy(&mut self) -> Result<i64, Failure> {
        let mut first = Bytes::new();
        let mut revision = 0;
        let progress = progress_line("{human_pos} keys");
        loop {
            let page = pb::RangeRequest { limit: PAGE_KEYS, ..all_from(first, revision) };
            let page = self.source.range(page).await?;
            if revision == 0 {
                revision = page.header.as_ref().map_or(0, |header| header.revision);
            }
            let last = page.kvs.last().map(|kv| kv.key.clone());
            for kv in page.kvs {
                self.add(Event { r#type: EventType::Put.into(), kv: Some(kv), ..Default::default() }).await?;
            }
            self.renew_leases().await?;
            progress.set_position(self.changes);
            match last.filter(|_| page.more) {
                Some(last) => first = [&last[..], &[0]].concat().into(),
                None => break,
            }
        }
        self.write().await?;
        drop(progress);
        println!("copied {} keys as of revision {revision}", grouped(self.changes));
        self.changes = 0;
        Ok(revision)
    }

    /// Adds a change to the next transaction, after writing the last one if that is necessary.
    async fn add(&mut self, event: Event) -> Result<(), Failure> {
        let kv = event.kv.as_ref().expect("an event has a key");
        let len_bytes = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
        let together = self.pending.iter().map(len_bytes).sum::<usize>() + len_bytes(&event);
        let is_there =
            self.pending.iter().any(|other| other.kv.as_ref().is_some_and(|other| other.key == kv.key));
        if is_there || self.pending.len() >= TOGETHER_MAX || together > TOGETHER_LEN_MAX_BYTES {
            self.write().await?;
        }
        self.pending.push(event);
        Ok(())
    }

    /// Writes the collected changes.
    async fn write(&mut self) -> Result<(), Failure> {
        let mut txn = Txn::new();
        for event in std::mem::take(&mut self.pending) {
            let is_put = event.r#type() == EventType::Put;
            let KeyValue { key, value, lease, .. } = event.kv.expect("an event has a key");
            self.changes += 1;
            // If the lease has ended after this change, the key is gone in the source, too.
            let is_there = is_put && (lease == 0 || self.has_lease(lease).await?);
            txn = txn.then(if is_there {
                pb::PutRequest { key, value, lease, ..Default::default() }.into()
            } else {
                Op::delete(key)
            });
        }
        if txn != Txn::new() {
            self.destination.txn(txn).await?;
        }
        Ok(())
    }

    /// Makes sure that the destination has this lease. False if the source does not have it any more.
    async fn has_lease(&mut self, id: i64) -> Result<bool, Failure> {
        if self.leases.contains_key(&id) {
            return Ok(true);
        }
        let found = self.source.lease_ttl(id, false).await?;
        if found.ttl <= 0 {
            return Ok(false);
        }
        let ttl_s = found.granted_ttl;
        // It exists already if this is not the first import.
        if self.destination.lease_ttl(id, false).await?.ttl <= 0 {
            self.destination.lease_grant(ttl_s, id).await?;
        }
        self.leases.insert(id, Lease { ttl_s, renew_at: Instant::now() });
        Ok(true)
    }

    /// Renews the leases that the source still has, if it is time.
    async fn renew_leases(&mut self) -> Result<(), Failure> {
        let now = Instant::now();
        let due: BTreeSet<i64> =
            self.leases.iter().filter(|(_, lease)| lease.renew_at <= now).map(|(id, _)| *id).collect();
        for id in due {
            if self.source.lease_ttl(id, false).await?.ttl <= 0 {
                // The watch delivers the deletion of its keys.
                self.leases.remove(&id);
                continue;
            }
            self.destination.keep_alive(id).renew().await?;
            if let Some(lease) = self.leases.get_mut(&id) {
                let lifetime = Duration::from_secs(lease.ttl_s.unsigned_abs());
                lease.renew_at = Instant::now() + lifetime / RENEWALS_PER_LIFETIME;
            }
        }
        Ok(())
    }

    /// Applies changes after revision `copied` until a signal, and then those that the source has at that moment.
    async fn follow(
        mut self,
        mut watcher: Watcher,
        copied: i64,
        signals: &mut StopSignals,
    ) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(INTERVAL);
        let mut has_caught_up: bool = false;
        let mut end: Option<i64> = None;
        loop {
            tokio::select! {
                update = watcher.next() => {
                    let update = update?;
                    let is_current = update.events.is_empty();
                    let is_new = |event: &Event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision > copied);
                    for event in update.events.into_iter().filter(is_new) {
                        self.add(event).await?;
                    }
                    self.write().await?;
                    if is_current && !has_caught_up {
                        has_caught_up = true;
                        println!("caught up at revision {}; following changes until Ctrl-C", update.revision);
                    }
                }
                _ = ticks.tick() => {
                    self.renew_leases().await?;
                    watcher.request_progress().await?;
                }
                stopped = signals.wait(&[]) => {
                    stopped?;
                    if end.is_some() {
                        return Err(Failure::new("stopped: the last changes of the source are missing"));
                    }
                    let header = self.source.range(pb::RangeRequest { limit: 1, ..all_from(Bytes::new(), 0) }).await?.header;
                    end = header.map(|header| header.revision);
                    eprintln!("applying the last changes; press Ctrl-C again to stop at once");
                    watcher.request_progress().await?;
                }
            }
            if let Some(end) = end.filter(|end| watcher.next_revision() > *end) {
                println!(
                    "done: applied {} changes; the destination has every change of the source (revision {end})",
                    grouped(self.changes)
                );
                return Ok(());
            }
        }
    }
}
