//! Imports from an etcd cluster: all keys at one revision, and then every later change.
//!
//! The keys keep their revisions, and all leases their ids. So locks keep their holders and the
//! order of their waiters.
//!
//! **Invariant:** the command ends at a revision of the source, and compares all keys at that one.
//! It requests no progress notifications, because etcd 3.4 and early releases of 3.5 send them
//! ahead of their events.

use super::Args;
use crate::api::Api;
use crate::load::feeder::{Feeder, Plan, declaration_of, fatal};
use crate::load::jobs::{self, Source};
use crate::load::memory::{FIRST_PAGE_KEYS, next_page_keys};
use crate::load::pages::{PairPages, pair_len_bytes};
use crate::load::report::Report;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, Config, Keys, WatchOptions, pb};
use quorate_command::failure::Failure;
use quorate_command::output::grouped;
use quorate_control::jobs::{Feed, Stop};
use quorate_kv::{Copied, KeyValue};
use quorate_membership::{Merge, MergeMode, Selection};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data};
use quorate_proto::mvccpb::{self, Event, event::EventType};
use quorate_redis_data::transfer::Counts;
use quorate_types::{LeaseId, Revision};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The most keys in one request to the source.
const PAGE_KEYS_MAX: usize = 500;
/// Deleted keys, or leases, in one request to the destination.
const NAMES_MAX: usize = 256;
const CONCURRENT_LEASES: usize = 64;
/// Changes are collected for this long, or until they have this size.
const GATHER_TIME: Duration = Duration::from_millis(50);
const GATHERED_LEN_BYTES: usize = 4 << 20;
/// A revision can lack events, for example after a restore. So a watch that is silent for this long
/// counts as complete.
const SILENCE: Duration = Duration::from_secs(10);
/// The destination ends this far above the source. Leases keep expiring there, and a watcher that
/// has seen these revisions must learn that they are compacted.
const REVISION_MARGIN: i64 = 1_000_000;

/// Copies the keys and leases of an etcd cluster, and optionally follows its changes.
///
/// # Errors
/// A [`Failure`] that says what has become of the job.
pub(super) async fn import(args: &Args) -> Result<(), Failure> {
    let mut config = Config::new(args.source.addresses.iter().cloned());
    config.user.clone_from(&args.source.user);
    config.tls = args.source.tls(&args.source_tls)?;
    let has_tls = config.tls.is_some();
    let source = Client::connect(config)?;

    let api = Api::at(&args.connection, args.destination(|| args.connection.endpoints())?)?;
    let name = args.connection.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE);
    let list = api.list().await?;
    let keyspace =
        list.keyspaces.iter().find(|keyspace| keyspace.name == name && keyspace.data == Data::Keys);
    let keyspace = keyspace.ok_or_else(|| {
        Failure::new(format!("the destination has no keyspace {name} with etcd keys"))
    })?;

    let is_ending = Cell::new(false);
    let mut import = Import {
        args,
        source,
        is_ending: &is_ending,
        leases: BTreeSet::new(),
        revision: 0,
        report: Report::default(),
    };
    let may_need_certificate = has_tls && args.source_tls.source_cert.is_none();
    let advice = if may_need_certificate {
        ". If it requires a client certificate, use --source-cert and --source-key"
    } else {
        ""
    };
    let len_bytes = import.measure().await.map_err(|why| Failure::new(why + advice))?;

    let described = format!("etcd at {}", args.source.addresses[0]);
    let merge = Merge { mode: MergeMode::Import, selection: Selection::default() };
    let plan = Plan::new(described.clone(), &declaration_of(keyspace), Some(merge), len_bytes)?;
    jobs::run(&api, vec![plan], &mut import, args.stopped(&is_ending)).await?;

    let revision = import.revision;
    if let Some(newest) = import.newest().await.ok().filter(|newest| *newest > revision) {
        import.report.incomplete = args.follow && import.has_later_puts().await;
        import.report.left_behind.push(format!(
            "the changes up to revision {newest}: writers were not stopped, or leases have expired"
        ));
    }
    import.report.left_behind.push("users, roles, and the history of the keys".to_owned());
    import.report.print_import(&format!("revision {revision} of {described}"), args.options.json)
}

fn unread(error: impl std::fmt::Display) -> String {
    format!("cannot read the source: {error}")
}

fn pair_of(
    mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease }: mvccpb::KeyValue,
) -> KeyValue {
    let lease = (lease != 0).then_some(LeaseId(lease));
    KeyValue {
        key,
        create_revision: Revision(create_revision),
        mod_revision: Revision(mod_revision),
        version,
        value,
        lease,
    }
}

/// Reads all keys in order, at one revision.
struct Scan {
    revision: i64,
    /// The start of the next page, if there is one.
    from: Option<Bytes>,
    page_keys: usize,
}

