//! Random orders that take no memory.

use quorate_types::Rng;

/// Yields every index below a length once. The start is random, and so is the distance from one
/// index to the next, which has no common divisor with the length. A shuffled list would need one
/// entry per member.
#[derive(Default)]
pub struct Round {
    len: usize,
    remaining: usize,
    next: usize,
    stride: usize,
}

impl Round {
    pub fn new(len: usize, rng: &mut Rng) -> Round {
        if len == 0 {
            return Round::default();
        }
        let mut below_len = || rng.below(len as u64) as usize;
        let next = below_len();
        let first_stride = below_len() + 1;
        // Ends at the latest with a multiple of `len` plus 1.
        let stride =
            (first_stride..).find(|stride| greatest_common_divisor(*stride, len) == 1).unwrap_or(1);
        Round { len, remaining: len, next, stride }
    }
}

impl Iterator for Round {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        self.remaining = self.remaining.checked_sub(1)?;
        let index = self.next;
        self.next = (index + self.stride) % self.len;
        Some(index)
    }
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::Round;
    use quorate_types::Rng;

    #[test]
    fn every_index_comes_once() {
        let mut rng = Rng::new(1);
        for len in 0..200 {
            let mut indexes: Vec<usize> = Round::new(len, &mut rng).collect();
            indexes.sort_unstable();
            assert_eq!(indexes, (0..len).collect::<Vec<_>>());
        }
    }
}
