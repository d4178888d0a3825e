//! Checks generated histories with all checkers: correct ones hold, every proof is confirmed or at least not refuted,
//! added faults are found, and neither names nor the order of events matter.
//!
//! A failing test prints its seed. `TEST_SEED=n cargo test -p quorate-check generated` runs only this seed.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod brute;
mod generate;
mod models;
mod steps;
mod workloads;

use generate::{Fault, Objects, Rng, Transactions};
use quorate_check::explain::{self, verify::Check};
use quorate_check::history::{History, OpId, Value};
use quorate_check::judge::{self, Settings, Unlimited};
use quorate_check::level::Level;
use quorate_check::limits::{Budget, Exhausted, InTurn, Limits};
use quorate_check::model::Kind;
use quorate_check::subject::Subject;
use quorate_check::txn;
use quorate_check::verdict::{Cause, Report, Verdict, VerdictKind};
use quorate_testkit::{assert_coverage, seeds};

fn judge(history: &History, subject: Subject) -> Report {
    let settings = Settings { level: None, allowance: &Unlimited, runner: &InTurn };
    judge::judge(history, subject, settings).unwrap()
}

fn verdict_kinds(report: &Report) -> Vec<(Level, VerdictKind)> {
    report.levels.iter().map(|(level, verdict)| (*level, verdict.kind())).collect()
}

/// Checks that no proof is wrong, and that all violations can be explained.
fn confirm(history: &History, subject: Subject, report: &Report, seed: u64) {
    for (level, check) in judge::confirm(history, subject, report, &Unlimited).unwrap() {
        if let Check::Flawed(flaw) = check {
            panic!("seed {seed}, {level}: {flaw}: {report:#?}\n{history:#?}");
        }
    }
    for (_, verdict) in &report.levels {
        if let Verdict::Violated(violation) = verdict {
            assert!(explain::text(history, violation).contains(violation.anomaly), "seed {seed}");
        }
    }
}

const KINDS: [Kind; 5] = [Kind::Register, Kind::Kv, Kind::Counter, Kind::Set, Kind::Queue];

#[test]
fn correct_histories_of_every_model_are_linearizable() {
    for kind in KINDS {
        for seed in seeds(30) {
            let options = Objects {
                ops: 40,
                info_permille: 50,
                fail_permille: 50,
                ..Objects::new(kind, seed)
            };
            let history = generate::objects(&options);
            let report = judge(&history, Subject::Objects(kind));
            assert_eq!(
                report.strongest(),
                [Level::Linearizable],
                "{kind}, seed {seed}: {history:#?}"
            );
            confirm(&history, Subject::Objects(kind), &report, seed);
        }
    }
}

#[test]
fn mutated_histories_get_verdicts_with_proofs() {
    let mut violated = 0;
    for kind in [Kind::Register, Kind::Set, Kind::Queue, Kind::Counter] {
        for seed in seeds(60) {
            let options = Objects { ops: 12, keys: 2, processes: 3, ..Objects::new(kind, seed) };
            let mut history = generate::objects(&options);
            generate::mutate(&mut history, &mut Rng::new(seed));
            let report = judge(&history, Subject::Objects(kind));
            violated += usize::from(report.levels[0].1.kind() == VerdictKind::Violated);
            confirm(&history, Subject::Objects(kind), &report, seed);
        }
    }
    assert_coverage!(violated > 100, "only {violated} were violated");
}

#[test]
fn serial_transactions_are_strictly_serializable() {
    for kind in [txn::Kind::ListAppend, txn::Kind::RwRegister] {
        for seed in seeds(40) {
            let options = Transactions {
                info_permille: 30,
                fail_permille: 30,
                ..Transactions::new(kind, seed)
            };
            let history = generate::transactions(&options);
            let report = judge(&history, Subject::Txns(kind));
            assert_eq!(report.strongest(), [Level::StrictSerializable], "seed {seed}: {report:#?}");
            confirm(&history, Subject::Txns(kind), &report, seed);
        }
    }
}

