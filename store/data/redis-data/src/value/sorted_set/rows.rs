//! The storage of large sorted sets, with a row for each member.

use super::{Ranked, element_digest};
use crate::collections::incarnation::Incarnation;
use crate::value::{Parts, PutRow};
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, decode_whole};

impl Parts for Ranked {
    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn renew(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.ranking.forget_rows();
    }

    fn left(&self) -> usize {
        self.ranking.left()
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.ranking.carry(generation, capacity);
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        let mut written = Vec::new();
        self.ranking.save(generation, |member, score| {
            written.clear();
            score.into_iter().for_each(|score| score.encode(&mut written));
            row(member, score.map(|_| &written[..]));
        });
    }

    fn has(&self, name: &[u8]) -> bool {
        self.ranking.score(name).is_some()
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        let scored =
            rows.iter().map(|(member, row)| Ok((&member[..], decode_whole(Bytes::clone(row))?)));
        let scored = scored.collect::<Result<Vec<_>, DecodeError>>()?;
        let mut digest = self.digest;
        let ranking = &mut self.ranking;
        ranking.gather(&scored, |member, score| {
            digest = digest.wrapping_add(element_digest(member, score));
        });
        self.digest = digest;
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        let ranking = &mut self.ranking;
        ranking.put_in_order();
        ranking.settle(generation, are_old);
        Ok(())
    }
}
