//! Changes of sorted sets, and how to undo those of large ones.

use super::packed::{self, Packed, is_packable};
use super::top::Top;
use super::{Ranked, element_digest};
use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::Incarnation;
use crate::value::{self, Body, Editor, Form, Large, Recorder, Value};
use bytes::Bytes;
use quorate_ranking::{Ranking, Score};
use std::ops::Range;

/// The data that a change of a large sorted set replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// This member is new.
    Absent(Bytes),
    /// The old score of this member, or the score of a removed member.
    Score(Bytes, Score),
    /// These members were removed.
    Members(Vec<(Bytes, Score)>),
    /// All members were removed at once.
    All(Box<Ranking>, u64),
}

impl Ranked {
    pub(crate) fn new(incarnation: Incarnation, seed: HashSeed) -> Ranked {
        Ranked { incarnation, ranking: Ranking::with_seed(seed.0), digest: 0, top: Top::default() }
    }

    /// # Panics
    /// If the members are not in ascending order, or one occurs twice.
    pub(super) fn from_sorted<'a>(
        incarnation: Incarnation,
        seed: HashSeed,
        items: impl Iterator<Item = (&'a [u8], Score)> + Clone,
    ) -> Ranked {
        let digest = items
            .clone()
            .map(|(member, score)| element_digest(member, score))
            .fold(0, u64::wrapping_add);
        let ranking = Ranking::from_sorted(seed.0, items);
        let ranking =
            ranking.unwrap_or_else(|error| panic!("a sorted set is stored in order: {error}"));
        Ranked { incarnation, ranking, digest, top: Top::default() }
    }

    /// Sets a member's score. Returns the old one.
    pub(super) fn put(&mut self, member: &[u8], score: Score) -> Option<Score> {
        let old = self.ranking.insert(member, score);
        self.count(member, old, score);
        old
    }

    /// Sets the scores of several members in order. Returns the old ones.
    fn put_all(&mut self, items: &[(Bytes, Score)]) -> Vec<Option<Score>> {
        let items: Vec<_> = items.iter().map(|(member, score)| (&member[..], *score)).collect();
        let mut old = Vec::with_capacity(items.len());
        self.ranking.insert_batch(&items, &mut old);
        items.iter().zip(&old).for_each(|((member, score), old)| self.count(member, *old, *score));
        old
    }

    /// Updates the digest for a changed score.
    fn count(&mut self, member: &[u8], old: Option<Score>, score: Score) {
        if old != Some(score) {
            old.into_iter().chain([score]).for_each(|score| self.top.change(score));
            let before = old.map_or(0, |old| element_digest(member, old));
            self.digest =
                self.digest.wrapping_add(element_digest(member, score)).wrapping_sub(before);
        }
    }

    /// Removes a member. Returns its score.
    pub(super) fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let score = self.ranking.remove(member)?;
        self.digest = self.digest.wrapping_sub(element_digest(member, score));
        self.top.change(score);
        Some(score)
    }

    /// Removes the members with these ranks, which must exist. Returns them if `is_wanted`.
    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>, is_wanted: bool) -> Before {
        self.top.forget();
        if ranks.len() == self.ranking.len() {
            return Before::All(
                Box::new(self.ranking.take_all()),
                std::mem::take(&mut self.digest),
            );
        }
        let mut gone = Vec::new();
        for (member, score) in self.ranking.iter(ranks.clone()) {
            self.digest = self.digest.wrapping_sub(element_digest(member, score));
            gone.extend(is_wanted.then(|| (Bytes::copy_from_slice(member), score)));
        }
        self.ranking.remove_ranks(ranks);
        Before::Members(gone)
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        match before {
            Before::Absent(member) => drop(self.remove(&member)),
            Before::Score(member, score) => drop(self.put(&member, score)),
            Before::Members(members) => drop(self.put_all(&members)),
            Before::All(ranking, digest) => {
                self.ranking = *ranking;
                self.digest = digest;
                self.top.forget();
            }
        }
    }
}

fn ranked<'a>(editor: &'a mut Editor<'_>) -> (&'a mut Ranked, &'a mut dyn Recorder) {
    let (Large::SortedSet(ranked), recorder) = editor.large() else {
        unreachable!("the value is a sorted set")
    };
    (ranked, recorder)
}