#[test]
fn faults_violate_the_level_that_forbids_them() {
    let check = |fault: Fault, breaks: Level, keeps: Option<Level>| {
        for kind in [txn::Kind::ListAppend, txn::Kind::RwRegister] {
            for seed in seeds(10) {
                let options =
                    Transactions { fault: Some((fault, 1)), ..Transactions::new(kind, seed) };
                let history = generate::transactions(&options);
                let report = judge(&history, Subject::Txns(kind));
                let verdict_kind = |level| report.verdict(level).unwrap().kind();
                assert_eq!(
                    verdict_kind(breaks),
                    VerdictKind::Violated,
                    "{fault:?} in {kind:?}, seed {seed}"
                );
                if let Some(keeps) = keeps {
                    assert_eq!(
                        verdict_kind(keeps),
                        VerdictKind::Holds,
                        "{fault:?} in {kind:?}, seed {seed}"
                    );
                }
                confirm(&history, Subject::Txns(kind), &report, seed);
            }
        }
    };
    check(Fault::LostUpdate, Level::SnapshotIsolation, None);
    check(Fault::WriteSkew, Level::Serializable, Some(Level::SnapshotIsolation));
    check(Fault::LongFork, Level::SnapshotIsolation, Some(Level::ReadAtomic));
    check(Fault::DirtyRead, Level::ReadCommitted, None);
    check(Fault::StaleSnapshot, Level::StrictSerializable, None);
}

/// Changes values, processes and key names.
fn renamed(history: &History) -> History {
    fn value(old: &Value) -> Value {
        match old {
            Value::Int(number) => Value::Int(number * 7 + 1_000),
            Value::List(list) => Value::list(list.iter().map(value)),
            other => other.clone(),
        }
    }
    let mut history = history.clone();
    for op in &mut history.ops {
        op.key = value(&op.key);
        op.input = value(&op.input);
        op.output = value(&op.output);
    }
    let rename = |names: &mut Vec<std::sync::Arc<str>>| {
        names.iter_mut().for_each(|name| *name = format!("client of {name}").into());
    };
    rename(&mut history.processes);
    rename(&mut history.sessions);
    history
}

