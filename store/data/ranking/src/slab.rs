//! Stores the bytes and scores of members.
//!
//! A heap allocation for each member would cost a pointer of eight bytes wherever the member is
//! referenced, and the header of the allocator. Here, entries of one *size class* are adjacent in
//! chunks, and a 32-bit *slot* refers to a member: the number of the chunk and the position of the
//! entry in it.
//!
//! ```text
//! slot    chunk (19 bits) | place in units of 8 bytes (13 bits)
//! entry   score's bits (8) | head (1) | member … | up to the class's size
//! head    marks (2 bits) | 0: idle, the first two bytes name the next idle place; 1..=62: length + 1; 63: a length of 4 bytes follows
//! ```
//!
//! The marks are two flag bits that belong to the ranking, which reads them together with the
//! score.
//!
//! An entry that is longer than the largest class gets its own chunk. Empty chunks are freed. A
//! class with more idle entries than used ones is compacted: see [`Slab::next_to_move`].
//!
//! **Invariant:** a class wastes at most half of its space plus three chunks; a slot stays the same
//! until its member is removed or moved.

mod class;

use crate::score::Score;
use class::{
    CHUNK_BYTES, ChunkState, Class, OVERSIZE, SHARED_BYTES_MAX, cell_bytes, cells_of, class_of,
};
use std::cmp::Ordering;

/// Maximum length of a member.
pub const MEMBER_LEN_BYTES_MAX: usize = (512 << 20) - 64;
/// Positions in a chunk, as a power of two.
const PLACE_BITS: u32 = 13;
/// Maximum number of chunks.
const CHUNKS_MAX: usize = 1 << (32 - PLACE_BITS);
/// Positions are multiples of this.
const UNIT_BYTES: usize = CHUNK_BYTES >> PLACE_BITS;
/// Offset of the head in an entry, after the score.
const HEAD_AT: usize = 8;
/// The bits of the head that contain the length.
const LENGTH_BITS: u8 = 63;
/// This length means that the actual length follows in four bytes.
const LONG: u8 = 63;
/// Maximum idle entries of a class beyond the number of used ones, in chunks: two that it keeps,
/// and what becomes idle while one is emptied.
const IDLE_CHUNKS_MAX: usize = 3;
/// The end of a chain of idle entries.
const NO_PLACE: u16 = u16::MAX;

/// Refers to the entry of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slot(pub u32);

impl Slot {
    fn new(chunk: usize, place: usize) -> Slot {
        Slot(((chunk as u32) << PLACE_BITS) | place as u32)
    }

    fn chunk(self) -> usize {
        (self.0 >> PLACE_BITS) as usize
    }

    fn place(self) -> usize {
        (self.0 & ((1 << PLACE_BITS) - 1)) as usize
    }
}

/// Length of the entry for a member.
fn entry_len_bytes(member_len_bytes: usize) -> usize {
    let long = member_len_bytes + 1 >= usize::from(LONG);
    HEAD_AT + 1 + if long { 4 } else { 0 } + member_len_bytes
}

/// Distance between the entries of a chunk.
fn step_bytes(state: &ChunkState) -> usize {
    if state.class == OVERSIZE { usize::MAX } else { cell_bytes(state.class) }
}

#[derive(Clone, Default, Debug)]
pub struct Slab {
    chunks: Vec<Vec<u8>>,
    states: Vec<ChunkState>,
    classes: Vec<Class>,
    /// Numbers of free chunks.
    vacant: Vec<u32>,
    allocated_bytes: usize,
}

impl Slab {
    /// Whether there is a slot for one more member of this length.
    pub fn has_capacity(&self, member_len_bytes: usize) -> bool {
        member_len_bytes <= MEMBER_LEN_BYTES_MAX
            && (!self.vacant.is_empty()
                || self.chunks.len() < CHUNKS_MAX
                || self
                    .class(class_of(entry_len_bytes(member_len_bytes)))
                    .is_some_and(|class| !class.open.is_empty()))
    }

