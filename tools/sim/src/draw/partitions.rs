//! The links that a partition cuts. The shapes are those of Jepsen's nemesis, for any number of
//! nodes.
//!
//! If a link (a, b) is blocked, messages from `a` to `b` are lost. A node *sees* itself and all
//! nodes whose messages it receives.

use super::choice::{one, shuffled, some};
use crate::scenario::{Link, Shape};
use quorate_types::Rng;

/// The shapes of ordinary partitions, with the minimum number of nodes.
const SHAPES: [(Shape, usize); 6] = [
    (Shape::Halves, 2),
    (Shape::RandomHalves, 2),
    (Shape::OneNode, 2),
    (Shape::MajoritiesRing, 3),
    (Shape::Bridge, 3),
    (Shape::Random, 2),
];
/// A random partition blocks 1 of this many links.
const RANDOM_ONE_OF: u64 = 3;

/// A random shape for this number of nodes. Never [`Shape::OneWay`], which has its own fault class.
pub fn shape(rng: &mut Rng, nodes: usize) -> Shape {
    let fitting: Vec<Shape> =
        SHAPES.iter().filter(|(_, least)| nodes >= *least).map(|(shape, _)| *shape).collect();
    one(rng, &fitting)
}

/// The links that this shape blocks between `ids`, sorted and never empty.
///
/// # Panics
/// If there are too few ids for the shape: fewer than 2, or fewer than 3 for a ring or a bridge.
pub fn links(rng: &mut Rng, shape: Shape, ids: &[u64]) -> Vec<Link> {
    let least = SHAPES.iter().find(|(known, _)| *known == shape).map_or(2, |(_, least)| *least);
    assert!(ids.len() >= least, "{} nodes have no {shape:?}", ids.len());
    let half = ids.len() / 2;
    let mut links = match shape {
        Shape::Halves => between(&ids[..half], &ids[half..]),
        Shape::RandomHalves => {
            let mixed = shuffled(rng, ids);
            between(&mixed[..half], &mixed[half..])
        }
        Shape::OneNode => {
            let mixed = shuffled(rng, ids);
            between(&mixed[..1], &mixed[1..])
        }
        Shape::Bridge => {
            // The first node of the second half is the bridge.
            let mixed = shuffled(rng, ids);
            between(&mixed[..half], &mixed[half + 1..])
        }
        Shape::MajoritiesRing => ring(&shuffled(rng, ids)),
        Shape::OneWay => {
            let mixed = shuffled(rng, ids);
            let (deaf, unheard) = mixed.split_at(1 + rng.below(ids.len() as u64 - 1) as usize);
            one_way(unheard, deaf)
        }
        Shape::OneLink => {
            let ends = some(rng, ids, 2);
            if rng.chance(1, 2) {
                between(&ends[..1], &ends[1..])
            } else {
                one_way(&ends[..1], &ends[1..])
            }
        }
        Shape::Random => any(rng, ids),
    };
    links.sort_unstable();
    links
}

pub fn around(node: u64, ids: &[u64]) -> Vec<Link> {
    let others: Vec<u64> = ids.iter().copied().filter(|id| *id != node).collect();
    between(&[node], &others)
}

/// Random links, at least one.
pub fn any(rng: &mut Rng, ids: &[u64]) -> Vec<Link> {
    let all = one_way(ids, ids);
    let first = one(rng, &all);
    all.into_iter().filter(|link| *link == first || rng.chance(1, RANDOM_ONE_OF)).collect()
}

fn one_way(from: &[u64], to: &[u64]) -> Vec<Link> {
    from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b))).filter(|(a, b)| a != b).collect()
}

fn between(a: &[u64], b: &[u64]) -> Vec<Link> {
    let mut links = one_way(a, b);
    links.extend(one_way(b, a));
    links
}

/// Each node sees the minimal majority around it in the ring. If this majority is even, it contains
/// one more node before than after the center, and some links are blocked in one direction only.
fn ring(ids: &[u64]) -> Vec<Link> {
    let majority = ids.len() / 2 + 1;
    let mut links = Vec::new();
    for (position, to) in ids.iter().enumerate() {
        let first = position + ids.len() - majority / 2;
        let unseen = (majority..ids.len()).map(|step| ids[(first + step) % ids.len()]);
        links.extend(unseen.map(|from| (from, *to)));
    }
    links
}

/// Some of the nodes in the order in which they are clogged, and in the order in which they are
/// freed.
pub fn swizzle(rng: &mut Rng, ids: &[u64]) -> (Vec<u64>, Vec<u64>) {
    let count = 1 + rng.below(ids.len() as u64) as usize;
    let clogged = some(rng, ids, count);
    let freed = shuffled(rng, &clogged);
    (clogged, freed)
}
