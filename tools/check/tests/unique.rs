//! Compares the methods for unique values with brute force: verdicts must be equal, orders must be
//! valid, and violations must be complete.

use quorate_check::history::{Op, OpId, Point, SessionId};
use quorate_check::limits::Budget;
use quorate_check::linear::unique;
use quorate_check::model::{Access, Calls, Discipline, Item, Model, UnsupportedOp};
use quorate_check::verdict::{Refutation, Relation, Verdict, Violation, Witness};
use quorate_testkit::{assert_distribution, seeds};
use quorate_types::Rng;

/// Calls and results for all disciplines.
#[derive(Clone, PartialEq, Eq, Debug)]
enum TinyCall {
    Read(Option<u32>),
    Write(u32),
    Swap(Option<u32>, u32),
    Insert(u32),
    Remove(Option<u32>),
    Add(u32),
    Saw(Vec<u32>),
}

/// Any discipline, implemented with a vector of values. A register contains at most one value.
#[derive(Clone)]
struct Tiny(Discipline);

impl Model for Tiny {
    type State = Vec<u32>;
    type Call = TinyCall;

    const NAME: &'static str = "tiny";

    fn parse(&mut self, op: &Op) -> Result<TinyCall, UnsupportedOp> {
        Err(UnsupportedOp::UnknownFunction {
            model: Self::NAME,
            f: op.f.to_string(),
            known: "nothing",
        })
    }

    fn object(&self, _: &TinyCall) -> Option<u32> {
        Some(0)
    }

    fn object_name(&self, _: u32) -> String {
        "it".to_owned()
    }

    fn initial(&self) -> Self::State {
        Vec::new()
    }

    fn step(&self, state: &Self::State, call: &TinyCall, seen: bool) -> Option<Self::State> {
        let mut next = state.clone();
        let value = state.first().copied();
        let legal = match call {
            TinyCall::Read(saw) => *saw == value,
            TinyCall::Write(value) => {
                next = vec![*value];
                true
            }
            TinyCall::Swap(old, new) => {
                if *old == value {
                    next = vec![*new];
                }
                *old == value
            }
            TinyCall::Insert(value) => {
                next.push(*value);
                true
            }
            TinyCall::Remove(None) => state.is_empty(),
            TinyCall::Remove(removed) => {
                if *removed == value {
                    next.remove(0);
                }
                *removed == value
            }
            TinyCall::Add(value) => {
                next.push(*value);
                if self.0 == Discipline::Set {
                    next.sort_unstable();
                }
                true
            }
            TinyCall::Saw(values) => state == values,
        };
        (legal || !seen).then_some(next)
    }

    fn discipline(&self) -> Discipline {
        self.0
    }

    fn accesses(&self, call: &TinyCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = 0;
        match call {
            TinyCall::Read(_) | TinyCall::Saw(_) if !seen => {}
            TinyCall::Swap(..) | TinyCall::Remove(_) if !seen => return false,
            TinyCall::Read(value) => out.push(Access::Read { object, value: *value }),
            TinyCall::Write(value) => out.push(Access::Write { object, value: *value }),
            TinyCall::Swap(old, new) => {
                out.push(Access::Read { object, value: *old });
                out.push(Access::Write { object, value: *new });
            }
            TinyCall::Insert(value) => {
                out.push(Access::Insert { object, value: *value });
            }
            TinyCall::Remove(Some(value)) => out.push(Access::Remove { object, value: *value }),
            TinyCall::Remove(None) => out.push(Access::Empty { object }),
            TinyCall::Add(value) => out.push(Access::Add { object, value: *value }),
            TinyCall::Saw(values) => {
                let ordered = self.0 == Discipline::List;
                out.push(Access::Saw { object, values: values.clone().into(), ordered });
            }
        }
        true
    }
}

/// Tries every order.
fn brute(model: &Tiny, items: &[Item<TinyCall>], done: u32, state: &Vec<u32>) -> bool {
    let is_left = |at: usize| done & (1 << at) == 0;
    if (0..items.len()).all(|at| !is_left(at) || !items[at].certain) {
        return true;
    }
    (0..items.len()).filter(|at| is_left(*at)).any(|at| {
        let item = &items[at];
        let mut others = items.iter().enumerate();
        let is_next = others.all(|(other, before)| !is_left(other) || before.until >= item.from);
        let next = if is_next { model.step(state, &item.call, item.certain) } else { None };
        next.is_some_and(|next| brute(model, items, done | (1 << at), &next))
    })
}

/// An operation with its interval, before ranks are assigned.
struct GraphBuilder {
    from: u64,
    until: u64,
    call: TinyCall,
    certain: bool,
}

