//! Restored etcd keys, as the source of a job.

use crate::load::failed;
use crate::load::feeder::{Feeder, fatal};
use crate::load::jobs::Source;
use crate::load::pages::{PairPages, pair_len_bytes};
use quorate_command::failure::Failure;
use quorate_control::jobs::Stop;
use quorate_kv::{KeyValue, View};
use quorate_membership::Selection;
use quorate_redis_data::transfer::Counts;
use quorate_table::TableError;
use std::sync::Arc;

pub(super) struct RestoredKeys<'a> {
    view: Arc<View>,
    selection: &'a Selection,
    /// A merge must know the keys that had a lease, because it leaves them alone.
    is_merged: bool,
    /// The selected keys without and with a lease, and their size.
    pub plain: u64,
    pub leased: u64,
    pub len_bytes: u64,
}

fn selected(
    view: &View,
    selection: &Selection,
) -> impl Iterator<Item = Result<KeyValue, TableError>> {
    let is_selected = move |pair: &KeyValue| selection.contains(&pair.key);
    let pairs = view.pairs_at(view.revision()).expect("the newest revision needs no history");
    pairs.filter(move |pair| pair.as_ref().map_or(true, is_selected))
}

impl<'a> RestoredKeys<'a> {
    pub fn new(
        view: &Arc<View>,
        selection: &'a Selection,
        is_merged: bool,
    ) -> Result<RestoredKeys<'a>, Failure> {
        let mut keys = RestoredKeys {
            view: view.clone(),
            selection,
            is_merged,
            plain: 0,
            leased: 0,
            len_bytes: 0,
        };
        for pair in selected(view, selection) {
            let pair = pair.map_err(failed)?;
            keys.plain += u64::from(pair.lease.is_none());
            keys.leased += u64::from(pair.lease.is_some());
            keys.len_bytes += pair_len_bytes(&pair) as u64;
        }
        Ok(keys)
    }

    async fn send_all(&self, mut pages: PairPages<'_>) -> Result<Counts, Stop> {
        for pair in selected(&self.view, self.selection) {
            let pair = pair.map_err(fatal)?;
            if pair.lease.is_none() || self.is_merged {
                pages.add(pair).await?;
            }
        }
        pages.finish().await
    }
}

impl Source for RestoredKeys<'_> {
    async fn send(&mut self, feeders: &[&Feeder<'_>]) -> Result<Counts, Stop> {
        feeders[0].expect(self.plain);
        self.send_all(PairPages::loading(feeders[0], self.view.revision())).await?;
        self.send_all(PairPages::comparing(feeders[0])).await
    }
}
