//! What the owner of a keyspace may ask of a load. Unlike root, an owner is not trusted.
//!
//! **Invariant:** such a job changes only selected keys of that keyspace. What it stores is bounded
//! by the quota, as measured on the nodes.
//!
//! Source: ADR 83.

use super::feed::Feed;
use super::stop::Stop;
use quorate_kv::Copied;
use quorate_membership::{ClusterMetadata, Load, Merge, MergeMode, RUNNING_JOBS_MAX};
use quorate_node::declaration::{DATABASES_MAX, Data, Keyspace};
use quorate_redis_data::transfer::{Counts, Values, selects};

/// Each job uses up a keyspace id, and can push the record of another job out.
const JOBS_PER_HOUR_MAX: usize = 20;
/// The texts of an owner in the record of a job, which operators read.
const TEXT_LEN_MAX_BYTES: usize = 500;
/// The job compares each key with each prefix.
const PREFIXES_MAX: usize = 64;
/// A page of Redis data, where each effect and each element counts, however short it is. The
/// controller decodes it.
const VALUES_LEN_MAX_BYTES: usize = 3 << 20;
/// The work for a page of etcd keys grows with the square of this.
const PAIRS_MAX: usize = 8_192;
/// No sum of such numbers overflows.
const KEYS_MAX: u64 = 1 << 40;

/// Checks the task of an owner of `keyspace`.
///
/// # Errors
/// The reason, for the owner. It names no other keyspace.
pub fn check_owner_load(
    metadata: &ClusterMetadata,
    now_s: u64,
    keyspace: &Keyspace,
    load: &Load,
) -> Result<(), String> {
    let name = &keyspace.name;
    if load.declaration != keyspace.for_new_shards().encoded() {
        return Err(format!("keyspace {name} was changed meanwhile: run the command again"));
    } else if keyspace.read_only {
        return Err(format!("keyspace {name} is read-only: only root can restore it"));
    }

    // Without databases, a merge would also replace functions and scripts, and could keep a second
    // copy of the keyspace. The approval is a request of its own, because it checks the quota.
    let is_undo = load.into.as_ref().is_some_and(|(id, Merge { mode, selection })| {
        *id == keyspace.id
            && *mode != MergeMode::Import
            && selection.databases.is_empty() == (keyspace.data == Data::Keys)
            && selection.databases.iter().all(|database| *database < DATABASES_MAX)
    });
    let is_plain =
        load.source == plain(&load.source) && !load.overwrites_nothing && !load.is_standby;
    if !is_undo || !is_plain || load.is_approved {
        return Err("an owner can only restore in place, with `quorate backup restore`".to_owned());
    }

    let prefixes = |merge: &Merge| merge.selection.prefixes.len() + merge.selection.excluded.len();
    if load.into.as_ref().is_some_and(|(_, merge)| prefixes(merge) > PREFIXES_MAX) {
        return Err("there are too many prefixes: restore them in several steps".to_owned());
    }

    let recent = metadata.jobs.values().filter(|job| job.started_s + 3600 > now_s);
    if recent.filter(|job| job.keyspaces.contains(name)).count() >= JOBS_PER_HOUR_MAX {
        return Err(format!(
            "keyspace {name} has had {JOBS_PER_HOUR_MAX} jobs in the last hour: wait, or ask root"
        ));
    } else if metadata.running_jobs().count() >= RUNNING_JOBS_MAX / 2 {
        // The other half is for operators.
        return Err("too many jobs are running: try again later".to_owned());
    }
    Ok(())
}

/// Checks a request of an owner to its job. `value_len_max_bytes` is the limit for an etcd value.
/// Returns what the job may get.
///
/// # Errors
/// The `quorate` command would not have sent it.
pub fn check_owner_feed(
    data: Data,
    merge: &Merge,
    value_len_max_bytes: usize,
    feed: Feed,
) -> Result<Feed, Stop> {
    let is_valid = match &feed {
        Feed::Values(values) => {
            values.len_bytes() <= VALUES_LEN_MAX_BYTES
                && is_selected(merge, values)
                && values.is_safe()
        }
        Feed::Pairs(Copied { leases, pairs, deleted, revoked, .. }) => {
            pairs.len() <= PAIRS_MAX
                && leases.len() <= pairs.len()
                && deleted.is_empty()
                && revoked.is_empty()
                && pairs.iter().all(|pair| {
                    merge.selection.contains(&pair.key)
                        && pair.key.len() + pair.value.len() <= value_len_max_bytes
                })
        }
        Feed::Check(pairs) => pairs.len() <= PAIRS_MAX,
        Feed::Progress { keys, loaded, compared } => *keys.max(loaded).max(compared) <= KEYS_MAX,
        Feed::Seal(Counts { keys, expiring }) => {
            let databases = if data == Data::Keys { 1 } else { DATABASES_MAX.into() };
            keys.len() >= databases
                && expiring.len() == keys.len()
                && keys.iter().zip(expiring).all(|(keys, part)| part <= keys && *keys <= KEYS_MAX)
        }
        Feed::Approve => true,
        Feed::Stop(Stop::Again(reason)) => return Ok(Feed::Stop(Stop::Again(plain(reason)))),
        Feed::Stop(Stop::Fail(reason)) => return Ok(Feed::Stop(Stop::Fail(plain(reason)))),
    };
    if is_valid {
        Ok(feed)
    } else {
        Err(Stop::Fail("the data is invalid for the restore of an owner".to_owned()))
    }
}

/// Checks the size of a keyspace with Redis data, and of the pages that its owner has staged. The
/// job checks the size of the result.
///
/// # Errors
/// One of them is far above the quota.
pub fn check_owner_pages(
    present_bytes: u64,
    staged_bytes: u64,
    quota_bytes: u64,
) -> Result<(), Stop> {
    // A page has the name of a key in each of its effects, and in its check.
    const FACTOR: u64 = 3;
    if present_bytes.max(staged_bytes) / FACTOR <= quota_bytes {
        return Ok(());
    }
    Err(Stop::Fail(format!(
        "the keys do not fit in the quota of {quota_bytes} bytes. Nothing was changed: select fewer keys, or ask root"
    )))
}

/// Checks the size of a keyspace and of the etcd keys that its owner has loaded.
///
/// # Errors
/// They exceed the quota together.
pub fn check_owner_quota(
    present_bytes: u64,
    loaded_bytes: u64,
    quota_bytes: u64,
) -> Result<(), Stop> {
    if present_bytes.saturating_add(loaded_bytes) <= quota_bytes {
        return Ok(());
    }
    Err(Stop::Fail(format!(
        "the restored keys do not fit beside the present {present_bytes} bytes in the quota of {quota_bytes} bytes. \
         Nothing was changed: select fewer keys, or ask root"
    )))
}

fn is_selected(merge: &Merge, values: &Values) -> bool {
    let changed = values.effects.iter().map(|effect| (effect.database, effect.change.key()));
    let checked = values.checks.iter().map(|check| (check.database, Some(&check.key)));
    changed.chain(checked).all(|(database, key)| {
        database < DATABASES_MAX && key.is_some_and(|key| selects(merge, database, key))
    })
}

/// A short text that cannot control a terminal.
fn plain(text: &str) -> String {
    let shown = |letter: char| if letter.is_ascii_graphic() { letter } else { ' ' };
    text.chars().take(TEXT_LEN_MAX_BYTES).map(shown).collect()
}
