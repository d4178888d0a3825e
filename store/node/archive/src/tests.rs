//! One shard with etcd keys, and a bucket in memory. The simulator tests shards, failovers and
//! timeouts.

use crate::driver::{Bucket, BucketError, Destination, Retention};
use crate::{
    Archiver, Branch, Confirmed, Effect, Fallback, Found, Header, Input, Job, JobId, LogRead,
    Manifest, ObjectError, Outcome, Policy, ReadError, Reader, Restored, Restorer, Round,
    ShardState, Source,
};
use quorate_consensus::raft::{Entry, Payload};
use quorate_kv::{Command, Envelope, Kv, MergeStep, PutRequest};
use quorate_membership::{Merge, MergeMode, Selection};
use quorate_node::declaration::{Data, Keyspace};
use quorate_table::{MemoryTables, TableError, Tables};
use quorate_types::codec::decode_whole;
use quorate_types::{Bytes, NodeId, Rng, Term};
use std::collections::BTreeMap;
use std::sync::Arc;

const ROUND_MS: i64 = 1000;
const POLICY: Policy =
    Policy { keep_ms: 32_000, interval_ms: 0, requested_ms: 0, object_len_bytes: 256 };

struct World {
    archiver: Archiver,
    keyspace: Keyspace,
    kv: Kv,
    log: Vec<Entry>,
    term: Term,
    now_ms: i64,
    objects: BTreeMap<String, Bytes>,
    is_time_agreed: bool,
    is_bucket_gone: bool,
    /// Whether it takes only manifests.
    refuses_objects: bool,
    /// The jobs that do not end, and those of them that have begun.
    hangs: fn(&Job) -> bool,
    hanging: Vec<(JobId, Job)>,
    reported_gaps: usize,
    foreign: Vec<String>,
}

impl Source for World {
    fn read(
        &self,
        names: Vec<String>,
    ) -> Box<dyn Iterator<Item = Result<Bytes, ObjectError>> + '_> {
        Box::new(
            names
                .into_iter()
                .map(|name| self.objects.get(&name).cloned().ok_or(ObjectError::Missing)),
        )
    }

    fn tables(&self, _: Data) -> Result<Box<dyn Tables>, TableError> {
        Ok(Box::new(MemoryTables::new()))
    }

    fn memory_limits(&self) -> crate::MemoryLimits {
        unreachable!("it has no Redis data")
    }

    fn on_fallback(&self, _: &ReadError) {}
}

impl World {
    fn after(rounds: usize) -> World {
        let mut world = World {
            archiver: Archiver::new(Rng::new(1)),
            keyspace: Keyspace::plain("default", Data::Keys),
            kv: Kv::open(Box::new(MemoryTables::new())).unwrap(),
            log: Vec::new(),
            term: Term(1),
            now_ms: 0,
            objects: BTreeMap::new(),
            is_time_agreed: true,
            is_bucket_gone: false,
            refuses_objects: false,
            hangs: |_| false,
            hanging: Vec::new(),
            reported_gaps: 0,
            foreign: Vec::new(),
        };
        world.run(rounds);
        world
    }

    fn write(&mut self, command: Command) {
        let index = self.kv.applied().0.next();
        let envelope = Envelope { unix_ms: Some(self.now_ms + 500), ..command.into() };
        self.kv.apply(index, self.term, Some(&envelope)).unwrap().outcome.unwrap();
        self.log.push(Entry {
            index,
            term: self.term,
            payload: Payload::Command(envelope.encode()),
        });
    }

