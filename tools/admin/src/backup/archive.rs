//! Reads a backup, directly or through a node, and restores its keyspaces into temporary files.

use super::moment::{self, Moment, show};
use super::options::{Context, failed};
use crate::load::memory::Memory;
use crate::load::report::Report;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use quorate_archive::driver::{Bucket, BucketError, Destination};
use quorate_archive::{
    ArchivedKeyspace, Branch, Candidates, CatalogAt, Fallback, Found, Listing, Manifest,
    MemoryLimits, ObjectError, ReadError, Reader, Restored, Restorer, Source, Unrestorable,
};
use quorate_backup::{DumpWriter, Export, TemporaryTables, ValueFile, check_temporary_space};
use quorate_command::failure::Failure;
use quorate_command::output::progress_line;
use quorate_kv::Kv;
use quorate_management::BackupInfo;
use quorate_membership::{Merge, Tokens};
use quorate_node::declaration::{DEFAULT_GROUP, DEFAULT_KEYSPACE, Data, Keyspace};
use quorate_redis_data::transfer::selects;
use quorate_redis_data::{HashSeed, UnixMs};
use quorate_storage::{DiskEngine, TableOptions};
use quorate_table::{Engine, TableError, Tables};
use quorate_types::codec::decode_whole;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::BufWriter;
use std::path::Path;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A node holds each object that it passes on twice, so it gets fewer requests than a bucket.
const CONCURRENT_READS: usize = 8;
const CONCURRENT_READS_OF_NODE: usize = 3;
/// How long a command waits for the backup to get a moment that has just passed.
const CATCH_UP: Duration = Duration::from_secs(12);
/// The newest moment of a running backup is at most this far ahead of the time of the cluster.
const AHEAD_MAX: Duration = Duration::from_secs(2);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(300);
pub(super) const NO_AGREED_TIME: &str =
    "too few clocks of the cluster agree, so its time is unknown (see `quorate status`)";
const OWN_CLOCK: &str = "without a cluster, only the clock of this machine tells the time";

/// A moment that a command waits for. Times are those of the cluster.
struct RecentMoment {
    at_ms: i64,
    /// When the command has begun.
    asked_ms: i64,
    waited: Duration,
}

impl RecentMoment {
    /// Whether the backup has yet to get it. `ends_ms` has the last moment of each keyspace that
    /// has had one name, or `None` for one without any.
    fn is_due(&self, ends_ms: &[Option<i64>]) -> bool {
        // An end that is long ago is that of a former keyspace, unless it is the newest one. Then
        // the backup has stalled, and the next leader continues it.
        let has_stalled = ends_ms.iter().flatten().max().is_some_and(|ms| *ms < self.at_ms);
        let just_before = self.asked_ms - CATCH_UP.as_millis() as i64..self.at_ms;
        let is_behind = ends_ms.iter().any(|end| end.is_none_or(|ms| just_before.contains(&ms)));

        // After the clocks were set back, the backup has this time from before that, without the
        // newest keys.
        let latest_ms = self.asked_ms + (self.waited + AHEAD_MAX).as_millis() as i64;
        let is_ahead = ends_ms.iter().flatten().any(|ms| *ms > latest_ms);
        has_stalled || is_behind || is_ahead
    }
}

pub(super) struct Archive<'a> {
    context: &'a Context,
    /// `None` if a node reads the objects.
    bucket: Option<Bucket>,
    /// The id of the branch to read there.
    branch: Option<&'a str>,
    /// Without a cluster, it has no settings.
    pub info: BackupInfo,
    pub manifest: Manifest,
    pub damaged_manifests: Vec<String>,
    /// As in [`Branch`].
    pub notifications: (u64, u64),
    pub fork: Option<String>,
    pub progress: ProgressBar,
    /// Keys are left out unless this selects them. Redis keys also are if they expire before this
    /// time or their moment.
    pub merge: Option<Merge>,
    pub cutoff_ms: i64,
    /// Otherwise, `info` has the time of this machine.
    has_time_of_cluster: bool,
    spaces: Cell<u64>,
    engine: DiskEngine,
    scratch: TempDir,
}

