//! A member never votes with two directories, in whatever order members start, crash and lose their
//! disks.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

use quorate_recovery::{Bootstrap, Registration};
use quorate_storage::disk::Survivors;
use quorate_storage::{BootstrapRecord, DataDir, Disk, FaultyDisk, Identity};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::{ClusterId, DirectoryId, NodeId, Rng};
use std::path::Path;
use std::sync::Arc;

const MEMBERS: usize = 3;

fn id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

struct Member {
    disk: FaultyDisk,
    running: Option<Bootstrap>,
    /// The current directory; 0 before the first start with this disk.
    directory: DirectoryId,
    /// The directory of each member that is recorded on this disk.
    recorded: [DirectoryId; MEMBERS],
    /// Whether the bootstrap with this disk is complete.
    participates: bool,
}

impl Member {
    fn new(seed: u64) -> Self {
        Member {
            disk: FaultyDisk::new(seed),
            running: None,
            directory: DirectoryId(0),
            recorded: [DirectoryId(0); MEMBERS],
            participates: false,
        }
    }
}

struct Cluster {
    members: Vec<Member>,
    rng: Rng,
    completed: u64,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let members = (0..MEMBERS as u64).map(|at| Member::new(seed + at)).collect();
        Cluster { members, rng: Rng::new(seed), completed: 0 }
    }

    fn start(&mut self, at: usize) {
        let directory = DirectoryId(self.rng.next_u64().max(1));
        let member = &mut self.members[at];
        if member.running.is_none() {
            let mut data_dir = DataDir::open(&member.disk, Path::new("/data")).unwrap();
            let others = (0..MEMBERS).filter(|other| *other != at).map(id);
            let identity = Identity {
                history: Default::default(),
                cluster: ClusterId(1),
                node: id(at),
                name: at.to_string(),
                bootstrap: BootstrapRecord::new(directory, others),
            };
            data_dir.establish(&member.disk, &identity).unwrap();
            let disk: Arc<dyn Disk> = Arc::new(member.disk.clone());
            let running = Bootstrap::durable(disk, data_dir);
            member.directory = running.directory();
            member.running = Some(running);
        }
    }

    fn crash(&mut self, at: usize) {
        self.members[at].running = None;
        self.members[at].disk.power_cycle(Survivors::Random);
    }

    fn lose_disk(&mut self, at: usize) {
        self.members[at] = Member::new(self.rng.next_u64());
    }

    /// Sends the directory of `from` to `to`. If `arrives` is false, the response is lost. Returns
    /// whether `from` was rejected.
    fn register(&mut self, from: usize, to: usize, arrives: bool) -> bool {
        let sender = self.members[from].running.as_ref().filter(|sender| sender.is_pending());
        let Some(directory) = sender.map(Bootstrap::directory) else { return false };
        let Some(receiver) = self.members[to].running.as_mut() else { return false };
        let response = receiver.on_request(id(from), directory).unwrap();
        if response == Registration::Recorded {
            self.members[to].recorded[from] = directory;
            if arrives {
                self.members[from].running.as_mut().unwrap().on_recorded(id(to)).unwrap();
            }
        }
        self.poll(from);
        self.poll(to);
        response == Registration::StartedBefore
    }

    fn poll(&mut self, at: usize) {
        let member = &mut self.members[at];
        if !member.participates
            && member.running.as_ref().is_some_and(|running| !running.is_pending())
        {
            member.participates = true;
            self.completed += 1;
        }
        let participants: Vec<usize> =
            (0..MEMBERS).filter(|at| self.members[*at].participates).collect();
        for one in &participants {
            for other in participants.iter().filter(|other| *other != one) {
                let known = self.members[*one].recorded[*other];
                assert_eq!(
                    known, self.members[*other].directory,
                    "{one} has recorded a different directory of {other}"
                );
            }
        }
    }
}

#[test]
fn no_member_participates_with_a_second_directory() {
    let mut completed = 0;
    let mut refused = 0;
    for seed in seeds(200) {
        let mut cluster = Cluster::new(seed * 1000);
        for _ in 0..200 {
            let at = cluster.rng.below(3) as usize;
            let other = cluster.rng.below(2) as usize + 1;
            match cluster.rng.below(40) {
                0 => cluster.crash(at),
                1 => cluster.lose_disk(at),
                2..10 => cluster.start(at),
                _ => {
                    let arrives = cluster.rng.chance(3, 4);
                    refused += u64::from(cluster.register(at, (at + other) % MEMBERS, arrives));
                }
            }
        }
        completed += cluster.completed;
    }
    assert_coverage!(
        completed > 50 && refused > 50,
        "{completed} were completed, {refused} were rejected"
    );
}

#[test]
fn all_members_participate_although_each_one_crashes_once() {
    let mut cluster = Cluster::new(1);
    for round in 0..3 {
        (0..MEMBERS).for_each(|at| cluster.start(at));
        for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            assert!(!cluster.register(from, to, true));
        }
        assert!(cluster.members.iter().all(|member| member.participates), "round {round}");
        cluster.crash(round);
    }
}