/// A key without an expiry that has these members. Nothing is recorded.
///
/// # Panics
/// If they are not in ascending order, or one occurs twice.
pub(crate) fn body(name: &[u8], items: &[(Bytes, Score)], recorder: &mut dyn Recorder) -> Body {
    if is_packable(items.len(), items.iter().map(|(member, _)| member.len()).max().unwrap_or(0)) {
        let mut body = Body::packed(name, None, Form::SortedSet, &[]);
        let old = put_all(&mut Editor::new(&mut body, recorder), items);
        assert!(old.iter().all(Option::is_none), "no member is there twice");
        return body;
    }
    let items = items.iter().map(|(member, score)| (&member[..], *score));
    Body::large(
        name,
        None,
        Large::SortedSet(Box::new(Ranked::from_sorted(
            recorder.new_incarnation(),
            recorder.hash_seed(),
            items,
        ))),
    )
}

/// Records the previous score of a member of a large set.
fn note(recorder: &mut dyn Recorder, member: &Bytes, old: Option<Score>, score: Score) {
    if old != Some(score) && recorder.is_recorded() {
        let member = member.clone();
        recorder.record(value::Before::SortedSet(match old {
            Some(old) => Before::Score(member, old),
            None => Before::Absent(member),
        }));
    }
}

/// Sets a member's score. Returns the old one. An equal score changes nothing.
pub(crate) fn put(editor: &mut Editor<'_>, member: &Bytes, score: Score) -> Option<Score> {
    if let Some((form, content)) = editor.packed() {
        match Packed(content).locate_member(member) {
            Ok((range, old)) => {
                if old != score {
                    editor.splice(form, range, &[]);
                    packed::insert(editor, member, score);
                }
                return Some(old);
            }
            Err(count) if is_packable(count + 1, member.len()) => {
                packed::insert(editor, member, score);
                return None;
            }
            Err(_) => editor.spread(|old, recorder| {
                let Value::SortedSet(set) = old else { unreachable!("the value is a sorted set") };
                let items: Vec<_> = set.iter().collect();
                Large::SortedSet(Box::new(Ranked::from_sorted(
                    recorder.new_incarnation(),
                    recorder.hash_seed(),
                    items.into_iter(),
                )))
            }),
        }
    }
    let (ranked, recorder) = ranked(editor);
    let old = ranked.put(member, score);
    note(recorder, member, old, score);
    old
}

/// Sets the scores of several members in order. Returns the old ones.
pub(crate) fn put_all(editor: &mut Editor<'_>, scores: &[(Bytes, Score)]) -> Vec<Option<Score>> {
    let mut old = Vec::with_capacity(scores.len());
    while editor.packed().is_some() {
        let Some((member, score)) = scores.get(old.len()) else { return old };
        old.push(put(editor, member, *score));
    }
    let (ranked, recorder) = ranked(editor);
    let rest = &scores[old.len()..];
    let rest_old = ranked.put_all(rest);
    rest.iter()
        .zip(&rest_old)
        .for_each(|((member, score), old)| note(recorder, member, *old, *score));
    old.extend(rest_old);
    old
}

/// Removes a member. Returns whether it existed.
pub(crate) fn remove(editor: &mut Editor<'_>, member: &Bytes) -> bool {
    if let Some((form, content)) = editor.packed() {
        return Packed(content)
            .locate_member(member)
            .map(|(range, _)| editor.splice(form, range, &[]))
            .is_ok();
    }
    let (ranked, recorder) = ranked(editor);
    let Some(score) = ranked.remove(member) else { return false };
    recorder.record(value::Before::SortedSet(Before::Score(member.clone(), score)));
    true
}

/// Removes the members with these ranks, which must exist.
pub(crate) fn remove_ranks(editor: &mut Editor<'_>, ranks: Range<usize>) {
    if let Some((form, content)) = editor.packed() {
        return editor.splice(form, Packed(content).offsets(ranks), &[]);
    }
    let (ranked, recorder) = ranked(editor);
    let before = ranked.remove_ranks(ranks, recorder.is_recorded());
    recorder.record(value::Before::SortedSet(before));
}
