//! Compares every verdict on small random histories with the verifier's search through all orders, which shares no code
//! with the checkers.
//!
//! The histories are varied rather than realistic: transactions write a key several times and read it in between, lists
//! lack or repeat elements, and results are exchanged between processes. Each level must have the correct verdict, and
//! its proof must be confirmed.

use super::generate;
use super::judge;
use quorate_check::explain::verify::{Check, Flaw, Objects, Txns};
use quorate_check::format;
use quorate_check::history::{History, OpId, Outcome, Value};
use quorate_check::judge::{Unlimited, confirm};
use quorate_check::level::Level;
use quorate_check::limits::Budget;
use quorate_check::model::Kind;
use quorate_check::subject::Subject;
use quorate_check::txn;
use quorate_check::verdict::{Refutation, Report, Verdict, VerdictKind, Violation, Witness};
use quorate_testkit::{assert_distribution, seeds};
use quorate_types::Rng;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// A verdict that the history violates a level, with the whole history as its only proof.
fn violated(history: &History) -> Verdict {
    let ops = history.iter().map(|(id, _)| id).collect();
    let anomaly = "";
    let reason = String::new();
    let refutation = Refutation::Direct;
    Verdict::Violated(Box::new(Violation { anomaly, ops, reason, refutation }))
}

/// The correct verdict according to the verifier's search, if it supports the level.
fn expected(check: &Check) -> Option<VerdictKind> {
    match check {
        Check::Confirmed => Some(VerdictKind::Violated),
        Check::Flawed(Flaw::OrderExists) => Some(VerdictKind::Holds),
        _ => None,
    }
}

/// How often each level had each verdict.
type Tally = BTreeMap<(Level, VerdictKind), u32>;

/// Compares all verdicts, and lets the verifier check all proofs.
fn compare(
    history: &History,
    subject: Subject,
    search: &dyn Fn(Level, &Verdict) -> Check,
    shown: &str,
    tally: &mut Tally,
) -> Report {
    let report = judge(history, subject);
    let claim = violated(history);
    for (level, verdict) in &report.levels {
        let Some(expected) = expected(&search(*level, &claim)) else { continue };
        assert_eq!(verdict.kind(), expected, "{level} of {shown}\n{verdict:#?}");
        *tally.entry((*level, expected)).or_default() += 1;
    }
    for (level, check) in confirm(history, subject, &report, &Unlimited).unwrap() {
        let verdict = report.verdict(level).unwrap();
        assert!(!matches!(check, Check::Flawed(_)), "{level} of {shown}\n{check:?}: {verdict:#?}");
        let is_shown = matches!(verdict, Verdict::Violated(_) | Verdict::Holds(Witness::Orders(_)));
        let is_known = expected(&search(level, &claim)).is_some();
        assert!(
            !(is_shown && is_known) || check == Check::Confirmed,
            "{level} of {shown}\n{check:?}: {verdict:#?}"
        );
    }
    report
}

/// Checks that all reads quoted in the explanation of a violation exist in the history.
fn quotes_are_true(history: &History, report: &Report, shown: &str) {
    for (_, verdict) in &report.levels {
        let Verdict::Violated(violation) = verdict else { continue };
        for quote in violation.reason.split(" read :").skip(1) {
            let Some((key, rest)) = quote.split_once('=') else { continue };
            if key.contains(' ') {
                continue;
            }
            let end = if rest.starts_with('[') {
                rest.find(']').map(|at| at + 1)
            } else {
                rest.find([',', ' '])
            };
            let read = format!("[:r :{key} {}]", &rest[..end.unwrap_or(rest.len())]);
            let is_true = history.ops.iter().any(|op| op.output.to_string().contains(&read));
            assert!(is_true, "{read} in {:?} of {shown}", violation.reason);
        }
    }
}

struct Drawn {
    process: u64,
    outcome: Outcome,
    /// Key and written value; reads have no value.
    mops: Vec<(char, Option<u64>)>,
}

/// Calls and returns in line order. Each transaction's number occurs twice.
fn draw(rng: &mut Rng) -> (Vec<Drawn>, Vec<usize>) {
    let count = rng.between(1, 5);
    let processes = rng.between(1, 4);
    let mut txns = Vec::new();
    let mut events = Vec::new();
    let mut next = 0;
    let mut open: Vec<Option<usize>> = vec![None; processes as usize];
    while (txns.len() as u64) < count || open.iter().any(Option::is_some) {
        let process = rng.below(processes);
        if let Some(at) = open[process as usize].take() {
            events.push(at);
        } else if (txns.len() as u64) < count {
            let mut mop = |rng: &mut Rng| {
                next += 1;
                (if rng.chance(2, 3) { 'x' } else { 'y' }, rng.chance(1, 2).then_some(next))
            };
            let mops = (0..rng.between(1, 3)).map(|_| mop(rng)).collect();
            let outcome = match rng.below(16) {
                0 => Outcome::Fail,
                1 => Outcome::Info,
                _ => Outcome::Ok,
            };
            open[process as usize] = Some(txns.len());
            events.push(txns.len());
            txns.push(Drawn { process, outcome, mops });
        }
    }
    (txns, events)
}

