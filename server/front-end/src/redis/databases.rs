//! Which keyspace has each database number, for the connections with the same homes, in one version of the catalog.

use quorate_driver::{Handle, Keyspace};
use quorate_kv::Scope;
use quorate_node::declaration::{DATABASES_MAX, Data};
use quorate_redis_data::Request;
use quorate_redis_server::Homes;
use quorate_types::GroupId;

/// The position of a keyspace that does not exist.
const NONE: usize = usize::MAX;

pub(super) struct Databases {
    /// The value of [`Handle::generation`].
    pub generation: u64,
    pub homes: Homes,
    pub keyspaces: Vec<Keyspace>,
    /// The keyspace with database 0, which is the home of users who have none.
    shared: Option<GroupId>,
    /// The position of the keyspace for each database number.
    indexes: [usize; DATABASES_MAX as usize],
    /// The numbers that a new keyspace can take at any time.
    others: DatabaseSet,
}

impl Databases {
    pub fn of(handle: &Handle, homes: &Homes) -> Databases {
        let generation = handle.generation();
        let indexes = [NONE; DATABASES_MAX as usize];
        let shared = handle.selected(0).map(|shared| shared.id());
        let declarations = handle.declarations();
        let mut databases = Databases {
            generation,
            homes: homes.clone(),
            keyspaces: Vec::new(),
            shared,
            indexes,
            others: DatabaseSet::EMPTY,
        };
        let home =
            homes.iter().filter_map(|name| handle.keyspace(name)).find(|home| home.data() == Data::Redis);
        let own: Vec<u16> = home
            .iter()
            .flat_map(|home| declarations.databases_of(&home.declaration()).collect::<Vec<_>>())
            .collect();
        for number in 0..DATABASES_MAX {
            let found = if homes.is_empty() {
                handle.selected(number)
            } else {
                home.clone().filter(|_| own.contains(&number))
            };
            let Some(keyspace) = found else { continue };
            if keyspace.declaration().other_databases {
                databases.others.insert(number);
            }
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

    /// The number that database 0 stands for.
    pub fn first(&self) -> u16 {
        let home = self.keyspaces.first().filter(|_| !self.homes.is_empty());
        home.and_then(|home| home.declaration().select).unwrap_or(0)
    }

    /// What permissions know about one of `keyspaces`.
    pub fn scope<'a>(&self, keyspace: &'a Keyspace) -> Scope<'a> {
        Scope { keyspace: keyspace.name(), is_shared: self.shared == Some(keyspace.id()) }
    }

    /// The databases that `request` may write to, and that a new keyspace can take.
    pub fn at_risk(&self, request: &Request) -> DatabaseSet {
        let mut written = DatabaseSet::EMPTY;
        for command in request.commands().iter().filter(|command| !command.spec().only_reads()) {
            written.insert(command.database());
            if let Some(other) = command.other_database().and_then(|number| u16::try_from(number).ok()) {
                written.insert(other);
            }
        }
        written.intersection(self.others)
    }
}

/// A set of database numbers, with one bit for each.
#[derive(Clone, Copy)]
pub(super) struct DatabaseSet(u16);

impl DatabaseSet {
    const EMPTY: DatabaseSet = DatabaseSet(0);

    /// Ignores a number that no database can have.
    fn insert(&mut self, number: u16) {
        self.0 |= 1u16.checked_shl(number.into()).unwrap_or(0);
    }

    fn intersection(self, other: DatabaseSet) -> DatabaseSet {
        DatabaseSet(self.0 & other.0)
    }

    pub fn contains(self, number: u16) -> bool {
        number < DATABASES_MAX && self.0 & (1 << number) != 0
    }

    pub fn contains_other_than_zero(self) -> bool {
        self.0 > 1
    }

    pub fn iter(self) -> impl Iterator<Item = u16> {
        (0..DATABASES_MAX).filter(move |number| self.contains(*number))
    }
}
