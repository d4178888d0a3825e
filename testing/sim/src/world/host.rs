//! A host: a node, the disk and the clock that survive its restarts, and its threads as job queues.

use crate::scenario::Settings;
use crate::world::clock::HostClock;
use crate::world::disk::{DATA_DIR, HostDisk};
use crate::world::environment::Environment;
use crate::world::event::{Event, Incarnation, LogJob};
use crate::world::keyspaces::Keyspaces;
use crate::world::running::Running;
use quorate_consensus::raft::{Configuration, Entry, HardState, LogWrite, Payload, SnapshotMeta};
use quorate_kv::watch::HubOptions;
use quorate_node::MachineInput;
use quorate_recovery::{OpenError, Opened, OpenedGroup, Plan};
use quorate_storage::{BootstrapRecord, Disk, FaultyDisk, RecoveredGroup, Wal, WalError, WalOptions};
use quorate_table::{Engine, LaggingEngine};
use quorate_types::{ClusterId, DirectoryId, GroupId, LogIndex, NodeId, Rng, Term, Time};
use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CLUSTER: ClusterId = ClusterId(7);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);

pub struct Host {
    pub id: NodeId,
    pub clock: HostClock,
    pub disk: HostDisk,
    pub running: Option<Running>,
    /// Counts the node's starts.
    pub life: u64,
    /// The events that wait until the node resumes. `Some` while it is paused.
    pub held: Option<Vec<Event>>,
    /// How far the wall clock is ahead of simulated time.
    pub wall_clock_ahead_ms: i64,
    /// Number of active faults that pause the node.
    pub pauses: u64,
    /// Whether the node never starts again.
    pub stays_down: bool,
    /// Whether the whole disk was lost. Then the node can return only through a membership change.
    pub is_empty: bool,
    /// Whether the node was removed from the cluster and knows it.
    pub has_left: bool,
    /// Crashes the node after this many more effects. The flag means a power failure.
    pub crash_after: Option<(u64, bool)>,
    /// What a fault will start the leaderless replicas from.
    pub old_copy: Option<OldCopy>,
}

/// The leaderless replicas on a disk at one time.
pub struct OldCopy {
    logs: BTreeMap<GroupId, RecoveredGroup>,
    tables: LaggingEngine,
}

/// All hosts, by node id. A list, because every step looks them up many times.
pub struct Hosts(Vec<Host>);

impl Hosts {
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Host> {
        self.0.get((id.0 as usize).checked_sub(1)?)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Host> {
        self.0.iter()
    }
}

impl FromIterator<Host> for Hosts {
    fn from_iter<I: IntoIterator<Item = Host>>(hosts: I) -> Self {
        Hosts(hosts.into_iter().collect())
    }
}

impl Index<&NodeId> for Hosts {
    type Output = Host;

    fn index(&self, id: &NodeId) -> &Host {
        self.get(*id).expect("hosts are never removed")
    }
}

impl IndexMut<&NodeId> for Hosts {
    fn index_mut(&mut self, id: &NodeId) -> &mut Host {
        self.0.get_mut(id.0 as usize - 1).expect("hosts are never removed")
    }
}

impl Host {
    /// A host with an empty disk whose node has never started.
    #[must_use]
    pub fn new(id: NodeId, clock: HostClock, disk_seed: u64) -> Host {
        Host {
            id,
            clock,
            disk: HostDisk::new(disk_seed),
            running: None,
            life: 0,
            held: None,
            wall_clock_ahead_ms: 0,
            pauses: 0,
            stays_down: false,
            is_empty: false,
            has_left: false,
            crash_after: None,
            old_copy: None,
        }
    }

    /// The node since its last start.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        Incarnation { node: self.id, life: self.life }
    }

    /// The running node.
    ///
    /// # Panics
    /// If the node is down.
    pub fn up(&mut self) -> &mut Running {
        self.running.as_mut().expect("callers check that the node is up")
    }

    /// The running node and its disk. Panics like [`Self::up`].
    pub fn up_with_disk(&mut self) -> (&mut Running, &mut HostDisk) {
        (self.running.as_mut().expect("callers check that the node is up"), &mut self.disk)
    }

    /// See [`Running::schedule_ticks`].
    pub fn schedule_ticks(&mut self, env: &mut Environment) {
        if let Some(running) = &mut self.running {
            running.schedule_ticks(&self.clock, &mut env.timeline);
        }
    }

    /// See [`Running::reschedule_ticks`].
    pub fn reschedule_ticks(&mut self, env: &mut Environment) {
        if let Some(running) = &mut self.running {
            running.reschedule_ticks(&self.clock, &mut env.timeline);
        }
    }

    /// See [`Running::on_timer`].
    pub fn on_timer(&mut self, group: Option<GroupId>, at: Time, env: &mut Environment) -> bool {
        self.running
            .as_mut()
            .is_some_and(|running| running.on_timer(group, at, &self.clock, &mut env.timeline))
    }

    pub fn queue_log(&mut self, job: LogJob, env: &mut Environment) {
        let (running, disk) = self.up_with_disk();
        running.log.queue(job, disk, env);
    }

    pub fn queue_machine(&mut self, group: GroupId, job: MachineInput, env: &mut Environment) {
        self.up().machine(group).queue(job, env);
    }

