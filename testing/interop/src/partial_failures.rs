//! `cargo xtask bench partial-failures`: how long writes stop while one node of three is degraded.
//!
//! **Idea.** Quorate and etcd run in the same network namespaces, with their default settings and
//! their data in memory. Each fault meets a new cluster, once on its leader and once on a follower.
//! A client writes through the other nodes at a fixed rate. The figure is the longest time without
//! a success. A run of all rows writes the table of the manual.

use crate::cluster::empty_dir;
use crate::etcd::{self, Binaries, System};
use crate::namespaces::{self, INSIDE};
use crate::network;
use quorate_client::{Client, Config};
use quorate_processes::{Cluster, Process};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use xtask::interop::EXIT_SKIPPED;
use xtask::{binary, packages};

const PAGE: &str = "docs/operating/partial-failures.md";
const DIR: &str = "target/partial-failures";
const HEADER: &str =
    "| failure | leader: Quorate | leader: etcd | follower: Quorate | follower: etcd |
|---|---:|---:|---:|---:|";

const MEMBERS: usize = 3;
const DISK_BYTES: u64 = 512 << 20;
/// More than a packet that [`Fault::DropsLargePackets`] lets through.
const VALUE: [u8; 2000] = [b'v'; 2000];
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const WARM_UP: Duration = Duration::from_secs(1);
/// How long each fault is observed.
const WINDOW: Duration = Duration::from_secs(10);
const READY_TIMEOUT: Duration = Duration::from_secs(40);
const READY_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Dead,
    Paused,
    FullDisk,
    HungDisk,
    SlowDisk,
    AllDisksSlow,
    CutOff,
    ReceivesNothing,
    DropsLargePackets,
}

/// Each with its name on the command line, and its description in the table.
const ROWS: [(Fault, &str, &str); 9] = [
    (Fault::Dead, "dead", "The process is killed"),
    (Fault::Paused, "paused", "The process is paused"),
    (Fault::FullDisk, "full-disk", "The disk is full"),
    (Fault::HungDisk, "hung-disk", "No sync ends"),
    (Fault::SlowDisk, "slow-disk", "Each sync takes 0.7 s"),
    (Fault::AllDisksSlow, "all-disks-slow", "Each sync takes 0.7 s, on all nodes"),
    (Fault::CutOff, "cut-off", "The node is cut off from its peers"),
    (Fault::ReceivesNothing, "receives-nothing", "No packet of a peer reaches it"),
    (Fault::DropsLargePackets, "drops-large-packets", "Its links drop packets over 1,000 bytes"),
];

/// Measures the rows that the arguments name, or all.
///
/// # Errors
/// If an argument is invalid, or a cluster does not start. Exits with [`EXIT_SKIPPED`] if this
/// machine has no namespaces.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (quorate, names) = match arguments {
        [flag, etcd, quorate, names @ ..] if flag == INSIDE => {
            return inside(root, &Binaries { etcd: etcd.into(), quorate: quorate.into() }, names);
        }
        [flag, file, names @ ..] if flag == "--binary" => (Some(PathBuf::from(file)), names),
        names => (None, names),
    };
    let known = ROWS.map(|(_, name, _)| name);
    if !names.iter().all(|name| known.contains(&name.as_str())) {
        return Err(format!("usage: [--binary FILE] [ROW]…; the rows are {}", known.join(", ")));
    }
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }

    packages::need(&["strace"])?;
    let quorate = quorate.map_or_else(|| binary::build_optimized(root, "release"), Ok)?;
    let mut all = vec![etcd::fetch(root)?.into_os_string(), quorate.into_os_string()];
    all.extend(names.iter().map(OsString::from));
    match namespaces::enter("partial-failures", &all)? {
        0 => Ok(()),
        _ => Err("see the output above".to_owned()),
    }
}