impl Scan {
    fn new(revision: i64) -> Scan {
        Scan { revision, from: Some(Bytes::new()), page_keys: FIRST_PAGE_KEYS }
    }

    async fn next(&mut self, source: &Client) -> Result<Option<Vec<KeyValue>>, String> {
        let Some(Keys { key, range_end }) = self.from.take().map(Keys::from) else {
            return Ok(None);
        };
        let request = pb::RangeRequest {
            key,
            range_end,
            revision: self.revision,
            limit: self.page_keys as i64,
            ..Default::default()
        };
        let page = source.range(request).await.map_err(unread)?;
        self.from =
            page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat().into());

        let largest_bytes = page.kvs.iter().map(|pair| pair.value.len()).max().unwrap_or(0);
        self.page_keys = next_page_keys(self.page_keys, largest_bytes).min(PAGE_KEYS_MAX);
        Ok(Some(page.kvs.into_iter().map(pair_of).collect()))
    }
}

struct Import<'a> {
    args: &'a Args,
    source: Client,
    is_ending: &'a Cell<bool>,
    /// The leases that the destination has got with their keys.
    leases: BTreeSet<LeaseId>,
    /// The revision of the source that the destination has.
    revision: i64,
    report: Report,
}

impl Source for Import<'_> {
    async fn send(&mut self, feeders: &[&Feeder<'_>]) -> Result<Counts, Stop> {
        let feeder = feeders[0];
        self.copy(feeder).await?;
        let has_all_events = !self.args.follow || self.follow(feeder).await?;
        let total = self.count(self.revision).await?.count.unsigned_abs();
        let ended = self.send_leases(feeder).await?;
        // Only a scan shows how many keys these leases have had, and whether a silent watch was
        // complete.
        let is_compared = !self.args.no_compare || !ended.is_empty() || !has_all_events;
        let counts = if is_compared {
            self.compare(feeder, &ended).await?
        } else {
            Counts { keys: vec![total], expiring: vec![0] }
        };
        let compared_with = is_compared.then(|| "the source".to_owned());
        self.report = Report {
            loaded: counts.total(),
            expired: total.saturating_sub(counts.total()),
            compared_with,
            ..Report::default()
        };
        Ok(counts)
    }
}

