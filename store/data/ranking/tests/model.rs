//! Long random runs against a naive model.
//!
//! `TEST_SEED=7 cargo test -p quorate-ranking --test all model` runs one seed again.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_ranking::{Ranking, Score};
use quorate_testkit::seeds;
use quorate_types::Rng;
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 16;
const OPERATIONS: usize = 600;

/// The simplest possible implementation of a ranking.
#[derive(Default)]
struct Model {
    order: BTreeSet<(Score, Vec<u8>)>,
    scores: BTreeMap<Vec<u8>, Score>,
}

impl Model {
    fn insert(&mut self, member: &[u8], score: Score) -> Option<Score> {
        let same = self.scores.get(member).filter(|old| **old == score);
        if same.is_some() {
            return same.copied();
        }
        let old = self.scores.insert(member.to_vec(), score);
        if let Some(old) = old {
            self.order.remove(&(old, member.to_vec()));
        }
        self.order.insert((score, member.to_vec()));
        old
    }

    fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let old = self.scores.remove(member)?;
        self.order.remove(&(old, member.to_vec()));
        Some(old)
    }

    fn rank(&self, member: &[u8]) -> Option<usize> {
        let score = *self.scores.get(member)?;
        Some(self.order.range(..(score, member.to_vec())).count())
    }

    fn pop(&mut self, last: bool) -> Option<(Vec<u8>, Score)> {
        let (score, member) = if last { self.order.pop_last()? } else { self.order.pop_first()? };
        self.scores.remove(&member);
        Some((member, score))
    }

    fn listed(&self) -> Vec<(Vec<u8>, u64)> {
        self.order.iter().map(|(score, member)| (member.clone(), bits(*score))).collect()
    }
}

fn bits(score: Score) -> u64 {
    score.get().to_bits()
}

fn same(a: Option<Score>, b: Option<Score>) -> bool {
    a.map(bits) == b.map(bits)
}

/// How one seed's members and scores are drawn.
struct Plan {
    members: u64,
    scores: u64,
    long: bool,
    grows: u64,
}

impl Plan {
    fn draw(rng: &mut Rng) -> Plan {
        Plan {
            members: [3, 40, 400, 5000][rng.below(4) as usize],
            scores: [1, 2, 30, u64::MAX][rng.below(4) as usize],
            long: rng.chance(1, 4),
            grows: rng.between(20, 80),
        }
    }

    fn member(&self, rng: &mut Rng) -> Vec<u8> {
        let number = rng.below(self.members);
        let mut member = match number % 7 {
            0 => number.to_be_bytes().to_vec(),
            1 => format!("m{number}").into_bytes(),
            _ => format!("player:{number}").into_bytes(),
        };
        if number == 0 {
            member.clear();
        }
        if self.long && number.is_multiple_of(5) {
            let len = [200, 253, 254, 255, 300, 2000, 9000, 70_000][(number / 5 % 8) as usize];
            member.resize(len + (number % 3) as usize, b'x');
            member.extend_from_slice(&number.to_le_bytes());
        }
        member
    }

    fn score(&self, rng: &mut Rng) -> Score {
        let value = match rng.below(30) {
            0 => f64::INFINITY,
            1 => f64::NEG_INFINITY,
            2 => -0.0,
            3 => 0.0,
            4 => f64::from_bits(rng.next_u64()),
            _ if self.scores == u64::MAX => rng.below(1 << 40) as f64 / 1000.0 - 1e6,
            _ => rng.below(self.scores) as f64,
        };
        Score::new(value).unwrap_or(Score::new(1.0).unwrap())
    }
}

/// One change, made to both; the results must agree.
fn change(rng: &mut Rng, plan: &Plan, ranking: &mut Ranking, model: &mut Model) {
    let member = plan.member(rng);
    match rng.below(100) {
        n if n < plan.grows => {
            let score = plan.score(rng);
            assert!(same(ranking.insert(&member, score), model.insert(&member, score)));
        }
        n if n < 84 => assert!(same(ranking.remove(&member), model.remove(&member))),
        n if n < 92 => {
            let items: Vec<_> =
                (0..rng.below(40)).map(|_| (plan.member(rng), plan.score(rng))).collect();
            let borrowed: Vec<_> =
                items.iter().map(|(member, score)| (&member[..], *score)).collect();
            let mut old = Vec::new();
            ranking.insert_batch(&borrowed, &mut old);
            assert_eq!(old.len(), items.len());
            items
                .iter()
                .zip(old)
                .for_each(|((m, score), old)| assert!(same(model.insert(m, *score), old)));
        }
        n if n < 98 => {
            let last = rng.chance(1, 2);
            let popped = if last { ranking.pop_last() } else { ranking.pop_first() };
            let expected = model.pop(last);
            assert_eq!(popped.map(|(m, s)| (m, bits(s))), expected.map(|(m, s)| (m, bits(s))));
        }
        _ => {
            let from = rng.below(ranking.len() as u64 + 2) as usize;
            let to = from.saturating_add(rng.below(ranking.len() as u64 / 2 + 2) as usize);
            let gone: Vec<_> = model.order.iter().skip(from).take(to - from).cloned().collect();
            assert_eq!(ranking.remove_ranks(from..to), gone.len());
            gone.iter()
                .for_each(|(score, member)| assert!(same(model.remove(member), Some(*score))));
        }
    }
    assert_eq!(ranking.len(), model.order.len());
}

