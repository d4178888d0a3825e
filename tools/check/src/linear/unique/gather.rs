//! Converts operations to flat records of their effects.
//!
//! **Invariant:** records are in the order of the items, by `from`. Records of operations with an
//! unknown outcome contain only effects.

use crate::history::{OpId, Point};
use crate::model::{Access, ErasedModel, Item};

/// The number for a read of the initial value. No interner assigns it.
pub(super) const INITIAL: u32 = u32::MAX;

/// The position of an event that never happened.
pub(super) const NEVER: u32 = u32::MAX;

/// An operation with its effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub id: OpId,
    /// The rank of the call plus 1, so that 0 is before everything.
    pub from: u32,
    /// The rank of the return plus 1, or [`NEVER`].
    pub until: u32,
    pub certain: bool,
    pub action: Action,
}

impl Event {
    /// Whether this operation returned before the other one was called.
    pub fn precedes(&self, other: &Event) -> bool {
        self.until < other.from
    }
}

/// The effect and the result of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Read(u32),
    Write(u32),
    /// A successful compare-and-set.
    Swap {
        old: u32,
        new: u32,
    },
    Insert {
        value: u32,
    },
    Remove(u32),
    Empty,
    Add(u32),
    /// Read the elements at this position of [`Gathered::contents`].
    Saw(u32),
}

/// The kind of object that the effects belong to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Family {
    Register,
    Container,
    /// `ordered` comes from the reads. `None` if there are none.
    Elements {
        ordered: Option<bool>,
    },
}

/// All events of one object.
pub(super) struct Gathered {
    pub family: Family,
    pub events: Vec<Event>,
    pub contents: Vec<Box<[u32]>>,
}

/// `None` if an operation does not contain enough information, or if the operations do not fit
/// together.
pub(super) fn gather(model: &dyn ErasedModel, items: &[Item]) -> Option<Gathered> {
    let mut events = Vec::with_capacity(items.len());
    let mut contents = Vec::new();
    let mut accesses = Vec::with_capacity(2);
    let mut family = None;
    let mut object = None;
    for item in items {
        accesses.clear();
        if !model.accesses(item.call, item.certain, &mut accesses) {
            return None;
        }
        if accesses.is_empty() && !item.certain {
            continue;
        }
        if accesses
            .iter()
            .any(|access| *object.get_or_insert(object_of(access)) != object_of(access))
        {
            return None;
        }
        let (action, of) = action(&mut accesses, &mut contents)?;
        family = Some(family.map_or(Some(of), |before| join(before, of))?);
        let is_effect = matches!(action, Action::Write(_) | Action::Insert { .. } | Action::Add(_));
        if !item.certain && !is_effect {
            return None;
        }
        let until = if item.until == Point::NEVER { NEVER } else { item.until.0 + 1 };
        events.push(Event {
            id: item.id,
            from: item.from.0 + 1,
            until,
            certain: item.certain,
            action,
        });
    }
    Some(Gathered { family: family.unwrap_or(Family::Register), events, contents })
}

fn object_of(access: &Access) -> u32 {
    match access {
        Access::Write { object, .. }
        | Access::Read { object, .. }
        | Access::Insert { object, .. }
        | Access::Remove { object, .. }
        | Access::Empty { object }
        | Access::Add { object, .. }
        | Access::Saw { object, .. } => *object,
    }
}

fn action(accesses: &mut Vec<Access>, contents: &mut Vec<Box<[u32]>>) -> Option<(Action, Family)> {
    let elements = |ordered| Family::Elements { ordered };
    if let [Access::Read { value: old, .. }, Access::Write { value: new, .. }] = accesses[..] {
        return Some((Action::Swap { old: old.unwrap_or(INITIAL), new }, Family::Register));
    }
    let access = accesses.pop()?;
    if !accesses.is_empty() {
        return None;
    }
    Some(match access {
        Access::Read { value, .. } => (Action::Read(value.unwrap_or(INITIAL)), Family::Register),
        Access::Write { value, .. } => (Action::Write(value), Family::Register),
        Access::Insert { value, .. } => (Action::Insert { value }, Family::Container),
        Access::Remove { value, .. } => (Action::Remove(value), Family::Container),
        Access::Empty { .. } => (Action::Empty, Family::Container),
        Access::Add { value, .. } => (Action::Add(value), elements(None)),
        Access::Saw { values, ordered, .. } => {
            contents.push(values);
            (Action::Saw(contents.len() as u32 - 1), elements(Some(ordered)))
        }
    })
}

fn join(a: Family, b: Family) -> Option<Family> {
    match (a, b) {
        (Family::Elements { ordered: None }, Family::Elements { .. }) => Some(b),
        (Family::Elements { .. }, Family::Elements { ordered: None }) => Some(a),
        _ => (a == b).then_some(a),
    }
}