/// A restored keyspace.
pub(super) enum Content {
    Keys(Box<Kv>),
    Redis(Box<ValueFile>),
}

impl Content {
    /// The report after all of it was loaded and compared.
    pub fn report(&self) -> Report {
        const SOURCE: &str = "the backup";
        match self {
            Content::Redis(file) => Report::of(file, SOURCE),
            Content::Keys(kv) => Report {
                loaded: kv.view().key_count(),
                incomplete: unfinished_job(kv).is_some(),
                left_behind: unfinished_job(kv).into_iter().collect(),
                compared_with: Some(SOURCE.to_owned()),
                ..Report::default()
            },
        }
    }
}

/// Describes an undo or an import that had written only some of its keys at this moment.
fn unfinished_job(kv: &Kv) -> Option<String> {
    let job = quorate_archive::unfinished_job(kv).ok()??;
    Some(format!("the keys that job {job} had yet to write"))
}

impl<'a> Archive<'a> {
    /// Without a destination, this is the backup of the cluster.
    pub fn open(
        context: &'a Context,
        destination: Option<Destination>,
        branch: Option<&'a str>,
    ) -> Result<Archive<'a>, Failure> {
        let progress = progress_line("{msg} [{bar:30}] {bytes}");
        let (bucket, info) = match destination {
            None => (None, context.runtime.block_on(context.api.get::<BackupInfo>("/v1/backup"))?),
            Some(from) => {
                let open = async || Bucket::open(&from).await.map_err(unread);
                let bucket = context.runtime.block_on(context.patience.repeat(&progress, open))?;
                let url = Some(from.url);
                let encrypted = from.key.is_some();
                let none = BackupInfo { unix_ms: moment::now(), ..BackupInfo::default() };
                (Some(bucket), BackupInfo { url, endpoint: from.endpoint, encrypted, ..none })
            }
        };
        if info.url.is_none() {
            return Err(Failure::new(
                "the cluster has no continuous backup: start one with `quorate backup enable`, or read an earlier one with --from",
            ));
        }

        let scratch = TempDir::with_prefix("quorate-restore-")?;
        let engine = DiskEngine::new(&scratch.path().join("tables"), TableOptions::default())
            .map_err(failed)?;
        let mut archive = Archive {
            context,
            has_time_of_cluster: bucket.is_none(),
            bucket,
            info,
            manifest: Manifest::default(),
            damaged_manifests: Vec::new(),
            branch,
            notifications: (0, 0),
            fork: None,
            progress,
            merge: None,
            cutoff_ms: 0,
            spaces: Cell::default(),
            engine,
            scratch,
        };

