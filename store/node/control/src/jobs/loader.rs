//! Fills a hidden keyspace with Redis data, pass by pass.
//!
//! **Invariant:** a source shard gets its next request only after the destination has stored and
//! checked its last page. So the changes of a key arrive in order, and little is in memory.

use super::fences::{ALL, ONE};
use super::runner::Context;
use super::stop::Stop;
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::key_digest;
use quorate_redis_data::transfer::{
    Counts, IncompatibleKey, Page, Pass, Read, Target, TransferRequest, TransferResponse,
};
use quorate_router::ShardMap;
use quorate_types::{GroupId, bug};
use std::collections::{BTreeMap, BTreeSet};

/// How many source shards are read at once during a scan, and while changes are followed.
const SCANS_MAX: usize = 4;
const FOLLOWED_MAX: usize = 64;
/// The database with the scripts. That of the functions is before it.
const SCRIPTS: u16 = DATABASES_MAX + 1;
/// How many bytes of a key a message shows.
const KEY_SHOWN_BYTES: usize = 100;

pub(super) struct Loader {
    from: GroupId,
    to: GroupId,
    destination: ShardMap,
    target: Target,
    leaves_keys: bool,
    pass: Pass,
    kept: Kept,
    shards: BTreeMap<usize, Source>,
}

/// What is copied from the source. The destination has loaded keys in the place of the rest.
#[derive(Default)]
pub(super) enum Kept {
    #[default]
    All,
    /// All but the keys with these hashes.
    AllBut(BTreeSet<u128>),
    /// Clients remember that they have loaded them.
    Scripts,
}

/// One shard of the source.
#[derive(Default)]
struct Source {
    /// The number of its next page, and the token of its export.
    page: u64,
    token: u64,
    /// Its pages in this pass.
    pages: u64,
    /// Its request, or the loads of its last page.
    open_calls: usize,
    /// Its keys, after its last page of this pass.
    counts: Option<Counts>,
}

/// A pass that has ended.
pub(super) struct Passed {
    /// The keys of the source. They are from one moment only after [`Pass::Final`].
    pub counts: Counts,
    /// The pages of the shard that needed most.
    pub pages: u64,
}

/// The name of a key, for a message.
pub(super) fn shown(key: &[u8]) -> String {
    let more = if key.len() > KEY_SHOWN_BYTES { "..." } else { "" };
    format!("\"{}{more}\"", key[..key.len().min(KEY_SHOWN_BYTES)].escape_ascii())
}

pub(super) fn differs(key: &[u8]) -> Stop {
    Stop::Fail(format!("the copy differs from the source at key {}, so it was deleted", shown(key)))
}

pub(super) fn refused(reason: &str) -> Stop {
    Stop::Fail(format!("the new keyspace has refused the data: {reason}"))
}

impl Loader {
    /// Begins with [`Pass::Copy`]. The hidden keyspace has the id `to`.
    pub fn new(
        source: &Keyspace,
        to: GroupId,
        wanted: &Keyspace,
        leaves_keys: bool,
        kept: Kept,
    ) -> Loader {
        assert_eq!(source.splitting, None, "the shards of a source stay the same");
        // A keyspace without a leader stores no scripts.
        let is_read = source.level.has_leader() || !matches!(kept, Kept::Scripts);
        Loader {
            from: source.id,
            kept,
            to,
            destination: wanted.shard_map(),
            target: wanted.target(),
            leaves_keys,
            pass: Pass::Copy,
            shards: source
                .shard_set()
                .iter()
                .filter(|_| is_read)
                .map(|number| (number, Source::default()))
                .collect(),
        }
    }

    pub fn pass(&self) -> Pass {
        self.pass
    }

    pub fn begin(&mut self, pass: Pass) {
        self.pass = pass;
        for shard in self.shards.values_mut() {
            assert!(
                shard.counts.take().is_some() && shard.open_calls == 0,
                "the last pass has ended"
            );
            shard.pages = 0;
        }
    }

