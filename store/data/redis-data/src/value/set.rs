//! Sets: unordered members.
//!
//! Redis stores a small set of integers as a sorted array. Once it has other members or too many, it becomes a table
//! permanently. This type does the same.

use super::digest;
use super::elements::{self, Elements};
use super::parts::Parts;
use crate::incarnation::Incarnation;
use bytes::Bytes;
use quorate_resp::{parse_integer, put_integer};
use quorate_types::codec::{DecodeError, Reader};
use std::borrow::Cow;

/// The most members of a set of integers.
pub(crate) const INTEGERS_MAX: usize = 512;

/// Members without order.
#[derive(Clone, Debug)]
pub struct Set {
    members: Members,
}

#[derive(Clone, Debug)]
enum Members {
    Integers(Integers),
    Any(Elements<()>),
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Integers {
    /// Ascending.
    all: Vec<i64>,
    /// The sum over all members.
    digest: u64,
}

impl Integers {
    fn of(all: Vec<i64>) -> Integers {
        let digest = all.iter().map(|integer| Integers::element_digest(*integer)).fold(0, u64::wrapping_add);
        Integers { all, digest }
    }

    /// The digest of a member.
    fn element_digest(integer: i64) -> u64 {
        digest::of(&integer.to_le_bytes())
    }

    fn insert(&mut self, position: usize, integer: i64) {
        self.all.insert(position, integer);
        self.digest = self.digest.wrapping_add(Integers::element_digest(integer));
    }

    fn remove(&mut self, position: usize) -> i64 {
        let integer = self.all.remove(position);
        self.digest = self.digest.wrapping_sub(Integers::element_digest(integer));
        integer
    }
}

/// The data that a change of a [`Set`] replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// The integer at this position is new.
    NoInteger(usize),
    /// This integer was removed from this position.
    Integer(usize, i64),
    /// The set had only these integers.
    Integers(Integers),
    /// A change of a set with other members.
    Any(elements::Before<()>),
}

fn text(integer: i64) -> Bytes {
    let mut out = Vec::new();
    put_integer(&mut out, integer);
    out.into()
}

impl Set {
    pub(crate) fn new() -> Set {
        Set { members: Members::Integers(Integers::default()) }
    }