        archive.refresh()?;
        if let Some(fork) = &archive.fork {
            eprintln!("warning: {fork}; its data is not read");
        }
        for name in &archive.damaged_manifests {
            eprintln!(
                "warning: the object {name} is missing or damaged, so the newest moments may be lost"
            );
        }
        Ok(archive)
    }

    pub fn refresh(&mut self) -> Result<(), Failure> {
        let Context { runtime, api, patience, .. } = self.context;
        let read = async || match &self.bucket {
            Some(bucket) => choose(&bucket.read_manifests().await.map_err(unread)?, self.branch),
            None => decode_whole(api.get_bytes("/v1/backup/manifest").await?).map_err(failed),
        };
        let branch = runtime.block_on(patience.repeat(&self.progress, read))?;
        self.fork = branch.fork();
        self.notifications = branch.notifications;
        self.damaged_manifests = branch.damaged;
        self.manifest = branch.manifest;
        Ok(())
    }

    /// For a backup that is read directly: takes the present from the cluster that gets the data.
    pub fn use_time_of_cluster(&mut self) -> Result<(), Failure> {
        if !self.is_of_cluster() {
            let Context { runtime, api, .. } = self.context;
            let BackupInfo { unix_ms, is_time_agreed, .. } =
                runtime.block_on(api.get("/v1/backup"))?;
            (self.info.unix_ms, self.info.is_time_agreed) = (unix_ms, is_time_agreed);
            self.has_time_of_cluster = true;
        }
        Ok(())
    }

    /// Warns if a single clock decides what a relative moment means.
    pub fn resolve(&self, moment: Moment) -> i64 {
        let at_ms = moment.resolve(self.info.unix_ms);
        if matches!(moment, Moment::Ago(_)) && !self.info.is_time_agreed {
            let clock = if self.has_time_of_cluster { NO_AGREED_TIME } else { OWN_CLOCK };
            eprintln!("warning: {clock}. Check that {} is the moment that you mean", show(at_ms));
        }
        at_ms
    }

    pub fn is_of_cluster(&self) -> bool {
        self.bucket.is_none()
    }

    pub fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// Shows the progress of a new step.
    pub fn begin(&self, step: String, len_bytes: u64) {
        self.progress.reset();
        self.progress.set_length(len_bytes);
        self.progress.set_message(step);
    }

    /// Waits a few seconds for a moment that the running backup is about to get.
    pub fn catch_up(&mut self, name: &str, at_ms: i64) -> Result<(), Failure> {
        let now_ms = self.info.unix_ms;
        if Duration::from_millis(at_ms.abs_diff(now_ms)) >= CATCH_UP {
            return Ok(());
        }

        // For each keyspace with a log that has had this name.
        let ends_ms = |manifest: &Manifest, name: &str| -> Vec<Option<i64>> {
            let needed = manifest.keyspaces().filter(|ArchivedKeyspace { declaration, .. }| {
                declaration.name == name && declaration.level.has_leader()
            });
            needed.map(|keyspace| keyspace.windows.last().map(|last| last.until_ms)).collect()
        };
        let started = Instant::now();
        self.wait_while(|manifest| {
            let moment = RecentMoment { at_ms, asked_ms: now_ms, waited: started.elapsed() };
            [name, DEFAULT_KEYSPACE].into_iter().any(|name| moment.is_due(&ends_ms(manifest, name)))
        })
    }

    /// Waits a few seconds at most, and only for the running backup.
    pub fn wait_while(&mut self, is_behind: impl Fn(&Manifest) -> bool) -> Result<(), Failure> {
        let started = Instant::now();
        while self.is_of_cluster() && started.elapsed() < CATCH_UP && is_behind(&self.manifest) {
            std::thread::sleep(POLL_INTERVAL);
            self.refresh()?;
        }
        Ok(())
    }

    /// All keyspaces that have had this name, oldest first. There is at least one.
    pub fn all_named(&self, name: &str) -> Result<Vec<ArchivedKeyspace>, Failure> {
        let all: Vec<_> = self
            .manifest
            .keyspaces()
            .filter(|keyspace| keyspace.declaration.name == name)
            .collect();
        if all.is_empty() {
            return Err(Failure::new(format!(
                "the backup has no keyspace {name}: `quorate backup status` lists what it has"
            )));
        }
        Ok(all)
    }

    pub fn restorer(&self) -> Restorer<'_> {
        Restorer { source: self, manifest: &self.manifest }
    }

    /// The keyspace that had this name at a moment, or at the last whole one before it.
    pub fn find(&self, name: &str, at_ms: Option<i64>) -> Result<Found<Content>, Failure> {
        self.all_named(name)?;
        let candidates =
            self.restorer().named(name, at_ms).map_err(|error| self.refusal(&error))?;
        self.restore(candidates, at_ms, false)?.ok_or_else(|| {
            Failure::new(format!(
                "the backup has no whole moment of keyspace {name} until then: see `quorate backup status`"
            ))
        })
    }

    /// The keyspaces at the last intact moment up to this one.
    pub fn catalog(&self, at_ms: Option<i64>) -> Result<CatalogAt, Failure> {
        let catalog = self.restorer().catalog(at_ms).map_err(|error| self.refusal(&error))?;
        catalog.ok_or_else(|| {
            // A restore that accepts no loss names the reason.
            let reason = self.find(DEFAULT_KEYSPACE, at_ms).err();
            let is_listed = self
                .manifest
                .keyspace(DEFAULT_GROUP)
                .is_some_and(|default| !default.windows.is_empty());
            reason.filter(|_| is_listed).unwrap_or_else(|| Failure::new(unlisted(DEFAULT_KEYSPACE)))
        })
    }

    pub fn reader<'b>(&'b self, keyspace: &'b Keyspace) -> Result<Reader<'b>, ReadError> {
        Reader::new(self, &self.manifest, keyspace)
    }

    /// As [`Restorer::restore`].
    pub fn restore(
        &self,
        candidates: Candidates,
        at_ms: Option<i64>,
        accepts_loss: bool,
    ) -> Result<Option<Found<Content>>, Failure> {
        let read = &mut |keyspace: &Keyspace, at_ms| self.read_at(keyspace, at_ms);
        let found = self.restorer().restore(candidates, at_ms, accepts_loss, read);
        found.map_err(|error| self.refusal(&error))
    }

    fn refusal(&self, Unrestorable { keyspace, at_ms, error }: &Unrestorable) -> Failure {
        if keyspace.moment_for(*at_ms).is_some() {
            return Failure::new(self.explain(keyspace, error));
        }
        let mut starts_ms = keyspace.windows.iter().map(|window| window.from_ms);
        let others =
            alternatives(keyspace.last_moment(*at_ms), starts_ms.find(|from_ms| from_ms > at_ms));
        let name = &keyspace.declaration.name;
        Failure::new(format!(
            "the backup of keyspace {name} does not have {}. {others}",
            show(*at_ms)
        ))
    }

    /// Says where the result can differ from what the operator expects. Call this before any key is
    /// loaded.
    pub fn warn(&self, found: &Found<Content>) {
        let Found { keyspace, at_ms, content, .. } = found;
        let name = &keyspace.declaration.name;
        let warn =
            |text: String| self.progress.suspend(|| eprintln!("warning: keyspace {name}{text}"));
        for loss in losses(found) {
            warn(format!(" lacks {loss}"));
        }

        let (expired, has_deadlines) = match content {
            Content::Redis(file) => (
                file.expired,
                file.expired > 0 || file.counts.expiring.iter().any(|keys| *keys > 0),
            ),
            Content::Keys(_) => (0, false),
        };
        let effect = if has_deadlines {
            format!(" Keys may expire too early; {expired} are left out as expired.")
        } else {
            String::new()
        };
        if !keyspace.is_time_agreed(*at_ms) {
            warn(format!(
                ": at {}, the clocks of the cluster disagreed or were set back, so that time may be wrong.{effect}",
                show(*at_ms)
            ));
        } else if has_deadlines && self.cutoff_ms > 0 && !self.info.is_time_agreed {
            warn(format!(": {NO_AGREED_TIME}.{effect}"));
        }
    }

    /// A keyspace at a moment that its backup has. It fails in the middle of a job.
    pub fn read_at(&self, keyspace: &Keyspace, at_ms: i64) -> Result<Content, ReadError> {
        let reader = self.reader(keyspace)?;
        let len_bytes = reader.len_bytes(at_ms);
        check_temporary_space(0, len_bytes).map_err(unwritten)?;
        self.begin(format!("reading {}", keyspace.name), len_bytes);

        let mut file = Box::new(ValueFile::new().map_err(unwritten)?);
        let cutoff_ms = self.cutoff_ms.max(at_ms);
        let is_wanted = |database, key: &[u8]| {
            self.merge.as_ref().is_none_or(|merge| selects(merge, database, key))
        };
        if !keyspace.level.has_leader() {
            reader.read_without_leader(at_ms, &mut |slice| {
                file.add(slice, UnixMs(cutoff_ms), &is_wanted).map_err(unwritten)
            })?;
            return Ok(Content::Redis(file));
        }

        let mut decided = BTreeSet::new();
        for shard in reader.whole_shards_at(at_ms)? {
            let mut shard = match shard?.2 {
                Restored::Keys(kv) => return Ok(Content::Keys(kv)),
                Restored::Redis(shard) => shard,
            };
            let ahead_ms = quorate_node::shown_ahead_ms(shard.ahead_ms);
            shard.finish_all(&mut decided)?;
            shard.read(&mut |mut slice| {
                slice.set_wall_clock_ahead(ahead_ms);
                file.add(slice, UnixMs(cutoff_ms - ahead_ms), &is_wanted).map_err(unwritten)
            })?;
        }
        Ok(Content::Redis(file))
    }

    /// Describes an error. After damage, it finds the last moment before it by restoring that.
    pub fn explain(&self, keyspace: &ArchivedKeyspace, error: &ReadError) -> String {
        let declaration = &keyspace.declaration;
        let text = format!("keyspace {}: {error}", declaration.name);
        let Some(reader) = self.reader(declaration).ok().filter(|_| error.is_damage()) else {
            return text;
        };
        let (before, after) = reader.moments_around(error);
        let read = &mut |keyspace: &Keyspace, at_ms| self.read_at(keyspace, at_ms);
        let restore =
            |at_ms| self.restorer().restore(keyspace.clone().into(), Some(at_ms), true, read);
        match before.map_or(Ok(None), restore) {
            Ok(intact) => {
                format!("{text}. {}", alternatives(intact.map(|found| found.at_ms), after))
            }
            Err(_) => text,
        }
    }

    /// Writes a file as `quorate snapshot save` does. It appears only when it is complete.
    pub fn save(&self, content: &Content, keyspace: &str, path: &Path) -> Result<(), Failure> {
        let unwritten = |source| Failure::File { path: path.to_path_buf(), source };
        let whole_path = std::path::absolute(path).map_err(unwritten)?;
        let file = tempfile::NamedTempFile::new_in(whole_path.parent().unwrap_or(path))
            .map_err(unwritten)?;
        match content {
            Content::Keys(kv) => {
                let export = Export {
                    view: &kv.view(),
                    keyspace: Some(keyspace),
                    now_ns: kv.log_time_ns(),
                    scratch: self.scratch(),
                    is_wanted: &|| true,
                    has_key: &|key| {
                        self.merge.as_ref().is_none_or(|merge| merge.selection.contains(key))
                    },
                };
                export.save(file.as_file()).map_err(failed)?;
            }
            Content::Redis(values) => {
                let mut dump =
                    DumpWriter::new(BufWriter::new(file.as_file()), UnixMs(0)).map_err(failed)?;
                for part in values.datasets() {
                    dump.add(&part.map_err(failed)?, 0).map_err(failed)?;
                }
                dump.finish().map_err(failed)?;
            }
        }
        file.as_file().sync_all().map_err(unwritten)?;
        file.persist_noclobber(path).map(drop).map_err(|error| unwritten(error.error))
    }

    async fn get(&self, name: String) -> Result<Bytes, ObjectError> {
        let read = async || {
            if let Some(bucket) = &self.bucket {
                return bucket.get(&name).await.map_err(unread);
            }
            let body = self.context.api.get_bytes(&format!("/v1/backup/objects/{name}")).await?;
            Ok(decode_whole::<Option<Bytes>>(body).map_err(failed)?.ok_or(ObjectError::Missing))
        };
        let content = self.context.patience.repeat(&self.progress, read).await;
        content.map_err(|failure| ObjectError::Unreachable(failure.to_string()))?
    }
}

