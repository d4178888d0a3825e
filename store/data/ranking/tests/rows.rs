//! The stored rows follow a ranking, whatever happens between two saves, and the newest generation
//! gets all of them.

use quorate_ranking::{Ranking, Score};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::Rng;
use std::collections::BTreeMap;

type Rows = BTreeMap<Vec<u8>, u64>;

fn drawn(rng: &mut Rng) -> (Vec<u8>, Option<Score>) {
    (format!("player:{}", rng.below(700)).into_bytes(), Score::new(rng.below(90) as f64))
}

fn change(ranking: &mut Ranking, rng: &mut Rng) {
    let (member, score) = drawn(rng);
    match (rng.below(20), score) {
        (0..12, Some(score)) => drop(ranking.insert(&member, score).is_some()),
        (12..18, _) => drop(ranking.remove(&member).is_some()),
        (18, _) => drop(ranking.pop_first()),
        _ => {
            let start = rng.below(800) as usize;
            ranking.remove_ranks(start..start + rng.below(500) as usize);
        }
    }
}

fn content(ranking: &Ranking) -> Rows {
    ranking
        .iter(0..ranking.len())
        .map(|(member, score)| (member.to_vec(), score.get().to_bits()))
        .collect()
}

#[test]
fn rows_follow_and_the_newest_generation_gets_all() {
    let mut turns = 0;
    for seed in seeds(40) {
        let mut rng = Rng::new(seed);
        let mut ranking = Ranking::new();
        let mut generation = 0;
        let mut before = Rows::new();
        let mut rows = Rows::new();
        for _ in 0..60 {
            (0..rng.below(300)).for_each(|_| change(&mut ranking, &mut rng));
            ranking.check_invariants();
            if ranking.left() == 0 && rng.chance(1, 4) {
                generation += 1;
                before = std::mem::take(&mut rows);
                rows = Rows::new();
                turns += 1;
            }
            ranking.carry(generation, &mut (rng.below(90) as usize));
            ranking.save(generation, |member, score| {
                before.remove(member);
                match score {
                    Some(score) => drop(rows.insert(member.to_vec(), score.get().to_bits())),
                    None => drop(rows.remove(member)),
                }
            });
            if ranking.left() == 0 {
                before.clear();
            }
            let both = before.iter().chain(&rows).map(|(member, score)| (member.clone(), *score));
            assert_eq!(both.collect::<Rows>(), content(&ranking), "seed {seed}");
            if rng.chance(1, 10) {
                ranking.settle(generation, ranking.left() > 0);
            }
            ranking.check_invariants();
        }
        let mut idle = ranking.clone();
        idle.save(generation, |_, _| ());
        idle.save(generation, |member, _| panic!("{member:?} has not changed"));
    }
    assert_coverage!(turns > 100, "{turns}");
}

#[test]
fn a_copy_has_no_rows_and_what_was_read_has_all() {
    let mut rng = Rng::new(1);
    let mut ranking = Ranking::new();
    (0..2_000).for_each(|_| change(&mut ranking, &mut rng));
    let saved = |ranking: &mut Ranking| {
        let mut count = 0;
        ranking.save(0, |_, _| count += 1);
        count
    };
    assert_eq!((ranking.has_rows(), saved(&mut ranking)), (false, ranking.len()));
    assert_eq!((ranking.has_rows(), saved(&mut ranking)), (true, 0));
    ranking.forget_rows();
    assert_eq!(saved(&mut ranking), ranking.len());
    let mut read = ranking.clone();
    read.settle(0, false);
    assert_eq!(saved(&mut read), 0);
    read.settle(0, true);
    read.carry(0, &mut usize::MAX.clone());
    assert_eq!((read.left(), saved(&mut read)), (0, ranking.len()));
}

#[test]
fn the_list_of_changes_is_bounded() {
    let mut rng = Rng::new(2);
    let mut ranking = Ranking::new();
    ranking.save(0, |_, _| ());
    let before = ranking.memory_bytes();
    for _ in 0..50_000 {
        let (member, score) = drawn(&mut rng);
        ranking.remove(&member);
        score.map(|score| ranking.insert(&member, score));
    }
    ranking.check_invariants();
    assert!(ranking.memory_bytes() - before < 100_000, "{}", ranking.memory_bytes());
}

/// A freed slot can point into the middle of a longer member by the time its row is written.
#[test]
fn space_reused_for_other_lengths_is_not_mistaken_for_members() {
    let mut rng = Rng::new(4);
    let mut ranking = Ranking::new();
    let mut rows = Rows::new();
    let mut generation = 0;
    for round in 0..400 {
        // Whole chunks of one length are allocated and freed between two saves.
        let len = 8 + 8 * rng.below(5) as usize;
        let mut all = Vec::new();
        for number in 0..rng.below(3_000) {
            let member = format!("{number:0len$}").into_bytes();
            ranking.insert(&member, Score::new(number as f64 / 7.0).unwrap());
            all.push(member);
        }
        if rng.chance(2, 3) {
            all.iter().for_each(|member| assert!(ranking.remove(member).is_some()));
        }
        if rng.chance(1, 2) {
            if ranking.left() == 0 && rng.chance(1, 2) {
                generation += 1;
            }
            ranking.carry(generation, &mut 500);
            ranking.save(generation, |member, score| match score {
                Some(score) => drop(rows.insert(member.to_vec(), score.get().to_bits())),
                None => drop(rows.remove(member)),
            });
            assert_eq!(rows, content(&ranking), "round {round}");
        }
        if round % 20 == 0 {
            ranking.check_invariants();
        }
    }
    assert!(generation > 5, "{generation}");
}
