//! One cell of the matrix: a new cluster, one workload, one fault, one verdict.

use super::disk::{self, SlowDisk};
use super::fault::Fault;
use super::judge::{Verdict, judge};
use super::members::{Members, launcher};
use super::network;
use super::scene::Scene;
use super::system::{self, Programs};
use super::witness::Witness;
use super::workload::{Workload, carts};
use crate::cluster::empty_dir;
use crate::etcd::System;
use quorate_client::Client;
use quorate_processes::Launcher;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

/// Time before the fault starts, and after it has ended.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(2);
/// How soon after the fault a write must succeed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);
const RECOVERY_POLL: Duration = Duration::from_millis(100);
/// After this, a workload hangs: each of its own timeouts is shorter.
const END_TIMEOUT: Duration = Duration::from_secs(150);

/// About 20 MB: servers reserve less for their logs or tables, and the other disks have enough space for it.
const LARGE_COUNT: u64 = 80;
const LARGE_LEN_BYTES: usize = 256 << 10;
const LARGE_KEYS: u64 = 4;
const LARGE_PACE: Duration = Duration::from_millis(30);

/// What to run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The tested system.
    pub system: System,
    pub fault: Fault,
    pub workload: Workload,
    /// How long the clients run.
    pub seconds: u64,
}

/// The result.
#[derive(Clone, Debug)]
pub struct Cell {
    pub plan: Plan,
    /// Whether all guarantees held.
    pub verdict: Verdict,
    /// Number of recorded requests.
    pub op_count: usize,
    /// Number of acknowledged writes.
    pub write_count: u64,
    /// The longest time without an acknowledged write.
    pub longest_gap: Duration,
}

impl Plan {
    /// `quorate: kill-leader × register`
    pub fn name(&self) -> String {
        format!("{}: {} × {}", system::name(self.system), self.fault.name(), self.workload.name())
    }

