//! The storage of sorted sets: small ones in a single row, large ones with a row for each member.

use super::change::SEED;
use super::top::Top;
use super::{Members, Ranked, SortedSet, element_digest};
use crate::incarnation::Incarnation;
use crate::value::{Parts, PutRow};
use bytes::Bytes;
use quorate_ranking::Ranking;
use quorate_types::codec::{Codec, DecodeError, Reader, decode_whole};

impl SortedSet {
    /// Reads members with their scores up to the end of `input`.
    pub(crate) fn read(input: &mut Reader) -> Result<SortedSet, DecodeError> {
        let mut set = SortedSet::new();
        while input.remaining() > 0 {
            let (member, score) = (input.bytes()?, input.read()?);
            if !set.takes(&member) || set.put(&member, score).is_some() {
                return Err(DecodeError::Invalid { field: "member" });
            }
        }
        Ok(set)
    }

    /// An empty one whose members will be loaded from their own rows.
    pub(crate) fn in_parts(incarnation: Incarnation) -> SortedSet {
        SortedSet {
            members: Members::ranked(incarnation, Ranking::with_seed(SEED)),
            digest: 0,
            top: Top::default(),
        }
    }

    /// The members, if they have their own rows.
    pub(crate) fn parts(&self) -> Option<&dyn Parts> {
        if self.is_packed() { None } else { Some(self) }
    }

    /// As [`SortedSet::parts`].
    pub(crate) fn parts_mut(&mut self) -> Option<&mut dyn Parts> {
        if self.is_packed() { None } else { Some(self) }
    }

    fn ranked(&self) -> &Ranked {
        let Members::Ranked(ranked) = &self.members else { unreachable!("a packed one has one row") };
        ranked
    }

    fn ranked_mut(&mut self) -> &mut Ranked {
        let Members::Ranked(ranked) = &mut self.members else { unreachable!("a packed one has one row") };
        ranked
    }
}

impl Parts for SortedSet {
    fn incarnation(&self) -> Incarnation {
        self.ranked().incarnation
    }

    fn renew(&mut self, incarnation: Incarnation) {
        let ranked = self.ranked_mut();
        ranked.incarnation = incarnation;
        ranked.ranking.forget_rows();
    }

    fn left(&self) -> usize {
        self.ranked().ranking.left()
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.ranked_mut().ranking.carry(generation, capacity);
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        let mut written = Vec::new();
        self.ranked_mut().ranking.save(generation, |member, score| {
            written.clear();
            score.into_iter().for_each(|score| score.encode(&mut written));
            row(member, score.map(|_| &written[..]));
        });
    }

    fn has(&self, name: &[u8]) -> bool {
        self.score(name).is_some()
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        let scored = rows.iter().map(|(member, row)| Ok((&member[..], decode_whole(Bytes::clone(row))?)));
        let scored = scored.collect::<Result<Vec<_>, DecodeError>>()?;
        let mut digest = self.digest;
        let ranking = &mut self.ranked_mut().ranking;
        ranking.gather(&scored, |member, score| digest = digest.wrapping_add(element_digest(member, score)));
        self.digest = digest;
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        let ranking = &mut self.ranked_mut().ranking;
        ranking.put_in_order();
        ranking.settle(generation, are_old);
        Ok(())
    }
}