fn inside(root: &Path, binaries: &Binaries, names: &[String]) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(MEMBERS)?;
    let runtime =
        Runtime::new().map_err(|source| format!("cannot start the async runtime: {source}"))?;
    let bench = Bench { runtime, binaries, dir: root.join(DIR) };

    println!("{HEADER}");
    let mut table = vec![HEADER.to_owned()];
    let is_selected = |row: &str| names.is_empty() || names.iter().any(|name| name == row);
    for (fault, _, description) in ROWS.into_iter().filter(|(_, name, _)| is_selected(name)) {
        let on_leader = bench.compare(fault, true)?;
        // A fault of all nodes has no second case.
        let on_follower = match fault {
            Fault::AllDisksSlow => on_leader.clone(),
            _ => bench.compare(fault, false)?,
        };
        let row = format!("| {description} | {on_leader} | {on_follower} |");
        println!("{row}");
        table.push(row);
    }

    if names.is_empty() {
        let page = root.join(PAGE);
        fs::read_to_string(&page)
            .and_then(|text| fs::write(&page, with_table(&text, &table.join("\n"))))
            .map_err(|source| format!("cannot update {PAGE}: {source}"))?;
    }
    Ok(())
}

/// Replaces the paragraph of the page that is its table.
fn with_table(page: &str, table: &str) -> String {
    let paragraphs: Vec<&str> = page
        .split("\n\n")
        .map(|text| if text.starts_with(HEADER) { table } else { text })
        .collect();
    paragraphs.join("\n\n")
}

struct Bench<'a> {
    runtime: Runtime,
    binaries: &'a Binaries,
    dir: PathBuf,
}

impl Bench<'_> {
    /// The cells of Quorate and etcd.
    fn compare(&self, fault: Fault, is_leader: bool) -> Result<String, String> {
        let quorate = self.measure(System::Quorate, fault, is_leader)?;
        let etcd = self.measure(System::Etcd, fault, is_leader)?;
        Ok(format!("{quorate} | {etcd}"))
    }

    fn measure(&self, system: System, fault: Fault, is_leader: bool) -> Result<String, String> {
        let mut nodes = self.start(system)?;
        let leader = self.runtime.block_on(find_leader(&nodes))?;
        let victim = if is_leader { leader } else { (leader + 1) % MEMBERS };

        let _context = self.runtime.enter();
        let healthy = (0..MEMBERS).filter(|at| *at != victim);
        let clients = healthy.map(|at| client(&nodes[at].addresses.client, WINDOW)).collect();
        let begin = Instant::now() + WARM_UP;
        let writes = self.runtime.spawn(write_until(clients, begin + WINDOW));

        thread::sleep(WARM_UP);
        let _tracers = self.inject(fault, &mut nodes, victim)?;
        let successes = self.runtime.block_on(writes).expect("the client does not panic");
        if successes.first().is_none_or(|first| *first > begin) {
            return Err(format!("{system:?} has accepted no write before the fault"));
        }

        let since_fault = successes.iter().filter_map(|at| at.checked_duration_since(begin));
        Ok(longest_stop(&since_fault.collect::<Vec<_>>()))
    }

    fn start(&self, system: System) -> Result<Cluster, String> {
        empty_dir(&self.dir)?;
        network::partition(&[], MEMBERS)?;
        let mut launcher = system.launcher(&self.binaries.etcd, &self.binaries.quorate, "failures");
        if system == System::Quorate {
            // Outside of loopback, the members would need a secret, and the clients a login.
            launcher = launcher.flags(&["--trust-peer-network", "--trust-client-network"]);
        }

        let mut nodes =
            network::prepare(launcher.nodes(MEMBERS).dir(&self.dir).small_disks(DISK_BYTES));
        nodes.spawn_all();
        Ok(nodes)
    }

    /// The fault lasts as long as the nodes and the returned processes.
    fn inject(
        &self,
        fault: Fault,
        nodes: &mut Cluster,
        victim: usize,
    ) -> Result<Vec<Process>, String> {
        let peers = (0..MEMBERS).filter(|at| *at != victim);
        let inbound: Vec<_> = peers.clone().map(|peer| (peer, victim)).collect();
        let links: Vec<_> = peers.flat_map(|peer| [(peer, victim), (victim, peer)]).collect();
        let pids = nodes.pids();

        match fault {
            Fault::Dead => nodes[victim].kill(),
            Fault::Paused => nodes[victim].pause(),
            Fault::FullDisk => nodes[victim].disk().fill(),
            Fault::HungDisk => return Ok(vec![self.delay_syncs(pids[victim], "3600s")]),
            Fault::SlowDisk => return Ok(vec![self.delay_syncs(pids[victim], "700ms")]),
            Fault::AllDisksSlow => {
                return Ok(pids.into_iter().map(|pid| self.delay_syncs(pid, "700ms")).collect());
            }
            Fault::CutOff => network::partition(&links, MEMBERS)?,
            Fault::ReceivesNothing => network::partition(&inbound, MEMBERS)?,
            Fault::DropsLargePackets => network::drop_large_packets(&links, MEMBERS)?,
        }
        Ok(Vec::new())
    }

    /// etcd is linked statically, so no preloaded library can do this.
    fn delay_syncs(&self, pid: u32, delay: &str) -> Process {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync", "-e"]);
        strace.arg(format!("inject=fsync,fdatasync:delay_enter={delay}"));
        strace.args(["-p", &pid.to_string()]);

        let mut tracer = Process::start(&mut strace, &self.dir.join(format!("strace-{pid}.log")));
        tracer.wait_for("attached");
        tracer
    }
}

