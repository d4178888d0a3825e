//! Decides which shards and which moment make up a keyspace.
//!
//! **Problem:** a cluster can be lost in the middle of a job. The catalog then names shards that
//! have no snapshot yet, or a keyspace has a part of an undo.
//!
//! **Idea:** a restore goes back to the last *whole* moment: first in the history of the same
//! shards, and then in that of the shards which a job has replaced. It reports each step back.
//!
//! **Invariant:** a restore has all changes of a job, or none. It finds nothing only if no shards
//! that the keyspace has ever had can be read at an earlier moment.
//!
//! Source: ADR 82.

use crate::manifest::{ArchivedKeyspace, Manifest};
use crate::reader::Reader;
use crate::replay::Restored;
use crate::source::{ReadError, Source};
use quorate_membership::{ClusterMetadata, Job, KeyspaceState, Phase, Task};
use quorate_node::declaration::{DEFAULT_GROUP, Data, Declarations, Keyspace};
use quorate_types::{GroupId, bug, reach};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// In all methods, a moment of `None` is the newest one.
#[derive(Clone, Copy)]
pub struct Restorer<'a> {
    pub source: &'a dyn Source,
    pub manifest: &'a Manifest,
}

/// The keyspaces and jobs of the cluster at a moment.
pub struct CatalogAt {
    metadata: ClusterMetadata,
    pub declarations: Declarations,
}

/// The shards that can have the data of one keyspace.
#[derive(Default)]
pub struct Candidates {
    /// The best ones first, each with the reason why it is not the one that served at the moment.
    keyspaces: Vec<(ArchivedKeyspace, Option<Fallback>)>,
}

/// Why a restore shows an earlier state than the requested one.
#[derive(Clone, Debug)]
pub enum Fallback {
    /// A job had replaced these shards, and the new ones lack the moment. The job has ended in this
    /// second since 1970, if its record is left.
    Replaced { ended_s: Option<u64> },
    /// This job, or else a split, had done a part of its work.
    Unfinished { job: Option<u64> },
    /// The backup has a gap there, or has lost an object.
    Lost(ReadError),
}

/// A keyspace at a whole moment.
pub struct Found<T> {
    pub keyspace: ArchivedKeyspace,
    pub at_ms: i64,
    pub content: T,
    /// Empty if this is the requested moment.
    pub fallbacks: Vec<Fallback>,
}

/// These shards cannot be read at this moment.
#[derive(Debug)]
pub struct Unrestorable {
    pub keyspace: ArchivedKeyspace,
    pub at_ms: i64,
    pub error: ReadError,
}

impl From<ArchivedKeyspace> for Candidates {
    fn from(keyspace: ArchivedKeyspace) -> Candidates {
        Candidates { keyspaces: vec![(keyspace, None)] }
    }
}

impl<T> Found<T> {
    /// The moment at which clients had this data. Replaced shards stay in the backup for a while
    /// after they have stopped serving.
    #[must_use]
    pub fn served_ms(&self) -> i64 {
        let ended_s = self.fallbacks.iter().rev().find_map(|fallback| match fallback {
            Fallback::Replaced { ended_s } => Some(*ended_s),
            Fallback::Unfinished { .. } | Fallback::Lost(_) => None,
        });
        ended_s.flatten().map_or(self.at_ms, |ended_s| self.at_ms.min(1000 * ended_s.cast_signed()))
    }

    /// The declaration of this data in a new cluster, in place of `serving`. Replaced shards keep
    /// their level, because the new one may not hold all their keys.
    #[must_use]
    pub fn declaration(&self, serving: &Keyspace) -> Keyspace {
        if self.keyspace.declaration.id == serving.id {
            return serving.clone();
        }
        Keyspace {
            id: serving.id,
            name: serving.name.clone(),
            select: serving.select,
            other_databases: serving.other_databases,
            ..self.keyspace.declaration.clone()
        }
    }
}

/// The keyspace whose shards this job has replaced, if it is such a job.
fn replaced_by(job: &Job) -> Option<GroupId> {
    match &job.task {
        _ if job.phase != Phase::Done => None,
        Task::Convert { from, .. } => Some(*from),
        Task::Load(load) => load.into.as_ref().map(|(id, _)| *id),
        _ => None,
    }
}