/// Transactions as Jepsen writes them. They commit in some order and read from snapshots; some reads are wrong.
fn transactions(rng: &mut Rng, kind: txn::Kind) -> String {
    let (txns, events) = draw(rng);
    let mut commits: Vec<usize> = (0..txns.len()).collect();
    for at in 1..commits.len() {
        if rng.chance(1, 3) {
            commits.swap(at - 1, at);
        }
    }
    let is_list = kind == txn::Kind::ListAppend;
    let odds = rng.between(4, 20);
    let mut outputs = vec![String::new(); txns.len()];
    let mut lists: BTreeMap<char, Vec<u64>> = BTreeMap::new();
    for at in commits {
        let before = lists.clone();
        for (key, written) in &txns[at].mops {
            let list = lists.entry(*key).or_default();
            if let Some(value) = written {
                list.push(*value);
                write!(outputs[at], "[{} :{key} {value}] ", if is_list { ":append" } else { ":w" })
                    .unwrap();
                continue;
            }
            let mut seen = if rng.chance(1, odds) {
                before.get(key).cloned().unwrap_or_default()
            } else {
                list.clone()
            };
            if rng.chance(1, odds) {
                seen.pop();
            }
            if rng.chance(1, 2 * odds) && !seen.is_empty() {
                seen.remove(0);
            }
            if rng.chance(1, 2 * odds) && seen.len() > 1 {
                let last = seen.len() - 1;
                seen.swap(last - 1, last);
            }
            let seen = match (is_list, seen.last()) {
                (true, _) => format!("{seen:?}"),
                (false, None) => "nil".to_owned(),
                (false, Some(last)) => last.to_string(),
            };
            write!(outputs[at], "[:r :{key} {seen}] ").unwrap();
        }
        if txns[at].outcome == Outcome::Fail {
            lists = before;
        }
    }
    let mut text = String::new();
    for (line, at) in events.iter().enumerate() {
        let Drawn { process, outcome, mops } = &txns[*at];
        let is_call = !events[..line].contains(at);
        let input: String = mops
            .iter()
            .map(|(key, written)| match written {
                Some(value) => {
                    format!("[{} :{key} {value}] ", if is_list { ":append" } else { ":w" })
                }
                None => format!("[:r :{key} nil] "),
            })
            .collect();
        let (word, value) = match outcome {
            _ if is_call => ("invoke", &input),
            Outcome::Ok => ("ok", &outputs[*at]),
            Outcome::Fail => ("fail", &input),
            Outcome::Info => ("info", &input),
        };
        writeln!(
            text,
            "{{:type :{word} :process {process} :f :txn :value [{}]}}",
            value.trim_end()
        )
        .unwrap();
    }
    text
}

#[test]
fn transaction_verdicts_agree_with_the_search_through_all_orders() {
    for kind in [txn::Kind::ListAppend, txn::Kind::RwRegister] {
        let mut tally = Tally::new();
        for seed in seeds(300) {
            let text = transactions(&mut Rng::new(seed), kind);
            let history = format::read("drawn", text.as_bytes()).unwrap().history;
            let txns = Txns::new(&history);
            let search =
                |level: Level, claim: &Verdict| txns.verdict(level, claim, &Budget::unlimited());
            let shown = format!("{text}(seed {seed})");
            let report = compare(&history, Subject::Txns(kind), &search, &shown, &mut tally);
            quotes_are_true(&history, &report, &shown);
        }
        let is_spread = tally.len() == 18 && tally.values().all(|count| *count > 5);
        assert_distribution!(is_spread, "{tally:?}");
    }
}

/// Operations of a few processes. Some results are exchanged, including empty ones.
fn objects(rng: &mut Rng, kind: Kind, seed: u64) -> History {
    let options = generate::Objects {
        ops: rng.between(2, 6) as usize,
        processes: rng.between(1, 3) as u32,
        keys: rng.between(1, 2) as u32,
        domain: rng.below(4) as u32,
        info_permille: 60,
        ..generate::Objects::new(kind, seed)
    };
    let mut history = generate::objects(&options);
    for _ in 0..rng.below(3) {
        let [one, other] = [(); 2].map(|()| rng.below(history.ops.len() as u64) as usize);
        let a = &history.ops[one];
        let b = &history.ops[other];
        if a.f == b.f
            && a.outcome == b.outcome
            && matches!((&a.input, &b.input), (Value::Nil, Value::Nil))
        {
            let output = a.output.clone();
            history.ops[one].output = std::mem::replace(&mut history.ops[other].output, output);
        }
    }
    history
}

#[test]
fn object_verdicts_agree_with_the_search_through_all_orders() {
    for kind in Kind::ALL {
        let mut tally = Tally::new();
        for seed in seeds(80) {
            let history = objects(&mut Rng::new(seed), kind, seed);
            let shown = |id: OpId| history.describe(id) + "\n";
            let shown: String = history.iter().map(|(id, _)| shown(id)).collect();
            let objects = Objects::new(kind.parse(&history).unwrap(), &history);
            let search =
                |level: Level, claim: &Verdict| objects.verdict(level, claim, &Budget::unlimited());
            compare(
                &history,
                Subject::Objects(kind),
                &search,
                &format!("{kind}, seed {seed}: {shown}"),
                &mut tally,
            );
        }
    }
}
