//! Turns the rows of a replica into [pieces](Pieces), for a backup.
//!
//! The rows arrive almost in the order of their keys, but long names are cut there. A transfer can
//! also start again with another replica. So the rows are sorted first, like those of a shard with
//! a leader.

use crate::codec::{self, Encoder};
use crate::delta::Delta;
use crate::registers::Registers;
use crate::rows;
use crate::stamp::Stamp;
use quorate_redis_data::{DATABASES_DEFAULT, Dataset, HashSeed, PieceError, Pieces, Sort};
use quorate_types::Bytes;

/// Collects the rows of a shard without a leader.
pub struct SortedRegisters {
    sort: Box<dyn Sort>,
    hash_seed: HashSeed,
}

impl SortedRegisters {
    /// The pieces get `hash_seed`.
    #[must_use]
    pub fn new(sort: Box<dyn Sort>, hash_seed: HashSeed) -> SortedRegisters {
        SortedRegisters { sort, hash_seed }
    }

    /// Adds a chunk of [`rows_since`](crate::rows_since). All chunks must be from one state.
    ///
    /// # Errors
    /// [`PieceError`] if the chunk is damaged, or the sort fails.
    pub fn add(&mut self, chunk: &Bytes) -> Result<(), PieceError> {
        let deltas =
            codec::decode(chunk, Stamp::NEVER, DATABASES_DEFAULT).map_err(rows::corrupt)?;
        // Within one state, tombstones have nothing left to delete.
        let is_visible = |delta: &Delta| matches!(delta, Delta::Register { register, .. } if register.is_visible());

        let mut row = Encoder::new(Stamp::NEVER);
        for delta in deltas.into_iter().filter(is_visible) {
            let mut name = Vec::new();
            codec::put_name(&mut name, &delta.id());
            row.put(&delta);
            self.sort.push(name, row.finish().into())?;
        }
        Ok(())
    }

    /// Passes on all data, including the keys that have expired.
    ///
    /// # Errors
    /// [`PieceError`]. Some pieces may have been passed on.
    pub fn finish(self, pieces: &mut Pieces<'_>) -> Result<(), PieceError> {
        let empty = || Registers::new(DATABASES_DEFAULT, self.hash_seed);
        let dataset =
            |mut piece: Registers| std::mem::replace(piece.dataset_mut(), Dataset::new(1));

        let mut piece = empty();
        let mut previous = None;
        for pair in self.sort.finish()? {
            let row = Bytes::from(pair?.1);
            let delta = rows::delta(&row)?;
            let key = delta.key().expect("only registers were added");
            if previous.replace(key.clone()).as_ref() != Some(key) && pieces.begin_value() {
                pieces.end(dataset(std::mem::replace(&mut piece, empty())))?;
            }
            pieces.count_row(&key.name, row.len())?;
            piece.restore(delta);
        }
        Ok(pieces.end(dataset(piece))?)
    }
}
