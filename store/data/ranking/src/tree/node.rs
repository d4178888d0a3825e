//! Inner nodes, and what they have in common with leaves.

use super::keys::{CAPACITY, Keys};

/// Number of counts that share a sum. A window has the length of a cache line.
const WINDOW: usize = 16;
const WINDOWS: usize = CAPACITY.div_ceil(WINDOW);

/// Children in order, each with its first member and the number of members below it.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub struct Inner {
    pub keys: Keys,
    pub children: [u32; CAPACITY],
    /// 0 for missing children.
    counts: [u32; CAPACITY],
    /// The sum of each window of counts, so that adding them reads only one window.
    sums: [u32; WINDOWS],
}

const _: () = assert!(size_of::<Inner>() == 1024);

impl Default for Inner {
    fn default() -> Self {
        Inner {
            keys: Keys::default(),
            children: [0; CAPACITY],
            counts: [0; CAPACITY],
            sums: [0; WINDOWS],
        }
    }
}

impl Inner {
    /// Members below a child.
    pub fn count(&self, child: usize) -> usize {
        self.counts[child] as usize
    }

    /// Members below all children.
    pub fn count_all(&self) -> usize {
        self.sums.iter().sum::<u32>() as usize
    }

    /// The number of members below the first `children` children.
    #[inline]
    pub fn count_to(&self, children: usize) -> usize {
        let window = children / WINDOW;
        let sums = (0..).zip(&self.sums).map(|(at, sum)| if at < window { *sum } else { 0 });
        // Over the whole window, without a branch that depends on `children`. The sum is less than
        // 2^32, like the number of slots.
        let start = (window * WINDOW).min(CAPACITY - WINDOW);
        let low = (window * WINDOW) as u32;
        let high = children as u32;
        let within = (start as u32..).zip(&self.counts[start..start + WINDOW]);
        let within = within.map(|(at, count)| if low <= at && at < high { *count } else { 0 });
        sums.chain(within).fold(0, u32::wrapping_add) as usize
    }

    /// The child that contains the member with this rank below this node, and the number of members
    /// before that child.
    #[inline]
    pub fn child_at(&self, rank: usize) -> (usize, usize) {
        let mut passed = 0;
        let mut window = 0;
        while window + 1 < WINDOWS && rank >= passed + self.sums[window] as usize {
            passed += self.sums[window] as usize;
            window += 1;
        }
        for at in window * WINDOW..self.keys.len() {
            let count = self.count(at);
            if rank < passed + count {
                return (at, passed);
            }
            passed += count;
        }
        unreachable!("the rank is below the node's count")
    }

    pub fn set_count(&mut self, child: usize, count: usize) {
        let sum = &mut self.sums[child / WINDOW];
        *sum = *sum - self.counts[child] + count as u32;
        self.counts[child] = count as u32;
    }

    /// Adds 1 to the count of a child.
    pub fn add_one(&mut self, child: usize) {
        self.counts[child] += 1;
        self.sums[child / WINDOW] += 1;
    }

    /// Subtracts 1 from the count of a child.
    pub fn take_one(&mut self, child: usize) {
        self.counts[child] -= 1;
        self.sums[child / WINDOW] -= 1;
    }

    fn add_up(&mut self) {
        for (sum, window) in self.sums.iter_mut().zip(self.counts.chunks(WINDOW)) {
            *sum = window.iter().sum();
        }
    }

    /// # Panics
    /// If a sum is wrong, or a missing child has a count.
    pub fn check_invariants(&self) {
        assert!(
            self.counts[self.keys.len()..].iter().all(|count| *count == 0),
            "only children count"
        );
        let mut right = *self;
        right.add_up();
        assert_eq!(right.sums, self.sums, "sums are exact");
    }

    /// Reads from each cache line.
    #[inline]
    pub fn touch(&self) -> u32 {
        let words = [0, 16, 32, 48];
        words.iter().fold(self.keys.touch(), |sum, at| sum ^ self.children[*at] ^ self.counts[*at])
            ^ self.sums[0]
    }

    /// Reads from each cache line that contains numbers of children.
    #[inline]
    pub fn touch_children(&self) -> u32 {
        self.children[0] ^ self.children[16] ^ self.children[32] ^ self.children[48]
    }

    /// Adds a child whose first member is already in the keys.
    pub fn open_at(&mut self, at: usize, child: u32, count: usize) {
        let len = self.keys.len();
        self.children.copy_within(at..len - 1, at + 1);
        self.counts.copy_within(at..len - 1, at + 1);
        self.children[at] = child;
        self.counts[at] = count as u32;
        self.add_up();
    }

    /// Removes children.
    pub fn remove_range(&mut self, range: std::ops::Range<usize>) {
        let len = self.keys.len();
        self.children.copy_within(range.end..len, range.start);
        self.counts.copy_within(range.end..len, range.start);
        self.counts[len - range.len()..len].fill(0);
        self.add_up();
        self.keys.remove_range(range);
    }
}

/// Operations between neighbors, of either kind.
pub trait Node: Copy + Default {
    fn keys(&self) -> &Keys;
    fn keys_mut(&mut self) -> &mut Keys;
    /// The number of members in or below the node.
    fn count(&self) -> usize;
    /// Removes everything from `at` on, and returns it.
    fn split_off(&mut self, at: usize) -> Self;
    /// Appends the content of the next neighbor.
    fn append(&mut self, other: &Self);
}

impl Node for Keys {
    fn keys(&self) -> &Keys {
        self
    }
    fn keys_mut(&mut self) -> &mut Keys {
        self
    }
    fn count(&self) -> usize {
        self.len()
    }
    fn split_off(&mut self, at: usize) -> Self {
        Keys::split_off(self, at)
    }
    fn append(&mut self, other: &Self) {
        Keys::append(self, other);
    }
}

impl Node for Inner {
    fn keys(&self) -> &Keys {
        &self.keys
    }
    fn keys_mut(&mut self) -> &mut Keys {
        &mut self.keys
    }
    fn count(&self) -> usize {
        self.count_all()
    }
    fn split_off(&mut self, at: usize) -> Self {
        let mut tail = Inner::default();
        let len = self.keys.len();
        tail.children[..len - at].copy_from_slice(&self.children[at..len]);
        tail.counts[..len - at].copy_from_slice(&self.counts[at..len]);
        self.counts[at..len].fill(0);
        tail.keys = self.keys.split_off(at);
        self.add_up();
        tail.add_up();
        tail
    }
    fn append(&mut self, other: &Self) {
        let len = self.keys.len();
        let more = other.keys.len();
        self.children[len..len + more].copy_from_slice(&other.children[..more]);
        self.counts[len..len + more].copy_from_slice(&other.counts[..more]);
        self.keys.append(&other.keys);
        self.add_up();
    }
}