    /// Lets the cluster start at `first_index`: every node has applied the entries up to it, and no log contains them.
    ///
    /// # Errors
    /// [`OpenError`]; never on a disk without faults.
    pub fn age(
        &mut self,
        settings: &Settings,
        keyspaces: &Keyspaces,
        members: &[NodeId],
        now: Time,
    ) -> Result<(), OpenError> {
        let first = LogIndex(settings.first_index);
        if first == LogIndex(0) {
            return Ok(());
        }
        let Opened { mut log, groups, bootstrap, .. } =
            self.open(settings, keyspaces, members, now, &mut Rng::new(0))?;
        for OpenedGroup { group, mut machine, .. } in groups {
            let entry = |index| Entry { term: Term(1), index: LogIndex(index), payload: Payload::NoOp };
            let entries = MachineInput::Apply { entries: (1..=first.0).map(entry).collect() };
            // Redis data is written to the tables 1 second later.
            for (at, input) in [(now, entries), (now + Duration::from_secs(1), MachineInput::Tick)] {
                machine.step(at, input, &mut Vec::new()).expect("tables without faults");
            }
            machine.persist_handle().persist().expect("tables without faults");
            let configuration = Configuration::of_voters(members.to_vec());
            let snapshot = SnapshotMeta { index: first, term: Term(1), configuration };
            let hard_state = Some(HardState { term: Term(1), vote: None });
            log.append(group.id(), &LogWrite { reset: Some(snapshot), hard_state, entries: Vec::new() })?;
        }
        log.sync()?;
        drop((log, bootstrap));
        self.disk.kill_processes();
        Ok(())
    }

    /// The bootstrap record on an empty disk. At the start of a run, the cluster has already completed its bootstrap.
    /// Only a node that has lost its disk comes with a new directory.
    fn new_directory(&self, members: &[NodeId]) -> BootstrapRecord {
        let others = members.iter().copied().filter(|member| *member != self.id);
        let directory = |id: NodeId, life| DirectoryId(id.0 << 32 | life);
        if self.is_empty {
            return BootstrapRecord::new(directory(self.id, self.life), others);
        }
        let members = others.map(|other| (other, directory(other, 1))).collect();
        BootstrapRecord { directory: directory(self.id, 1), is_pending: false, members }
    }

    fn open_log(
        &self,
        disk: &FaultyDisk,
        settings: &Settings,
    ) -> Result<(Wal, BTreeMap<GroupId, RecoveredGroup>), WalError> {
        let segment_bytes = settings.disk.segment_kib << 10;
        let options = WalOptions { segment_bytes, ..WalOptions::new(CLUSTER, self.id) };
        let dir = Path::new(DATA_DIR).join("log");
        let (wal, recovered) = Wal::open(Arc::new(disk.clone()), &dir, options)?;
        Ok((wal, recovered.groups))
    }

    /// Copies the leaderless replicas `groups`.
    pub fn copy_replicas(&self, groups: &[GroupId], settings: &Settings) -> Option<OldCopy> {
        let (_, mut logs) = self.open_log(&self.disk.files().copy(), settings).ok()?;
        logs.retain(|group, _| groups.contains(group));
        Some(OldCopy { logs, tables: self.disk.tables().copy() })
    }

    /// Replaces them by a copy. The node must be down.
    ///
    /// # Errors
    /// [`WalError`]; never on a disk without faults.
    pub fn revert_replicas(&self, copy: OldCopy, settings: &Settings) -> Result<(), WalError> {
        let (mut wal, _) = self.open_log(self.disk.files(), settings)?;
        for (group, RecoveredGroup { snapshot, entries, .. }) in copy.logs {
            wal.append(group, &LogWrite { reset: Some(snapshot), entries, ..LogWrite::default() })?;
            self.disk.tables().replace(&group.0.to_string(), &copy.tables);
        }
        wal.sync()?;
        drop(wal);
        self.disk.kill_processes();
        Ok(())
    }

    /// Opens the data on the disk with the production code.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(
        &self,
        settings: &Settings,
        keyspaces: &Keyspaces,
        members: &[NodeId],
        local: Time,
        seeds: &mut Rng,
    ) -> Result<Opened, OpenError> {
        let name = format!("n{}", self.id);
        let plan = Plan {
            cluster: CLUSTER,
            me: self.id,
            name: &name,
            members,
            bootstrap: self.new_directory(members),
            declarations: &keyspaces.declarations,
            start: u32::try_from(self.life).expect("runs are short"),
            raft: settings.raft_config(self.id),
            leaderless: settings.leaderless_config(self.id),
            hub: HubOptions {
                progress_interval: PROGRESS_INTERVAL,
                fragment_len_bytes: 1024,
                window_len_bytes: settings.watch_window_bytes as usize,
                ..HubOptions::default()
            },
            machine: settings.machine_options(),
            segment_bytes: settings.disk.segment_kib << 10,
            accepts_loss: false,
        };
        let engine: Arc<dyn Engine> = Arc::new(self.disk.tables().clone());
        let disk: Arc<dyn Disk> = Arc::new(self.disk.files().clone());
        quorate_recovery::open(
            &plan,
            &disk,
            Path::new(DATA_DIR),
            |_| Ok(engine),
            || local,
            || seeds.next_u64(),
        )
    }
}