/// What a restore lacks, because it has gone back from the requested moment.
pub(super) fn losses(found: &Found<Content>) -> Vec<String> {
    let since = format!("the changes since {}", show(found.served_ms()));
    let describe = |fallback: &Fallback| match fallback {
        Fallback::Replaced { ended_s } => {
            let when = ended_s.map(|at_s| format!(" at about {}", show(1000 * at_s as i64)));
            format!(
                "the changes since a job replaced its shards{}, because the new shards have no intact snapshot until then",
                when.unwrap_or_default()
            )
        }
        Fallback::Unfinished { job: Some(job) } => {
            format!("{since}, the last whole moment: job {job} had written only a part of its keys")
        }
        Fallback::Unfinished { job: None } => format!("{since}, when a shard was split"),
        Fallback::Lost(error) => format!("{since}, because {error}"),
    };
    let mut losses: Vec<String> = found.fallbacks.iter().map(describe).collect();
    losses.dedup();
    losses
}

/// The only branch of a bucket, or the one with this id.
fn choose(listing: &Listing, wanted: Option<&str>) -> Result<Branch, Failure> {
    let id = |head: &Tokens| format!("{:016x}", head.newest().unwrap_or_default());
    let heads = listing.heads();
    let chosen: Vec<_> =
        heads.iter().filter(|head| wanted.is_none_or(|wanted| id(head) == wanted)).collect();
    if let [head] = chosen[..] {
        return Ok(listing.branch(head));
    } else if heads.is_empty() {
        return Ok(listing.branch(&Tokens::default()));
    }
    let mut text = "copies of one cluster have written to this path. Choose one; `quorate backup log` shows what each has written:".to_owned();
    for head in heads {
        let last_ms = listing
            .branch(head)
            .manifest
            .keyspaces()
            .filter_map(|keyspace| keyspace.last_moment(i64::MAX))
            .max();
        text += &format!(
            "\n  --branch {}  last written {}",
            id(head),
            last_ms.map_or("never".to_owned(), show)
        );
    }
    Err(Failure::new(text))
}

