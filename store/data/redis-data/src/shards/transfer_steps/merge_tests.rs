use crate::transfer::{
    MergeRecord, MergeRequest, MergeStep, Pass, Piece, TransferResponse, selects,
};
use crate::{
    Command, Dataset, Effect, LocalExport, MemoryMeter, ProcessMemory, Transaction, TransactionId,
    UnixMs, bugs,
};
use bytes::Bytes;
use quorate_membership::{KeyChanges, Merge, MergeMode, Selection};
use quorate_resp::Reply;
use quorate_types::Term;

const NOW: UnixMs = UnixMs(1_000);
const VERSION: u64 = 7;
const ID: TransactionId = TransactionId { coordinator: 1, term: Term(1), number: 1 };

fn command(line: &str) -> Command {
    Command::parse(line.split(' ').map(|word| Bytes::from(word.to_owned())).collect(), 0).unwrap()
}

fn dataset_of(lines: &[&str]) -> Dataset {
    let mut dataset = Dataset::new(16);
    dataset.record();
    for line in lines {
        dataset.evaluate(NOW, 0, &command(line));
    }
    dataset
}

/// The effects and the check of the only key that these commands create.
fn pieces_of(lines: &[&str]) -> Vec<Piece> {
    let mut source = dataset_of(lines);
    let page = LocalExport::begin(&mut source).read(&mut source, Pass::CopyChecked);
    let page = page.unwrap().unwrap();
    let checks = page.checks.into_iter().map(|check| Piece::Check { check, ordinal: 1 });
    page.effects.into_iter().map(Piece::Effect).chain(checks).collect()
}

fn merge_of(mode: MergeMode) -> Merge {
    let prefixes = vec![Bytes::from("a")];
    Merge { mode, selection: Selection { databases: vec![0], prefixes, ..Selection::default() } }
}

/// A leader, and the effects that it has logged.
struct Shard {
    dataset: Dataset,
    effects: Vec<Effect>,
    turn: u64,
}

impl Shard {
    fn of(lines: &[&str]) -> Shard {
        Shard { dataset: dataset_of(lines), effects: Vec::new(), turn: 1 }
    }

    fn step(&mut self, step: MergeStep) -> TransferResponse {
        let request = MergeRequest { version: VERSION, turn: self.turn, step };
        self.dataset.merge(NOW, &request, &mut self.effects)
    }

    fn begin(&mut self, mode: MergeMode) -> TransferResponse {
        self.step(MergeStep::Begin { job: 5, merge: merge_of(mode), shards: 1 })
    }

    fn write(&mut self, number: u64, pieces: &[Piece]) -> TransferResponse {
        self.step(MergeStep::Write { number, pieces: pieces.to_vec() })
    }

    fn record(&self) -> &MergeRecord {
        self.dataset.merge_record().unwrap()
    }

    fn read(&self, line: &str) -> Reply {
        self.dataset.read(NOW, 0, &command(line))
    }

    fn is_blocked(&self, line: &str) -> bool {
        self.dataset.is_blocked(&command(line), NOW)
    }

    fn is_refused(&mut self, line: &str) -> bool {
        let effects =
            self.dataset.tentatively(|data| data.evaluate(NOW, 0, &command(line)).effects);
        self.dataset.changes_held_keys(&effects)
    }

    fn prepare(&mut self, line: &str) -> Vec<Effect> {
        let transaction = Transaction { watched: Vec::new(), commands: vec![command(line)] };
        self.dataset.prepare(NOW, 0, ID, &transaction, usize::MAX).unwrap().effects
    }
}

