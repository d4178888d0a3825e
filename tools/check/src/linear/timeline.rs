//! The operations on one object, in order of time.
//!
//! **Idea.** Operations return one after another. Each operation that returns has a slot from its
//! call to its return. So one bit per slot is enough to say which of the operations that are open
//! at a return are already placed. Calls that behave the same share a class.
//!
//! **Invariant:** operations that are open at the same time have different slots.

use crate::limits::{Budget, Exhausted, Held};
use crate::model::{ErasedModel, Item};
use crate::sort::sort_by_key;
use rustc_hash::FxHashMap;

/// The rank of an operation that never returns.
pub const NEVER: u32 = u32::MAX;

/// How a call affects states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Leaves every state unchanged.
    Read,
    /// Is legal in every state and always leads to the same one.
    Overwrite,
    Other,
}

/// The relevant operations on one object, numbered by call. Reads whose result is unknown are
/// omitted.
pub struct Timeline<'a> {
    /// The position of each operation in the items.
    pub items: Vec<u32>,
    /// The operations that certainly happened, by return.
    pub returns: Vec<u32>,
    /// For each operation in `returns`, how many operations had been called when it returned.
    pub called: Vec<u32>,
    /// The position of each operation in `returns`, or [`NEVER`].
    pub rank: Vec<u32>,
    /// The slot of an operation that returns. For an uncertain operation, its position in `maybe`.
    pub slot: Vec<u32>,
    /// The operations that may have happened, by class, then by call.
    pub maybe: Vec<Vec<u32>>,
    pub class: Vec<u32>,
    /// How the calls of each class affect states.
    pub kinds: Vec<Kind>,
    /// Number of 64-bit words in a bit set of slots; at least one.
    pub words: usize,
    _held: Held<'a, 'a>,
}

impl<'a> Timeline<'a> {
    pub fn new(
        model: &dyn ErasedModel,
        items: &[Item],
        budget: &'a Budget<'a>,
    ) -> Result<Self, Exhausted> {
        let held = budget.hold(items.len() as u64 * 24)?;
        let mut by_call: Vec<u32> = (0..items.len() as u32).collect();
        sort_by_key(&mut by_call, &|at| items[at as usize].from.0.into());
        let mut timeline = Timeline {
            items: Vec::with_capacity(items.len()),
            returns: Vec::with_capacity(items.len()),
            called: Vec::new(),
            rank: Vec::new(),
            slot: Vec::new(),
            maybe: Vec::new(),
            class: Vec::with_capacity(items.len()),
            kinds: Vec::new(),
            words: 1,
            _held: held,
        };
        timeline.classify(model, items, &by_call);
        timeline.order(items);
        Ok(timeline)
    }

    /// Assigns classes to all operations, and omits irrelevant ones.
    fn classify(&mut self, model: &dyn ErasedModel, items: &[Item], by_call: &[u32]) {
        let mut classes: FxHashMap<(bool, Box<str>), u32> = FxHashMap::default();
        let mut key = (false, String::new().into_boxed_str());
        for at in by_call {
            let item = &items[*at as usize];
            let mut text = key.1.into_string();
            text.clear();
            model.write_call(item.call, &mut text);
            key = (item.certain, text.into_boxed_str());
            let class = match classes.get(&key) {
                Some(class) => *class,
                None => {
                    let class = self.kinds.len() as u32;
                    self.kinds.push(kind(model, item));
                    classes.insert(key.clone(), class);
                    class
                }
            };
            // A read whose result is unknown is irrelevant.
            if item.certain || self.kinds[class as usize] != Kind::Read {
                self.items.push(*at);
                self.class.push(class);
            }
        }
    }

    fn order(&mut self, items: &[Item]) {
        let item = |op: u32| &items[self.items[op as usize] as usize];
        let count = self.items.len() as u32;
        let mut returns: Vec<u32> = (0..count).filter(|op| item(*op).certain).collect();
        sort_by_key(&mut returns, &|op| item(op).until.0.into());
        let mut rank = vec![NEVER; count as usize];
        let mut slot = vec![0; count as usize];
        let mut free = Slots::default();
        let mut groups: FxHashMap<u32, u32> = FxHashMap::default();
        let mut maybe = Vec::<Vec<u32>>::new();
        let mut called = Vec::with_capacity(returns.len());
        let mut next = 0;
        for (at, ret) in returns.iter().enumerate() {
            while next < count && item(next).from <= item(*ret).until {
                slot[next as usize] = if item(next).certain {
                    free.take()
                } else {
                    let group =
                        *groups.entry(self.class[next as usize]).or_insert(maybe.len() as u32);
                    maybe.resize(maybe.len().max(group as usize + 1), Vec::new());
                    maybe[group as usize].push(next);
                    group
                };
                next += 1;
            }
            called.push(next);
            rank[*ret as usize] = at as u32;
            free.give(slot[*ret as usize]);
        }
        self.words = free.taken.len().max(1);
        self.returns = returns;
        self.called = called;
        self.rank = rank;
        self.slot = slot;
        self.maybe = maybe;
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether an operation certainly happened.
    pub fn is_certain(&self, op: u32) -> bool {
        self.rank[op as usize] != NEVER
    }

    pub fn class(&self, op: u32) -> u32 {
        self.class[op as usize]
    }

    pub fn kind(&self, op: u32) -> Kind {
        self.kinds[self.class(op) as usize]
    }
}

fn kind(model: &dyn ErasedModel, item: &Item) -> Kind {
    if model.reads_only(item.call, item.certain) {
        Kind::Read
    } else if model.overwrites(item.call, item.certain) {
        Kind::Overwrite
    } else {
        Kind::Other
    }
}

/// The slots that are in use.
#[derive(Default)]
struct Slots {
    taken: Vec<u64>,
}

impl Slots {
    fn take(&mut self) -> u32 {
        let word = self.taken.iter().position(|word| *word != u64::MAX);
        let word = word.unwrap_or_else(|| {
            self.taken.push(0);
            self.taken.len() - 1
        });
        let bit = self.taken[word].trailing_ones();
        self.taken[word] |= 1 << bit;
        word as u32 * 64 + bit
    }

    fn give(&mut self, slot: u32) {
        self.taken[slot as usize / 64] &= !(1 << (slot % 64));
    }
}