impl Import<'_> {
    /// The size of all keys.
    async fn measure(&self) -> Result<u64, String> {
        let mut scan = Scan::new(0);
        let mut len_bytes = 0;
        while let Some(page) = scan.next(&self.source).await? {
            len_bytes += page.iter().map(pair_len_bytes).sum::<usize>() as u64;
        }
        Ok(len_bytes)
    }

    async fn count(&self, revision: i64) -> Result<pb::RangeResponse, Stop> {
        let Keys { key, range_end } = Keys::all();
        let request =
            pb::RangeRequest { key, range_end, revision, count_only: true, ..Default::default() };
        self.source.range(request).await.map_err(unread).map_err(fatal)
    }

    /// Whether a client is known to have written since the imported revision. Expiring leases only
    /// delete.
    async fn has_later_puts(&self) -> bool {
        let Keys { key, range_end } = Keys::all();
        let request = pb::RangeRequest {
            key,
            range_end,
            min_mod_revision: self.revision + 1,
            keys_only: true,
            limit: 1,
            ..Default::default()
        };
        self.source.range(request).await.is_ok_and(|later| !later.kvs.is_empty())
    }

    async fn newest(&self) -> Result<i64, Stop> {
        let one_key = pb::RangeRequest { key: Bytes::from_static(&[0]), ..Default::default() };
        Ok(self
            .source
            .range(one_key)
            .await
            .map_err(unread)
            .map_err(fatal)?
            .header
            .map_or(0, |header| header.revision))
    }

    async fn copy(&mut self, feeder: &Feeder<'_>) -> Result<(), Stop> {
        self.leases.clear();
        self.revision = self.newest().await?;
        feeder.expect(self.count(self.revision).await?.count.unsigned_abs());
        let mut scan = Scan::new(self.revision);
        let mut pages = PairPages::loading(feeder, Revision(self.revision));
        // The source may have compacted this revision meanwhile.
        while let Some(page) = scan.next(&self.source).await.map_err(Stop::Again)? {
            for pair in page {
                self.leases.extend(pair.lease);
                pages.add(pair).await?;
            }
        }
        let keys = grouped(pages.finish().await?.total());
        feeder.line.finish_and_clear();
        self.args.say(&format!("copied {keys} keys as of revision {}", self.revision));
        Ok(())
    }

    /// Applies changes until a signal, and then those that the source has at that moment. Returns
    /// whether an event has reached that revision.
    async fn follow(&mut self, feeder: &Feeder<'_>) -> Result<bool, Stop> {
        let options = WatchOptions { start_revision: self.revision + 1, ..WatchOptions::default() };
        let mut watcher = self.source.watch(Keys::all(), options);
        let mut silent_since = Instant::now();
        let mut has_caught_up = false;
        let mut end = None;

        loop {
            feeder.check_alive()?;
            // The first signal fixes the last revision that is imported.
            if end.is_none() && self.is_ending.get() {
                end = Some(self.newest().await?);
                silent_since = Instant::now();
            }
            let recent = if has_caught_up { None } else { Some(self.newest().await?) };

            let mut events = Vec::new();
            let mut len_bytes = 0;
            let until = Instant::now() + GATHER_TIME;
            while len_bytes < GATHERED_LEN_BYTES
                && let Ok(update) = timeout(until - Instant::now(), watcher.next()).await
            {
                let update = update.map_err(unread).map_err(Stop::Again)?;
                len_bytes += update.events.iter().map(prost::Message::encoded_len).sum::<usize>();
                events.extend(update.events);
            }
            if !events.is_empty() {
                self.send_events(feeder, events).await?;
                silent_since = Instant::now();
            }

            let is_reached =
                |revision: i64| self.revision >= revision || silent_since.elapsed() > SILENCE;
            if recent.is_some_and(is_reached) {
                has_caught_up = true;
                self.args.say(&format!(
                    "caught up at revision {}; following changes until Ctrl-C",
                    self.revision
                ));
            }
            if let Some(end) = end.filter(|end| is_reached(*end)) {
                let has_all_events = self.revision >= end;
                self.revision = self.revision.max(end);
                return Ok(has_all_events);
            }
        }
    }

    /// Sends the last change of each key.
    async fn send_events(&mut self, feeder: &Feeder<'_>, events: Vec<Event>) -> Result<(), Stop> {
        let mut last = BTreeMap::new();
        for event in events {
            let is_put = event.r#type() == EventType::Put;
            let pair = pair_of(event.kv.unwrap_or_default());
            self.revision = self.revision.max(pair.mod_revision.0);
            last.insert(pair.key.clone(), is_put.then_some(pair));
        }
        let deleted: Vec<Bytes> =
            last.iter().filter(|(_, pair)| pair.is_none()).map(|(key, _)| key.clone()).collect();
        for keys in deleted.chunks(NAMES_MAX) {
            feeder
                .send(Feed::Pairs(Copied { deleted: keys.to_vec(), ..Copied::default() }))
                .await?;
        }
        let mut pages = PairPages::loading(feeder, Revision(self.revision));
        for pair in last.into_values().flatten() {
            self.leases.extend(pair.lease);
            pages.add(pair).await?;
        }
        pages.finish().await.map(drop)
    }

    /// Sends the leases that the source has now. Revokes all others, and returns these.
    async fn send_leases(&mut self, feeder: &Feeder<'_>) -> Result<BTreeSet<LeaseId>, Stop> {
        let listed = self.source.lease_list().await.map_err(unread).map_err(fatal)?.leases;
        // The list is that of one member, which can be behind.
        self.leases.extend(listed.iter().map(|lease| LeaseId(lease.id)));
        let statuses = stream::iter(&self.leases)
            .map(|id| self.source.lease_ttl(id.0, false))
            .buffered(CONCURRENT_LEASES);
        let statuses: Vec<_> = statuses.try_collect().await.map_err(unread).map_err(fatal)?;
        let mut ended = BTreeSet::new();
        let mut copied =
            Copied { revision: Revision(self.revision + REVISION_MARGIN), ..Copied::default() };
        for (id, status) in self.leases.iter().zip(statuses) {
            // In its last second, a lease has a time to live of 0, and can still be renewed.
            if status.ttl >= 0 {
                copied.leases.push((*id, status.granted_ttl.max(1)));
            } else {
                copied.revoked.push(*id);
                ended.insert(*id);
            }
            if copied.leases.len() + copied.revoked.len() == NAMES_MAX {
                feeder.send(Feed::Pairs(std::mem::take(&mut copied))).await?;
            }
        }
        feeder.send(Feed::Pairs(copied)).await.map(|()| ended)
    }

    async fn compare(
        &self,
        feeder: &Feeder<'_>,
        ended: &BTreeSet<LeaseId>,
    ) -> Result<Counts, Stop> {
        let mut scan = Scan::new(self.revision);
        let mut pages = PairPages::comparing(feeder);
        while let Some(page) = scan.next(&self.source).await.map_err(Stop::Again)? {
            for pair in
                page.into_iter().filter(|pair| pair.lease.is_none_or(|id| !ended.contains(&id)))
            {
                pages.add(pair).await?;
            }
        }
        pages.finish().await
    }
}