#[test]
fn names_do_not_matter() {
    for seed in seeds(60) {
        let options =
            Objects { ops: 20, keys: 2, processes: 3, ..Objects::new(Kind::Register, seed) };
        let mut history = generate::objects(&options);
        generate::mutate(&mut history, &mut Rng::new(seed));
        let subject = Subject::Objects(Kind::Register);
        assert_eq!(
            verdict_kinds(&judge(&history, subject)),
            verdict_kinds(&judge(&renamed(&history), subject)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_history_is_linearizable_if_and_only_if_each_key_is() {
    for seed in seeds(60) {
        let options = Objects {
            ops: 30,
            keys: 3,
            processes: 4,
            domain: 3,
            ..Objects::new(Kind::Register, seed)
        };
        let mut history = generate::objects(&options);
        generate::mutate(&mut history, &mut Rng::new(seed));
        let subject = Subject::Objects(Kind::Register);
        let settings =
            Settings { level: Some(Level::Linearizable), allowance: &Unlimited, runner: &InTurn };
        let linearizable = |history: &History| {
            judge::judge(history, subject, settings).unwrap().levels[0].1.kind()
        };
        let mut keys: Vec<&Value> = history.ops.iter().map(|op| &op.key).collect();
        keys.sort_unstable();
        keys.dedup();
        let of_key = |key: &&Value| {
            let ids: Vec<OpId> =
                history.iter().filter(|(_, op)| op.key == **key).map(|(id, _)| id).collect();
            history.restrict(&ids)
        };
        let apart = keys.iter().map(|key| linearizable(&of_key(key))).max().unwrap();
        assert_eq!(linearizable(&history), apart, "seed {seed}");
    }
}

/// Limits every decision to the same small number of steps.
struct Few(u64);

impl judge::Allowance for Few {
    fn budget(&self, _: &str, _: judge::Share) -> Budget<'_> {
        Budget::new(Limits { steps: self.0, ..Limits::default() })
    }
}

#[test]
fn limits_cause_unknown_verdicts_but_no_wrong_ones() {
    let mut unknown = 0;
    for seed in seeds(20) {
        let options = Objects { ops: 60, domain: 2, ..Objects::new(Kind::Queue, seed) };
        let mut history = generate::objects(&options);
        generate::mutate(&mut history, &mut Rng::new(seed));
        let subject = Subject::Objects(Kind::Queue);
        let settings =
            |few| Settings { level: Some(Level::Linearizable), allowance: few, runner: &InTurn };
        let free = judge::judge(&history, subject, settings(&Unlimited)).unwrap();
        for steps in [1, 30, 1_000] {
            let few = Few(steps);
            let settings =
                Settings { level: Some(Level::Linearizable), allowance: &few, runner: &InTurn };
            let report = judge::judge(&history, subject, settings).unwrap();
            match &report.levels[0].1 {
                Verdict::Unknown(why) => {
                    assert_eq!(why.cause, Cause::Exhausted(Exhausted::Steps));
                    unknown += 1;
                }
                verdict => assert_eq!(verdict.kind(), free.levels[0].1.kind(), "seed {seed}"),
            }
        }
    }
    assert_coverage!(unknown > 0, "the limits were never reached");
}

/// Why a history of one register or of transactions violates a level.
fn reason(text: &str, level: Level) -> String {
    let history = quorate_check::format::read("test", text.as_bytes()).unwrap().history;
    let subject = Subject::infer(&history).unwrap().subject;
    match judge(&history, subject).verdict(level).unwrap() {
        Verdict::Violated(violation) => {
            let text = explain::text(&history, violation);
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn explanations_quote_complete_reads() {
    // The violation involves only processes 1 and 2, but the list also contains elements that process 0 appended.
    let text = "{:type :ok :process 0 :f :txn :value [[:append :x 1] [:append :x 2]]}
        {:type :ok :process 1 :f :txn :value [[:append :x 3] [:r :y []]]}
        {:type :ok :process 2 :f :txn :value [[:append :y 5] [:r :x [1 2]]]}
        {:type :ok :process 3 :f :txn :value [[:r :x [1 2 3]]]}";
    let reason = reason(text, Level::Serializable);
    assert!(reason.contains("process 2 (line 3) read :x=[1 2], which misses 3"), "{reason}");
}

#[test]
fn a_violation_ends_with_the_first_impossible_result() {
    let op = |process: u32, f: &str, input: &str, output: &str| {
        format!(
            "{{:type :invoke :process {process} :f :{f} :value {input}}}\n{{:type :ok :process {process} :f :{f} :value {output}}}\n"
        )
    };
    let mut text = String::new();
    for value in 0..4 {
        text += &op(0, "write", &value.to_string(), &value.to_string());
        text += &op(1, "cas", &format!("[{value} 7]"), &format!("[{value} 7]"));
    }
    text += &op(2, "read", "nil", "2");
    // If the same values were written later, they would explain a read before them and hide the real problem.
    text += &op(0, "write", "2", "2");
    text += &op(2, "read", "nil", "3");
    let reason = reason(&text, Level::Linearizable);
    assert!(reason.contains("process 2 read 2 (lines 17, 18) although"), "{reason}");
    assert!(
        reason.contains("linearizable until process 2's read of 2 (lines 17, 18) returns"),
        "{reason}"
    );
    assert!(!reason.contains("(lines 19, 20)"), "{reason}");
}

#[test]
fn the_model_of_a_history_is_detected() {
    for kind in Kind::ALL {
        let inferred = Subject::infer(&generate::objects(&Objects::new(kind, 1))).unwrap();
        assert_eq!(inferred.subject, Subject::Objects(kind), "{inferred}");
    }
    for kind in [txn::Kind::ListAppend, txn::Kind::RwRegister] {
        let inferred =
            Subject::infer(&generate::transactions(&Transactions::new(kind, 1))).unwrap();
        assert_eq!(inferred.subject, Subject::Txns(kind));
    }
}