#[test]
fn an_undo_holds_each_way_to_change_its_keys_and_no_other_key() {
    let mut shard = Shard::of(&["SET a 1", "SET b 1"]);
    shard.begin(MergeMode::Undo);

    let held = ["SET a2 1", "DEL a", "RENAME b a", "COPY b a3", "MOVE a 1", "FLUSHDB", "FLUSHALL"];
    let script = "EVAL redis.call('del','a') 0";
    for line in held.into_iter().chain([script]) {
        assert!(shard.is_refused(line), "{line}");
    }
    for line in ["SET b 2", "COPY a b2", "COPY b a DB 1", "SET a 2 NX", "SCRIPT LOAD return"] {
        assert!(!shard.is_refused(line), "{line}");
    }
    let prepared = shard.prepare("SET a 2");
    assert!(shard.dataset.changes_held_keys(&prepared));

    shard.step(MergeStep::End);
    assert!(!shard.is_refused("SET a2 1"));
}

#[test]
fn a_merge_waits_for_prepared_transactions() {
    let mut writing = Shard::of(&[]);
    writing.prepare("SET a 1");
    assert_eq!(writing.begin(MergeMode::Undo), TransferResponse::NotYet);
    assert!(writing.is_refused("SET a2 1"), "it holds the keys already");
    writing.dataset.finish(ID, true);
    assert!(matches!(writing.begin(MergeMode::Undo), TransferResponse::Merged(_)));

    let mut reading = Shard::of(&[]);
    reading.begin(MergeMode::Undo);
    reading.prepare("GET a");
    assert_eq!(reading.write(1, &pieces_of(&["SET a 1"])), TransferResponse::NotYet);
}

#[test]
fn each_write_is_executed_once_and_in_order() {
    let mut shard = Shard::of(&[]);
    let pieces = pieces_of(&["RPUSH a x y"]);
    shard.begin(MergeMode::Undo);

    assert_eq!(shard.write(2, &pieces[1..2]), TransferResponse::Lost);
    for number in [1, 2, 2, 3] {
        shard.write(number, &pieces[number as usize - 1..][..1]);
    }
    shard.step(MergeStep::End);
    shard.turn += 1;
    shard.begin(MergeMode::Undo);
    shard.write(1, &pieces_of(&["SET a2 1"]));

    assert_eq!([shard.read("LLEN a"), shard.read("DBSIZE")], [2, 1].map(Reply::Integer));
    assert_eq!(shard.record().changes, KeyChanges { created: 1, ..KeyChanges::default() });
    assert_eq!(shard.record().different, None);

    let mut follower = dataset_of(&[]);
    follower.apply_all(NOW, &shard.effects);
    assert_eq!(follower.state_hash(), shard.dataset.state_hash());
    assert_eq!(follower.merge_record(), Some(shard.record()));
}

#[test]
fn locked_keys_wait_until_the_end() {
    let mut shard = Shard::of(&["SET a 1"]);
    shard.begin(MergeMode::Undo);
    assert!(!shard.is_blocked("GET a") && !shard.dataset.is_partly_merged());

    shard.step(MergeStep::Lock(vec!["a2".into(), "a".into()]));
    let waiting = ["GET a", "GET a2", "DBSIZE", "GET a3"].map(|line| shard.is_blocked(line));
    assert_eq!(waiting, [true, true, true, false]);
    assert!(shard.dataset.is_partly_merged());
    assert_eq!(shard.record().first_write_ms, Some(NOW.0), "the last whole moment");

    shard.step(MergeStep::End);
    assert!(!shard.dataset.has_locks() && !shard.dataset.is_partly_merged());
}

#[test]
fn injected_bugs_are_found() {
    assert!(
        bugs::UNDO_IGNORES_PREPARED.inject_into(a_merge_waits_for_prepared_transactions).is_err()
    );
    assert!(bugs::UNDO_LOCKS_NOTHING.inject_into(locked_keys_wait_until_the_end).is_err());
    assert!(
        bugs::UNDO_WRITE_REPEATED.inject_into(each_write_is_executed_once_and_in_order).is_err()
    );
}

