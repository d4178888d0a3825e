//! Which entries `MAXLEN` and `MINID` remove.

use super::{Stream, StreamId};

/// The limit for a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TrimTo {
    /// At most this number of entries stay.
    Len(u64),
    /// No entry with a lower id stays.
    Id(StreamId),
}

/// How to trim a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trim {
    pub to: TrimTo,
    /// Only whole blocks are removed, and at most this number of entries; 0 stands for any number.
    pub whole_blocks: Option<u64>,
}

impl Stream {
    /// The number of entries in the blocks that end with this id at the latest.
    pub(crate) fn len_of_blocks_upto(&self, upto: StreamId) -> usize {
        self.entries
            .iter()
            .take_while(|block| block.last <= upto)
            .map(|block| block.len as usize)
            .sum()
    }

    /// The last entry to remove; `None` if all entries stay. The result is the same as in Redis,
    /// where entries are in the same blocks.
    pub(crate) fn trim_end(&self, trim: &Trim) -> Option<StreamId> {
        let mut left = self.len() as u64;
        let mut removed = 0;
        let mut upto = None;
        for block in self.entries.iter() {
            let len = u64::from(block.len);
            if matches!(trim.to, TrimTo::Len(max) if left <= max)
                || trim.whole_blocks.is_some_and(|max| max > 0 && removed + len > max)
            {
                break;
            }
            let goes = match trim.to {
                TrimTo::Len(max) => left - len >= max,
                TrimTo::Id(first) => block.last < first,
            };
            if goes {
                left -= len;
                removed += len;
                upto = Some(block.last);
                continue;
            }
            if trim.whole_blocks.is_none() {
                let stays = |at: u64, id| match trim.to {
                    TrimTo::Len(max) => left - at <= max,
                    TrimTo::Id(first) => id >= first,
                };
                let goes = (0..).zip(block.iter()).take_while(|(at, entry)| !stays(*at, entry.id));
                upto = goes.last().map(|(_, entry)| entry.id).or(upto);
            }
            break;
        }
        upto
    }

    /// The entries up to `end` that trimming removes, if it must ask `may_remove` for each. As in
    /// Redis, `~` only limits their number then, and trimming ends with the block in which it would
    /// end if all could be removed.
    pub(crate) fn trimmed<E>(
        &self,
        trim: &Trim,
        end: StreamId,
        mut may_remove: impl FnMut(StreamId) -> Result<bool, E>,
    ) -> Result<Vec<StreamId>, E> {
        let mut ids = Vec::new();
        for block in self.entries.iter() {
            let len = u64::from(block.len);
            let removed = ids.len() as u64;
            if trim.whole_blocks.is_some_and(|max| max > 0 && removed + len > max) {
                break;
            }
            for entry in block.iter() {
                let stays = match trim.to {
                    TrimTo::Len(max) => (self.len() - ids.len()) as u64 <= max,
                    TrimTo::Id(first) => entry.id >= first,
                };
                if stays || entry.id > end {
                    return Ok(ids);
                }
                ids.extend(may_remove(entry.id)?.then_some(entry.id));
            }
            if matches!(trim.to, TrimTo::Len(max) if self.len() as u64 - removed - len < max) {
                break;
            }
        }
        Ok(ids)
    }
}
