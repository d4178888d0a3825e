//! Tests with real threads and a node whose disk is stalled. It must notice that, another node must
//! lead, and clients' writes must not wait for that disk.

use quorate_driver::{Keyspace, Member, NodeConfig, RequestOptions, Running, node_id, start_on};
use quorate_kv::{Command, PutRequest};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_storage::{Disk, DiskError, DiskFile, DiskLock, RealDisk};
use quorate_types::{Bytes, NodeId};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

const TOKEN: &str = "stalled";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq)]
enum DiskOperation {
    Sync,
    /// Only the maintenance of the log writes zeros.
    WriteZeros,
}

/// Which operations are blocked.
#[derive(Default)]
struct Stall {
    blocked: Mutex<Option<DiskOperation>>,
    changed: Condvar,
    has_blocked_one: AtomicBool,
}

impl Stall {
    fn set(&self, blocked: Option<DiskOperation>) {
        *self.blocked.lock().expect("nobody panics inside") = blocked;
        self.changed.notify_all();
    }

    fn wait(&self, operation: DiskOperation) {
        let mut blocked = self.blocked.lock().expect("nobody panics inside");
        while *blocked == Some(operation) {
            self.has_blocked_one.store(true, Ordering::SeqCst);
            blocked = self.changed.wait(blocked).expect("nobody panics inside");
        }
    }
}

/// The real disk, with operations that can be blocked.
struct StallingDisk(Arc<Stall>);

struct StallingFile(Box<dyn DiskFile>, Arc<Stall>);

impl StallingDisk {
    fn file(&self, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(StallingFile(file, self.0.clone()))
    }
}

impl Disk for StallingDisk {
    fn create_dir(&self, dir: &Path) -> Result<(), DiskError> {
        RealDisk.create_dir(dir)
    }
    fn list(&self, dir: &Path) -> Result<Vec<String>, DiskError> {
        RealDisk.list(dir)
    }
    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>, DiskError> {
        RealDisk.open(path).map(|file| self.file(file))
    }
    fn create(&self, path: &Path) -> Result<Box<dyn DiskFile>, DiskError> {
        RealDisk.create(path).map(|file| self.file(file))
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        RealDisk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> Result<(), DiskError> {
        RealDisk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        RealDisk.sync_dir(dir)
    }
    fn lock(&self, path: &Path) -> Result<Option<DiskLock>, DiskError> {
        RealDisk.lock(path)
    }
}

impl DiskFile for StallingFile {
    fn len_bytes(&self) -> Result<u64, DiskError> {
        self.0.len_bytes()
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, DiskError> {
        self.0.read_at(offset, buffer)
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.0.write_at(offset, bytes)
    }
    fn write_zeros(&self, offset: u64, len_bytes: usize) -> Result<(), DiskError> {
        self.1.wait(DiskOperation::WriteZeros);
        self.0.write_zeros(offset, len_bytes)
    }
    fn sync(&self) -> Result<(), DiskError> {
        self.1.wait(DiskOperation::Sync);
        self.0.sync()
    }
}

struct Cluster {
    nodes: Vec<Running>,
    stalls: Vec<Arc<Stall>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Otherwise, nodes would wait for their disks forever.
        self.stalls.iter().for_each(|stall| stall.set(None));
    }
}

fn start_cluster(dir: &Path) -> Cluster {
    let member = |name: &str| {
        let port = quorate_processes::free_port().expect("a free port");
        Member::new(node_id(TOKEN, name), name, &format!("127.0.0.1:{port}"))
    };
    let members = ["a", "b", "c"].map(member).to_vec();
    let stalls: Vec<Arc<Stall>> = members.iter().map(|_| Arc::default()).collect();
    let start = |(member, stall): (&Member, &Arc<Stall>)| {
        let config = NodeConfig {
            name: member.name.clone(),
            cluster_token: TOKEN.to_owned(),
            members: members.clone(),
            data_dir: Some(dir.join(&member.name)),
            listen_peer: Some(member.peer_address().to_owned()),
            ..NodeConfig::default()
        };
        let disk: Arc<dyn Disk> = Arc::new(StallingDisk(stall.clone()));
        start_on(&config, &disk).expect("starts")
    };
    let nodes = members.iter().zip(&stalls).map(start).collect();
    Cluster { nodes, stalls }
}

fn default_of(node: &Running) -> Keyspace {
    node.handle().keyspace(DEFAULT_KEYSPACE).expect("always there")
}

/// The leader known to `node`, once it satisfies `may`.
async fn leader(node: &Running, may: impl Fn(NodeId) -> bool) -> NodeId {
    let mut status = default_of(node).first_shard().status();
    let known = status.wait_for(|status| status.leader.is_some_and(&may));
    let status = tokio::time::timeout(TIMEOUT, known).await.expect("in time");
    status.expect("it runs").leader.expect("just seen")
}

async fn put(node: &Running, key: &'static str) {
    // With large values, the log soon needs more space.
    let value = Bytes::from(vec![1; 64 << 10]);
    let put = PutRequest { key: key.into(), value, ..PutRequest::default() };
    let written = default_of(node).execute(Command::Put(put), RequestOptions::default()).await;
    written.expect("an outcome").outcome.expect("not refused");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_stalled_disk_transfers_its_leadership() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = start_cluster(dir.path());
    let first = leader(&cluster.nodes[0], |_| true).await;
    let stalled = cluster
        .nodes
        .iter()
        .position(|node| node.handle().node_id() == first)
        .expect("one of them");
    let other = &cluster.nodes[(stalled + 1) % 3];
    put(other, "before").await;
    cluster.stalls[stalled].set(Some(DiskOperation::Sync));
    // The disks of the other members are a quorum without the leader's, and one of these members
    // takes over.
    put(other, "meanwhile").await;
    let second = leader(other, |leader| leader != first).await;
    put(other, "under another leader").await;
    assert_eq!(
        leader(&cluster.nodes[stalled], |leader| leader != first).await,
        second,
        "it follows"
    );
    cluster.stalls[stalled].set(None);
    put(&cluster.nodes[stalled], "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_notices_a_disk_that_hangs_between_two_batches() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = start_cluster(dir.path());
    let stalled = &cluster.nodes[0];
    let stall = &cluster.stalls[0];
    let other = &cluster.nodes[1];
    leader(other, |_| true).await;

    stall.set(Some(DiskOperation::WriteZeros));
    let reach_the_zeros = async {
        while !stall.has_blocked_one.load(Ordering::SeqCst) {
            put(other, "key").await;
        }
    };
    tokio::time::timeout(TIMEOUT, reach_the_zeros).await.expect("in time");

    assert!(!stalled.handle().meters().pressure.syncing_for().is_zero());
}