#[test]
fn nobody_sees_a_part_of_a_value() {
    let pieces = pieces_of(&["HSET a f 1", "HPEXPIRE a 5 FIELDS 1 f"]);
    let mut shard = Shard::of(&[]);
    shard.begin(MergeMode::Missing);
    shard.write(1, &pieces[..2]);
    assert!(shard.is_blocked("HLEN a") && !shard.is_blocked("HLEN a2"));
    assert_eq!(shard.dataset.due(UnixMs(9_000), 10), []);

    shard.turn = 2;
    shard.begin(MergeMode::Missing);
    assert_eq!(shard.read("EXISTS a"), Reply::Integer(0), "the next runner begins again");
    shard.turn = 1;
    assert_eq!(shard.write(2, &pieces[2..]), TransferResponse::Lost);
}

#[test]
fn a_missing_key_that_a_client_has_created_meanwhile_stays() {
    let mut shard = Shard::of(&["SET a new"]);
    shard.begin(MergeMode::Missing);
    assert!(!shard.is_refused("SET a 1"));

    shard.write(1, &pieces_of(&["RPUSH a x"])[..2]);
    shard.step(MergeStep::End);
    assert_eq!(shard.read("GET a"), Reply::Bulk("new".into()));
    assert_eq!(shard.record().changes, KeyChanges::default());
}

#[test]
fn a_value_that_fails_its_check_is_reported() {
    let mut pieces = pieces_of(&["SET a 1"]);
    pieces[0] = pieces_of(&["SET a 2"]).remove(0);
    let mut shard = Shard::of(&[]);
    shard.begin(MergeMode::Undo);
    shard.write(1, &pieces);
    assert_eq!(shard.record().different, Some("a".into()));
}

#[test]
fn a_keyspace_is_partial_from_the_first_write_to_the_last_end() {
    let record = |version, first_write_ms, has_ended| MergeRecord {
        first_write_ms,
        has_ended,
        ..MergeRecord::new(version, 5, 2, merge_of(MergeMode::Undo))
    };
    for (records, since) in [
        ([record(1, Some(3), true), record(2, None, false)], None),
        ([record(2, Some(5), false), record(2, Some(4), true)], Some(4)),
        ([record(2, Some(5), true), record(1, Some(3), true)], Some(5)),
        ([record(2, Some(5), true), record(2, None, true)], None),
    ] {
        assert_eq!(
            MergeRecord::partial_since(&records),
            since.map(|at_ms| (5, at_ms)),
            "{records:?}"
        );
    }
}

#[test]
fn services_go_back_with_their_database_and_scripts_never() {
    let selected = |selection: Selection| {
        let merge = Merge { mode: MergeMode::Undo, selection };
        [(0, "a"), (1, "a"), (0, "quorate:a"), (16, "a"), (17, "a")]
            .map(|(database, key)| u8::from(selects(&merge, database, key.as_bytes())))
    };
    assert_eq!(selected(Selection::default()), [1, 1, 1, 1, 0]);
    assert_eq!(selected(Selection { databases: vec![0], ..Selection::default() }), [1, 0, 1, 0, 0]);
    assert_eq!(selected(merge_of(MergeMode::Undo).selection), [1, 0, 0, 0, 0]);
}

/// A node whose data has reached its limit, and whose pool has this much room.
#[derive(Debug)]
struct Full(u64);

impl MemoryMeter for Full {
    fn measure(&self) -> Option<ProcessMemory> {
        Some(ProcessMemory { max: 100 << 20, used: 100 << 20 })
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(self.0)
    }
}

#[test]
fn a_full_node_continues_a_merge_while_its_pool_has_room() {
    for (pool_bytes, exists) in [(10 << 20, 1), (100 << 10, 0)] {
        let mut shard = Shard::of(&[]);
        shard.dataset.set_memory_meter(Some(std::sync::Arc::new(Full(pool_bytes))));
        shard.begin(MergeMode::Undo);

        let response = shard.write(1, &pieces_of(&["SETRANGE a 200000 x"]));
        assert_eq!(matches!(response, TransferResponse::Refused(_)), exists == 0);
        assert_eq!(shard.record().number, exists);
        assert_eq!(shard.dataset.counts().total(), exists);
    }
}
