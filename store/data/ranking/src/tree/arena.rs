//! Stores nodes by number.
//!
//! Nodes are in chunks, so that growth moves only the nodes of a small arena, and allocates at most
//! one chunk too much.

/// Nodes in a chunk, as a power of two.
const CHUNK_BITS: u32 = 7;
const CHUNK: usize = 1 << CHUNK_BITS;

/// Nodes of one kind, and the numbers of free ones.
#[derive(Clone, Default, Debug)]
pub struct Arena<T> {
    chunks: Vec<Vec<T>>,
    free: Vec<u32>,
    len: usize,
}

impl<T: Copy + Default> Arena<T> {
    #[inline]
    pub fn get(&self, id: u32) -> &T {
        &self.chunks[(id >> CHUNK_BITS) as usize][id as usize % CHUNK]
    }

    #[inline]
    pub fn get_mut(&mut self, id: u32) -> &mut T {
        &mut self.chunks[(id >> CHUNK_BITS) as usize][id as usize % CHUNK]
    }

    /// Stores a node: under the number that was freed last, or the next one.
    pub fn add(&mut self, node: T) -> u32 {
        if let Some(id) = self.free.pop() {
            *self.get_mut(id) = node;
            return id;
        }
        let id = u32::try_from(self.len).expect("there are fewer nodes than slots");
        if self.len.is_multiple_of(CHUNK) {
            // The first chunk of a small tree grows with it.
            self.chunks.push(if self.len == 0 { Vec::new() } else { Vec::with_capacity(CHUNK) });
        }
        let chunk = self.chunks.last_mut().expect("a chunk was added");
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(chunk.len().max(1));
        }
        chunk.push(node);
        self.len += 1;
        id
    }

    /// Frees a node; its number will be reused.
    pub fn free(&mut self, id: u32) {
        *self.get_mut(id) = T::default();
        self.free.push(id);
    }

    /// Nodes in use.
    pub fn live(&self) -> usize {
        self.len - self.free.len()
    }

    /// Whether more nodes are free than in use, plus a chunk.
    pub fn is_sparse(&self) -> bool {
        self.free.len() > self.live() + CHUNK
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        let whole = self.chunks.len().saturating_sub(1) * CHUNK;
        let first = self.chunks.first().map_or(0, Vec::capacity);
        let nodes = if self.chunks.len() > 1 { whole + first } else { first };
        nodes * size_of::<T>()
            + self.chunks.capacity() * size_of::<Vec<T>>()
            + self.free.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::{Arena, CHUNK};

    #[test]
    fn freed_numbers_come_back_last_first() {
        let mut arena = Arena::default();
        let ids: Vec<u32> = (0..300u32).map(|n| arena.add(n)).collect();
        assert_eq!(ids, (0..300).collect::<Vec<u32>>());
        arena.free(7);
        arena.free(290);
        assert_eq!(
            (arena.live(), arena.add(1000), arena.add(1001), arena.add(1002)),
            (298, 290, 7, 300)
        );
        assert_eq!(
            (*arena.get(290), *arena.get(7), *arena.get(300), *arena.get(8)),
            (1000, 1001, 1002, 8)
        );
        assert!(arena.memory_bytes() >= 3 * CHUNK * 4);
    }
}
