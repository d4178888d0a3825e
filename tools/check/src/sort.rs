//! Sorts numbers by a key.
//!
//! The sort functions of the standard library are large and are compiled separately for each
//! closure. This one is compiled once.

/// Sorts numbers by `key`. The sort is stable.
pub fn sort_by_key(numbers: &mut [u32], key: &dyn Fn(u32) -> u64) {
    let mut keyed: Vec<(u64, u32)> = numbers.iter().map(|number| (key(*number), *number)).collect();
    // A stable sort is also faster if many keys are equal.
    keyed.sort_by_key(|(key, _)| *key);
    for (number, (_, sorted)) in numbers.iter_mut().zip(keyed) {
        *number = sorted;
    }
}

#[cfg(test)]
mod tests {
    use super::sort_by_key;

    #[test]
    fn equal_keys_keep_their_order() {
        let mut numbers = [31, 12, 22, 11, 30, 20];
        sort_by_key(&mut numbers, &|number| u64::from(number / 10));
        assert_eq!(numbers, [12, 11, 22, 20, 31, 30]);
    }
}