    /// Adds one key in the middle of each round.
    fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.write(Command::Put(PutRequest {
                key: self.now_ms.to_string().into(),
                ..PutRequest::default()
            }));
            self.now_ms += ROUND_MS;
            let group = self.keyspace.id;
            let term = self.term;
            let keyspace = Arc::new(self.keyspace.clone());
            let state = Some(ShardState::of_view(&self.kv.commit().unwrap().view));
            let confirmed = vec![Confirmed {
                group,
                term,
                keyspace,
                began_ms: self.now_ms,
                ended_ms: self.now_ms,
                is_time_agreed: self.is_time_agreed,
                state,
            }];
            let round = Round {
                policy: POLICY,
                elapsed_ms: ROUND_MS,
                members: Arc::default(),
                led: [(group, term)].into(),
                confirmed,
            };
            let earlier = self.hanging.drain(..);
            let mut effects = Vec::from_iter(earlier.map(|(id, job)| Effect::Run(id, job)));
            self.archiver.step(self.now_ms, Input::Round(round), &mut effects);
            while let Some(effect) = effects.pop() {
                self.reported_gaps += usize::from(matches!(effect, Effect::Gap { .. }));
                let Effect::Run(id, job) = effect else { continue };
                if (self.hangs)(&job) {
                    self.hanging.push((id, job));
                } else {
                    let result = self.execute(job);
                    self.archiver.step(self.now_ms, Input::Done(id, result), &mut effects);
                }
            }
        }
    }

    fn execute(&mut self, job: Job) -> Result<Outcome, String> {
        match job {
            Job::ReadLog { first, .. } => {
                let entries = self.log.iter().skip_while(|entry| entry.index != first).take(2);
                return Ok(Outcome::Log(LogRead::Entries(entries.cloned().collect())));
            }
            _ if self.is_bucket_gone => return Err("gone".to_owned()),
            Job::Put { .. } if self.refuses_objects => return Err("refused".to_owned()),
            Job::ReadManifests => {
                return Ok(Outcome::Manifest(Branch {
                    manifest: self.manifest(),
                    foreign: self.foreign.clone(),
                    ..Branch::default()
                }));
            }
            Job::WriteManifest { content, .. } => {
                _ = self.objects.insert("manifest".to_owned(), content);
            }
            Job::Put { name, content } => assert_eq!(self.objects.insert(name, content), None),
            Job::Delete { before } => {
                self.objects.retain(|name, _| name == "manifest" || *name >= before);
            }
            Job::Check { name } if !self.objects.contains_key(&name) => {
                return Ok(Outcome::Missing);
            }
            Job::Check { .. } => {}
            Job::ReadRows { .. } => unreachable!("it has a leader"),
        }
        Ok(Outcome::Done)
    }

    fn manifest(&self) -> Manifest {
        self.objects
            .get("manifest")
            .map(|content| decode_whole(content.clone()).unwrap())
            .unwrap_or_default()
    }

    fn windows_s(&self) -> Vec<(i64, i64)> {
        let windows = self.manifest().shards[&self.keyspace.id].windows();
        windows.iter().map(|window| (window.from_ms / 1000, window.until_ms / 1000)).collect()
    }

    fn with_reader<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        read(&Reader::new(self, &self.manifest(), &self.keyspace).unwrap())
    }

    fn keys_at(&self, at_ms: i64) -> Result<u64, ReadError> {
        let (.., Restored::Keys(kv)) =
            self.with_reader(|reader| reader.shards_at(at_ms)?.next().unwrap())?
        else {
            unreachable!()
        };
        Ok(kv.view().key_count())
    }

    fn check_all_moments(&self) {
        for second in self.windows_s().into_iter().flat_map(|(from, until)| from..until) {
            let counts = [500, 501].map(|ms| self.keys_at(second * 1000 + ms).unwrap());
            assert_eq!(counts, [second as u64, second as u64 + 1]);
        }
        assert!(self.with_reader(|reader| reader.verify()).is_empty());
    }
}

#[test]
fn old_objects_are_deleted_and_all_kept_moments_stay() {
    let world = World::after(100);
    assert_eq!(world.windows_s(), [(65, 100)]);
    world.check_all_moments();
    assert_eq!(world.objects.keys().filter(|name| name.ends_with(".log")).count(), 36);
}

#[test]
fn a_node_is_cut_off_while_its_bucket_or_its_log_hangs() {
    let mut world = World::after(5);
    let mut is_cut_off_after = |rounds, hangs| {
        world.hangs = hangs;
        world.run(rounds);
        assert_eq!(world.archiver.is_cut_off(), Some(world.archiver.error().is_some()));
        world.archiver.error().is_some()
    };

    assert!(!is_cut_off_after(10, |job| matches!(job, Job::WriteManifest { .. })));
    assert!(is_cut_off_after(3, |job| matches!(job, Job::WriteManifest { .. })));
    assert!(!is_cut_off_after(3, |_| false));
    assert!(is_cut_off_after(13, |job| matches!(job, Job::ReadLog { .. })));
    assert!(!is_cut_off_after(3, |_| false));

    // A large object may take long.
    assert!(!is_cut_off_after(13, |job| matches!(job, Job::Put { .. })));
}

