//! The long form: three nodes under load, of which one is restarted again and again, and one is replaced.
//! During each of these faults, a job copies a keyspace that clients write to.
//!
//! **Invariants.** The first node is never restarted, so a leak cannot hide behind restarts. All rounds have the same
//! time for faults, so a leak cannot hide in memory that a harder warm-up has left free.

use super::load::{self, Clients};
use super::nodes::{Addresses, MIB, Node, Setup, disk_bound};
use super::report::{NODES, Report};
use super::sample::{DISK, Meter, Sample};
use super::wait::until;
use crate::cluster::empty_dir;
use quorate_processes::free_address;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until};

/// The default of `--segment-bytes`.
const SEGMENT_LEN_BYTES: u64 = 16 * MIB;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Progress is printed and the files are written after this many samples.
const SAMPLES_PER_REPORT: u32 = 6;
/// A round begins with faults, and is quiet afterwards. In an hour, each window of a trend has three whole rounds.
const ROUND: Duration = Duration::from_secs(225);
/// The share of a round in which faults begin, one after the other.
///
/// The allocator takes about 25 faults to reach its final size, and they must fit into the warm-up. The rest of the
/// round is needed to check the bound for the disk.
const FAULTS_SHARE: f64 = 1.0 / 3.0;
/// Counted from 0. It is early, so that the new member has a long series.
const ROUND_OF_REPLACEMENT: u32 = 1;
const DOWNTIME: Duration = Duration::from_secs(10);
/// The log for an absent member is on top of the bound, until this long after the member has caught up.
const CLEAN_UP_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Fault {
    Restart,
    Kill,
    Replace,
}

struct Run<'a> {
    binary: &'a Path,
    dir: &'a Path,
    begun: Instant,
    clients: Rc<Clients>,
    report: RefCell<Report>,
    /// The process and the data directory of each running node, by its name.
    meters: RefCell<BTreeMap<String, (Meter, PathBuf)>>,
    /// The time from which the bound for the disk applies; `None` while a member is absent.
    bound_from: Cell<Option<Instant>>,
}

/// Runs the test, and writes its results to `dir`.
///
/// # Errors
/// The checks that failed.
pub async fn run(binary: &Path, dir: &Path, length: Duration) -> Result<(), String> {
    let setup = Setup::new(binary, dir, load::KEYSPACES, &[]);
    let mut nodes = setup.start::<3>().await?;
    let clients = Clients::new(nodes.iter().map(|node| node.addresses.clone()).collect());
    let loads = load::start(&clients).await?;
    let begun = Instant::now();
    let report = RefCell::default();
    let meters = RefCell::default();
    let run = Run { binary, dir, begun, clients, report, meters, bound_from: Cell::new(Some(begun)) };
    nodes.iter().for_each(|node| run.measure_from_now(node));

    let outcome = tokio::select! {
        outcome = run.disturb(&setup, &mut nodes, length) => outcome,
        outcome = run.sample() => outcome,
    };
    run.clients.stop();
    let mut failures = Vec::from_iter(outcome.err());
    if failures.is_empty() {
        println!("checking the data");
        for load in loads {
            failures.extend(load.await.unwrap_or_else(|panic| vec![panic.to_string()]));
        }
        for node in &nodes {
            failures.extend(node.disk_within(run.disk_bound()).await.err());
        }
    }
    failures.extend(nodes.iter_mut().filter_map(|node| node.check_alive().err()));
    failures.dedup();
    drop(nodes);

    let mut report = run.report.borrow_mut();
    report.failures.extend(failures);
    let verdict = report.verdict();
    let loads = run.clients.table();
    report.write(dir, if verdict.is_empty() { "Soak test: passed" } else { "Soak test: failed" }, &loads)?;
    println!("\n{loads}\n{}\nThe chart is in {}", report.trend_table(), dir.join("soak.html").display());
    if verdict.is_empty() { empty_dir(&setup.data_dir()) } else { Err(verdict.join("\n")) }
}