    /// Whether there are slots for members of all these lengths. This may return `false` although
    /// they would fit, but only once half of the slab is used.
    pub fn has_capacity_for(&self, lens_bytes: impl Iterator<Item = usize>) -> bool {
        let mut shared_bytes = 0;
        let mut own = 0;
        for len in lens_bytes {
            match class_of(entry_len_bytes(len)) {
                _ if len > MEMBER_LEN_BYTES_MAX => return false,
                OVERSIZE => own += 1,
                class => shared_bytes += cell_bytes(class),
            }
        }
        // A chunk is filled to at least seven eighths before its class needs another one.
        let shared = shared_bytes.div_ceil(CHUNK_BYTES / 8 * 7);
        let classes = usize::from(class_of(SHARED_BYTES_MAX)) + 1;
        let free = self.vacant.len() + CHUNKS_MAX - self.chunks.len();
        own + if shared == 0 { 0 } else { shared + classes } <= free
    }

    fn class(&self, class: u8) -> Option<&Class> {
        self.classes.get(usize::from(class))
    }

    /// Stores a member.
    ///
    /// # Panics
    /// If [`Slab::has_capacity`] returns `false`.
    pub fn insert(&mut self, member: &[u8], score: Score) -> Slot {
        assert!(
            member.len() <= MEMBER_LEN_BYTES_MAX,
            "a member of {} bytes is too long",
            member.len()
        );
        let len_bytes = entry_len_bytes(member.len());
        let class = class_of(len_bytes);
        let slot = if class == OVERSIZE { self.own_chunk(len_bytes) } else { self.take(class) };
        let entry = &mut self.chunks[slot.chunk()][slot.place() * UNIT_BYTES..];
        entry[..HEAD_AT].copy_from_slice(&score.to_bits().to_le_bytes());
        let at = HEAD_AT + 1;
        if member.len() + 1 < usize::from(LONG) {
            entry[HEAD_AT] = member.len() as u8 + 1;
            entry[at..at + member.len()].copy_from_slice(member);
        } else {
            entry[HEAD_AT] = LONG;
            entry[at..at + 4].copy_from_slice(&(member.len() as u32).to_le_bytes());
            entry[at + 4..at + 4 + member.len()].copy_from_slice(member);
        }
        slot
    }

    fn own_chunk(&mut self, len_bytes: usize) -> Slot {
        let chunk = self.new_chunk(OVERSIZE);
        self.chunks[chunk] = vec![0; len_bytes];
        self.allocated_bytes += self.chunks[chunk].capacity();
        self.states[chunk].live = 1;
        Slot::new(chunk, 0)
    }

    fn new_chunk(&mut self, class: u8) -> usize {
        let state = ChunkState { class, live: 0, idle: NO_PLACE, open_at: 0 };
        if let Some(chunk) = self.vacant.pop() {
            self.states[chunk as usize] = state;
            return chunk as usize;
        }
        assert!(self.chunks.len() < CHUNKS_MAX, "all {CHUNKS_MAX} chunks of a ranking are taken");
        self.chunks.push(Vec::new());
        self.states.push(state);
        self.chunks.len() - 1
    }

    /// Takes an entry of the class, from an open chunk or a new one.
    fn take(&mut self, class: u8) -> Slot {
        let at = usize::from(class);
        if self.classes.len() <= at {
            self.classes.resize(at + 1, Class::default());
        }
        if self.classes[at].open.is_empty() {
            let chunk = self.new_chunk(class);
            self.open(chunk);
            self.classes[at].chunk_count += 1;
        }
        let chunk = *self.classes[at].open.last().expect("a chunk was opened") as usize;
        let place = self.take_in(chunk);
        self.classes[at].live += 1;
        self.states[chunk].live += 1;
        if self.states[chunk].live as usize == cells_of(class) {
            self.close(chunk);
        }
        Slot::new(chunk, place)
    }

