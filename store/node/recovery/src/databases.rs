//! Checks databases that a new keyspace takes from another one.
//!
//! **Problem:** a keyspace with Redis data and without `select` has all database numbers that no other keyspace has. If
//! a new keyspace gets one of these numbers, clients can no longer reach the keys in that database.
//!
//! **Idea:** a node refuses to start with such a declaration, and does not record it.

use crate::OpenError;
use crate::undeclared::KnownKeyspace;
use quorate_consensus::raft::{Entry, Payload};
use quorate_node::RedisEntry;
use quorate_node::declaration::{Data, Declarations, Keyspace};
use quorate_redis_data::{Change, DatabaseSize, Effect};

/// Checks the databases of `keyspace`. `sizes` describes their content, and `unapplied` is the end of the log that they
/// do not contain yet.
///
/// # Errors
/// [`OpenError::HidesDatabase`] if a database with keys belongs to another keyspace `now`, but did not `before`.
pub(crate) fn check(
    before: &[KnownKeyspace],
    now: &Declarations,
    keyspace: &Keyspace,
    sizes: impl Iterator<Item = DatabaseSize>,
    unapplied: &[Entry],
) -> Result<(), OpenError> {
    let was_declared = |keyspace: &Keyspace| {
        before.iter().any(|known| known.was_declared && known.keyspace.name == keyspace.name)
    };
    if keyspace.data != Data::Redis || keyspace.select.is_some() || !was_declared(keyspace) {
        return Ok(());
    }
    for (number, size) in (0..).zip(sizes) {
        let taker = now.iter().find(|other| other.select == Some(number) && !was_declared(other));
        if let Some(taker) = taker
            && (size.keys > 0 || unapplied.iter().any(|entry| adds_keys(entry, number)))
        {
            let (keyspace, taker) = (keyspace.name.clone(), taker.name.clone());
            return Err(OpenError::HidesDatabase { keyspace, number, taker });
        }
    }
    Ok(())
}

/// Whether a log entry may add keys to a database. Damaged entries are ignored here, because the state machine reports
/// them.
fn adds_keys(entry: &Entry, number: u16) -> bool {
    let Payload::Command(command) = &entry.payload else { return false };
    let adds = |effect: &Effect| match effect.change {
        Change::Copy { to_database, .. } | Change::Move { to_database, .. } => to_database == number,
        Change::Flush | Change::Delete { .. } | Change::Expire { .. } => false,
        _ => effect.database == number,
    };
    RedisEntry::is_one(command)
        && RedisEntry::decode(command.clone()).is_ok_and(|entry| entry.effects.iter().any(adds))
}