#[test]
fn an_outage_leaves_a_gap_only_if_the_log_is_gone() {
    for (keeps_log, expect) in [(true, &[(1, 15)][..]), (false, &[(1, 5), (11, 15)])] {
        let mut world = World::after(5);
        world.is_bucket_gone = true;
        world.run(5);
        assert_eq!(world.archiver.error(), Some("gone"));
        world.log.retain(|_| keeps_log);
        world.archiver = Archiver::new(Rng::new(2));
        world.term = Term(2);
        world.is_bucket_gone = false;
        world.run(5);
        assert_eq!(world.windows_s(), expect);
        world.check_all_moments();
    }
}

#[test]
fn only_a_leader_that_is_confirmed_again_reports_a_gap() {
    for (next_term, expect) in [(1, 1), (2, 0)] {
        let mut world = World::after(5);
        world.write(Command::Tick);
        world.log.clear();
        world.run(1);
        world.term = Term(next_term);
        world.run(3);
        assert_eq!(world.reported_gaps, expect);
    }
}

#[test]
fn a_log_that_is_always_too_short_does_not_fill_the_bucket() {
    let mut world = World::after(5);
    let counts = [5, 20].map(|rounds| {
        for _ in 0..rounds {
            world.write(Command::Tick);
            world.log.clear();
            world.run(1);
        }
        world.objects.len()
    });
    assert_eq!(counts[0], counts[1]);
    world.run(4);
    assert_eq!(world.windows_s(), [(1, 5), (32, 34)]);
}

#[test]
fn a_log_that_has_lost_stored_entries_gets_a_new_snapshot() {
    let mut world = World::after(8);
    let shorter = World::after(7);
    world.kv = shorter.kv;
    world.log = shorter.log;
    world.term = Term(2);
    world.run(4);
    assert_eq!(world.windows_s(), [(1, 8), (9, 12)]);
    assert_eq!([8000, 12_000].map(|at_ms| world.keys_at(at_ms).unwrap()), [8, 11]);
}

#[test]
fn each_missing_object_is_named_with_the_moments_around_it() {
    let mut world = World::after(20);
    for (name, content) in world.objects.clone().into_iter().skip(1) {
        world.objects.remove(&name);
        let error = world.with_reader(|reader| reader.verify()).remove(0);
        assert!(error.to_string().contains(&name), "{error}");
        let (before, after) = world.with_reader(|reader| reader.moments_around(&error));
        assert!(
            before.into_iter().chain(after).all(|at_ms| world.keys_at(at_ms).is_ok()),
            "{name}"
        );
        assert!(
            name.ends_with(".snapshot") || world.keys_at(before.unwrap() + 1).is_err(),
            "{name}"
        );
        world.objects.insert(name, content);
    }
}

#[test]
fn a_new_snapshot_follows_when_objects_disappear() {
    let mut world = World::after(5);
    world.objects.clear();
    world.run(1);
    assert!(world.archiver.error().unwrap().contains("is missing"));
    world.run(3);
    assert_eq!(
        (world.keys_at(9000).unwrap(), world.manifest().shards[&world.keyspace.id].lost.len()),
        (9, 1)
    );
}

#[tokio::test]
async fn a_missing_manifest_or_claim_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let to = Destination { url: dir.path().to_str().unwrap().to_owned(), ..Destination::default() };
    let world = World::after(3);
    let bucket =
        Bucket::new(&to, Bucket::claim(&to, "one", Retention::DEFAULT).await.unwrap()).unwrap();
    let slot = world.manifest().shards[&world.keyspace.id].slot;
    for (node, slot) in [(1, slot), (2, 7)] {
        bucket
            .write_manifest(
                NodeId(node),
                slot,
                &Header::default(),
                &world.objects["manifest"],
                Vec::new(),
            )
            .await
            .unwrap();
    }
    std::fs::write(dir.path().join("manifests/notes.txt"), "").unwrap();
    let read =
        async |bucket: Bucket| bucket.read_manifests().await.unwrap().branch(&Default::default());
    let intact = Branch { manifest: world.manifest(), ..Branch::default() };
    assert_eq!(read(bucket).await, intact);
    for name in ["cluster", &format!("manifests/1-{slot:016x}")] {
        std::fs::remove_file(dir.path().join(name)).unwrap();
    }
    let lost = vec!["cluster".to_owned(), format!("manifests/*-{slot:016x}")];
    assert_eq!(read(Bucket::open(&to).await.unwrap()).await, Branch { damaged: lost, ..intact });
}