    /// Why this machine or system cannot run it; `None` if it can.
    fn obstacle(&self) -> Option<&'static str> {
        match self.fault {
            Fault::ClockJump if self.system == System::Etcd => {
                Some("its clocks cannot be moved, because it is statically linked")
            }
            _ if self.workload == Workload::Carts && self.system == System::Etcd => {
                Some("it has no keyspaces in which every member accepts writes")
            }
            Fault::SlowDisk if !SlowDisk::is_possible() => {
                Some("this machine has no control groups for block devices")
            }
            _ => None,
        }
    }

    /// The cluster that the workload and the fault need.
    fn launcher(&self, programs: &Programs) -> Launcher {
        let keyspaces = if self.workload == Workload::Carts { carts::DECLARATIONS } else { "" };
        let launcher = launcher(self.system, programs).nodes(self.fault.member_count()).config(keyspaces);
        match self.fault {
            Fault::ClockJump => launcher.movable_clocks(),
            Fault::FullDisk => launcher.small_disks(disk::SMALL_DISK_LEN_BYTES),
            _ => launcher,
        }
    }

    /// Runs it, with data and logs in `dir`; they are kept if something failed.
    ///
    /// # Errors
    /// If it could not be run.
    pub async fn run(self, programs: &Programs, dir: &Path) -> Result<Cell, String> {
        let mut cell = Cell {
            plan: self,
            verdict: Verdict::Holds,
            op_count: 0,
            write_count: 0,
            longest_gap: Duration::ZERO,
        };
        if let Some(reason) = self.obstacle() {
            cell.verdict = Verdict::LeftOut(reason);
            return Ok(cell);
        }
        let dir =
            dir.join(format!("{}-{}-{}", system::name(self.system), self.fault.name(), self.workload.name()));
        empty_dir(&dir)?;
        network::partition(&[], self.fault.member_count())?;
        let mut members = Members::start(self.launcher(programs), programs, &dir);
        let leader = members.leader().await?;
        let scene =
            Arc::new(Scene::new(members.endpoints(), self.fault.lease_slack(), self.fault.only_partitions()));
        let witness = (self.system == System::Quorate).then(|| Witness::start(&scene, members.endpoints()));
        let ended = self.play(&scene, &mut members, leader, &programs.run_name).await?;
        if let (Some(witness), Some(healed_at)) = (witness, scene.healed())
            && let Some(violation) = witness.finish(healed_at).await
        {
            scene.find(violation);
        }
        let lost = members.lost();
        drop(members);

        cell.write_count = scene.write_count();
        cell.longest_gap = ended.longest_gap;
        let history = scene.recorder().snapshot();
        cell.op_count = history.ops.len();
        let path = dir.join("history.jsonl");
        cell.verdict = judge(&history, self.workload, programs, &path)?;
        let findings = scene.findings();
        if !findings.is_empty() {
            cell.verdict =
                Verdict::Violated(format!("{}; the history is in {}", findings.join("; "), path.display()));
        } else if !lost.is_empty() {
            cell.verdict = Verdict::NotRecovered(format!(
                "{} exited unexpectedly; logs and history are in {}",
                lost.join(" and "),
                dir.display()
            ));
        } else if let (Verdict::Holds, Err(reason)) = (&cell.verdict, ended.outcome) {
            cell.verdict =
                Verdict::NotRecovered(format!("{reason}; logs and history are in {}", dir.display()));
        }
        if !cell.verdict.is_failure() {
            fs::remove_dir_all(&dir)
                .map_err(|source| format!("cannot remove {}: {source}", dir.display()))?;
        }
        Ok(cell)
    }

    async fn play(
        self,
        scene: &Arc<Scene>,
        members: &mut Members,
        leader: usize,
        run_name: &str,
    ) -> Result<Ended, String> {
        let load = {
            let scene = Arc::clone(scene);
            let workload = self.workload;
            let runtime = Handle::current();
            // On its own thread, because its future is not `Send`.
            tokio::task::spawn_blocking(move || runtime.block_on(workload.run(&scene)))
        };
        let struck = self.strike(scene, members, leader, run_name).await;
        // In any case: clients that continue would write to the servers of the next cell.
        scene.heal();
        scene.end();
        let ended = timeout(END_TIMEOUT, load).await;
        let (has_recovered, longest_gap) = struck?;
        let outcome = match ended {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(error)) => return Err(format!("the workload failed: {error}")),
            Err(_) => Err(format!("the workload did not end within {END_TIMEOUT:?}")),
        };
        let late = || Err(format!("no write succeeded within {RECOVERY_TIMEOUT:?} after the fault"));
        Ok(Ended { outcome: if has_recovered { outcome } else { late() }, longest_gap })
    }

    /// Injects the fault for its time. Returns whether a write succeeded afterwards, and the longest time without one.
    async fn strike(
        self,
        scene: &Scene,
        members: &mut Members,
        leader: usize,
        run_name: &str,
    ) -> Result<(bool, Duration), String> {
        sleep(BEFORE).await;
        scene.begin();
        let recorded = scene.recorder().fault(self.fault.name(), leader as i64 + 1);
        let active = self.fault.begin(members, leader, run_name)?;
        let filler = (self.fault == Fault::FullDisk).then(|| tokio::spawn(use_up_space(scene.client(0))));
        sleep(Duration::from_secs(self.seconds).saturating_sub(BEFORE + AFTER)).await;
        if let Some(filler) = filler {
            filler.abort();
        }
        active.end(members)?;
        recorded.end();
        scene.heal();
        let healed = Instant::now();
        sleep(AFTER).await;
        while !scene.has_recovered() && healed.elapsed() < RECOVERY_TIMEOUT {
            sleep(RECOVERY_POLL).await;
        }
        Ok((scene.has_recovered(), scene.longest_gap()))
    }
}

/// Writes large values to use up the space that a server has reserved, while its disk is full.
async fn use_up_space(client: Client) {
    for turn in 0..LARGE_COUNT {
        // Whether these writes succeed does not matter.
        let _ = client.put(format!("large/{}", turn % LARGE_KEYS), vec![b'x'; LARGE_LEN_BYTES]).await;
        sleep(LARGE_PACE).await;
    }
}

struct Ended {
    outcome: Result<(), String>,
    longest_gap: Duration,
}
