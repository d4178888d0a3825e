//! Imports from an etcd cluster: all keys at one revision, and then every later change.
//!
//! The keys get new revisions. Their leases get the same ids. While this command runs, it keeps each lease alive for as
//! long as the source does, so that clients can renew it after they have moved.
//!
//! **Invariant:** the command succeeds only after it has compared all keys. It requests no progress notifications,
//! because etcd 3.4 and early releases of 3.5 send them ahead of their events.

use super::Args;
use super::comparison::Comparison;
use bytes::Bytes;
use quorate_client::{Client, Config, Keys, Op, Txn, WatchOptions, pb};
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, progress_line};
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};
use quorate_serve::serving::StopSignals;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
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
/// A revision can lack events, for example after a restore. So a watch that is silent for this long counts as complete.
const SILENCE: Duration = Duration::from_secs(10);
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
    let mut revision = tokio::select! {
        revision = import.copy() => revision?,
        stopped = signals.wait(&[]) => {
            stopped?;
            return Err(Failure::new("stopped: some keys are missing"));
        }
    };
    if args.follow {
        revision = import.follow(revision, &mut signals).await?;
    }
    let comparison = tokio::select! {
        comparison = import.compare(revision, args.options.replace) => comparison,
        stopped = signals.wait(&[]) => stopped.and(Err(Failure::new("stopped"))),
    };
    let comparison = comparison
        .map_err(|failure| Failure::new(format!("the keys were imported, but not compared: {failure}")))?;
    println!("done: {}. Users and roles were not imported", comparison.report(revision)?);
    Ok(())
}

/// All keys from `first` on, at this revision.
fn all_from(first: Bytes, revision: i64) -> pb::RangeRequest {
    let Keys { key, range_end } = Keys::from(first);
    pb::RangeRequest { key, range_end, revision, ..Default::default() }
}

/// Reads all keys in order, at one revision.
struct Scan {
    /// 0 selects the newest one, until the first page is read.
    revision: i64,
    page: VecDeque<KeyValue>,
    /// The start of the next page, if there is one.
    from: Option<Bytes>,
}

impl Scan {
    fn new(revision: i64) -> Scan {
        Scan { revision, page: VecDeque::new(), from: Some(Bytes::new()) }
    }

    /// The next key, which stays the next one.
    async fn peek(&mut self, client: &Client) -> Result<Option<Bytes>, Failure> {
        if let Some(from) = self.from.take_if(|_| self.page.is_empty()) {
            let page =
                client.range(pb::RangeRequest { limit: PAGE_KEYS, ..all_from(from, self.revision) }).await?;
            if self.revision == 0 {
                self.revision = page.header.as_ref().map_or(0, |header| header.revision);
            }
            self.from =
                page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat().into());
            self.page = page.kvs.into();
        }
        Ok(self.page.front().map(|kv| kv.key.clone()))
    }

    /// Takes this key, if it is the next one.
    fn take(&mut self, key: &Bytes) -> Option<KeyValue> {
        if self.page.front()?.key == key { self.page.pop_front() } else { None }
    }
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
        let mut scan = Scan::new(0);
        let progress = progress_line("{human_pos} keys");
        while scan.peek(&self.source).await?.is_some() {
            for kv in scan.page.drain(..) {
                self.add(Event { r#type: EventType::Put.into(), kv: Some(kv), ..Default::default() }).await?;
            }
            self.renew_leases().await?;
            progress.set_position(self.changes);
        }
        let revision = scan.revision;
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
        // In its last second, a lease has a time to live of 0, and can still be renewed.
        if found.ttl < 0 {
            return Ok(false);
        }
        let ttl_s = found.granted_ttl;
        // It exists already if this is not the first import.
        if self.destination.lease_ttl(id, false).await?.ttl < 0 {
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
            if self.source.lease_ttl(id, false).await?.ttl < 0 {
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

    async fn source_revision(&self) -> Result<i64, Failure> {
        let one_key = pb::RangeRequest { key: Bytes::from_static(&[0]), ..Default::default() };
        Ok(self.source.range(one_key).await?.header.map_or(0, |header| header.revision))
    }

    /// Applies changes after revision `copied` until a signal, and then those that the source has at that moment.
    /// Returns the revision of the source that the destination should equal.
    async fn follow(&mut self, copied: i64, signals: &mut StopSignals) -> Result<i64, Failure> {
        let options = WatchOptions { start_revision: copied + 1, ..WatchOptions::default() };
        let mut watcher = self.source.watch(Keys::all(), options);
        let mut ticks = tokio::time::interval(INTERVAL);
        let mut applied = copied;
        let mut silent_since = Instant::now();
        // The revision that the source had at the last tick, until the import has caught up.
        let mut recent = Some(self.source_revision().await?);
        let mut end: Option<i64> = None;
        loop {
            tokio::select! {
                update = watcher.next() => {
                    for event in update?.events {
                        applied = event.kv.as_ref().map_or(applied, |kv| kv.mod_revision);
                        self.add(event).await?;
                    }
                    self.write().await?;
                    silent_since = Instant::now();
                }
                _ = ticks.tick() => {
                    self.renew_leases().await?;
                    if recent.is_some() {
                        recent = Some(self.source_revision().await?);
                    }
                }
                stopped = signals.wait(&[]) => {
                    stopped?;
                    if end.is_some() {
                        return Err(Failure::new("stopped: the last changes of the source are missing"));
                    }
                    end = Some(self.source_revision().await?);
                    silent_since = Instant::now();
                    eprintln!("applying the last changes; press Ctrl-C again to stop at once");
                }
            }
            let is_reached = |revision: i64| applied >= revision || silent_since.elapsed() > SILENCE;
            if recent.take_if(|recent| is_reached(*recent)).is_some() {
                println!("caught up at revision {applied}; following changes until Ctrl-C");
            }
            if let Some(end) = end.filter(|end| is_reached(*end)) {
                println!("applied {} changes", grouped(self.changes));
                return Ok(end.max(applied));
            }
        }
    }

    /// Compares the destination with the source at this revision.
    async fn compare(&mut self, revision: i64, allows_others: bool) -> Result<Comparison, Failure> {
        let mut source = Scan::new(revision);
        let mut destination = Scan::new(0);
        let mut comparison = Comparison::new(allows_others);
        let progress = progress_line("compared {human_pos} keys");
        let mut renewed_at = Instant::now();
        loop {
            let in_source = source.peek(&self.source).await?;
            let in_destination = destination.peek(&self.destination).await?;
            let Some(key) = in_source.into_iter().chain(in_destination).min() else { return Ok(comparison) };
            let wanted = source.take(&key);
            let found = destination.take(&key);
            let lease = wanted.as_ref().map_or(0, |kv| kv.lease);
            if found.is_none() && lease != 0 && self.source.lease_ttl(lease, false).await?.ttl < 0 {
                comparison.expired += 1;
            } else {
                comparison.add(wanted, found);
            }
            progress.set_position(comparison.equal);
            if renewed_at.elapsed() > INTERVAL {
                self.renew_leases().await?;
                renewed_at = Instant::now();
            }
        }
    }
}