    /// Takes an idle position of the chunk, or the next one that was never used.
    fn take_in(&mut self, chunk: usize) -> usize {
        let state = &mut self.states[chunk];
        let bytes = &mut self.chunks[chunk];
        if state.idle != NO_PLACE {
            let place = usize::from(state.idle);
            let at = place * UNIT_BYTES;
            state.idle = u16::from_le_bytes([bytes[at], bytes[at + 1]]);
            return place;
        }
        let size = cell_bytes(state.class);
        let at = bytes.len();
        if bytes.capacity() < at + size {
            let whole = cells_of(state.class) * size;
            // The only chunk of a small ranking grows with it; later chunks have their full size
            // from the start.
            let first = self.classes[usize::from(state.class)].chunk_count == 1;
            let wanted = if first { (at * 2).clamp(size, whole) } else { whole };
            self.allocated_bytes -= bytes.capacity();
            bytes.reserve_exact(wanted - at);
            self.allocated_bytes += bytes.capacity();
        }
        bytes.resize(at + size, 0);
        at / UNIT_BYTES
    }

    fn open(&mut self, chunk: usize) {
        let state = &mut self.states[chunk];
        let open = &mut self.classes[usize::from(state.class)].open;
        state.open_at = open.len() as u32;
        open.push(chunk as u32);
    }

    fn close(&mut self, chunk: usize) {
        let ChunkState { class, open_at, .. } = self.states[chunk];
        let open = &mut self.classes[usize::from(class)].open;
        assert_eq!(open[open_at as usize], chunk as u32, "an open chunk knows where it stands");
        open.swap_remove(open_at as usize);
        if let Some(other) = open.get(open_at as usize) {
            self.states[*other as usize].open_at = open_at;
        }
    }

    /// Frees the entry.
    pub fn remove(&mut self, slot: Slot) {
        let chunk = slot.chunk();
        let ChunkState { class, live, idle, .. } = self.states[chunk];
        let at = slot.place() * UNIT_BYTES;
        assert_ne!(self.chunks[chunk][at + HEAD_AT], 0, "only a live entry is removed");
        self.states[chunk].live -= 1;
        if class == OVERSIZE {
            self.give_back(chunk);
            return;
        }
        let entry = &mut self.chunks[chunk][at..];
        entry[..2].copy_from_slice(&idle.to_le_bytes());
        entry[HEAD_AT] = 0;
        self.states[chunk].idle = slot.place() as u16;
        let class = &mut self.classes[usize::from(class)];
        class.live -= 1;
        let is_leaving = class.leaving == Some(chunk as u32);
        if live == 1 {
            class.chunk_count -= 1;
            if is_leaving {
                class.leaving = None;
            } else if cells_of(self.states[chunk].class) > 1 {
                self.close(chunk);
            }
            self.give_back(chunk);
        } else if live as usize == cells_of(self.states[chunk].class) && !is_leaving {
            self.open(chunk);
        }
    }

    fn give_back(&mut self, chunk: usize) {
        self.allocated_bytes -= self.chunks[chunk].capacity();
        self.chunks[chunk] = Vec::new();
        self.vacant.push(chunk as u32);
        if self.vacant.len() == self.chunks.len() {
            *self = Slab::default();
        }
    }