/// [`Failure::Unreachable`] if it is worth waiting.
fn unread(error: BucketError) -> Failure {
    if error.is_temporary() { Failure::Unreachable(error.to_string()) } else { failed(error) }
}

fn unwritten(error: impl std::fmt::Display) -> TableError {
    TableError::Io { detail: error.to_string().into() }
}

pub(super) fn unlisted(keyspace: &str) -> String {
    format!(
        "keyspace {keyspace}: no intact moment was found. Its first snapshot was not complete, or objects are missing"
    )
}

fn alternatives(before: Option<i64>, after: Option<i64>) -> String {
    let before = before
        .map_or("No earlier moment of these shards can be restored".to_owned(), |at_ms| {
            format!("The last moment before it that can be restored is {}", show(at_ms))
        });
    before + &after.map(|at_ms| format!(". The next one is {}", show(at_ms))).unwrap_or_default()
}

impl Source for Archive<'_> {
    fn read(
        &self,
        names: Vec<String>,
    ) -> Box<dyn Iterator<Item = Result<Bytes, ObjectError>> + '_> {
        let reads = if self.is_of_cluster() { CONCURRENT_READS_OF_NODE } else { CONCURRENT_READS };
        let mut objects = stream::iter(names).map(|name| self.get(name)).buffered(reads);
        let objects = std::iter::from_fn(move || self.context.runtime.block_on(objects.next()));
        Box::new(objects.inspect(|object| {
            self.progress.inc(object.as_ref().map_or(0, |content| content.len() as u64));
        }))
    }

    /// Only the last tables with etcd keys may be in use.
    fn tables(&self, data: Data) -> Result<Box<dyn Tables>, TableError> {
        if data == Data::Redis {
            return Ok(Box::new(TemporaryTables::new()?));
        }
        self.engine.remove(&|_| true)?;
        self.engine.open(&self.spaces.replace(self.spaces.get() + 1).to_string())
    }

    fn memory_limits(&self) -> MemoryLimits {
        Memory::measure().limits()
    }

    fn hash_seed(&self) -> HashSeed {
        quorate_backup::random_hash_seed()
    }

    fn on_fallback(&self, error: &ReadError) {
        self.progress
            .suspend(|| eprintln!("warning: {error}; the restore begins with an older snapshot"));
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, RecentMoment};

    #[test]
    fn a_command_waits_for_a_moment_that_the_backup_is_about_to_get() {
        let moment = RecentMoment { at_ms: 99_000, asked_ms: 100_000, waited: Duration::ZERO };
        for (backup, ends_ms, is_due) in [
            ("has it", &[Some(99_500)][..], false),
            ("has just begun", &[None], true),
            ("is a little behind", &[Some(96_000)], true),
            ("has stalled", &[Some(40_000)], true),
            ("has it, and a former keyspace", &[Some(40_000), Some(99_500)], false),
            ("is from before the clocks were set back", &[Some(160_000)], true),
        ] {
            assert_eq!(moment.is_due(ends_ms), is_due, "the backup {backup}");
        }
    }
}
