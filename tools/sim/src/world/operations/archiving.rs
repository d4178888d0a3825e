//! Runs the continuous backup of the keyspaces with a leader.
//!
//! Until the healing, the bucket goes away from time to time. An upload that fails can still
//! arrive, much later.

use crate::scenario::Bounds;
use crate::violation::Invariant;
use crate::world::environment::event::{Event, Local};
use crate::world::environment::timing_seed::Topic;
use crate::world::operations::restores::{FIRST_CONFIRMATION, NodeBackup, policy};
use crate::world::{MS, World};
use quorate_archive::{Archiver, Branch, Confirmed, Effect, Input, Job, JobId, Outcome, Round};
use quorate_consensus::raft::Role;
use quorate_membership::Stage;
use quorate_node::ReadRequest;
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Term, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const ROUND_MS: u64 = 250;
/// The bucket is gone for one of four periods of this length.
const PERIOD_MS: u64 = 600;
/// Besides, 1 of this many requests fails.
const FAILS_ONE_OF: u64 = 20;
const REQUEST_MAX_MS: u64 = 20;
const LATE_MAX_MS: u64 = 1_500;

impl World {
    pub(crate) fn start_backup(&mut self, id: NodeId) {
        if self.env.scenario.settings.backup {
            let archiver = Archiver::new(self.env.timeline.decide(Topic::Backup, id));
            self.host(id).up().backup =
                Some(NodeBackup { archiver, began_ms: Vec::new(), confirmed: Vec::new() });
            self.env.timeline.schedule_local(self.hosts[&id].incarnation(), 0, Local::BackupRound);
        }
    }

    fn unix_ms(&mut self, id: NodeId) -> i64 {
        self.hosts[&id].wall_time(&mut self.env).0.unix().0
    }

    fn node_backup(&mut self, id: NodeId) -> &mut NodeBackup {
        self.host(id).up().backup.as_mut().expect("all nodes of a run with a backup have one")
    }

    fn led_by(&mut self, id: NodeId) -> BTreeMap<GroupId, Term> {
        let running = self.host(id).up();
        // As in the driver, a keyspace that a job fills is backed up only when it serves.
        let declarations = running.catalog.declarations();
        let is_loading = |group: GroupId| {
            let mut hosted = declarations.hosted();
            hosted.any(|keyspace| {
                keyspace.id == group.keyspace() && keyspace.restrictions.stage == Stage::Loading
            })
        };
        let led = running.workers.groups();
        let led =
            led.filter(|group| group.raft().role() == Role::Leader && !is_loading(group.id()));
        led.map(|group| (group.id(), group.raft().term())).collect()
    }

    pub(crate) fn on_backup_round(&mut self, id: NodeId) {
        // The last checks expect nodes without requests.
        if self.env.now()
            >= Time::from_millis(self.env.scenario.faulty_ms + self.env.scenario.healing_ms)
        {
            return;
        }

        self.env.timeline.schedule_local(
            self.hosts[&id].incarnation(),
            ROUND_MS * MS,
            Local::BackupRound,
        );

        let led = self.led_by(id);
        let unix_ms = self.unix_ms(id);
        let running = self.host(id).up();
        let groups: Vec<_> = running.machines().keys().copied().collect();
        let members = running.informed.clone();

        let backup = self.node_backup(id);
        let mut confirmed = std::mem::take(&mut backup.confirmed);
        let sequence = FIRST_CONFIRMATION + backup.began_ms.len() as u64;
        backup.began_ms.push(unix_ms);
        confirmed.retain(|shard| led.get(&shard.group) == Some(&shard.term));

        self.step_backup(
            id,
            Input::Round(Round {
                policy: policy(&self.env),
                elapsed_ms: ROUND_MS as i64,
                members,
                led: led.clone(),
                confirmed,
            }),
        );

        let deadline = self.hosts[&id].clock.local(self.env.now()) + Duration::from_secs(2);
        for group in groups {
            self.step(
                id,
                quorate_node::Input::Archived { group, upto: Some(LogIndex(0)), unix_ms },
            );
            if led.contains_key(&group) {
                let reads = vec![ReadRequest {
                    sequence,
                    deadline,
                    require_leader: false,
                    max_staleness: Duration::ZERO,
                }];
                self.step(id, quorate_node::Input::Requests { group, writes: Vec::new(), reads });
            }
        }
    }

    pub(crate) fn on_backup_confirmed(&mut self, id: NodeId, group: GroupId, sequence: u64) {
        let term = self.led_by(id).remove(&group);
        let (ended, is_time_agreed) = self.hosts[&id].wall_time(&mut self.env);
        let running = self.host(id).up();
        let keyspace = running
            .catalog
            .declarations()
            .hosted()
            .find(|keyspace| keyspace.shards().contains(&group))
            .cloned();
        let (Some(term), Some(keyspace), state @ Some(_)) =
            (term, keyspace, running.machine(group).state())
        else {
            return;
        };
        let backup = self.node_backup(id);
        let began_ms = backup.began_ms[(sequence - FIRST_CONFIRMATION) as usize];
        backup.confirmed.retain(|shard| shard.group != group);
        backup.confirmed.push(Confirmed {
            group,
            term,
            keyspace: Arc::new(keyspace),
            began_ms,
            ended_ms: ended.unix().0,
            is_time_agreed,
            state,
        });
        if self.healed_at.is_some() {
            self.backups.on_confirmed(group, term, self.env.now());
        }
    }