    /// Returns the result once the destination has all pages of the pass.
    ///
    /// # Errors
    /// [`Stop`] if an export has ended, or the destination differs or refuses.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Result<Option<Passed>, Stop> {
        while let Some((number, response)) = context.take_response() {
            self.shards.get_mut(&number).expect("the tag is a source shard").open_calls -= 1;
            match response {
                TransferResponse::Page(page) => self.on_page(context, number, *page)?,
                TransferResponse::Loaded => {}
                TransferResponse::Different(key) => return Err(differs(&key)),
                TransferResponse::Refused(reason) => {
                    return Err(refused(&reason));
                }
                TransferResponse::Lost => {
                    return Err(Stop::Again(format!(
                        "shard {number} has another leader, was flushed, or changes faster than it can be copied"
                    )));
                }
                other => unreachable!("{other:?} is the response to another request"),
            }
        }
        self.read(context);
        if self.shards.values().any(|shard| shard.open_calls > 0) {
            return Ok(None);
        }
        let mut counts = Counts::default();
        self.shards
            .values()
            .flat_map(|shard| &shard.counts)
            .for_each(|of_shard| counts.add(of_shard));
        Ok(Some(Passed {
            counts,
            pages: self.shards.values().map(|shard| shard.pages).max().unwrap_or(0),
        }))
    }

    fn read(&mut self, context: &mut Context<'_>) {
        let limit =
            if matches!(self.pass, Pass::Copy | Pass::Compare) { SCANS_MAX } else { FOLLOWED_MAX };
        let busy = self.shards.values().filter(|shard| shard.open_calls > 0).count();
        let first_database = if matches!(self.kept, Kept::Scripts) { SCRIPTS } else { 0 };
        let idle = self
            .shards
            .iter_mut()
            .filter(|(_, shard)| shard.open_calls == 0 && shard.counts.is_none());
        let mut quorum = if self.pass == Pass::Final { ALL } else { ONE };
        bug!(LAST_READ_FROM_ONE, quorum = ONE);
        for (number, shard) in idle.take(limit.saturating_sub(busy)) {
            let read = Read {
                to: self.to,
                target: self.target,
                first_database,
                pass: self.pass,
                page: shard.page,
                token: shard.token,
            };
            context.transfer(
                *number,
                self.from.shard(*number),
                TransferRequest::Read(read),
                quorum,
            );
            shard.open_calls += 1;
        }
    }

    fn on_page(
        &mut self,
        context: &mut Context<'_>,
        number: usize,
        page: Page,
    ) -> Result<(), Stop> {
        let Page { token, mut values, mut incompatible_keys, keys, counts } = page;
        if let Kept::AllBut(replaced) = &self.kept {
            let is_kept =
                |database: u16, key: &[u8]| !replaced.contains(&key_digest(key, database.into()));
            values.retain(is_kept);
            incompatible_keys.retain(|other| is_kept(other.database, &other.key));
        }

        // What all shards have counts only once.
        incompatible_keys.retain(|incompatible| number == 0 || !incompatible.is_in_all_shards());
        if let Some(IncompatibleKey { key, obstacle, .. }) =
            incompatible_keys.first().filter(|_| !self.leaves_keys)
        {
            return Err(Stop::Fail(format!(
                "the new keyspace cannot hold {}: {obstacle}. Remove such keys, or leave them behind with --leave-keys",
                shown(key)
            )));
        }

        let progress = &mut context.attempt.progress;
        progress.skipped += incompatible_keys.len() as u64;
        match self.pass {
            Pass::Copy | Pass::CopyChecked => progress.loaded += keys,
            Pass::Compare => progress.compared += keys,
            Pass::Follow | Pass::Final => {}
        }

        let loads = self.destination.distribute(values, number == 0);
        let shard = self.shards.get_mut(&number).expect("it has sent the page");
        *shard = Source {
            page: shard.page + 1,
            token,
            pages: shard.pages + 1,
            open_calls: loads.len(),
            counts,
        };
        for (to, values) in loads {
            context.transfer(number, self.to.shard(to), TransferRequest::Load(values), ALL);
        }
        Ok(())
    }
}
