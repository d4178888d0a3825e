//! Which keyspace has each database number, in one version of the catalog.

use quorate_driver::{Handle, Keyspace};
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::Request;

/// The position of a keyspace that does not exist.
const NONE: usize = usize::MAX;

pub(super) struct Databases {
    /// The value of [`Handle::generation`].
    pub generation: u64,
    pub keyspaces: Vec<Keyspace>,
    /// The position of the keyspace for each database number.
    indexes: [usize; DATABASES_MAX as usize],
    /// The numbers that a new keyspace can take at any time, as bits.
    others: u16,
}

impl Databases {
    pub fn of(handle: &Handle) -> Databases {
        let (generation, indexes) = (handle.generation(), [NONE; DATABASES_MAX as usize]);
        let mut databases = Databases { generation, keyspaces: Vec::new(), indexes, others: 0 };
        for number in 0..DATABASES_MAX {
            let Some(keyspace) = handle.selected(number) else { continue };
            databases.others |= u16::from(keyspace.declaration().other_databases) << number;
            let known = databases.keyspaces.iter().position(|known| known.id() == keyspace.id());
            databases.indexes[usize::from(number)] = known.unwrap_or(databases.keyspaces.len());
            databases.keyspaces.extend(known.is_none().then_some(keyspace));
        }
        databases
    }

    /// The position in `keyspaces`, or beyond their end if the database has none.
    pub fn index(&self, database: u16) -> usize {
        self.indexes.get(usize::from(database)).copied().unwrap_or(NONE)
    }

    pub fn get(&self, database: u16) -> Option<&Keyspace> {
        self.keyspaces.get(self.index(database))
    }

    /// The databases that `request` may write to, and that a new keyspace can take, as bits.
    pub fn at_risk(&self, request: &Request) -> u16 {
        let bit =
            |number: i64| u32::try_from(number).ok().and_then(|number| 1u16.checked_shl(number)).unwrap_or(0);
        let writes = request.commands().iter().filter(|command| !command.spec().only_reads());
        let bits =
            writes.map(|command| bit(command.database().into()) | command.other_database().map_or(0, bit));
        bits.fold(0, |all, bits| all | bits) & self.others
    }
}

/// The numbers whose bits are set.
pub(super) fn numbers(bits: u16) -> impl Iterator<Item = u16> {
    (0..DATABASES_MAX).filter(move |number| bits >> number & 1 == 1)
}