    fn step_backup(&mut self, id: NodeId, input: Input) {
        let unix_ms = self.unix_ms(id);
        let mut effects = Vec::new();
        self.node_backup(id).archiver.step(unix_ms, input, &mut effects);
        for effect in effects {
            match effect {
                _ if !self.hosts.is_up(id) => return,
                Effect::Run(job_id, job) => self.begin_backup_job(id, job_id, job),
                Effect::Archived { group, upto } => {
                    self.step(
                        id,
                        quorate_node::Input::Archived { group, upto: Some(upto), unix_ms },
                    );
                }
                Effect::HandOver { group } => {
                    self.step(id, quorate_node::Input::BackupLacksLog { group });
                }
                Effect::Gap { group, .. } => self.on_backup_gap(id, group),
            }
        }
    }

    /// Only a limit of the log, a damaged disk, a snapshot from another node or a clock that jumps
    /// explains a gap. So does a forced recovery, which begins a new log.
    fn has_whole_log(&self, id: NodeId) -> bool {
        self.env.scenario.settings.bounds.log_retention_kib >= Bounds::AMPLE_LOG_KIB
            && self.counts.snapshots == 0
            && !self.recovery.has_begun
            && !self.hosts[&id].disk.is_harmed()
            && crate::world::operations::restores::clock_error_ms(&self.env).is_some()
    }

    fn on_backup_gap(&mut self, id: NodeId, group: GroupId) {
        if self.has_whole_log(id) {
            self.env.report_violation(
                Invariant::Backup,
                format!("Node {id} leaves a gap in the backup of shard {group}."),
            );
        }
    }

    fn begin_backup_job(&mut self, id: NodeId, job_id: JobId, job: Job) {
        let timeline = &mut self.env.timeline;
        let is_remote = !matches!(job, Job::ReadLog { .. });
        let mut rng = timeline.decide(Topic::Backup, id);
        let is_gone = timeline
            .timing_seed()
            .of(Topic::Backup, 0, timeline.now().0 / MS / PERIOD_MS)
            .chance(1, 4);
        let fails =
            is_remote && self.healed_at.is_none() && (is_gone || rng.chance(1, FAILS_ONE_OF));
        let delay = rng.below(REQUEST_MAX_MS * MS);
        let upload = match &job {
            Job::Put { name, content } => Some((name.clone(), content.clone())),
            Job::WriteManifest { slot, content } => {
                Some((format!("manifests/{id}-{slot}"), content.clone()))
            }
            _ => None,
        };
        if let Some((name, content)) = upload.filter(|_| !fails || rng.chance(1, 2)) {
            timeline.schedule(
                if fails { rng.below(LATE_MAX_MS * MS) } else { delay },
                Event::Upload { name, content },
            );
        }
        timeline.schedule_local(
            self.hosts[&id].incarnation(),
            delay,
            Local::BackupJob { id: job_id, job, fails },
        );
    }

    pub(crate) fn on_upload(&mut self, name: String, content: Bytes) {
        // Only a manifest changes what a restore finds.
        let is_manifest = name.starts_with("manifests/");
        self.backups.objects.insert(name, content.clone());
        if is_manifest {
            let has_log = self.hosts.ids().into_iter().all(|id| self.has_whole_log(id));
            self.losses.on_manifest(content, has_log, &mut self.env);
            self.losses.check(&self.backups, &mut self.env);
        }
    }

    pub(crate) fn on_backup_job(&mut self, id: NodeId, job_id: JobId, job: Job, fails: bool) {
        let result = match job {
            _ if fails => Err("the bucket does not respond".to_owned()),
            Job::ReadManifests => Ok(Outcome::Manifest(Branch {
                manifest: self.backups.manifest(),
                ..Branch::default()
            })),
            Job::ReadLog { group, first, last, max_bytes } => Ok(Outcome::Log(
                self.host(id).up().log.read_for_backup(group, first, last, max_bytes),
            )),
            Job::Delete { before } => {
                let folder = &before[..=before.rfind('/').expect("it is in a folder")];
                self.backups.objects.retain(|name, _| !name.starts_with(folder) || *name >= before);
                Ok(Outcome::Done)
            }
            Job::Check { name } if !self.backups.objects.contains_key(&name) => {
                Ok(Outcome::Missing)
            }
            Job::Put { .. } | Job::WriteManifest { .. } | Job::Check { .. } => Ok(Outcome::Done),
            Job::ReadRows { .. } => unreachable!("all these shards have leaders"),
        };
        self.step_backup(id, Input::Done(job_id, result));
    }
}
