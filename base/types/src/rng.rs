//! The random number generator for cores.
//!
//! `SplitMix64`: one 64-bit word of state, full period, passes the usual batteries, and simple
//! enough to be certain that it gives the same numbers on every platform (Steele, Lea, Flood: "Fast
//! splittable pseudorandom number generators", OOPSLA 2014).

/// A seeded generator of integers. Equal seeds give equal sequences, everywhere and always.
#[derive(Clone, Debug)]
pub struct Rng {
    state: u64,
}

impl Rng {
    /// A generator whose whole sequence is determined by `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Rng { state: seed }
    }

    /// The next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number in `0..bound`.
    ///
    /// # Panics
    /// If `bound` is 0: there is no such number.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "no number lies below 0");
        // Multiply-shift keeps the bias under 2^-32 for every bound that we use.
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// A number in `low..=high`.
    ///
    /// # Panics
    /// If `low > high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "the range {low}..={high} is empty");
        low + self.below(high - low + 1)
    }

    /// True `numerator` times out of `denominator`.
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    /// A number with an exponential distribution of this mean. Between two powers of two, the
    /// logarithm is replaced by a line, which is off by less than a tenth.
    pub fn exponential(&mut self, mean: u64) -> u64 {
        /// One in the fixed-point numbers here.
        const ONE: u64 = 1 << 16;
        /// The natural logarithm of 2.
        const LN_2: u64 = 45_426;
        let random = self.next_u64() | 1;
        let zeros = u64::from(random.leading_zeros());
        // The bits after the leading one, as a fraction of the next power of two.
        let rest = (random << zeros << 1) >> 48;
        let factor = ((zeros + 1) * ONE - rest) * LN_2 / ONE;
        u64::try_from(u128::from(mean) * u128::from(factor) / u128::from(ONE)).unwrap_or(u64::MAX)
    }

    /// A separate generator for a part of the work, so that parts do not affect each other's
    /// numbers.
    #[must_use]
    pub fn fork(&mut self) -> Rng {
        Rng::new(self.next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::Rng;

    #[test]
    fn equal_seeds_give_the_published_sequence() {
        // First outputs of SplitMix64 for seed 1234567, as given with the reference implementation.
        let mut rng = Rng::new(1_234_567);
        assert_eq!(
            [rng.next_u64(), rng.next_u64(), rng.next_u64()],
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]
        );
    }

    #[test]
    fn bounds_are_kept_and_reached() {
        let mut rng = Rng::new(1);
        let mut seen = [false; 5];
        for _ in 0..1000 {
            let n = rng.between(3, 7);
            seen[(n - 3) as usize] = true;
        }
        assert!(seen.iter().all(|s| *s));
    }
}