    /// A member that the caller must insert again and then remove here, to empty a chunk; `None`
    /// while too little is idle.
    ///
    /// Each call considers the class of `like`, a slot that was just removed. Moving one member for
    /// each removed one is enough to keep the bound: a chunk being emptied is at most half full,
    /// and frees a whole chunk.
    pub fn next_to_move(&mut self, like: Slot) -> Option<Slot> {
        let class = self.states.get(like.chunk())?.class;
        if class == OVERSIZE {
            return None;
        }
        let at = usize::from(class);
        if self.classes[at].leaving.is_none() {
            if !self.classes[at].is_sparse(cells_of(class)) {
                return None;
            }
            let emptiest =
                self.classes[at].open.iter().min_by_key(|chunk| self.states[**chunk as usize].live);
            let chunk = *emptiest? as usize;
            self.close(chunk);
            self.classes[at].leaving = Some(chunk as u32);
            self.classes[at].leaving_at = 0;
        }
        let class = &mut self.classes[at];
        let chunk = class.leaving? as usize;
        let bytes = &self.chunks[chunk];
        let size = cell_bytes(self.states[chunk].class);
        // Nothing is added to a chunk that is being emptied, so what was passed stays idle.
        while bytes[class.leaving_at + HEAD_AT] == 0 {
            class.leaving_at += size;
        }
        Some(Slot::new(chunk, class.leaving_at / UNIT_BYTES))
    }

    #[inline]
    fn entry(&self, slot: Slot) -> &[u8] {
        &self.chunks[slot.chunk()][slot.place() * UNIT_BYTES..]
    }

    /// The entry's score.
    #[inline]
    pub fn score(&self, slot: Slot) -> Score {
        let entry = self.entry(slot);
        Score::from_bits(u64::from_le_bytes(
            entry[..HEAD_AT].try_into().expect("a score has eight bytes"),
        ))
    }

    /// Changes the score of the entry; the caller updates the tree.
    pub fn set_score(&mut self, slot: Slot, score: Score) {
        let at = slot.place() * UNIT_BYTES;
        self.chunks[slot.chunk()][at..at + HEAD_AT].copy_from_slice(&score.to_bits().to_le_bytes());
    }

    /// The entry's member.
    #[inline]
    pub fn member(&self, slot: Slot) -> &[u8] {
        let entry = self.entry(slot);
        let head = entry[HEAD_AT] & LENGTH_BITS;
        let rest = &entry[HEAD_AT + 1..];
        if head == LONG {
            let len =
                u32::from_le_bytes(rest[..4].try_into().expect("a long length has four bytes"));
            &rest[4..4 + len as usize]
        } else {
            &rest[..usize::from(head) - 1]
        }
    }

    /// The marks of the entry, in the upper two bits; the other bits are 0. `None` if there is no
    /// member.
    pub fn marks(&self, slot: Slot) -> Option<u8> {
        let head = *self.chunks.get(slot.chunk())?.get(slot.place() * UNIT_BYTES + HEAD_AT)?;
        (head & LENGTH_BITS != 0).then_some(head & !LENGTH_BITS)
    }

    /// Like `marks`, for a slot that may have been freed, so that its chunk may contain entries of
    /// another size now.
    pub fn marks_of_old(&self, slot: Slot) -> Option<u8> {
        let state = self.states.get(slot.chunk())?;
        let at = slot.place() * UNIT_BYTES;
        let is_entry = if state.class == OVERSIZE {
            at == 0
        } else {
            at.is_multiple_of(cell_bytes(state.class))
        };
        if is_entry { self.marks(slot) } else { None }
    }

    /// Changes the marks of an existing entry.
    pub fn set_marks(&mut self, slot: Slot, marks: u8) {
        let head = &mut self.chunks[slot.chunk()][slot.place() * UNIT_BYTES + HEAD_AT];
        *head = *head & LENGTH_BITS | marks;
    }

    /// Sets the marks of all members.
    pub fn mark_all(&mut self, marks: u8) {
        for (bytes, state) in self.chunks.iter_mut().zip(&self.states) {
            for at in (HEAD_AT..bytes.len()).step_by(step_bytes(state)) {
                let length = bytes[at] & LENGTH_BITS;
                bytes[at] = if length == 0 { 0 } else { length | marks };
            }
        }
    }

