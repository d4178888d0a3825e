//! Properties of the structure beyond correct results: memory, full nodes, whole-node removal,
//! scans, equal replicas.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_ranking::{NotSorted, Ranking, Score};
use quorate_types::Rng;

fn score(value: u64) -> Score {
    Score::new(value as f64).unwrap()
}

fn name(number: u64) -> Vec<u8> {
    format!("player:{number:07}").into_bytes()
}

/// Members `0..count` with random scores.
fn random(count: u64, seed: u64) -> Ranking {
    let mut ranking = Ranking::new();
    let mut rng = Rng::new(seed);
    for number in 0..count {
        ranking.insert(&name(number), score(rng.below(1_000_000_000)));
    }
    ranking
}

fn bytes_per_member(ranking: &Ranking) -> f64 {
    ranking.memory_bytes() as f64 / ranking.len() as f64
}

#[test]
fn members_that_come_in_order_leave_full_nodes() {
    let mut up = Ranking::new();
    let mut down = Ranking::new();
    for number in 0..30_000 {
        up.insert(&name(number), score(number));
        down.insert(&name(number), score(30_000 - number));
    }
    for ranking in [up, down] {
        ranking.check_invariants();
        let [_, _, tree] = ranking.memory_bytes_by_part();
        // 512 bytes for 61 members of a full leaf, inner nodes, and a chunk that is not full yet.
        assert!(tree < 30_000 * 512 / 61 * 104 / 100 + 128 * 512, "{tree} bytes");
    }
}

#[test]
fn memory_stays_within_its_aim_through_updates() {
    let mut ranking = random(60_000, 1);
    assert!(bytes_per_member(&ranking) < 45.0, "{}", bytes_per_member(&ranking));
    let mut rng = Rng::new(2);
    for _ in 0..120_000 {
        ranking.insert(&name(rng.below(60_000)), score(rng.below(1_000_000_000)));
    }
    ranking.check_invariants();
    assert!(bytes_per_member(&ranking) < 47.0, "{}", bytes_per_member(&ranking));
}

#[test]
fn memory_follows_when_most_members_leave() {
    let mut ranking = random(60_000, 3);
    let full = ranking.memory_bytes();
    for number in (0..60_000).filter(|number| number % 20 != 0) {
        ranking.remove(&name(number));
    }
    ranking.check_invariants();
    assert!(ranking.memory_bytes() < full / 4, "{} of {full}", ranking.memory_bytes());
    while ranking.pop_first().is_some() {}
    assert_eq!(ranking.memory_bytes(), 0);
}

#[test]
fn ranges_go_by_whole_nodes_and_leave_sound_ones() {
    for (seed, start, end) in
        [(1, 0, 40_000), (2, 10, 59_990), (3, 30_000, 60_000), (4, 777, 29_000), (5, 0, 60_000)]
    {
        let mut ranking = random(60_000, seed);
        let kept: Vec<Vec<u8>> = ranking
            .iter(0..start)
            .chain(ranking.iter(end..60_000))
            .map(|(member, _)| member.to_vec())
            .collect();
        assert_eq!(ranking.remove_ranks(start..end), end - start);
        ranking.check_invariants();
        assert!(ranking.iter(0..60_000).map(|(member, _)| member.to_vec()).eq(kept));
    }
    let mut ranking = random(1000, 6);
    let start = 7;
    let end = 3;
    assert_eq!((ranking.remove_ranks(1000..2000), ranking.remove_ranks(start..end)), (0, 0));
    assert_eq!((ranking.remove_ranks(990..2000), ranking.len()), (10, 990));
}

#[test]
fn ends_are_popped_until_nothing_is_left() {
    let mut ranking = random(20_000, 7);
    let mut low = ranking.select(0).unwrap().1;
    let mut high = ranking.select(19_999).unwrap().1;
    for left in (0..10_000).rev() {
        let first = ranking.pop_first().unwrap().1;
        let last = ranking.pop_last().unwrap().1;
        assert!(low <= first && last <= high && first <= last);
        low = first;
        high = last;
        if left % 1000 == 0 {
            ranking.check_invariants();
        }
    }
    assert!(ranking.pop_first().is_none() && ranking.pop_last().is_none() && ranking.is_empty());
}

#[test]
fn the_same_operations_leave_the_same_nodes_and_a_batch_is_its_parts() {
    let names: Vec<Vec<u8>> = (0..5000).map(name).collect();
    let mut rng = Rng::new(8);
    let draws = (0..20_000).map(|_| (&names[rng.below(5000) as usize][..], score(rng.below(3000))));
    let items: Vec<(&[u8], Score)> = draws.collect();
    let mut single = Ranking::new();
    let mut batched = Ranking::new();
    let mut other = Ranking::new();
    let old: Vec<Option<Score>> =
        items.iter().map(|(member, score)| single.insert(member, *score)).collect();
    let mut results = Vec::new();
    items.chunks(37).for_each(|chunk| batched.insert_batch(chunk, &mut results));
    assert_eq!(old, results);
    assert_eq!(single.structure_hash(), batched.structure_hash());
    for (member, score) in items.iter().rev() {
        other.insert(member, *score);
    }
    assert_ne!(single.structure_hash(), other.structure_hash(), "another order leaves other nodes");
}

