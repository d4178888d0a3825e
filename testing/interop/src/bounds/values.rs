//! Values that cannot be compressed, so that they take their full size on disk.

use quorate_types::{Bytes, Rng};
use std::sync::LazyLock;

/// Much larger than the blocks that tables compress, so values in one block rarely overlap.
const POOL_LEN_BYTES: usize = 8 << 20;

static POOL: LazyLock<Bytes> = LazyLock::new(|| {
    let mut rng = Rng::new(0);
    (0..POOL_LEN_BYTES / 8)
        .map(|_| rng.next_u64().to_le_bytes())
        .collect::<Vec<_>>()
        .into_flattened()
        .into()
});

/// Random bytes. The same arguments give the same value, so a reader can check it.
pub fn value(seed: u64, len_bytes: usize) -> Bytes {
    let start = Rng::new(seed).below((POOL_LEN_BYTES - len_bytes) as u64) as usize;
    POOL.slice(start..start + len_bytes)
}