    /// The slots of all members, in the order of the memory.
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        (0..self.chunks.len()).flat_map(|chunk| self.live_in(chunk))
    }

    /// The slots of one chunk; none after the last chunk.
    pub fn slots_in(&self, chunk: usize) -> Vec<Slot> {
        if chunk < self.chunks.len() { self.live_in(chunk).collect() } else { Vec::new() }
    }

    fn live_in(&self, chunk: usize) -> impl Iterator<Item = Slot> {
        let bytes = &self.chunks[chunk];
        let state = &self.states[chunk];
        let places = (HEAD_AT..bytes.len()).step_by(step_bytes(state));
        let live = places.filter(|at| bytes[*at] & LENGTH_BITS != 0);
        live.map(move |at| Slot::new(chunk, (at - HEAD_AT) / UNIT_BYTES))
    }

    /// Compares the entry with a score and a member.
    pub fn order(&self, slot: Slot, key: u64, member: &[u8]) -> Ordering {
        self.score(slot).key().cmp(&key).then_with(|| self.member(slot).cmp(member))
    }

    /// Reads a part of the entry, to have it in the cache when it is needed.
    #[inline]
    pub fn touch(&self, slot: Slot) -> u8 {
        self.chunks
            .get(slot.chunk())
            .and_then(|bytes| bytes.get(slot.place() * UNIT_BYTES + HEAD_AT))
            .copied()
            .unwrap_or(0)
    }

    /// Allocated bytes for members and scores.
    pub fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.allocated_bytes
            + self.chunks.capacity() * size_of::<Vec<u8>>()
            + self.states.capacity() * size_of::<ChunkState>()
            + self.vacant.capacity() * size_of::<u32>()
            + self.classes.capacity() * size_of::<Class>()
            + self
                .classes
                .iter()
                .map(|class| class.open.capacity() * size_of::<u32>())
                .sum::<usize>()
    }

    /// # Panics
    /// If the slab does not contain exactly `len` members, or wastes too much.
    pub fn check_invariants(&self, len: usize) {
        assert_eq!(self.states.iter().map(|state| state.live as usize).sum::<usize>(), len);
        assert_eq!(self.chunks.iter().map(Vec::capacity).sum::<usize>(), self.allocated_bytes);
        for (number, class) in self.classes.iter().enumerate() {
            let cells = cells_of(number as u8);
            let ours = || {
                self.states
                    .iter()
                    .filter(|state| usize::from(state.class) == number && state.live > 0)
            };
            assert_eq!(ours().map(|state| state.live as usize).sum::<usize>(), class.live);
            assert_eq!(ours().count(), class.chunk_count);
            let most = class.live * 2 + IDLE_CHUNKS_MAX * cells;
            assert!(class.chunk_count * cells <= most, "a class with few members has few chunks");
            for (at, chunk) in class.open.iter().enumerate() {
                let state = &self.states[*chunk as usize];
                assert!(
                    state.open_at as usize == at && (state.live as usize) < cells,
                    "an open chunk is not full"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CHUNKS_MAX, ChunkState, MEMBER_LEN_BYTES_MAX, NO_PLACE, OVERSIZE, Slab, Slot};
    use crate::score::Score;

    fn score(value: i32) -> Score {
        Score::new(f64::from(value)).unwrap()
    }

    #[test]
    fn members_of_every_length_come_back() {
        let mut slab = Slab::default();
        let lengths = [
            0, 1, 7, 14, 15, 60, 61, 62, 63, 252, 253, 254, 255, 256, 1000, 8000, 8170, 8179, 8180,
            9000, 100_000,
        ];
        let members: Vec<Vec<u8>> = lengths.iter().map(|len| vec![*len as u8; *len]).collect();
        let slots: Vec<Slot> =
            members.iter().map(|member| slab.insert(member, score(member.len() as i32))).collect();
        for (slot, member) in slots.iter().zip(&members) {
            assert_eq!(slab.member(*slot), member);
            assert_eq!(slab.score(*slot), score(member.len() as i32));
            slab.set_marks(*slot, 128);
            assert_eq!((slab.marks(*slot), slab.member(*slot)), (Some(128), &member[..]));
        }
        slab.check_invariants(lengths.len());
        slots.iter().for_each(|slot| slab.remove(*slot));
        assert_eq!(slab.memory_bytes(), 0, "an empty slab holds nothing");
    }

    #[test]
    fn freed_space_is_reused() {
        let mut slab = Slab::default();
        let slots: Vec<Slot> = (0..10_000).map(|n| slab.insert(&[1; 14], score(n))).collect();
        let full = slab.memory_bytes();
        slots.iter().skip(1).step_by(2).for_each(|slot| slab.remove(*slot));
        for n in 0..5000 {
            slab.insert(&[2; 15], score(n));
        }
        assert_eq!(slab.memory_bytes(), full);
        slab.check_invariants(10_000);
    }

    #[test]
    fn members_move_together_when_most_are_gone() {
        let mut slab = Slab::default();
        let mut slots: Vec<Slot> = (0..40_000).map(|n| slab.insert(&[1; 14], score(n))).collect();
        let full = slab.memory_bytes();
        for n in (0..40_000).filter(|n| n % 40 != 0) {
            let gone = std::mem::replace(&mut slots[n], Slot(u32::MAX));
            slab.remove(gone);
            if let Some(old) = slab.next_to_move(gone) {
                let member = slab.member(old).to_vec();
                let score = slab.score(old);
                let new = slab.insert(&member, score);
                *slots.iter_mut().find(|slot| **slot == old).unwrap() = new;
                slab.remove(old);
            }
        }
        slab.check_invariants(1000);
        assert!(slab.memory_bytes() < full / 3);
        assert!((0..40_000).step_by(40).all(|n| slab.score(slots[n]) == score(n as i32)));
    }

    #[test]
    fn a_full_slab_says_so() {
        let mut slab = Slab::default();
        assert!(
            slab.has_capacity(MEMBER_LEN_BYTES_MAX) && !slab.has_capacity(MEMBER_LEN_BYTES_MAX + 1)
        );
        slab.insert(&[1; 14], score(1));
        let taken = ChunkState { class: OVERSIZE, live: 1, idle: NO_PLACE, open_at: 0 };
        slab.states.resize(CHUNKS_MAX, taken);
        slab.chunks.resize(CHUNKS_MAX, Vec::new());
        assert!(slab.has_capacity(14) && !slab.has_capacity(100) && !slab.has_capacity(10_000));
        assert!(!slab.has_capacity_for([14].into_iter()) && slab.has_capacity_for([].into_iter()));
        let last = slab.insert(&[2; 14], score(2));
        slab.remove(last);
        assert!(slab.has_capacity(14));
    }

    #[test]
    fn capacity_for_many_implies_capacity_for_each() {
        let slab = Slab::default();
        let has_capacity = |len, count| slab.has_capacity_for(std::iter::repeat_n(len, count));
        assert!(
            has_capacity(14, 1_000_000)
                && has_capacity(MEMBER_LEN_BYTES_MAX, 9)
                && has_capacity(9000, CHUNKS_MAX)
        );
        assert!(!has_capacity(MEMBER_LEN_BYTES_MAX + 1, 1) && !has_capacity(9000, CHUNKS_MAX + 1));
        assert!(has_capacity(8000, CHUNKS_MAX * 6) && !has_capacity(8000, CHUNKS_MAX * 8 + 1));
    }

    #[test]
    #[should_panic(expected = "chunks of a ranking are taken")]
    fn a_full_slab_takes_nothing() {
        let mut slab = Slab::default();
        slab.states.resize(
            CHUNKS_MAX,
            ChunkState { class: OVERSIZE, live: 1, idle: NO_PLACE, open_at: 0 },
        );
        slab.chunks.resize(CHUNKS_MAX, Vec::new());
        slab.insert(&[1; 14], score(1));
    }
}
