//! The sectors of a batch, each with a checksum of its own.
//!
//! **Problem:** a power failure leaves some sectors of a batch as they were. Zeros do not reveal
//! these: a reused file has old batches there, and a value can have zeros too.
//!
//! **Idea:** each sector ends with a checksum of its place and its content. A sector that the disk
//! has not reached is still empty, or intact from an earlier write. A damaged one is neither.
//!
//! ```text
//! sector    offset  bytes
//!                0    508  the next bytes of the batch; in its last sector, then zeros
//!              508      4  CRC-32C of these, starting from the number of the sector in the file
//! ```
//!
//! Only the checksum of the whole batch decides whether it is valid.

/// The smallest unit that disks write atomically.
const SECTOR_BYTES: usize = 512;
const CONTENT_BYTES: usize = SECTOR_BYTES - size_of::<u32>();

/// The length of the sectors that hold `len_bytes` of a batch.
pub(super) fn stored_len(len_bytes: usize) -> usize {
    len_bytes.div_ceil(CONTENT_BYTES) * SECTOR_BYTES
}

/// The offset of the sector that holds this byte of a batch, and that of the byte in the sector.
pub(super) fn locate(byte: usize) -> (usize, usize) {
    (byte / CONTENT_BYTES * SECTOR_BYTES, byte % CONTENT_BYTES)
}

/// Turns a batch into the sectors for `offset` of a file.
pub(super) fn encode(bytes: &mut Vec<u8>, offset: u64) {
    bytes.resize(stored_len(bytes.len()), 0);

    // The last sector comes first, so that no content is overwritten before it has moved.
    for number in (0..bytes.len() / SECTOR_BYTES).rev() {
        let from = number * CONTENT_BYTES;
        let to = number * SECTOR_BYTES;
        bytes.copy_within(from..from + CONTENT_BYTES, to);
        let (content, end) = bytes[to..to + SECTOR_BYTES].split_at_mut(CONTENT_BYTES);
        end.copy_from_slice(&checksum(content, offset + to as u64));
    }
}

/// The first `len_bytes` of the content of these sectors, or as many as they have.
pub(super) fn decode(sectors: &[u8], len_bytes: usize) -> Vec<u8> {
    let mut content = Vec::with_capacity(sectors.len());
    for sector in sectors.chunks(SECTOR_BYTES) {
        content.extend_from_slice(&sector[..sector.len().min(CONTENT_BYTES)]);
    }
    content.truncate(len_bytes);
    content
}

/// Whether each whole sector is empty, or as some write to this place has left it.
pub(super) fn are_undamaged(sectors: &[u8], offset: u64) -> bool {
    let offsets = (offset..).step_by(SECTOR_BYTES);
    sectors.as_chunks::<SECTOR_BYTES>().0.iter().zip(offsets).all(|(sector, offset)| {
        let (content, end) = sector.split_at(CONTENT_BYTES);
        end == checksum(content, offset) || sector.iter().all(|byte| *byte == 0)
    })
}

fn checksum(content: &[u8], offset: u64) -> [u8; 4] {
    let number = (offset / SECTOR_BYTES as u64) as u32;
    crc32c::crc32c_append(number, content).to_le_bytes()
}