/// A correct execution, possibly changed afterwards.
fn generate(discipline: Discipline, rng: &mut Rng, count: usize) -> Vec<Item<TinyCall>> {
    let spread = [2, 8, 16, 40][rng.below(4) as usize];
    let swaps = rng.chance(1, 3);
    let model = Tiny(discipline);
    let mut state = Vec::new();
    let mut drafts = Vec::new();
    for place in 0..count {
        let at = 1000 + 10 * place as u64;
        let call = next_call(discipline, swaps, rng, place as u32, &state);
        let can_doubt = matches!(
            call,
            TinyCall::Write(_) | TinyCall::Insert(..) | TinyCall::Add(_) | TinyCall::Read(_)
        );
        let certain = !(can_doubt && rng.chance(1, 6));
        if certain || rng.chance(1, 2) {
            state = model.step(&state, &call, certain).expect("the call was made for this state");
        }
        drafts.push(GraphBuilder {
            from: at - rng.below(spread) - 1,
            until: at + rng.below(spread) + 1,
            call,
            certain,
        });
    }
    if rng.chance(7, 8) {
        (0..=rng.below(4)).for_each(|_| mutate(rng, &mut drafts));
    }
    ranked(rng, drafts)
}

fn next_call(
    discipline: Discipline,
    swaps: bool,
    rng: &mut Rng,
    place: u32,
    state: &[u32],
) -> TinyCall {
    // Neither consecutive nor ascending.
    let fresh = (place * 5 + 3) % 37;
    let does_change = rng.chance(1, 2);
    match discipline {
        Discipline::Register if does_change && swaps && rng.chance(2, 3) => {
            TinyCall::Swap(state.first().copied(), fresh)
        }
        Discipline::Register if does_change => TinyCall::Write(fresh),
        Discipline::Register => TinyCall::Read(state.first().copied()),
        Discipline::Set | Discipline::List if does_change => TinyCall::Add(fresh),
        Discipline::Set | Discipline::List => TinyCall::Saw(state.to_vec()),
        _ if does_change => TinyCall::Insert(fresh),
        _ => TinyCall::Remove(state.first().copied()),
    }
}

/// Exchanges or changes results, or moves an interval.
fn mutate(rng: &mut Rng, drafts: &mut [GraphBuilder]) {
    let [a, b] = [0; 2].map(|_| rng.below(drafts.len() as u64) as usize);
    let shift = rng.below(40);
    let is_result = |call: &TinyCall| {
        matches!(call, TinyCall::Read(_) | TinyCall::Remove(_) | TinyCall::Saw(_))
    };
    match rng.below(6) {
        0 | 1 if drafts[a].certain && drafts[b].certain => {
            let call = drafts[a].call.clone();
            drafts[a].call = std::mem::replace(&mut drafts[b].call, call);
        }
        2 if is_result(&drafts[a].call) && is_result(&drafts[b].call) && drafts[a].certain => {
            drafts[a].call = drafts[b].call.clone();
        }
        3 => {
            drafts[a].from += shift;
            drafts[a].until += shift;
        }
        4 => drafts[a].from -= shift,
        _ => match &mut drafts[a].call {
            TinyCall::Remove(value) | TinyCall::Read(value) => *value = None,
            TinyCall::Saw(values) if !values.is_empty() => {
                values.remove(rng.below(values.len() as u64) as usize);
            }
            _ => {}
        },
    }
}

/// Replaces times by ranks. Equal times are ordered arbitrarily.
fn ranked(rng: &mut Rng, drafts: Vec<GraphBuilder>) -> Vec<Item<TinyCall>> {
    let mut points = Vec::new();
    for (at, draft) in drafts.iter().enumerate() {
        points.push((draft.from, rng.next_u64(), false, at));
        if draft.certain {
            points.push((draft.until.max(draft.from + 1), rng.next_u64(), true, at));
        }
    }
    points.sort_unstable();
    let mut ranks = vec![(Point(0), Point::NEVER); drafts.len()];
    for (rank, (.., is_return, at)) in points.into_iter().enumerate() {
        let rank = Point(rank as u32);
        *(if is_return { &mut ranks[at].1 } else { &mut ranks[at].0 }) = rank;
    }
    let mut items: Vec<Item<TinyCall>> = drafts
        .into_iter()
        .zip(ranks)
        .map(|(draft, (from, until))| {
            let GraphBuilder { call, certain, .. } = draft;
            Item { id: OpId(0), call, from, until, session: SessionId(0), certain }
        })
        .collect();
    items.sort_by_key(|item| item.from);
    // Ids need not be indices.
    (0..).zip(&mut items).for_each(|(at, item)| item.id = OpId(10 + 2 * at));
    items
}