/// The keyspaces that no longer serve, each with the last job that has changed or replaced its
/// data, and the last moment before that in milliseconds since 1970.
pub fn replacements(metadata: &ClusterMetadata) -> impl Iterator<Item = (GroupId, &Job, i64)> {
    let last: BTreeMap<GroupId, &Job> =
        metadata.jobs.values().filter_map(|job| Some((replaced_by(job)?, job))).collect();
    let serves = |id: &GroupId| {
        let entry = metadata.catalog.keyspaces.get(id);
        entry.is_some_and(|entry| entry.state == KeyspaceState::Serving)
    };
    last.into_iter().filter(move |(id, _)| !serves(id)).map(|(id, job)| {
        (id, job, job.progress.unchanged_ms.unwrap_or(1000 * job.advanced_s.cast_signed()))
    })
}

impl CatalogAt {
    /// Whether this keyspace has begun to serve after this catalog. Only then is it archived.
    fn precedes(&self, id: GroupId) -> bool {
        let catalog = &self.metadata.catalog;
        let entry = catalog.keyspaces.get(&id);
        !catalog.has_had(id) || entry.is_some_and(|entry| entry.state == KeyspaceState::Creating)
    }

    /// The keyspace with this name that a load has replaced, if its job says that this was after
    /// the moment. The entry of the switch has its time from another reading of the clock, which
    /// can be earlier.
    fn replaced_later(&self, name: &str, at_ms: i64) -> Option<GroupId> {
        let jobs = self.metadata.jobs.values();
        let mut later = jobs.filter(|job| job.progress.unchanged_ms >= Some(at_ms));
        replaced_by(later.find(|job| job.keyspaces.iter().any(|held| held == name))?)
    }

    /// When a job has last replaced this keyspace, in seconds since 1970.
    fn replaced_s(&self, id: GroupId) -> Option<u64> {
        let job = self.metadata.jobs.values().rfind(|job| replaced_by(job) == Some(id))?;
        Some(job.advanced_s)
    }
}

