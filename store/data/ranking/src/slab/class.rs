//! Size classes determine which entries share a chunk.
//!
//! Small entries are rounded up to units of eight bytes, longer ones to an eighth of a power of
//! two, so rounding wastes at most an eighth. There are few classes, so few chunks are half empty.

/// Size of a chunk.
pub const CHUNK_BYTES: usize = 64 << 10;
/// The class of entries with their own chunk.
pub const OVERSIZE: u8 = u8::MAX;
/// Up to this size, classes differ by one unit.
const FINE_BYTES: usize = 256;
/// The longest entry that shares a chunk.
pub const SHARED_BYTES_MAX: usize = 8 << 10;
const UNIT_BYTES: usize = 8;
const FINE_CLASSES: usize = FINE_BYTES / UNIT_BYTES;
/// Number of classes for each doubling above [`FINE_BYTES`].
const STEPS: usize = 8;

/// The class of an entry of this length.
pub fn class_of(len_bytes: usize) -> u8 {
    if len_bytes > SHARED_BYTES_MAX {
        return OVERSIZE;
    }
    if len_bytes <= FINE_BYTES {
        return (len_bytes.div_ceil(UNIT_BYTES) - 1) as u8;
    }
    let doubling = (len_bytes - 1).ilog2() - FINE_BYTES.ilog2();
    let low = FINE_BYTES << doubling;
    let step = (len_bytes - low).div_ceil(low / STEPS) - 1;
    (FINE_CLASSES + doubling as usize * STEPS + step) as u8
}

/// The size of each entry of the class.
pub fn cell_bytes(class: u8) -> usize {
    let class = usize::from(class);
    match class.checked_sub(FINE_CLASSES) {
        None => (class + 1) * UNIT_BYTES,
        Some(coarse) => {
            let low = FINE_BYTES << (coarse / STEPS);
            low + (coarse % STEPS + 1) * (low / STEPS)
        }
    }
}

/// Number of entries in a chunk of the class.
pub fn cells_of(class: u8) -> usize {
    CHUNK_BYTES / cell_bytes(class)
}

/// The state of a class.
#[derive(Clone, Default, Debug)]
pub struct Class {
    /// Chunks with free entries; the last one is filled next.
    pub open: Vec<u32>,
    /// Number of all its chunks.
    pub chunk_count: usize,
    /// Number of used entries.
    pub live: usize,
    /// The chunk that is being emptied.
    pub leaving: Option<u32>,
    /// No entry of it before this byte is in use.
    pub leaving_at: usize,
}

impl Class {
    /// Whether more entries are idle than in use, plus two chunks.
    pub fn is_sparse(&self, cells: usize) -> bool {
        self.chunk_count * cells > self.live * 2 + 2 * cells
    }
}

/// The state of a chunk.
#[derive(Clone, Debug)]
pub struct ChunkState {
    /// Size class of its entries.
    pub class: u8,
    /// Number of used entries.
    pub live: u32,
    /// The first of a chain of idle entries.
    pub idle: u16,
    /// Its position in the list of open chunks of its class, if it is there.
    pub open_at: u32,
}

#[cfg(test)]
mod tests {
    use super::{OVERSIZE, SHARED_BYTES_MAX, cell_bytes, cells_of, class_of};

    #[test]
    fn a_class_is_the_smallest_that_fits_and_wastes_an_eighth_at_most() {
        for len in 9..=SHARED_BYTES_MAX {
            let class = class_of(len);
            let capacity = cell_bytes(class);
            assert!(capacity >= len && capacity - len <= (len / 8).max(7), "{len} gets {capacity}");
            assert!(
                class == 0 || cell_bytes(class - 1) < len,
                "{len} fits the class before {class}"
            );
            assert!(cells_of(class) >= 8);
        }
        assert_eq!(class_of(SHARED_BYTES_MAX + 1), OVERSIZE);
    }
}