fn by_id(items: &[Item<TinyCall>], id: OpId) -> &Item<TinyCall> {
    items.iter().find(|item| item.id == id).expect("verdicts name operations of the history")
}

/// Checks that the order contains each certain operation once, respects real time, and is legal.
fn assert_witness(model: &Tiny, items: &[Item<TinyCall>], witness: &Witness, context: &str) {
    let Witness::Orders(sequences) = witness else { panic!("{witness:?} {context}") };
    assert_eq!((sequences.len(), &*sequences[0].scope), (1, "it"), "{context}");
    let order: Vec<&Item<TinyCall>> = sequences[0].ops.iter().map(|id| by_id(items, *id)).collect();
    let times = |item: &Item<TinyCall>| order.iter().filter(|other| other.id == item.id).count();
    assert!(
        items.iter().all(|item| times(item) == 1 || !item.certain && times(item) == 0),
        "{context}"
    );
    let mut state = model.initial();
    let mut latest = Point(0);
    for item in &order {
        assert!(item.until >= latest, "real time at {item:?} of {order:#?} {context}");
        latest = latest.max(item.from);
        let next = model.step(&state, &item.call, item.certain);
        state = next.unwrap_or_else(|| panic!("{item:?} of {order:#?} {context}"));
    }
}

/// Checks that the named operations have no legal order by themselves, and that real-time edges are
/// correct.
fn assert_violation(model: &Tiny, items: &[Item<TinyCall>], violation: &Violation, context: &str) {
    let ops = &violation.ops;
    assert!(ops.is_sorted_by(|a, b| a < b) && !ops.is_empty(), "{violation:?} {context}");
    let core: Vec<_> = items.iter().filter(|item| ops.contains(&item.id)).cloned().collect();
    assert_eq!(core.len(), ops.len(), "{context}");
    assert!(!brute(model, &core, 0, &Vec::new()), "{violation:#?} {context}");
    if let Refutation::Cycle(edges) = &violation.refutation {
        assert!(edges.len() > 1, "{violation:#?} {context}");
        for (edge, next) in edges.iter().zip(edges.iter().cycle().skip(1)) {
            assert_eq!(edge.to, next.from, "{violation:#?} {context}");
            assert!(ops.contains(&edge.from), "{violation:#?} {context}");
            let [from, to] = [edge.from, edge.to].map(|id| by_id(items, id));
            assert!(
                edge.relation != Relation::RealTime || from.until < to.from,
                "{violation:#?} {context}"
            );
        }
    }
}

fn agree(discipline: Discipline) {
    const SEEDS: u64 = 4000;
    let model = Tiny(discipline);
    let mut held = 0;
    let mut violated = 0;
    let mut declined = 0;
    // Regression test: for seed 16,023, a register's violation named operations that did not
    // contradict each other.
    for seed in seeds(SEEDS).chain([16_023]) {
        let mut rng = Rng::new(seed);
        let count = if rng.chance(1, 8) { rng.between(1, 4) } else { rng.between(6, 8) } as usize;
        let items = generate(discipline, &mut rng, count);
        let context = format!("seed {seed} of {discipline:?}: {items:#?}");
        let expect = brute(&model, &items, 0, &Vec::new());
        let calls = Calls::new(model.clone(), items.clone());
        match unique::decide(&*calls.model, &calls.items, &Budget::unlimited()) {
            None => declined += 1,
            Some(Verdict::Holds(witness)) => {
                assert!(expect, "{witness:?} {context}");
                assert_witness(&model, &items, &witness, &context);
                held += 1;
            }
            Some(Verdict::Violated(violation)) => {
                assert!(!expect, "{violation:#?} {context}");
                assert_violation(&model, &items, &violation, &context);
                violated += 1;
            }
            Some(Verdict::Unknown(unknown)) => panic!("{unknown:?} {context}"),
        }
    }
    let counts = format!("{discipline:?}: {held} held, {violated} violated, {declined} declined");
    assert_distribution!(
        held > SEEDS / 5 && violated > SEEDS / 5 && declined < SEEDS / 4,
        "{counts}"
    );
}

#[test]
fn registers_agree_with_brute_force() {
    agree(Discipline::Register);
}

#[test]
fn queues_agree_with_brute_force() {
    agree(Discipline::Fifo);
}

#[test]
fn sets_agree_with_brute_force() {
    agree(Discipline::Set);
}

#[test]
fn lists_agree_with_brute_force() {
    agree(Discipline::List);
}
