//! Gives writes their stamps, merges them on this replica, and collects their deltas for the
//! others.

use crate::codec::Encoder;
use crate::state::register_bytes;

use crate::delta::{Delta, Key, Kind, Part, RegisterId};
use crate::register::{Register, ReplicaIncrements};
use crate::registers::Registers;
use crate::stamp::Stamp;
use crate::value::{Combine, Value};
use crate::write::Write;
use quorate_table::{Read, TableError};
use quorate_types::{Bytes, HybridClock, Timestamp, bug};

/// About 30,000 elements.
const REMOVALS_MAX_BYTES: usize = 12 << 20;

/// Everything that a transaction wrote. Clients of other replicas see all of it or nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    /// The time of its [`Timestamp`].
    pub time: u64,
    pub body: Bytes,
}

/// An update to which writes are added.
pub struct UpdateBuilder<'a> {
    tables: &'a dyn Read,
    /// The stamp of its last write.
    stamp: Stamp,
    body: Encoder,
    is_empty: bool,
    /// The new value of the last counter that has changed.
    sum: Option<Value>,
}

impl<'a> UpdateBuilder<'a> {
    pub fn new(tables: &'a dyn Read, stamp: Stamp) -> UpdateBuilder<'a> {
        UpdateBuilder { tables, stamp, body: Encoder::new(stamp), is_empty: true, sum: None }
    }

    pub fn tables(&self) -> &'a dyn Read {
        self.tables
    }

    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    pub fn len_bytes(&self) -> usize {
        self.body.len_bytes()
    }

    /// The new value of the last counter that has changed since the last call.
    pub fn take_sum(&mut self) -> Option<Value> {
        self.sum.take()
    }

    /// `None` if nothing was written.
    pub fn finish(mut self) -> Option<Update> {
        (!self.is_empty)
            .then(|| Update { time: self.stamp.timestamp.time, body: self.body.finish() })
    }

    pub fn write(&mut self, registers: &mut Registers, write: Write) -> Result<(), TableError> {
        let delta = match write {
            Write::Flush { database } => Delta::Flushed { database, upto: self.stamp() },
            Write::Delete { key } => Delta::Deleted { key, upto: [self.stamp(); Kind::ALL.len()] },
            Write::Expire { key } => {
                let upto = self.expired_at(registers, &key)?;
                Delta::Deleted { key, upto: [upto; Kind::ALL.len()] }
            }
            Write::RemoveSeen { key } => return self.remove_seen(registers, key, false),
            Write::Bit { key, offset, is_set, expiry } => {
                let id = RegisterId::string(key);
                let changes =
                    registers.get(self.tables, &id)?.map(Register::bit_changes).unwrap_or_default();
                let amount = Value::Bytes(changes.next(offset, is_set).encode().into());
                return self.add(registers, id, Combine::Bits, amount, expiry);
            }
            Write::Replace { key, value } => {
                // Skips one stamp, which belongs to the tombstone (`Register::deletes_upto`).
                self.stamp();
                let register = Register::replacing(self.stamp(), value);
                Delta::Register { id: RegisterId::string(key), register }
            }
            Write::Begin { key, kind, expiry } => return self.begin(registers, key, kind, expiry),
            Write::Set { id, value } => Delta::Register {
                id,
                register: Register { written: self.stamp(), value, ..Register::default() },
            },
            Write::Add { id, combine, amount, expiry } => {
                return self.add(registers, id, combine, amount, expiry);
            }
        };
        self.push(registers, delta)
    }

    pub fn stamp(&mut self) -> Stamp {
        self.stamp = self.stamp.next();
        self.stamp
    }

    fn push(&mut self, registers: &mut Registers, delta: Delta) -> Result<(), TableError> {
        self.is_empty = false;
        self.body.put(&delta);
        let changed = registers.merge(self.tables, delta)?;
        if let Some(counter) = changed.into_iter().rfind(|changed| changed.is_combined) {
            self.sum = Some(counter.after);
        }
        Ok(())
    }

    /// Removes the writes to a key that this replica has. If they are too many to name, it also
    /// removes older ones that have not arrived.
    pub fn remove_seen(
        &mut self,
        registers: &mut Registers,
        key: Key,
        keeps_expiry: bool,
    ) -> Result<(), TableError> {
        bug!(EXPIRY_DELETES_UNSEEN, return self.write(registers, Write::Expire { key }));
        let at = self.stamp();
        let mut removals = Vec::new();
        let mut len_bytes = self.len_bytes();
        let mut newest = 0;
        registers.for_each_of(self.tables, &key, |id, register| {
            newest = newest.max(register.newest().timestamp.time);
            let Some(register) =
                register.removal(at).filter(|_| !keeps_expiry || id.part != Part::Expiry)
            else {
                return;
            };
            len_bytes += register_bytes(id, &register);
            removals.extend(
                (len_bytes <= REMOVALS_MAX_BYTES)
                    .then(|| Delta::Register { id: id.clone(), register }),
            );
        })?;
        if len_bytes > REMOVALS_MAX_BYTES {
            removals =
                vec![Delta::Deleted { key, upto: [self.stamp_at(newest + 1); Kind::ALL.len()] }];
        }
        removals.into_iter().try_for_each(|delta| self.push(registers, delta))
    }