#[test]
fn a_log_that_leads_to_another_state_is_noticed() {
    let mut world = World::after(3);
    world.write(Command::Put(PutRequest { key: "key".into(), ..PutRequest::default() }));
    world.log.last_mut().unwrap().payload = Payload::NoOp;
    world.run(1);
    assert!(matches!(
        world.keys_at(4000),
        Err(ReadError::Object { error: ObjectError::WrongHash, .. })
    ));
}

#[test]
fn the_settings_are_in_no_object() {
    let mut world = World::after(2);
    world.write(Command::BackupSettings("secret".into()));
    world.run(20);
    assert_eq!(world.kv.view().backup_settings().unwrap(), "secret");
    assert!(
        !world.objects.values().any(|content| content.windows(6).any(|bytes| bytes == b"secret"))
    );
    world.check_all_moments();
}

#[tokio::test]
async fn a_path_belongs_to_one_cluster_and_one_key() {
    let dir = tempfile::tempdir().unwrap();
    let url = dir.path().join("a b/new").to_str().unwrap().to_owned();
    let with = |key: Option<&str>| Destination {
        url: url.clone(),
        key: key.map(|key| key.repeat(32)),
        ..Destination::default()
    };
    let id = Bucket::claim(&with(Some("a")), "one", Retention::DEFAULT).await.unwrap();
    assert_eq!(Bucket::claim(&with(Some("a")), "one", Retention::DEFAULT).await, Ok(id));
    assert_eq!(
        Bucket::claim(&with(Some("a")), "two", Retention::DEFAULT).await,
        Err(BucketError::OtherCluster(url.clone()))
    );
    assert_eq!(
        Bucket::open(&with(Some("b"))).await.err(),
        Some(BucketError::WrongKey(url.clone()))
    );
    assert_eq!(Bucket::open(&with(None)).await.err(), Some(BucketError::NeedsKey(url.clone())));
    let bucket = Bucket::new(&with(Some("a")), id).unwrap();
    let names = ["shards/1/01.log", "shards/1/02-a.log", "shards/10/01.log"];
    for name in names {
        bucket.put(name, "content".into()).await.unwrap();
    }
    bucket.delete("shards/1/02").await.unwrap();
    for (name, is_kept) in names.into_iter().zip([false, true, true]) {
        assert_eq!(bucket.get(name).await.unwrap().is_ok(), is_kept, "{name}");
    }
    assert_eq!(bucket.get("../new/cluster").await, Ok(Err(ObjectError::Missing)));

    let rotated = Destination { old_keys: vec!["a".repeat(32)], ..with(Some("b")) };
    assert_eq!(Bucket::claim(&rotated, "one", Retention::DEFAULT).await, Ok(id));
    assert_eq!(bucket.check_claim().await, Err(BucketError::ReplacedKey(url.clone())));
    let reverted = Destination { old_keys: vec!["b".repeat(32)], ..with(Some("a")) };
    assert_eq!(
        Bucket::claim(&reverted, "one", Retention::DEFAULT).await,
        Err(BucketError::RetiredKey(url.clone()))
    );
    assert_eq!(
        Bucket::open(&with(Some("b"))).await.unwrap().get(names[1]).await,
        Ok(Ok("content".into()))
    );
}

#[test]
fn a_wall_clock_that_jumps_deletes_no_moment() {
    const START_MS: i64 = 1_700_000_000_000;
    for jump_ms in [3_000_000_000, -3_000_000_000] {
        let mut world = World::after(0);
        world.now_ms = START_MS;
        world.run(20);
        for step_ms in [jump_ms, -jump_ms] {
            world.now_ms += step_ms;
            world.run(5);
        }
        assert_eq!(world.keys_at(START_MS + 2_000).unwrap(), 2, "{jump_ms}");
    }
}

