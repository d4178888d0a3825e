//! Starts the threads of a node, and stops them.

use crate::clock::Clock;
use crate::config::NodeConfig;
use crate::maintenance::archiving;
use crate::maintenance::configured_keyspaces::report_differences;
use crate::maintenance::healing;
use crate::maintenance::maintenance_thread::Maintenance;
use crate::maintenance::members_file;
use crate::maintenance::scrub::Scrubber;
use crate::observe::disk_space::{CHECK_INTERVAL, release_ballast};
use crate::observe::integrity::ScrubReport;
use crate::replication::executor::SharedThreads;
use crate::replication::executors::Executors;
use crate::replication::host::Host;
use crate::replication::keepalive::send_keepalives;
use crate::replication::log_thread::{LogSender, LogWriter, SharedLog};
use crate::replication::maintenance_job::{self, MaintenanceJob};
use crate::replication::peers::{bootstrap, introduction, protect};
use crate::runtime::handle::{Handle, HandleInner};
use crate::runtime::membership::MembersChanged;
use crate::runtime::notifications_file::NotificationsFile;
use crate::runtime::peer_directory::PeerDirectory;
use crate::runtime::pool::Pool;
use crate::runtime::shared::{NodeFailure, NodeShared};
use crate::runtime::threads::Threads;
use crate::start_error::StartError;
use crate::startup::crash_file::CrashFile;
use crate::startup::crash_loop;
use crate::startup::load_threads::on_own_thread;
use crate::startup::node_identity::{NodeIdentity, check_address};
use crate::startup::open::open;
use crate::transport::PeerSecurity;
use futures_util::future::join_all;
use quorate_membership::{Bootstrapper, Member};
use quorate_node::{CrashRecovery, Machine};
use quorate_recovery::{CatalogFollower, CatalogUpdate, Log, OpenError, Opened};
use quorate_storage::{Disk, History, RealDisk, WalReader};
use quorate_types::{DirectoryId, Lock, Rng};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Maximum time that a stopping leader waits for a new one.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(800);
/// If a catalog cannot be put in force, this is tried again after this time.
const CATALOG_RETRY: Duration = Duration::from_secs(2);

/// A running node. Dropping it shuts the node down cleanly, but without leadership transfers.
pub struct Running {
    handle: Handle,
    peer_address: Option<SocketAddr>,
    /// `None` tells the thread of the catalog to end.
    host: Arc<Mutex<Option<(Host, CatalogFollower)>>>,
    disk: SharedThreads,
    /// Stop the threads that work at intervals.
    stops: Vec<mpsc::Sender<()>>,
    stop_backup: CancellationToken,
    /// Only with a data directory.
    crash_file: Option<Arc<CrashFile>>,
    threads: Threads,
}

/// Opens the data of a node and starts its threads. In a new cluster of several nodes, the declared
/// keyspaces appear once it has a leader: see [`Handle::sync_catalog`].
///
/// # Errors
/// [`StartError`]. Nothing is running then.
pub fn start(config: &NodeConfig) -> Result<Running, StartError> {
    start_on(config, &(Arc::new(RealDisk) as Arc<dyn Disk>))
}

/// Like [`start`], but with the log and the identity of the node on `disk`.
///
/// # Errors
/// As for [`start`].
pub fn start_on(config: &NodeConfig, disk: &Arc<dyn Disk>) -> Result<Running, StartError> {
    let config = config.clone().with_schemes();
    check_members(&config)?;
    let security = protect(&config)?;
    let directory = DirectoryId(random()?.max(1));
    if let Some(dir) = &config.data_dir {
        release_ballast(dir, &config.storage);
    }
    let start = |identity: NodeIdentity| {
        start_as(&identity, config.clone(), disk, security.clone()).inspect_err(|error| {
            if let StartError::Open(error) = error
                && (error.is_disk_full() || matches!(error, OpenError::NoMemory { .. }))
            {
                identity.report_failed_start(&config, disk.as_ref(), &security);
            }
        })
    };
    match NodeIdentity::find(&config, disk.as_ref(), &security, directory).and_then(start) {
        Err(StartError::Open(cause)) if cause.needs_new_member() => {
            NodeIdentity::rejoin(&config, disk.as_ref(), &security, directory, cause)
                .and_then(start)
        }
        started => started,
    }
}

