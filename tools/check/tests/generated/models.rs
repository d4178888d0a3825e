//! Compares the models with simulated objects that share no code with them.

use super::generate::{Objects, Rng, mutate, objects};
use quorate_check::history::{History, Outcome};
use quorate_check::limits::Budget;
use quorate_check::model::{Calls, Item, Kind, States};
use quorate_testkit::{assert_coverage, seeds};
use std::collections::BTreeSet;

fn parse(kind: Kind, history: &History) -> Calls {
    kind.parse(history).expect("the model has all operations")
}

/// Whether the model accepts all operations in call order. For histories of one client.
fn is_legal_in_turn(kind: Kind, history: &History) -> bool {
    let Calls { model, items } = parse(kind, history);
    let mut objects = model.objects();
    items.iter().all(|item| {
        let object = model.object(item.call).expect("every model here splits");
        objects.apply(object, item.call, item.certain)
    })
}

/// Whether a legal order of the operations respects real time, by trying all orders.
fn is_linearizable(kind: Kind, history: &History) -> bool {
    let Calls { model, items } = parse(kind, history);
    let objects: BTreeSet<_> = items.iter().map(|item| model.object(item.call)).collect();
    let budget = Budget::unlimited();
    objects.into_iter().all(|object| {
        let items: Vec<_> = items.iter().filter(|item| model.object(item.call) == object).collect();
        let mut states = model.states(&budget).expect("there is no limit");
        search(&mut *states, &items, 0, 0, &mut rustc_hash::FxHashSet::default())
    })
}

/// Continues a search after the operations in `done`, from the state after them.
fn search(
    states: &mut dyn States,
    items: &[&Item],
    done: u128,
    state: u32,
    seen: &mut rustc_hash::FxHashSet<(u128, u32)>,
) -> bool {
    if !seen.insert((done, state)) {
        return false;
    }
    let open = || (0..items.len()).filter(|at| done >> at & 1 == 0);
    if open().all(|at| !items[at].certain) {
        return true;
    }
    let first_return = open().map(|at| items[at].until).min();
    open().filter(|at| Some(items[*at].from) < first_return).any(|at| {
        let after =
            states.step(state, items[at].call, items[at].certain).expect("there is no limit");
        after.is_some_and(|after| search(states, items, done | 1 << at, after, seen))
    })
}

#[test]
fn histories_of_one_client_are_legal_unless_results_are_changed() {
    for kind in Kind::ALL {
        let mut spoiled = 0;
        let mut found = 0;
        for seed in seeds(60) {
            for (keys, domain) in [(1, 0), (3, 3)] {
                let options = Objects { processes: 1, keys, domain, ..Objects::new(kind, seed) };
                let history = objects(&options);
                assert!(is_legal_in_turn(kind, &history), "{options:?}");
                let mut bad = history;
                if !mutate(&mut bad, &mut Rng::new(seed)).is_empty() {
                    spoiled += 1;
                    found += usize::from(!is_legal_in_turn(kind, &bad));
                }
            }
        }
        assert_coverage!(
            spoiled >= 60 && found * 100 >= spoiled * 90,
            "{kind}: {found} of {spoiled}"
        );
    }
}

#[test]
fn histories_of_concurrent_clients_are_linearizable() {
    for kind in Kind::ALL {
        let mut found = 0;
        for seed in seeds(20) {
            for (keys, domain) in [(1, 0), (2, 3)] {
                let options = Objects {
                    ops: 24,
                    processes: 3,
                    keys,
                    domain,
                    info_permille: 60,
                    fail_permille: 60,
                    ..Objects::new(kind, seed)
                };
                let history = objects(&options);
                assert!(is_linearizable(kind, &history), "{options:?}");
                let mut bad = history;
                mutate(&mut bad, &mut Rng::new(seed));
                found += usize::from(!is_linearizable(kind, &bad));
            }
        }
        assert_coverage!(found >= 10, "{kind}: only {found} of 40");
    }
}

#[test]
fn calls_with_unknown_outcome_are_legal_in_every_state() {
    for kind in Kind::ALL {
        for seed in seeds(5) {
            let history = objects(&Objects { ops: 40, domain: 4, ..Objects::new(kind, seed) });
            let Calls { model, items } = parse(kind, &history);
            let object = items.first().map(|item| model.object(item.call));
            let calls = items.iter().filter(|item| Some(model.object(item.call)) == object);
            let calls: Vec<u32> = calls.map(|item| item.call).collect();
            let budget = Budget::unlimited();
            let mut states = model.states(&budget).unwrap();
            let mut state = 0;
            for call in &calls {
                assert!(
                    calls.iter().all(|other| states.peek(state, *other, false).is_legal),
                    "{kind} {seed}"
                );
                state = states.step(state, *call, false).unwrap().unwrap();
            }
        }
    }
}

#[test]
fn equal_options_generate_equal_histories() {
    for kind in Kind::ALL {
        let options = Objects { info_permille: 50, ..Objects::new(kind, 7) };
        let history = objects(&options);
        assert_eq!(history, objects(&options));
        assert_eq!(history.ops.len(), 100);
        assert_ne!(history, objects(&Objects { seed: 8, ..options }));
        assert!(history.ops.iter().any(|op| op.outcome == Outcome::Info), "{kind}");
    }
}