fn client(endpoint: &str, timeout: Duration) -> Client {
    let mut config = Config::new([endpoint]);
    config.timeout = timeout;
    // Only Quorate could repeat numbered writes.
    config.exactly_once = false;
    Client::connect(config).expect("the endpoint is an address")
}

/// Waits until each node accepts a write, and returns the position of the leader.
async fn find_leader(nodes: &Cluster) -> Result<usize, String> {
    let deadline = Instant::now() + READY_TIMEOUT;
    while Instant::now() < deadline {
        tokio::time::sleep(READY_POLL).await;

        let mut leader = None;
        let mut are_ready = true;
        for (at, node) in nodes.iter().enumerate() {
            let client = client(&node.addresses.client, Duration::from_secs(1));
            are_ready &= client.put("ready", "").await.is_ok();
            if let Ok(status) = client.status().await
                && status.header.is_some_and(|header| header.member_id == status.leader)
            {
                leader = Some(at);
            }
        }
        if let Some(leader) = leader.filter(|_| are_ready) {
            return Ok(leader);
        }
    }
    Err(format!("no leader within {READY_TIMEOUT:?}; the logs of the nodes are in {DIR}"))
}

/// Returns when each write has succeeded, in order. No write waits for an earlier one, so the
/// timeout of the client does not lengthen a stop.
async fn write_until(clients: Vec<Client>, end: Instant) -> Vec<Instant> {
    let mut writes = JoinSet::new();
    for (number, client) in clients.into_iter().cycle().enumerate() {
        if Instant::now() >= end {
            break;
        }
        writes.spawn(async move {
            client.put(format!("key-{number}"), &VALUE[..]).await.ok().map(|_| Instant::now())
        });
        tokio::time::sleep(WRITE_INTERVAL).await;
    }

    let ended = std::iter::from_fn(|| writes.try_join_next());
    let mut successes: Vec<Instant> = ended.filter_map(|write| write.ok().flatten()).collect();
    successes.sort();
    successes
}

/// The cell for writes that have succeeded at these times after the fault.
fn longest_stop(successes: &[Duration]) -> String {
    let mut longest = Duration::ZERO;
    let mut previous = Duration::ZERO;
    for at in successes {
        longest = longest.max(at.saturating_sub(previous));
        previous = *at;
    }

    // A stop that has not ended may last for good. A short one is the wait for the next write.
    let unfinished = WINDOW.saturating_sub(previous);
    if unfinished > longest.max(WINDOW / 5) {
        format!("over {:.0} s", unfinished.as_secs_f64().floor())
    } else {
        format!("{:.1} s", longest.max(unfinished).as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, HEADER, longest_stop, with_table};

    #[test]
    fn a_stop_that_does_not_end_is_a_lower_bound() {
        let cell = |ms: &[u64]| {
            longest_stop(&ms.iter().copied().map(Duration::from_millis).collect::<Vec<_>>())
        };
        assert_eq!(cell(&[20, 8020, 9990]), "8.0 s");
        assert_eq!(cell(&[20, 400]), "over 9 s");
        assert_eq!(cell(&[]), "over 10 s");
    }

    #[test]
    fn the_page_has_a_table_to_replace() {
        let page = include_str!("../../../docs/operating/partial-failures.md");
        let table = format!("{HEADER}\n| new |");
        assert!(with_table(page, &table).contains("| new |\n\n"));
    }
}