impl Restorer<'_> {
    /// The catalog at the last intact moment up to this one, if there is one.
    ///
    /// # Errors
    /// Only those that are no damage, such as an unreachable bucket.
    pub fn catalog(&self, at_ms: Option<i64>) -> Result<Option<CatalogAt>, Box<Unrestorable>> {
        let default = self.manifest.keyspace(DEFAULT_GROUP).map(Candidates::from);
        // No job changes the catalog in parts, so each moment is whole.
        let found =
            self.restore(default.unwrap_or_default(), at_ms, true, &mut |default, at_ms| {
                let reader = Reader::new(self.source, self.manifest, default)?;
                let Some((.., Restored::Keys(kv))) = reader.shards_at(at_ms)?.next().transpose()?
                else {
                    unreachable!("the default keyspace has one shard with etcd keys")
                };
                let metadata = ClusterMetadata::clone(kv.view().members());
                let declarations = Declarations::of_catalog(&metadata.catalog)
                    .map_err(|error| ReadError::Catalog(error.to_string()))?;
                Ok(CatalogAt { metadata, declarations })
            })?;
        Ok(found.map(|found| found.content))
    }

    /// The shards of the keyspace that had this name at a moment, or else of the last one that had
    /// it before.
    ///
    /// # Errors
    /// As for [`Restorer::catalog`].
    pub fn named(&self, name: &str, at_ms: Option<i64>) -> Result<Candidates, Box<Unrestorable>> {
        let has_name = |keyspace: &ArchivedKeyspace| keyspace.declaration.name == name;
        let mut named: Vec<_> = self.manifest.keyspaces().filter(has_name).collect();

        // Only the catalog knows when a name has changed hands. Reading it takes time, and no job
        // replaces the shards of etcd keys.
        let is_plain = matches!(&named[..], [only] if only.declaration.data == Data::Keys);
        if !is_plain
            && let Some(catalog) = self.catalog(at_ms)?
            && let Some(serving) = catalog.declarations.get(name)
        {
            let candidates = self.in_catalog(&catalog, serving, at_ms);
            if !candidates.keyspaces.is_empty() {
                return Ok(candidates);
            }
        }

        // Of several, the last one that has the moment, or else an earlier one.
        let at_ms = at_ms.unwrap_or(i64::MAX);
        named.sort_by_key(|keyspace| {
            (keyspace.moment_for(at_ms).is_some(), keyspace.last_moment(at_ms).is_some())
        });
        Ok(named.pop().map(Candidates::from).unwrap_or_default())
    }

    /// The shards of a keyspace that serves in `catalog`.
    #[must_use]
    pub fn in_catalog(
        &self,
        catalog: &CatalogAt,
        serving: &Keyspace,
        at_ms: Option<i64>,
    ) -> Candidates {
        let at_ms = at_ms.unwrap_or(i64::MAX);
        let mut all: Vec<_> = self.manifest.keyspaces().collect();
        all.retain(|keyspace| keyspace.last_moment(at_ms).is_some());

        // The backup of the catalog can be behind that of the new shards.
        let newer = all.iter().rfind(|keyspace| {
            let Keyspace { id, name, .. } = &keyspace.declaration;
            *id > serving.id && *name == serving.name && catalog.precedes(*id)
        });
        reach!("restore: the backup had newer shards than its catalog", if newer.is_some());
        let has_moment = all.iter().any(|keyspace| keyspace.declaration.id == serving.id);
        let replaced = catalog.replaced_later(&serving.name, at_ms).filter(|_| !has_moment);
        let (id, lineage) = match (replaced, newer) {
            (Some(id), _) => (id, serving.lineage()),
            (None, Some(newer)) => (newer.declaration.id, newer.lineage),
            (None, None) => (serving.id, serving.lineage()),
        };

        all.retain(|keyspace| keyspace.lineage == lineage && keyspace.declaration.id <= id);
        bug!(REPLACED_SHARDS_IGNORED, all.retain(|keyspace| keyspace.declaration.id == id));

        // Shards that an operator has deleted, to undelete older ones, come last.
        all.sort_by_key(|keyspace| {
            let other = keyspace.declaration.id;
            let is_current = other == serving.id || catalog.precedes(other);
            Reverse((
                other == id,
                is_current,
                catalog.replaced_s(other).filter(|_| !is_current),
                other,
            ))
        });

        let with_reason = |keyspace: ArchivedKeyspace| {
            let other = keyspace.declaration.id;
            let ended_s = catalog.replaced_s(other);
            (keyspace, (other != id).then_some(Fallback::Replaced { ended_s }))
        };
        Candidates { keyspaces: all.into_iter().map(with_reason).collect() }
    }

    /// Finds the last whole moment up to `at_ms`, if there is one. `read` gets a keyspace and a
    /// moment, and should use [`Reader::whole_shards_at`].
    ///
    /// # Errors
    /// Unless the caller `accepts_loss`, also for a gap or a lost object.
    pub fn restore<T>(
        &self,
        candidates: Candidates,
        at_ms: Option<i64>,
        accepts_loss: bool,
        read: &mut dyn FnMut(&Keyspace, i64) -> Result<T, ReadError>,
    ) -> Result<Option<Found<T>>, Box<Unrestorable>> {
        let mut fallbacks = Vec::new();
        for (keyspace, reason) in candidates.keyspaces {
            fallbacks.extend(reason);
            if let Some(at_ms) = at_ms.filter(|at_ms| keyspace.moment_for(*at_ms).is_none()) {
                let error = ReadError::NotCovered;
                if !accepts_loss {
                    return Err(Box::new(Unrestorable { keyspace, at_ms, error }));
                }
                fallbacks.push(Fallback::Lost(error));
            }

            let mut latest_ms = Some(at_ms.unwrap_or(i64::MAX));
            while let Some(at_ms) = latest_ms.and_then(|at_ms| keyspace.last_moment(at_ms)) {
                let error = match read(&keyspace.declaration, at_ms) {
                    Ok(content) => return Ok(Some(Found { keyspace, at_ms, content, fallbacks })),
                    Err(error) => error,
                };

                let (before_ms, fallback) = match self.step_back(&keyspace, at_ms, &error) {
                    Some((_, Fallback::Lost(_))) if !accepts_loss => None,
                    step => step,
                }
                .ok_or_else(|| Unrestorable {
                    keyspace: keyspace.clone(),
                    at_ms,
                    error,
                })?;
                // Each step goes back, so this loop ends.
                latest_ms = before_ms.map(|before_ms| before_ms.min(at_ms - 1));
                fallbacks.push(fallback);
            }
        }
        Ok(None)
    }

    /// The last moment that an error may not affect, if any. `None` if the error says nothing about
    /// the backup.
    fn step_back(
        &self,
        keyspace: &ArchivedKeyspace,
        at_ms: i64,
        error: &ReadError,
    ) -> Option<(Option<i64>, Fallback)> {
        let before_ms = match error {
            ReadError::Unfinished { job, before_ms } => {
                reach!("restore: a moment was in the middle of a job");
                return Some((Some(*before_ms), Fallback::Unfinished { job: *job }));
            }
            ReadError::NotCovered | ReadError::TooEarly => {
                let window = keyspace.windows.iter().rfind(|window| window.contains(at_ms));
                window.map(|window| window.from_ms - 1)
            }
            _ if error.is_damage() => {
                let reader = Reader::new(self.source, self.manifest, &keyspace.declaration).ok()?;
                reader.moments_around(error).0
            }
            _ => return None,
        };
        Some((before_ms, Fallback::Lost(error.clone())))
    }
}