#[test]
fn a_tall_tree_keeps_its_counts_through_batches_and_range_removals() {
    let mut rng = Rng::new(13);
    let names: Vec<Vec<u8>> = (0..160_000).map(name).collect();
    let items: Vec<(&[u8], Score)> =
        names.iter().map(|name| (&name[..], score(rng.below(1 << 40)))).collect();
    let mut ranking = Ranking::new();
    let mut old = Vec::new();
    ranking.insert_batch(&items, &mut old);
    assert!(old.iter().all(Option::is_none));
    let mut order: Vec<(Score, &[u8])> =
        items.iter().map(|(member, score)| (*score, *member)).collect();
    order.sort_unstable();
    let members: Vec<&[u8]> = order.iter().step_by(997).map(|(_, member)| *member).collect();
    let mut ranks = Vec::new();
    ranking.ranks(&members, &mut ranks);
    assert!(ranks.iter().copied().eq((0..160_000).step_by(997).map(Some)));
    for (at, (score, member)) in order.iter().enumerate().step_by(991) {
        assert_eq!((ranking.rank(member), ranking.count_below(*score)), (Some(at), at));
        assert_eq!(ranking.select(at), Some((*member, *score)));
        ranking.insert(member, *score);
    }
    for (at, (_, member)) in order.iter().enumerate().skip(5000).step_by(3).take(20_000) {
        ranking.insert(member, order[(at * 7919) % 160_000].0);
    }
    assert_eq!(ranking.remove_ranks(100..140_000), 139_900);
    ranking.check_invariants();
}

#[test]
fn ties_of_all_are_ordered_by_bytes() {
    let mut ranking = Ranking::new();
    let mut rng = Rng::new(9);
    for _ in 0..20_000 {
        ranking.insert(&name(rng.below(10_000)), score(5));
    }
    ranking.check_invariants();
    assert!(ranking.iter(0..ranking.len()).map(|(member, _)| member).is_sorted());
    assert_eq!((ranking.count_below(score(5)), ranking.count_to(score(5))), (0, ranking.len()));
}

#[test]
fn outliers_do_not_harm() {
    let values = [f64::NEG_INFINITY, -1e308, -0.0, 0.0, 5e-324, 1e308, f64::INFINITY];
    let mut ranking = random(20_000, 10);
    for (number, value) in values.iter().enumerate() {
        ranking.insert(format!("outlier:{number}").as_bytes(), Score::new(*value).unwrap());
    }
    ranking.check_invariants();
    assert_eq!(ranking.rank(b"outlier:0"), Some(0));
    assert_eq!(ranking.rank(b"outlier:6"), Some(20_006));
    assert_eq!(ranking.count_to(Score::new(f64::INFINITY).unwrap()), 20_007);
    assert_eq!(ranking.count_below(Score::new(f64::NEG_INFINITY).unwrap()), 0);
}

#[test]
fn small_rankings_are_small() {
    assert_eq!(Ranking::new().memory_bytes(), 0);
    let ranking = random(3, 11);
    assert!(ranking.memory_bytes() < 1500, "{}", ranking.memory_bytes());
}

#[test]
fn what_is_not_sorted_is_refused_and_named() {
    let build = |items: &[(&[u8], u64)]| {
        Ranking::from_sorted(0, items.iter().map(|(member, value)| (*member, score(*value))))
            .map(|r| r.len())
    };
    assert_eq!(build(&[(b"a", 1), (b"b", 1), (b"a0", 2)]), Ok(3));
    assert_eq!(build(&[(b"a", 1), (b"b", 2), (b"c", 1)]), Err(NotSorted::OutOfOrder { at: 2 }));
    assert_eq!(build(&[(b"b", 1), (b"a", 1)]), Err(NotSorted::OutOfOrder { at: 1 }));
    assert_eq!(build(&[(b"a", 1), (b"a", 1)]), Err(NotSorted::OutOfOrder { at: 1 }));
    assert_eq!(build(&[(b"a", 1), (b"b", 2), (b"a", 3)]), Err(NotSorted::Twice { at: 2 }));
}

#[test]
fn a_scan_sees_every_member_that_stays() {
    let mut ranking = random(3000, 12);
    let mut seen = vec![0; 3000];
    let mut cursor = 0;
    let mut steps = 0;
    loop {
        cursor = ranking.scan(cursor, 10, |member, _| {
            let number: usize = std::str::from_utf8(&member[7..]).unwrap().parse().unwrap();
            if number < 3000 {
                seen[number] += 1;
            }
        });
        steps += 1;
        if cursor == 0 {
            break;
        }
        // Meanwhile, the ranking grows, scores change, and every third member is removed.
        for number in (steps..steps + 1)
            .take_while(|step| *step < 200)
            .flat_map(|step| step * 100..step * 100 + 100)
        {
            ranking.insert(&name(3000 + number), score(1));
            ranking.insert(&name(number % 3000 / 3 * 3), score(number));
            ranking.remove(&name(number % 3000 / 3 * 3 + 1));
        }
    }
    assert!((0..3000).filter(|number| number % 3 != 1).all(|number| seen[number] == 1));
    assert!(seen.iter().all(|times| *times <= 1));
}