fn random() -> Result<u64, StartError> {
    getrandom::u64().map_err(|error| StartError::System(std::io::Error::other(error.to_string())))
}

/// Checks and records the address of the node, and that it belongs to a cluster. Returns the
/// history of its directory.
fn record_membership(
    config: &NodeConfig,
    own: &NodeIdentity,
    opened: &mut Opened,
    security: &PeerSecurity,
) -> Result<History, StartError> {
    let history = opened.bootstrap.history();
    let Machine::Keys(default) = &opened.groups[0].machine else {
        unreachable!("the default keyspace has keys")
    };
    check_address(config, own, &history, default.view().members().present.get(&own.me), security)?;
    if let Some(address) = config
        .me()
        .map(Member::peer_address)
        .filter(|new| !new.is_empty() && *new != history.peer_address)
    {
        opened
            .bootstrap
            .remember(|history| address.clone_into(&mut history.peer_address))
            .map_err(OpenError::from)?;
    }
    if !opened.bootstrap.is_pending()
        && members_file::read(config).map_err(StartError::MembersFile)?.is_none()
    {
        members_file::write(config, &history.peers).map_err(StartError::MembersFile)?;
    }
    Ok(history)
}

fn start_as(
    own: &NodeIdentity,
    config: NodeConfig,
    disk: &Arc<dyn Disk>,
    security: PeerSecurity,
) -> Result<Running, StartError> {
    let listeners = listen(&config)?;
    let clock = Clock::start();
    let mut seeds = Rng::new(random()?);
    let now_s = u64::try_from(clock.unix().0 / 1000).unwrap_or_default();

    let (crash_recovery, crash_file) = crash_loop::prepare(&config, disk.as_ref(), now_s)?;
    let load = || open(&config, disk, own, clock, crash_recovery.clone(), || seeds.next_u64());
    let (mut opened, engine) = on_own_thread(load).map_err(StartError::System)??;
    let history = record_membership(&config, own, &mut opened, &security)?;
    if opened.catalog.awaited().is_none() {
        crash_loop::record_skipped(
            &config,
            opened.catalog.declarations(),
            disk.as_ref(),
            &crash_recovery,
        )?;
    }

    let shared = Arc::new(NodeShared::new(&config, own.me, clock, &mut seeds));
    shared.has_crashed.store(crash_recovery.has_crashed, Ordering::Relaxed);
    if let Some(engine) = engine {
        let _ = shared.integrity.engine.set(engine);
    }
    *shared.integrity.report.hold() = ScrubReport {
        last: history.scrubbed,
        damage: history.damage.clone(),
        missing: history.missing.clone(),
        ..ScrubReport::default()
    };
    for damage in &opened.damage {
        shared.integrity.on_damage(now_s, damage);
    }
    let notifications = NotificationsFile::open(disk.clone(), config.data_dir.as_deref());
    shared.pubsub.restore(&notifications);

    // A restored member may also have addresses to join, but there is no list yet that it could get
    // there.
    let initial = if own.initial_voters.is_empty() { &[] } else { &config.members[..] };
    if let Machine::Keys(default) = &mut opened.groups[0].machine {
        let (keyspaces, _) = opened.catalog.declarations().seed(&config.declarations, own.me);
        default.set_bootstrapper(Bootstrapper::new(
            initial.to_vec(),
            random()?.max(1),
            random()?,
            keyspaces,
        ));
    }

    let cluster = history.fork.unwrap_or(own.cluster);
    let peer_directory = PeerDirectory::new(own.me, &own.members, own.is_new).with_options(&config);
    let peer_directory =
        Arc::new(peer_directory.with_history(history, shared.integrity.next_batch.clone()));
    let is_alone = own.initial_voters.len() == 1 && own.is_new;
    let handle = Handle {
        inner: Arc::new(HandleInner::new(config, cluster, own.me, peer_directory, clock, shared)),
    };

    let surroundings =
        Surroundings { listeners, security, crash_recovery, crash_file, notifications, seeds };
    let reader =
        opened.log.wal().map(|wal| wal.reader()).filter(|_| opened.catalog.awaited().is_none());
    let mut running = Running::start(handle, opened, surroundings)?;
    if let Some(reader) = reader {
        running.start_scrubber(disk.clone(), reader)?;
    }

    // A new single node needs no peer for its first catalog, so its caller gets the keyspaces.
    let node = running.handle();
    let deadline = Instant::now() + running.handle.timing().request_timeout();
    while is_alone
        && node.declarations().version() == 0
        && node.failure().borrow().is_none()
        && Instant::now() < deadline
    {
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(running)
}

/// What a node needs besides its data.
struct Surroundings {
    listeners: Vec<TcpListener>,
    security: PeerSecurity,
    crash_recovery: CrashRecovery,
    crash_file: Option<Arc<CrashFile>>,
    notifications: NotificationsFile,
    seeds: Rng,
}

fn check_members(config: &NodeConfig) -> Result<(), StartError> {
    for (position, member) in config.members.iter().enumerate() {
        if config.members[..position]
            .iter()
            .any(|other| other.name == member.name || other.id == member.id)
        {
            return Err(StartError::MemberTwice { name: member.name.clone() });
        }
    }
    Ok(())
}

fn listen(config: &NodeConfig) -> Result<Vec<TcpListener>, StartError> {
    let Some(addresses) = &config.listen_peer else {
        let alone = config.members.len() == 1 && config.join.is_empty();
        return if alone { Ok(Vec::new()) } else { Err(StartError::NoPeerAddress) };
    };
    let listen = |address: &str| {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    };
    let listen = |address: &str| {
        listen(address).map_err(|source| StartError::Listen { address: address.to_owned(), source })
    };
    addresses.split(',').map(listen).collect()
}

/// Puts each new catalog in force, until `host` is empty.
fn follow_catalog(host: &Mutex<Option<(Host, CatalogFollower)>>, changes: &mpsc::Receiver<()>) {
    loop {
        let _ = changes.recv_timeout(CATALOG_RETRY);
        let mut locked = host.hold();
        let Some((host, follower)) = locked.as_mut() else { return };
        if let Err(error) = host.follow(follower) {
            tracing::error!(%error, "this node cannot put the newest catalog in force, and keeps trying");
        }
    }
}

/// Adds the tasks that check the configuration of this member, and run its controller.
fn add_upkeep_tasks(executors: &mut Executors, handle: &Handle, catalog: &CatalogFollower) {
    executors.add_task(Box::pin(healing::run(handle.clone())));
    if let Some(awaited) = catalog.awaited() {
        return executors
            .add_task(Box::pin(healing::await_catalog(handle.clone(), awaited.clone())));
    }
    executors.add_task(Box::pin(report_differences(handle.clone())));
    // The numbers of requests begin at a random one.
    let seed = handle.inner.shared.waiters.first();
    executors.add_task(Box::pin(crate::maintenance::control::run(handle.clone(), seed)));
}

impl Running {
    fn start(
        handle: Handle,
        opened: Opened,
        surroundings: Surroundings,
    ) -> Result<Running, StartError> {
        let Surroundings { listeners, security, crash_recovery, crash_file, notifications, seeds } =
            surroundings;
        let Opened { groups, replicas, log, bootstrap: first_start, catalog, .. } = opened;
        let node = handle.inner.clone();
        let shared = handle.inner.shared.clone();
        node.peer_directory.bootstrapping.begin(first_start);
        node.in_force.send_replace(catalog.in_force());

        // The queues exist before their threads, so that the shards can be opened first.
        let threads = || Threads::new(&node.config.name, &shared);
        let shared_log = Arc::<SharedLog>::default();
        let (maintenance, maintenance_jobs) = maintenance_job::channel();
        let pool = Pool::start(node.clock, threads())?;
        let disk = SharedThreads {
            pool: pool.clone(),
            log: LogSender::new(shared_log.clone()),
            maintenance,
        };

        let peer_address = listeners.first().and_then(|listener| listener.local_addr().ok());
        let (wake_catalog, changes) = mpsc::sync_channel(1);
        let peer_directory = node.peer_directory.clone();
        let executors = Arc::default();
        let members_changed = MembersChanged {
            peer_directory,
            shared: shared.clone(),
            catalog: wake_catalog,
            executors,
        };
        let executors = Executors::new(
            &node,
            listeners,
            security.clone(),
            disk.clone(),
            members_changed.clone(),
        );
        let mut host =
            Host { node: node.clone(), executors, pool, members_changed, crash_recovery, seeds };

        let declarations = catalog.declarations().clone();
        let is_new = declarations.version() == 0;
        host.install(CatalogUpdate {
            declarations,
            groups,
            replicas,
            altered: Vec::new(),
            purged: Vec::new(),
        });
        host.executors.reserve(node.config.declarations.iter().filter(|_| is_new));
        let list = handle.default_keyspace().local_view().members().clone();
        if !list.present.is_empty() {
            host.members_changed.notify(&list);
        }

        if node.peer_directory.bootstrapping.is_pending() {
            host.executors.add_task(Box::pin(bootstrap(
                introduction(&node),
                security,
                host.members_changed.clone(),
            )));
        }
        add_upkeep_tasks(&mut host.executors, &handle, &catalog);

        let inbox = host.executors.first().clone();
        let monitors = host.executors.monitors();
        let host = Arc::new(Mutex::new(Some((host, catalog))));
        let mut running = Running {
            handle,
            peer_address,
            host: host.clone(),
            disk,
            stops: Vec::new(),
            stop_backup: CancellationToken::new(),
            crash_file,
            threads: threads(),
        };

        // If a thread cannot start, dropping `running` stops the others.
        let pubsub = shared.pubsub.clone();
        running.threads.spawn("pubsub", move || pubsub.run(&inbox, notifications))?;
        running.start_disk_threads(log, shared_log, maintenance_jobs)?;
        host.hold().iter_mut().try_for_each(|(host, _)| host.executors.start())?;
        running.threads.spawn("catalog", move || follow_catalog(&host, &changes))?;
        if let Some(monitors) = monitors {
            let stopped = running.stop_signal();
            let clock = node.clock;
            running
                .threads
                .spawn("keepalive", move || send_keepalives(&monitors, clock, &stopped))?;
        }
        Ok(running)
    }

    fn start_disk_threads(
        &mut self,
        mut log: Log,
        shared_log: Arc<SharedLog>,
        maintenance_jobs: mpsc::Receiver<MaintenanceJob>,
    ) -> Result<(), StartError> {
        let node = self.handle.inner.clone();
        let shared = self.handle.inner.shared.clone();
        let maintenance = Maintenance::new(
            node.clone(),
            self.disk.log.clone(),
            log.wal().map(|wal| wal.reader()),
        );
        if let Some(reader) = log.wal().map(|wal| wal.reader()).filter(|_| self.may_serve()) {
            let handle = self.handle.clone();
            let sender = self.disk.log.clone();
            let stop = self.stop_backup.clone();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .thread_keep_alive(quorate_os::THREAD_KEEP_ALIVE)
                .enable_all()
                .build()?;
            self.threads.spawn("backup", move || {
                runtime
                    .block_on(stop.run_until_cancelled(archiving::run(&handle, &sender, reader)));
                // A network file system can hang.
                runtime.shutdown_background();
            })?;
        }
        let writer = LogWriter::new(log, node.clock, shared.clone());
        self.threads.spawn("log", move || shared_log.run(writer))?;
        self.threads.spawn("tables", move || maintenance.run(&maintenance_jobs))?;
        if node.config.data_dir.is_some() {
            let stopped = self.stop_signal();
            // This has its own thread, because the others may wait for the space that it frees.
            self.threads.spawn("disk", move || {
                while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    shared.disk_space.adjust_ballast();
                    shared.disk_space.on_logged(shared.log_written_bytes.load(Ordering::Relaxed));
                    shared.disk_space.set_paused(shared.is_paused());
                    shared.disk_space.check();
                }
            })?;
        }
        if node.config.memory_meter.is_some() {
            let stopped = self.stop_signal();
            let handle = self.handle.clone();
            // A disk that hangs must not stop these measurements.
            self.threads.spawn("memory", move || {
                handle.measure_memory();
                while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    handle.measure_memory();
                }
            })?;
        }
        Ok(())
    }

    /// Starts the thread `scrub`, which runs until the node stops. The node must have a data
    /// directory.
    fn start_scrubber(&mut self, disk: Arc<dyn Disk>, reader: WalReader) -> std::io::Result<()> {
        let host = self.host.clone();
        // The scrubber calls this if a copy of a small file is damaged. `host` is empty once the
        // node has begun to stop.
        let rewrite_gaps = Box::new(move || {
            if let Some(Err(error)) =
                host.hold().as_mut().map(|(_, catalog)| catalog.rewrite_record())
            {
                tracing::error!(%error, "cannot repair the record of this run");
            }
        });
        let node = self.handle.clone();
        let dir = node.inner.config.data_dir.clone().expect("a log has a data directory");
        let scrubber = Scrubber {
            node,
            disk,
            dir,
            log: self.disk.log.clone(),
            reader,
            rewrite_gaps,
            stopped: self.stop_signal(),
        };
        self.threads.spawn("scrub", move || scrubber.run())
    }

    /// False while the node fetches the tables of its default keyspace. It knows no users and no
    /// other keyspaces then, and ends with [`NodeFailure::Restart`].
    #[must_use]
    pub fn may_serve(&self) -> bool {
        self.host.hold().as_ref().is_some_and(|(_, catalog)| catalog.awaited().is_none())
    }

    /// Is disconnected when the node stops.
    fn stop_signal(&mut self) -> mpsc::Receiver<()> {
        let (stop, stopped) = mpsc::channel();
        self.stops.push(stop);
        stopped
    }

    /// Executes requests.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    #[must_use]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.peer_address
    }

    /// A report for each log entry at which this node has died, and which it is not past yet. It
    /// names the sender and what an operator can do. The node has logged the same reports at its
    /// start.
    #[must_use]
    pub fn crash_reports(&self) -> Vec<String> {
        self.crash_file.iter().flat_map(|file| file.reports()).collect()
    }

    /// Transfers all leaderships, so that clients need not wait for elections. Then stops all
    /// threads.
    pub async fn shut_down(self) {
        self.handle.announce_shutdown().await;
        let keyspaces: Vec<_> = self.handle.hosted_keyspaces().collect();
        let shards: Vec<_> = keyspaces.iter().flat_map(|keyspace| keyspace.shards()).collect();
        join_all(shards.iter().map(|shard| self.hand_over(shard))).await;
        // Joining threads blocks, so it needs a thread for blocking work.
        let _ = tokio::task::spawn_blocking(move || drop(self)).await;
    }

    async fn hand_over(&self, shard: &crate::ShardHandle) {
        let mut status = shard.status();
        let me = self.handle.node_id();
        if !status.borrow().is_leader() {
            return;
        }

        let mut members = self.handle.members();
        let known = status.borrow().clone();
        members.sort_by_key(|member| known.successor_rank(member.id));
        for other in members.into_iter().filter(|member| member.id != me) {
            if shard.transfer_leadership(other.id).is_err() {
                return;
            }
            let gone = status.wait_for(|status| !status.is_leader());
            if tokio::time::timeout(HANDOVER_TIMEOUT, gone).await.is_ok() {
                return;
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let node = &self.handle.inner;
        // A change of the catalog completes first, because it waits for the other threads.
        let Some((mut host, catalog)) = self.host.hold().take() else { return };
        let _ = host.members_changed.catalog.try_send(());

        self.stop_backup.cancel();
        host.executors.stop();
        self.disk.log.stop();
        node.registry.load().shards.values().for_each(|shard| shard.apply.stop());
        host.pool.stop();
        self.disk.maintenance.send(MaintenanceJob::Stop);
        node.shared.pubsub.stop();
        self.stops.clear();
        self.threads.join();

        node.shared.waiters.close();
        self.handle.save_history(true);
        let has_failed =
            !matches!(*node.shared.failure.borrow(), None | Some(NodeFailure::Restart { .. }));
        if !has_failed && !node.shared.has_log_failed() {
            self.crash_file.iter().for_each(|file| file.end());
            if let Err(error) = catalog.end() {
                tracing::warn!(%error, "cannot record that the node shut down cleanly");
            }
        }
        node.peer_directory.bootstrapping.end();
    }
}