    /// How many members.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.members {
            Members::Integers(integers) => integers.all.len(),
            Members::Any(all) => all.len(),
        }
    }

    /// About how much memory the members need.
    pub(crate) fn memory_bytes(&self) -> usize {
        match &self.members {
            Members::Integers(integers) => size_of_val(&integers.all[..]),
            Members::Any(all) => all.memory_bytes(),
        }
    }

    /// Whether it is empty. This never happens to the value of a key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether `member` is in it.
    #[must_use]
    pub fn contains(&self, member: &[u8]) -> bool {
        match &self.members {
            Members::Integers(integers) => {
                parse_integer(member).is_some_and(|integer| integers.all.binary_search(&integer).is_ok())
            }
            Members::Any(all) => all.get(member).is_some(),
        }
    }

    /// The member at `index`, in arbitrary order.
    #[must_use]
    pub fn at(&self, index: usize) -> Option<Bytes> {
        match &self.members {
            Members::Integers(integers) => integers.all.get(index).map(|integer| text(*integer)),
            Members::Any(all) => all.at(index).map(|(member, ())| member.clone()),
        }
    }

    /// All members.
    pub fn iter(&self) -> impl Iterator<Item = Bytes> {
        (0..self.len()).map(|index| self.at(index).expect("an index below the length"))
    }

    /// All members; only integers are converted.
    pub(crate) fn lend(&self) -> Box<dyn Iterator<Item = Cow<'_, [u8]>> + '_> {
        match &self.members {
            Members::Integers(integers) => {
                Box::new(integers.all.iter().map(|integer| Cow::Owned(text(*integer).to_vec())))
            }
            Members::Any(all) => Box::new(all.iter().map(|(member, ())| Cow::Borrowed(&member[..]))),
        }
    }

    /// Calls `each` for `count` members from `cursor` on, or for all if there are few. Returns the next cursor, 0 at
    /// the end.
    pub fn walk(&self, cursor: u64, count: usize, mut each: impl FnMut(Bytes)) -> u64 {
        match &self.members {
            Members::Integers(_) => {
                self.iter().for_each(each);
                0
            }
            Members::Any(all) => all.walk(cursor, count, |member, ()| each(member.clone())),
        }
    }

    pub(crate) fn encoding(&self) -> &'static str {
        match &self.members {
            Members::Integers(_) => "intset",
            Members::Any(_) => "hashtable",
        }
    }

    /// An empty set whose members will be loaded from their own rows.
    pub(crate) fn in_parts(incarnation: Incarnation) -> Set {
        Set { members: Members::Any(Elements::many(incarnation)) }
    }

    /// Reads members up to the end of `input`.
    pub(crate) fn read(input: &mut Reader) -> Result<Set, DecodeError> {
        let mut all = Elements::new(false);
        while input.remaining() > 0 {
            if !matches!(all.put(&input.bytes()?, ()), elements::Before::Absent) {
                return Err(DecodeError::Invalid { field: "member" });
            }
        }
        Ok(Set { members: Members::Any(all) })
    }

    /// Reads ascending integers up to the end of `input`.
    pub(crate) fn read_integers(input: &mut Reader) -> Result<Set, DecodeError> {
        let mut integers = Vec::new();
        while input.remaining() > 0 {
            integers.push(input.signed()?);
        }
        if !integers.is_sorted_by(|one, next| one < next) {
            return Err(DecodeError::Invalid { field: "integer" });
        }
        Ok(Set { members: Members::Integers(Integers::of(integers)) })
    }

    /// The members, ascending, if Redis would keep them as integers.
    pub(crate) fn integers(&self) -> Option<&[i64]> {
        if let Members::Integers(integers) = &self.members { Some(&integers.all) } else { None }
    }

    /// Adds a member; nothing changes if it exists.
    pub(crate) fn add(&mut self, member: &Bytes) -> Option<Before> {
        match &mut self.members {
            Members::Integers(integers) => {
                let integer = parse_integer(member).expect("a set that takes any member was mixed before");
                let position = integers.all.binary_search(&integer).err()?;
                integers.insert(position, integer);
                Some(Before::NoInteger(position))
            }
            // Adding an existing member changes nothing.
            Members::Any(all) => match all.put(member, ()) {
                elements::Before::Value(..) => None,
                before => Some(Before::Any(before)),
            },
        }
    }

    /// Removes a member.
    pub(crate) fn remove(&mut self, member: &Bytes) -> Option<Before> {
        match &mut self.members {
            Members::Integers(integers) => {
                let position = integers.all.binary_search(&parse_integer(member)?).ok()?;
                Some(Before::Integer(position, integers.remove(position)))
            }
            Members::Any(all) => all.remove(member).map(Before::Any),
        }
    }

    /// Converts to the form for any members, if `next` is not an integer or there are too many.
    pub(crate) fn mix_for(&mut self, next: Option<&Bytes>) -> Option<Before> {
        let Members::Integers(integers) = &mut self.members else { return None };
        let is_other = next.is_some_and(|member| parse_integer(member).is_none());
        if !is_other && integers.all.len() <= INTEGERS_MAX {
            return None;
        }
        let integers = std::mem::take(integers);
        let mut all = Elements::new(false);
        integers.all.iter().for_each(|integer| drop(all.put(&text(*integer), ())));
        self.members = Members::Any(all);
        Some(Before::Integers(integers))
    }

    /// As [`Elements::overflows`].
    pub(crate) fn overflows(&self, len_bytes: usize) -> bool {
        matches!(&self.members, Members::Any(all) if all.overflows(len_bytes))
    }

    /// As [`Elements::spread`].
    pub(crate) fn spread(&mut self, incarnation: Incarnation) -> Before {
        let Members::Any(all) = &mut self.members else { unreachable!("integers are few") };
        Before::Any(all.spread(incarnation))
    }

    /// As [`Elements::parts`].
    pub(crate) fn parts(&self) -> Option<&dyn Parts> {
        let Members::Any(all) = &self.members else { return None };
        all.parts()
    }

    /// As [`Elements::parts`].
    pub(crate) fn parts_mut(&mut self) -> Option<&mut dyn Parts> {
        let Members::Any(all) = &mut self.members else { return None };
        all.parts_mut()
    }

    /// The digest of the content.
    pub(crate) fn digest(&self) -> u64 {
        match &self.members {
            Members::Integers(integers) => integers.digest,
            Members::Any(all) => all.digest(),
        }
    }

    /// The digest, computed from the whole content.
    pub(crate) fn count_digest(&self) -> u64 {
        match &self.members {
            Members::Integers(integers) => Integers::of(integers.all.clone()).digest,
            Members::Any(all) => all.count_digest(),
        }
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        match (before, &mut self.members) {
            (Before::NoInteger(position), Members::Integers(integers)) => drop(integers.remove(position)),
            (Before::Integer(position, integer), Members::Integers(integers)) => {
                integers.insert(position, integer);
            }
            (Before::Integers(integers), Members::Any(_)) => self.members = Members::Integers(integers),
            (Before::Any(before), Members::Any(all)) => all.restore(before),
            (before, _) => unreachable!("{before:?} was another form of set"),
        }
    }
}