/// Compares queries for one member and one rank.
fn query(rng: &mut Rng, plan: &Plan, ranking: &Ranking, model: &Model) {
    let member = plan.member(rng);
    let score = plan.score(rng);
    assert_eq!(ranking.rank(&member), model.rank(&member));
    assert!(same(ranking.score(&member), model.scores.get(&member).copied()));
    let before = model.order.range(..(score, member.clone())).count();
    assert_eq!(ranking.count_before(score, &member), before);
    assert_eq!(ranking.count_below(score), model.order.iter().filter(|(s, _)| *s < score).count());
    assert_eq!(ranking.count_to(score), model.order.iter().filter(|(s, _)| *s <= score).count());
    let rank = rng.below(model.order.len() as u64 + 1) as usize;
    let expected = model.order.iter().nth(rank).map(|(score, member)| (&member[..], bits(*score)));
    assert_eq!(ranking.select(rank).map(|(member, score)| (member, bits(score))), expected);
    let to = rank + rng.below(200) as usize;
    let mut middle = ranking.iter(rank..to);
    let mut front = Vec::new();
    let mut back = Vec::new();
    loop {
        let item = if rng.chance(1, 2) { middle.next() } else { middle.next_back() };
        let Some((member, score)) = item else { break };
        // Its rank shows which end it came from.
        let near_front = ranking.rank(member) == Some(rank + front.len());
        if near_front { front.push((member, score)) } else { back.push((member, score)) }
    }
    front.extend(back.into_iter().rev());
    let expected = model.order.iter().skip(rank).take(to - rank);
    assert!(
        front.into_iter().map(|(m, s)| (m, bits(s))).eq(expected.map(|(s, m)| (&m[..], bits(*s))))
    );
}

/// Compares everything: batches, iteration and invariants.
fn compare(rng: &mut Rng, plan: &Plan, ranking: &Ranking, model: &Model) {
    ranking.check_invariants();
    let listed: Vec<_> = ranking.iter(0..usize::MAX).map(|(m, s)| (m.to_vec(), bits(s))).collect();
    assert_eq!(listed, model.listed());
    let members: Vec<_> = (0..50).map(|_| plan.member(rng)).collect();
    let members: Vec<&[u8]> = members.iter().map(|member| &member[..]).collect();
    let mut ranks = Vec::new();
    let mut scores = Vec::new();
    ranking.ranks(&members, &mut ranks);
    ranking.scores(&members, &mut scores);
    assert!(members.iter().zip(ranks).all(|(member, rank)| rank == model.rank(member)));
    assert!(
        members
            .iter()
            .zip(scores)
            .all(|(member, score)| same(score, model.scores.get(*member).copied()))
    );
    let sorted =
        Ranking::from_sorted(3, model.order.iter().map(|(score, member)| (&member[..], *score)))
            .unwrap();
    sorted.check_invariants();
    assert!(sorted.iter(0..sorted.len()).map(|(m, s)| (m.to_vec(), bits(s))).eq(model.listed()));
    assert!(
        gathered(rng, model)
            .iter(0..sorted.len())
            .map(|(m, s)| (m.to_vec(), bits(s)))
            .eq(model.listed())
    );
}

/// A ranking that was given the model's members in another order, and some of them again with other
/// scores.
fn gathered(rng: &mut Rng, model: &Model) -> Ranking {
    let mut members: Vec<(u64, &[u8], Score)> =
        model.scores.iter().map(|(member, score)| (rng.next_u64(), &member[..], *score)).collect();
    members.sort_unstable_by_key(|(place, ..)| *place);
    let mut gathered = Ranking::with_seed(3);
    let mut new = 0;
    for members in members.chunks(100) {
        let items: Vec<_> = members.iter().map(|(_, member, score)| (*member, *score)).collect();
        let again = items[..items.len() / 2].iter().map(|(member, _)| (*member, items[0].1));
        let all: Vec<_> = items.iter().copied().chain(again).collect();
        gathered.gather(&all, |_, _| new += 1);
        assert!(items.iter().all(|(member, score)| gathered.score(member) == Some(*score)));
    }
    assert_eq!(new, members.len());
    gathered.put_in_order();
    gathered.check_invariants();
    gathered
}

/// A ranking and a model with `members` longer members, which the plan's changes then mix with.
fn preloaded(rng: &mut Rng, plan: &Plan, seed: u64, members: usize) -> (Ranking, Model) {
    let mut model = Model::default();
    for number in 0..members {
        model.insert(format!("preloaded:{number}").as_bytes(), plan.score(rng));
    }
    let items = model.order.iter().map(|(score, member)| (&member[..], *score));
    (Ranking::from_sorted(seed, items).unwrap(), model)
}

fn run(seed: u64, operations: usize) -> Ranking {
    let mut rng = Rng::new(seed);
    let plan = Plan::draw(&mut rng);
    let mut ranking = Ranking::with_seed(seed);
    let mut model = Model::default();
    if seed.is_multiple_of(3) {
        (ranking, model) = preloaded(&mut rng, &plan, seed, operations * 5);
    }
    for at in 0..operations {
        change(&mut rng, &plan, &mut ranking, &mut model);
        if at.is_multiple_of(16) {
            query(&mut rng, &plan, &ranking, &model);
        }
        if at % 100 == 99 {
            compare(&mut rng, &plan, &ranking, &model);
        }
    }
    ranking
}

/// Prints the seed if the run fails.
struct Named(u64);

impl Drop for Named {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("again: TEST_SEED={} cargo test -p quorate-ranking --test all model", self.0);
        }
    }
}

#[test]
fn random_runs_agree_with_the_model_and_leave_equal_nodes() {
    for seed in seeds(SEEDS) {
        // Only long campaigns get to the later seeds.
        let operations = if seed < SEEDS { OPERATIONS } else { OPERATIONS * 10 };
        let _named = Named(seed);
        let ranking = run(seed, operations);
        if seed.is_multiple_of(8) {
            assert_eq!(ranking.structure_hash(), run(seed, operations).structure_hash());
        }
    }
}