impl Run<'_> {
    /// Restarts and replaces members until the time is over.
    async fn disturb(&self, setup: &Setup, nodes: &mut [Node; 3], length: Duration) -> Result<(), String> {
        let rounds = (length.div_duration_f64(ROUND) as u32).max(ROUND_OF_REPLACEMENT + 1);
        let round_length = length / rounds;
        for round in 0..rounds {
            let start = self.begun + round_length * round;
            let replacement = (round == ROUND_OF_REPLACEMENT).then_some(Fault::Replace);
            let restarts = [Fault::Restart, Fault::Kill].into_iter().cycle();
            let label = if replacement.is_some() { "replace" } else { "faults" };
            self.report.borrow_mut().events.push((self.begun.elapsed().as_secs_f64(), label));
            for fault in replacement.into_iter().chain(restarts) {
                self.inject_during_job(fault, setup, nodes).await?;
                if start.elapsed() >= round_length.mul_f64(FAULTS_SHARE) {
                    break;
                }
            }

            self.bound_from.set(Some(Instant::now() + CLEAN_UP_TIME));
            let end = start + round_length;
            while Instant::now() < end {
                sleep_until(end.min(Instant::now() + SAMPLE_INTERVAL).into()).await;
                nodes.iter_mut().try_for_each(Node::check_alive)?;
            }
        }
        Ok(())
    }

    async fn inject_during_job(
        &self,
        fault: Fault,
        setup: &Setup,
        nodes: &mut [Node; 3],
    ) -> Result<(), String> {
        // A restart must not hide that the node had exited by itself.
        nodes.iter_mut().try_for_each(Node::check_alive)?;
        // A deleted name is free only when all members have confirmed that, and this fault can come first.
        let name = format!("copy-{}", self.begun.elapsed().as_millis());
        let copy =
            self.start_command(&nodes[0], &format!("keyspace copy sharded {name} --shards 2 --wait 3m"));
        match fault {
            Fault::Restart => self.restart(&mut nodes[1], "TERM", "restart").await?,
            Fault::Kill => self.restart(&mut nodes[1], "KILL", "kill").await?,
            Fault::Replace => self.replace(setup, nodes).await?,
        }
        let copied = copy.await?;
        println!("{} {}", self.clock(), copied.lines().next().unwrap_or_default());
        self.start_command(&nodes[0], &format!("keyspace delete {name} --keep 0s --yes")).await?;
        Ok(())
    }

    /// Starts a command of `quorate` at once. The future has its output.
    fn start_command(&self, node: &Node, line: &str) -> impl Future<Output = Result<String, String>> + use<> {
        let mut command = std::process::Command::new(self.binary);
        command.args(line.split(' ')).args(["--endpoints", &node.addresses.client]);
        let running = tokio::task::spawn_blocking(move || crate::process::output(&mut command));
        async { running.await.map_err(|panic| panic.to_string())? }
    }

    async fn restart(&self, node: &mut Node, signal: &str, label: &str) -> Result<(), String> {
        self.begin_absence(node, label);
        node.stop(Some(signal)).await?;
        sleep(DOWNTIME).await;
        node.spawn();
        node.caught_up().await?;
        self.measure_from_now(node);
        Ok(())
    }

    /// The new member takes over the client ports of the old one.
    async fn replace(&self, setup: &Setup, [first, _, old]: &mut [Node; 3]) -> Result<(), String> {
        self.begin_absence(old, "replace");
        let client = first.client();
        until("the old member is removed", async || {
            let members = client.member_list().await?.members;
            let Some(member) = members.iter().find(|member| member.name == old.name) else { return Ok(()) };
            client.member_remove(member.id, false).await.map(drop)
        })
        .await?;
        old.stop(None).await?;
        empty_dir(&old.data)?;

        let peer = free_address();
        let addresses = Addresses { peer: peer.clone(), ..old.addresses.clone() };
        let (new, id) = setup.add(first, NODES[3].0, addresses, &peer).await?;
        until("the new member gets its vote", async || {
            let members = client.member_list().await?.members;
            if members.iter().any(|member| member.id == id && !member.is_learner) {
                return Ok(());
            }
            client.member_promote(id).await.map(drop)
        })
        .await?;
        new.caught_up().await?;
        self.measure_from_now(&new);
        *old = new;
        Ok(())
    }

    fn begin_absence(&self, node: &Node, label: &str) {
        println!("{} {label} {}", self.clock(), node.name);
        self.meters.borrow_mut().remove(&node.name);
        self.bound_from.set(None);
    }

    fn measure_from_now(&self, node: &Node) {
        println!("{} {} is up to date", self.clock(), node.name);
        let meter = Meter::new(node.pid().expect("the node was started"), self.clients.requests());
        self.meters.borrow_mut().insert(node.name.clone(), (meter, node.data.clone()));
    }

    /// Takes samples until it is dropped. It writes the files meanwhile, so an interrupted run leaves them, too.
    async fn sample(&self) -> Result<(), String> {
        loop {
            let mut progress = String::new();
            for _ in 0..SAMPLES_PER_REPORT {
                sleep(SAMPLE_INTERVAL).await;
                progress = self.sample_all();
            }
            println!("{} {:>9} requests{progress}", self.clock(), self.clients.requests());
            self.report.borrow().write(self.dir, "Soak test: not finished", &self.clients.table())?;
        }
    }

    /// Samples the running nodes, and checks their disks. Returns a summary.
    fn sample_all(&self) -> String {
        let at_s = self.begun.elapsed().as_secs_f64();
        let disk_bound_mib = (self.disk_bound() / MIB) as f64;
        let is_bound = self.bound_from.get().is_some_and(|from| from <= Instant::now());
        let mut report = self.report.borrow_mut();
        let mut summary = String::new();
        for (node, (meter, data_dir)) in self.meters.borrow_mut().iter_mut() {
            let Some(values) = meter.measure(data_dir, self.clients.requests()) else { continue };
            let [disk, memory, _, _, cpu] = values;
            summary += &format!(" | {node}: disk {disk:.0} MiB, memory {memory:.0} MiB, {cpu:.0} µs");
            let failure = format!("the data directory of {node} exceeded its bound");
            let is_known = report.failures.iter().any(|known| known.starts_with(&failure));
            if is_bound && values[DISK] > disk_bound_mib && !is_known {
                let failure = format!("{failure} after {at_s:.0} s: {disk:.0} of {disk_bound_mib} MiB");
                println!("{} {failure}", self.clock());
                report.failures.push(failure);
            }
            report.samples.push(Sample { at_s, node: node.clone(), values, disk_bound_mib });
        }
        summary
    }

    fn disk_bound(&self) -> u64 {
        disk_bound(self.clients.data_len_bytes(), SEGMENT_LEN_BYTES)
    }

    fn clock(&self) -> String {
        let seconds = self.begun.elapsed().as_secs();
        format!("{:>3}:{:02}", seconds / 60, seconds % 60)
    }
}
