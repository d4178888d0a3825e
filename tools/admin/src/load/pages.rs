//! Sends the data of a source in pages.

use super::feeder::{Feeder, fatal};
use super::jobs::Source;
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use quorate_backup::{ValueFile, ValueFileError};
use quorate_control::jobs::{Feed, Stop};
use quorate_kv::{Copied, KeyValue};
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::transfer::{Counts, Values};
use quorate_types::Revision;

const CONCURRENT_PAGES: usize = 4;
/// A page of etcd keys ends at this size.
const PAIRS_LEN_BYTES: usize = 512 << 10;

/// Sends the part of a page that belongs to each job.
pub(crate) async fn send_page(feeders: &[&Feeder<'_>], page: Values) -> Result<(), Stop> {
    for (feeder, mut values) in feeders.iter().zip(std::iter::repeat_n(page, feeders.len())) {
        values.retain(|database, _| feeder.databases.contains_key(&database));
        values
            .effects
            .iter_mut()
            .for_each(|effect| effect.database = feeder.databases[&effect.database]);
        values
            .checks
            .iter_mut()
            .for_each(|check| check.database = feeder.databases[&check.database]);
        let loaded =
            values.effects.chunk_by(|left, right| left.change.key() == right.change.key()).count();
        let compared = values.checks.len();
        if !values.is_empty() {
            feeder.send(Feed::Values(values)).await?;
        }
        feeder.count(loaded, compared);
    }
    Ok(())
}

/// Sends several pages at once, unless one continues the one before.
pub(crate) async fn send_pages(
    feeders: &[&Feeder<'_>],
    pages: impl Iterator<Item = Result<Values, ValueFileError>>,
) -> Result<(), Stop> {
    let mut sending = FuturesUnordered::new();
    let mut is_continued = false;
    for page in pages {
        let page = page.map_err(fatal)?;
        // Each part of a source can have the same functions.
        let has_functions =
            page.effects.last().is_some_and(|effect| effect.database >= DATABASES_MAX);
        let others_max = if has_functions || is_continued { 0 } else { CONCURRENT_PAGES - 1 };
        while sending.len() > others_max {
            sending.try_next().await?;
        }
        is_continued = page.checks.is_empty() && !page.effects.is_empty();
        sending.push(send_page(feeders, page));
    }
    sending.try_collect().await
}

/// Redis data, and the checks of the same or of another reading of its source.
pub(crate) struct Files<'a> {
    pub values: &'a ValueFile,
    pub checks: &'a ValueFile,
}

impl Source for Files<'_> {
    async fn send(&mut self, feeders: &[&Feeder<'_>]) -> Result<Counts, Stop> {
        feeders.iter().for_each(|feeder| feeder.expect(self.values.counts.total()));
        send_pages(feeders, self.values.values()).await?;
        if !std::ptr::eq(self.values, self.checks) {
            send_pages(feeders, self.checks.checks()).await?;
        }
        Ok(self.values.counts.clone())
    }
}

/// Collects etcd keys, and sends them when they fill a page.
pub(crate) struct PairPages<'a> {
    feeder: &'a Feeder<'a>,
    /// The revision of the source if the pairs are loaded, and `None` if they are compared.
    revision: Option<Revision>,
    pairs: Vec<KeyValue>,
    len_bytes: usize,
    keys: u64,
}

pub(crate) fn pair_len_bytes(pair: &KeyValue) -> usize {
    /// Its revisions, its version and its lease.
    const NUMBERS_LEN_BYTES: usize = 8;
    NUMBERS_LEN_BYTES + pair.key.len() + pair.value.len()
}

impl<'a> PairPages<'a> {
    pub fn loading(feeder: &'a Feeder<'a>, revision: Revision) -> PairPages<'a> {
        PairPages { revision: Some(revision), ..PairPages::comparing(feeder) }
    }

    pub fn comparing(feeder: &'a Feeder<'a>) -> PairPages<'a> {
        PairPages { feeder, revision: None, pairs: Vec::new(), len_bytes: 0, keys: 0 }
    }

    pub async fn add(&mut self, pair: KeyValue) -> Result<(), Stop> {
        self.len_bytes += size_of::<KeyValue>() + pair_len_bytes(&pair);
        self.keys += 1;
        self.pairs.push(pair);
        if self.len_bytes >= PAIRS_LEN_BYTES { self.send().await } else { Ok(()) }
    }

    async fn send(&mut self) -> Result<(), Stop> {
        self.len_bytes = 0;
        let pairs = std::mem::take(&mut self.pairs);
        let Some(revision) = self.revision else {
            self.feeder.count(0, pairs.len());
            return self.feeder.send(Feed::Check(pairs)).await;
        };
        self.feeder.count(pairs.len(), 0);
        // Only an import needs their times to live, and sends them at its end.
        let leases = pairs.iter().filter_map(|pair| Some((pair.lease?, 1))).collect();
        self.feeder.send(Feed::Pairs(Copied { revision, leases, pairs, ..Copied::default() })).await
    }

    /// Sends the rest, and returns the number of all keys.
    pub async fn finish(mut self) -> Result<Counts, Stop> {
        self.send().await?;
        Ok(Counts { keys: vec![self.keys], expiring: vec![0] })
    }
}