    /// Removes the writes to one register that this replica has.
    pub fn remove_register(
        &mut self,
        registers: &mut Registers,
        id: RegisterId,
    ) -> Result<(), TableError> {
        let at = self.stamp();
        let removal = registers.get(self.tables, &id)?.and_then(|register| register.removal(at));
        removal.map_or(Ok(()), |register| self.push(registers, Delta::Register { id, register }))
    }

    /// An expired key is deleted as of the time when it expired, not as of now. Other replicas may
    /// have written to the key since then, for example to a counter that restarts every minute.
    /// These writes stay.
    fn expired_at(&mut self, registers: &mut Registers, key: &Key) -> Result<Stamp, TableError> {
        let mut time = 0;
        registers.for_each_of(self.tables, key, |_, register| {
            let ended =
                if let Value::ExpiresAt(at_ms) = register.value { last_time_of(at_ms) } else { 0 };
            // Stamps can be ahead of the wall clock. All visible registers must be deleted in any
            // case.
            time = time.max(ended).max(register.newest().timestamp.time + 1);
        })?;
        Ok(self.stamp_at(time))
    }

    /// A stamp of this update, with an earlier time if possible.
    fn stamp_at(&mut self, time: u64) -> Stamp {
        if time > self.stamp.timestamp.time {
            return self.stamp();
        }
        Stamp { timestamp: Timestamp { time, ..self.stamp.timestamp }, position: 0, ..self.stamp }
    }

    fn begin(
        &mut self,
        registers: &mut Registers,
        key: Key,
        kind: Kind,
        expiry: Value,
    ) -> Result<(), TableError> {
        let mut upto = [self.stamp(); Kind::ALL.len()];
        upto[kind as usize] = Stamp::NEVER;
        self.push(registers, Delta::Deleted { key: key.clone(), upto })?;
        // Two cases need a new time to live: the last element of the old value was removed, or
        // `KEEPTTL` was used on a value of another type.
        let id = RegisterId::expiry(key, kind);
        if registers.value(&id) == expiry {
            Ok(())
        } else {
            self.write(registers, Write::Set { id, value: expiry })
        }
    }

    /// Shares of different kinds have no order. So the result of adding to another kind is written
    /// as a value.
    fn replace_shares(
        &mut self,
        registers: &mut Registers,
        id: RegisterId,
        combine: Combine,
        amount: Value,
        expiry: Value,
    ) -> Result<(), TableError> {
        let before = registers.value(&id);
        let share = ReplicaIncrements {
            since: self.stamp,
            last: self.stamp,
            combine,
            amount,
            removal: None,
        };
        let value = Register { value: before.clone(), shares: vec![share], ..Register::default() }
            .visible();
        if value == before {
            return Ok(());
        }
        self.begin(registers, id.key.clone(), id.kind, expiry)?;
        self.write(registers, Write::Set { id, value })
    }

    fn add(
        &mut self,
        registers: &mut Registers,
        id: RegisterId,
        combine: Combine,
        amount: Value,
        expiry: Value,
    ) -> Result<(), TableError> {
        let replica = self.stamp.timestamp.replica;
        let register = registers.get(self.tables, &id)?;
        let shares = || register.into_iter().flat_map(Register::live_shares);
        if shares().any(|share| share.combine != combine) {
            return self.replace_shares(registers, id, combine, amount, expiry);
        }

        let own = shares().find(|share| share.replica() == replica).cloned();
        let share = match own {
            Some(share) if combine == Combine::Sum || combine.is_sent_in_parts() => {
                // Other replicas may not have the first increment yet, which replaced values of
                // other types.
                if let Some(upto) = registers.state().deleted(&id.key).copied() {
                    self.push(registers, Delta::Deleted { key: id.key.clone(), upto })?;
                }
                let amount = if combine == Combine::Sum {
                    share.amount.combined(combine, &amount)
                } else {
                    amount
                };
                ReplicaIncrements {
                    since: share.since,
                    last: self.stamp(),
                    combine,
                    amount,
                    removal: None,
                }
            }
            // The replica already has a better score.
            Some(share) if share.amount.combined(combine, &amount) == share.amount => return Ok(()),
            _ => {
                self.begin(registers, id.key.clone(), id.kind, expiry)?;
                let stamp = self.stamp();
                ReplicaIncrements { since: stamp, last: stamp, combine, amount, removal: None }
            }
        };

        self.push(
            registers,
            Delta::Register {
                id,
                register: Register { shares: vec![share], ..Register::default() },
            },
        )
    }
}

/// The last timestamp of a millisecond.
fn last_time_of(unix_ms: i64) -> u64 {
    HybridClock::default().next(unix_ms.saturating_add(1)) - 1
}