#[test]
fn the_moments_after_the_clocks_were_set_back_have_the_new_keys() {
    for step_ms in [2_500, 30_500, 70_500] {
        let mut world = World::after(100);
        world.now_ms -= step_ms;
        world.run(5);

        let keyspace = world.manifest().keyspace(world.keyspace.id).unwrap();
        assert_eq!(world.keys_at(world.now_ms - ROUND_MS).unwrap(), 104, "{step_ms}");
        assert!(!keyspace.is_time_agreed(99_999) && keyspace.is_time_agreed(20_000), "{step_ms}");
    }
}

#[test]
fn a_new_leader_hides_no_moment_that_the_former_one_has_listed() {
    let mut world = World::after(5);
    let read = world.objects["manifest"].clone();
    world.run(3);
    let mut listed = world.manifest();

    // The new leader has read the bucket before that, and cannot store its log at first.
    world.objects.insert("manifest".to_owned(), read);
    world.archiver = Archiver::new(Rng::new(2));
    world.term = Term(2);
    for (refuses_objects, expect_ms) in [(true, 8_000), (false, 12_000)] {
        world.refuses_objects = refuses_objects;
        world.run(2);
        listed.merge(world.manifest());
        let keyspace = listed.keyspace(world.keyspace.id).unwrap();
        assert_eq!(keyspace.last_moment(i64::MAX), Some(expect_ms));
    }
}

#[test]
fn moments_without_an_agreed_time_are_marked() {
    let mut world = World::after(5);
    for (is_time_agreed, rounds) in [(false, 2), (true, 5)] {
        world.is_time_agreed = is_time_agreed;
        world.run(rounds);
    }
    let keyspace = world.manifest().keyspace(world.keyspace.id).unwrap();
    let agreed = [4_999, 5_500, 7_500, 8_001].map(|at_ms| keyspace.is_time_agreed(at_ms));
    assert_eq!(agreed, [true, false, false, true]);
}

/// The undo spans a snapshot, so the restore goes back twice.
#[test]
fn a_moment_in_the_middle_of_an_undo_shows_the_last_whole_one() {
    let step = |world: &mut World, step, rounds| {
        world.write(Command::Merge { job: 7, step: Box::new(step) });
        world.run(rounds);
    };
    let part = |key: &'static str| MergeStep::Write {
        changes: vec![(key.into(), Some("x".into()))],
        is_last: false,
    };
    let mut world = World::after(12);
    let selection = Selection { prefixes: vec!["undone/".into()], ..Selection::default() };
    step(&mut world, MergeStep::Begin(Merge { mode: MergeMode::Undo, selection }), 1);
    step(&mut world, part("undone/a"), 6);
    step(&mut world, part("undone/b"), 1);

    let check = |world: &World, at_ms, expect: (i64, u64, bool)| {
        let manifest = world.manifest();
        let restorer = Restorer { source: world, manifest: &manifest };
        let candidates = restorer.named("default", at_ms).unwrap();
        let found = restorer.restore(candidates, at_ms, false, &mut |keyspace, at_ms| {
            let reader = Reader::new(world, &manifest, keyspace)?;
            let (.., Restored::Keys(kv)) = reader.whole_shards_at(at_ms)?.next().unwrap()? else {
                unreachable!()
            };
            Ok(kv.view().key_count())
        });
        let Found { at_ms, content, fallbacks, .. } = found.unwrap().unwrap();
        let says_so = matches!(fallbacks[..], [Fallback::Unfinished { job: Some(7) }, ..]);
        assert_eq!((at_ms, content, says_so), expect);
    };
    check(&world, Some(13_000), (13_000, 13, false));
    for at_ms in [Some(13_501), Some(19_000), None] {
        check(&world, at_ms, (13_500, 13, true));
    }
    step(&mut world, MergeStep::End, 1);
    check(&world, None, (21_000, 23, false));
}

#[test]
fn nothing_is_deleted_while_a_copy_of_the_cluster_writes() {
    let mut world = World::after(3);
    let before: Vec<String> = world.objects.keys().cloned().collect();
    world.foreign.push("manifests/other".to_owned());
    world.run(100);
    assert!(
        world.archiver.fork().is_some()
            && before.iter().all(|name| world.objects.contains_key(name))
    );
}
