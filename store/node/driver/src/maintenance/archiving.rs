//! Runs the continuous backup of a node, on a thread of its own. The [`Archiver`] makes the
//! decisions.
//!
//! **Invariant:** no request of a client waits for this thread. It reads the log and the tables
//! from the disk.

use crate::observe::backup_progress::{BackupProgress, KeyspaceProgress};
use crate::replication::log_thread::{LogJob, LogSender};
use crate::requests::keyspace::{Keyspace, RequestOptions};
use crate::runtime::handle::Handle;
use crate::runtime::inbox::Event;
use crate::runtime::notifications_file::saved_notifications;
use crate::runtime::shard_handle::ShardHandle;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use quorate_archive::driver::{Bucket, Settings};
use quorate_archive::{
    Archiver, Branch, Confirmed, Effect, Header, History, Input, Job, Listing, LogRead, Outcome,
    Part, Round, ShardState, Window,
};
use quorate_membership::{MemberCommand, Tokens, WriterChange};
use quorate_node::declaration::Data;
use quorate_router::{BackupFailure, BackupStep};
use quorate_storage::WalReader;
use quorate_types::{GroupId, Lock, LogIndex, RequestFailure, Revision, Rng, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

/// The time between two rounds. Each one stores an object for each changed shard, and a manifest.
const ROUND_INTERVAL: Duration = Duration::from_secs(4);
/// The first rounds of a leadership follow each other faster, so that a new keyspace has its first
/// moment soon.
const FIRST_ROUNDS: u32 = 3;
/// How often the settings are read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A shard misses a round if no majority responds in this time.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

type Rows = mpsc::Receiver<Result<BackupStep, BackupFailure>>;

impl Handle {
    /// The settings of the continuous backup as this node knows them, if there is one.
    #[must_use]
    pub fn backup_settings(&self) -> Option<Settings> {
        let settings: Settings =
            serde_json::from_slice(&self.default_keyspace().local_view().backup_settings().ok()?)
                .ok()?;
        // A cluster that was made from copied disks must not write to the bucket of the original.
        (settings.cluster == self.cluster_id().0).then_some(settings)
    }

    /// `None` if this node runs no continuous backup.
    #[must_use]
    pub fn backup_progress(&self) -> Option<BackupProgress> {
        self.inner.shared.backup.hold().clone()
    }

    /// The part of a bucket that this cluster has written.
    ///
    /// # Errors
    /// [`RequestFailure`] if it has unknown tokens, and no majority responds.
    pub async fn own_branch(&self, listing: &Listing) -> Result<Branch, RequestFailure> {
        let branch = listing.branch(&self.metadata().backup.tokens);
        if branch.foreign.is_empty() {
            Ok(branch)
        } else {
            Ok(listing.branch(&self.sync_catalog().await?.backup.tokens))
        }
    }

    /// Records in the metadata whether this node reaches the bucket, if that has changed.
    async fn mark_cut_off(&self, is_cut_off: bool) {
        let id = self.node_id();
        if self.metadata().backup.cut_off.contains(&id) != is_cut_off {
            // The next round tries again.
            let _ = self
                .default_keyspace()
                .execute_own(MemberCommand::Backup(WriterChange::Mark { id, is_cut_off }))
                .await;
        }
    }

    fn hand_over_backup(&self, group: GroupId) {
        if let Some(shard) = self.inner.registry.load().shards.get(&group) {
            let keyspace = shard.group.name();
            tracing::info!(
                keyspace,
                "the log lacks entries for the backup, so another member is asked to lead"
            );
            shard.inbox.complete(Event::Input(quorate_node::Input::BackupLacksLog { group }));
        }
    }

    /// Passes the progress of the backup to one group, or to all.
    fn set_archived(&self, only: Option<GroupId>, upto: Option<LogIndex>) {
        let registry = self.inner.registry.load();
        let unix_ms = self.unix_ms();
        for shard in registry.shards.values().filter(|shard| shard.group.has_leader) {
            let group = shard.group.id;
            if only.is_none_or(|only| only == group) {
                shard.inbox.complete(Event::Input(quorate_node::Input::Archived {
                    group,
                    upto,
                    unix_ms,
                }));
            }
        }
    }
}

/// Follows the settings, and never returns.
pub(crate) async fn run(node: &Handle, log: &LogSender, reader: WalReader) {
    let reader = RefCell::new(reader);
    loop {
        if let Some(settings) = node.backup_settings() {
            match Bucket::new(&settings.destination, settings.id) {
                Ok(bucket) => {
                    let session = Session {
                        node,
                        log,
                        reader: &reader,
                        bucket,
                        settings,
                        rows: RefCell::default(),
                        tokens: RefCell::default(),
                        abandoned: Cell::default(),
                        has_seen_fork: Cell::default(),
                        round_at: Cell::new(Instant::now()),
                    };
                    session.run().await;
                }
                Err(error) => {
                    let progress = BackupProgress {
                        error: Some(error.to_string()),
                        ..BackupProgress::default()
                    };
                    *node.inner.shared.backup.hold() = Some(progress);
                    sleep(POLL_INTERVAL).await;
                }
            }
            continue;
        }

        // There is no backup, so the log need not keep entries for one.
        *node.inner.shared.backup.hold() = None;
        node.set_archived(None, None);
        reader.borrow_mut().clear();
        while node.backup_settings().is_none() {
            node.mark_cut_off(false).await;
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The backup while its settings stay the same.
struct Session<'a> {
    node: &'a Handle,
    log: &'a LogSender,
    reader: &'a RefCell<WalReader>,
    bucket: Bucket,
    settings: Settings,
    /// The rows of a keyspace without a leader that are being stored.
    rows: RefCell<Option<Rows>>,
    /// `None` until this session has committed a token.
    tokens: RefCell<Option<Tokens>>,
    /// The manifests that the next one replaces.
    abandoned: Cell<Vec<String>>,
    has_seen_fork: Cell<bool>,
    /// When the last round began.
    round_at: Cell<Instant>,
}

impl Session<'_> {
    async fn run(&self) {
        let seed = getrandom::u64().expect("the node has used the random device at its start");
        let mut archiver = Archiver::new(Rng::new(seed));
        let mut jobs = FuturesUnordered::new();
        let mut effects = Vec::new();
        let mut round = Box::pin(self.round(Instant::now(), BTreeMap::new(), None));
        let mut rounds = 0;
        let mut led_since_ms = BTreeMap::new();
        loop {
            let input = tokio::select! {
                Some((id, result)) = jobs.next() => Input::Done(id, result),
                next = &mut round => {
                    let Some((began_at, has_new, next)) = next else { return };
                    rounds = if has_new { 1 } else { FIRST_ROUNDS.min(rounds + 1) };
                    let interval = if rounds < FIRST_ROUNDS { POLL_INTERVAL } else { ROUND_INTERVAL };
                    round.set(self.round(began_at + interval, next.led.clone(), archiver.is_cut_off()));
                    Input::Round(next)
                }
            };
            let is_round = matches!(input, Input::Round(_));
            archiver.step(self.node.unix_ms(), input, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Run(id, job) => jobs.push(async move { (id, self.execute(job).await) }),
                    Effect::Archived { group, upto } => {
                        self.node.set_archived(Some(group), Some(upto));
                    }
                    Effect::HandOver { group } => self.node.hand_over_backup(group),
                    Effect::Gap { group, since_ms } => {
                        tracing::warn!(
                            group = group.0,
                            since_ms,
                            "the backup has a gap, and continues with a new snapshot"
                        );
                    }
                }
            }
            if is_round || jobs.is_empty() {
                self.report(&archiver, &mut led_since_ms);
            }
        }
    }

    /// The shards that this node backs up, with its terms.
    fn led(&self) -> Vec<LedShard> {
        let term = |shard: &ShardHandle| {
            let status = shard.group.status.borrow();
            (status.is_leader() && shard.diverged().is_none()).then_some(status.term)
        };
        let default = term(self.node.default_keyspace().first_shard());
        let mut led = Vec::new();
        // A keyspace that a job still fills gets its first snapshot when it begins to serve.
        let is_complete = |keyspace: &Keyspace| {
            keyspace.declaration().restrictions.stage != quorate_membership::Stage::Loading
        };
        for keyspace in self.node.hosted_keyspaces().filter(is_complete) {
            if keyspace.has_leader() {
                for shard in keyspace.opened_shards() {
                    if let Some(term) = term(shard) {
                        led.push(LedShard {
                            keyspace: keyspace.clone(),
                            shard: shard.clone(),
                            term,
                        });
                    }
                }
            } else if !keyspace.is_retired()
                && let Some(term) = default
            {
                led.push(LedShard { shard: keyspace.hosted.shards[0].clone(), keyspace, term });
            }
        }
        led
    }

    /// Waits until a round is due, or this node leads more than `before`. Returns when it began,
    /// whether there is a new leadership, and the round. `None` as soon as the settings have
    /// changed.
    async fn round(
        &self,
        due_at: Instant,
        before: BTreeMap<GroupId, Term>,
        is_cut_off: Option<bool>,
    ) -> Option<(Instant, bool, Round)> {
        if let Some(is_cut_off) = is_cut_off {
            self.node.mark_cut_off(is_cut_off).await;
        }
        let is_new = |led: &LedShard| before.get(&led.shard.group.id) != Some(&led.term);
        while Instant::now() < due_at && !self.led().iter().any(is_new) {
            sleep_until(due_at.min(Instant::now() + POLL_INTERVAL)).await;
            self.node.backup_settings().filter(|now| *now == self.settings)?;
        }
        let began_at = Instant::now();
        let led = self.led();
        self.node.set_archived(None, Some(LogIndex(0)));
        self.reader.borrow_mut().keep_last_index();
        let confirmed = join_all(led.iter().map(|led| self.confirm(led))).await;
        self.node.backup_settings().filter(|now| *now == self.settings)?;
        let round = Round {
            policy: self.settings.policy(),
            elapsed_ms: (began_at - self.round_at.replace(began_at)).as_millis() as i64,
            members: self.node.default_keyspace().local_view().members().clone(),
            led: led.iter().map(|led| (led.shard.group.id, led.term)).collect(),
            confirmed: confirmed.into_iter().flatten().collect(),
        };
        Some((began_at, led.iter().any(is_new), round))
    }

    async fn confirm(&self, led: &LedShard) -> Option<Confirmed> {
        let LedShard { keyspace, shard, term } = led;
        let group = &shard.group;
        let was_time_agreed = self.node.is_time_agreed();
        let began_ms = self.node.unix_ms();
        let default = self.node.default_keyspace();
        let (leading, leader) = if keyspace.has_leader() {
            (keyspace, &**shard)
        } else {
            (&default, default.first_shard())
        };
        let options =
            RequestOptions { timeout: Some(CONFIRM_TIMEOUT), ..RequestOptions::default() };
        leading.confirm(leader, Duration::ZERO, options).await.ok()?;
        let state = keyspace.has_leader().then(|| match keyspace.data() {
            Data::Keys => ShardState::of_view(&group.view()),
            Data::Redis => {
                let stored = group.stored();
                let (applied, hash) = group.redis().state;
                ShardState { applied, hash, stored, revision: Revision(0) }
            }
        });
        let keyspace = keyspace.declaration();
        let ended_ms = self.node.unix_ms();
        // A purge empties the shared state of a shard.
        let has_data = state.as_ref().is_none_or(|state| state.applied > LogIndex(0));
        let leads = leader.status().borrow().term == *term;
        (leads && has_data).then_some(Confirmed {
            group: group.id,
            term: *term,
            keyspace,
            began_ms,
            ended_ms,
            is_time_agreed: was_time_agreed && self.node.is_time_agreed(),
            state,
        })
    }

    async fn execute(&self, job: Job) -> Result<Outcome, String> {
        let bucket = &self.bucket;
        let done = match job {
            Job::ReadLog { group, first, last, max_bytes } => {
                return Ok(Outcome::Log(self.read_log(group, first, last, max_bytes).await));
            }
            Job::ReadRows { keyspace, is_first } => {
                return self.read_rows(keyspace, is_first).await;
            }
            Job::ReadManifests => return self.read_manifests().await.map(Outcome::Manifest),
            Job::WriteManifest { slot, content } => {
                let abandoned = self.abandoned.take();
                let header = Header {
                    tokens: self.tokens().await?,
                    notifications: saved_notifications(self.node.data_dir()),
                };
                bucket.write_manifest(self.node.node_id(), slot, &header, &content, abandoned).await
            }
            Job::Put { name, content } => bucket.put(&name, content).await,
            Job::Check { name } => match bucket.exists(&name).await {
                Ok(false) => return Ok(Outcome::Missing),
                other => other.map(drop),
            },
            Job::Delete { before } => bucket.delete(&before).await,
        };
        done.map(|()| Outcome::Done).map_err(|error| error.to_string())
    }

    async fn read_manifests(&self) -> Result<Branch, String> {
        self.bucket.check_claim().await.map_err(|error| error.to_string())?;
        let listing = self.bucket.read_manifests().await.map_err(|error| error.to_string())?;
        let branch = self.node.own_branch(&listing).await.map_err(|failure| failure.to_string())?;
        let is_forked = !branch.foreign.is_empty();
        self.abandoned.set(if is_forked { Vec::new() } else { listing.abandoned() });
        if !self.has_seen_fork.replace(is_forked) && is_forked {
            // The copy knows the old token. With a new one, it sees the fork, too.
            self.tokens.take();
        }
        Ok(branch)
    }

    /// The tokens of the cluster, after it has committed one for this session.
    async fn tokens(&self) -> Result<Tokens, String> {
        if let Some(tokens) = self.tokens.borrow().clone() {
            return Ok(tokens);
        }
        let token = getrandom::u64().map_err(|error| error.to_string())?;
        let register = WriterChange::Register { token };
        let unregistered =
            |failure: RequestFailure| format!("this node cannot register as a writer: {failure}");
        let registered =
            self.node.default_keyspace().execute_own(MemberCommand::Backup(register)).await;
        registered.map_err(unregistered)?.map_err(|_| unregistered(RequestFailure::NotApplied))?;
        let tokens = self.node.sync_catalog().await.map_err(unregistered)?.backup.tokens.clone();
        self.tokens.replace(Some(tokens.clone()));
        Ok(tokens)
    }

    async fn read_log(
        &self,
        group: GroupId,
        first: LogIndex,
        last: LogIndex,
        max_bytes: usize,
    ) -> LogRead {
        let (found, location) = oneshot::channel();
        self.log.send(LogJob::Locate { group, first, last, found });
        let Ok(location) = location.await else { return LogRead::Unwritten };
        let read = location
            .map_or(Ok(Vec::new()), |location| self.reader.borrow_mut().read(location, max_bytes));
        LogRead::Entries(
            read.inspect_err(|error| tracing::error!(%error, "cannot read the log for the backup"))
                .unwrap_or_default(),
        )
    }

    async fn read_rows(&self, id: GroupId, is_first: bool) -> Result<Outcome, String> {
        let keyspace =
            self.node.hosted_keyspace(id).ok_or("a keyspace was deleted during its snapshot")?;
        let mut rows =
            self.rows.take().filter(|_| !is_first).unwrap_or_else(|| rows_of(keyspace.clone()));
        let step = rows.recv().await.unwrap_or(Err(BackupFailure::RowsGone));
        self.rows.replace(Some(rows));
        match step
            .map_err(|failure| format!("cannot read keyspace {}: {failure}", keyspace.name()))?
        {
            BackupStep::Rows { rows, is_first, is_last, .. } => {
                Ok(Outcome::Rows(Part { is_first, is_last, rows }))
            }
            BackupStep::Done => Ok(Outcome::Done),
        }
    }

    fn report(&self, archiver: &Archiver, led_since_ms: &mut BTreeMap<GroupId, i64>) {
        let now_ms = self.node.unix_ms();
        let before = std::mem::take(led_since_ms);
        let mut progress = BackupProgress {
            error: archiver.error().map(str::to_owned),
            fork: archiver.fork().map(str::to_owned),
            ..BackupProgress::default()
        };
        for LedShard { keyspace, shard, .. } in
            self.led().into_iter().filter(|led| !led.keyspace.is_retired())
        {
            let group = shard.group.id;
            let since_ms =
                *led_since_ms.entry(group).or_insert(before.get(&group).copied().unwrap_or(now_ms));
            let windows =
                archiver.published().shards.get(&group).map(History::windows).unwrap_or_default();
            progress.archived.extend(windows.last().map(|last| (group, last.until_ms)));
            // A large snapshot may take as long as the interval.
            let pause_ms =
                if keyspace.has_leader() { 0 } else { 2 * self.settings.policy().interval_ms };
            let due_ms =
                windows.last().map_or(since_ms, |last| since_ms.max(last.until_ms + pause_ms));
            let first = || KeyspaceProgress { shards: 0, windows: windows.clone(), due_ms };
            let all = progress.keyspaces.entry(keyspace.name().to_owned()).or_insert_with(first);
            if all.shards > 0 {
                all.windows =
                    Window::common([windows, std::mem::take(&mut all.windows)].into_iter());
            }
            all.shards += 1;
            all.due_ms = all.due_ms.min(due_ms);
        }
        let failed =
            self.node.inner.shared.backup.hold().replace(progress).and_then(|before| before.error);
        match (failed, archiver.error()) {
            (None, Some(error)) => tracing::warn!(error, "the backup fails, and is tried again"),
            (Some(_), None) => tracing::info!("the backup works again"),
            _ => {}
        }
    }
}

/// A shard that this node backs up. Shard 0 represents all shards of a keyspace without a leader.
struct LedShard {
    keyspace: Keyspace,
    shard: Arc<ShardHandle>,
    /// The term in which this node leads the shard or, if that has no leader, the default keyspace.
    term: Term,
}

/// Reads all rows of a keyspace, as fast as they are taken.
fn rows_of(keyspace: Keyspace) -> Rows {
    let (sender, rows) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut backup = keyspace.backup();
        let mut has_more = true;
        while has_more {
            let step = backup.next().await;
            has_more = matches!(step, Ok(BackupStep::Rows { .. }));
            has_more &= sender.send(step).await.is_ok();
        }
    });
    rows
}
