//! Which keyspace has each database number, for the connections with the same homes, in one version
//! of the catalog.

use quorate_driver::{Handle, Keyspace};
use quorate_kv::Scope;
use quorate_node::declaration::{DATABASES_MAX, Data};
use quorate_redis_server::Homes;
use quorate_types::GroupId;

/// The position of a keyspace that does not exist.
const NONE: usize = usize::MAX;

pub(super) struct Databases {
    /// The value of [`Handle::generation`].
    pub generation: u64,
    pub homes: Homes,
    pub keyspaces: Vec<Keyspace>,
    /// Their declarations.
    pub declared: Vec<std::sync::Arc<quorate_node::declaration::Keyspace>>,
    /// The keyspace with database 0, which is the home of users who have none.
    shared: Option<GroupId>,
    /// The position of the keyspace for each database number.
    indexes: [usize; DATABASES_MAX as usize],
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
            declared: Vec::new(),
            shared,
            indexes,
        };

        let home = homes
            .iter()
            .filter_map(|name| handle.keyspace(name))
            .find(|home| home.data() == Data::Redis);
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
            let known = databases.keyspaces.iter().position(|known| known.id() == keyspace.id());
            databases.indexes[usize::from(number)] = known.unwrap_or(databases.keyspaces.len());
            if known.is_none() {
                databases.keyspaces.push(keyspace);
            }
        }

        databases.declared = databases.keyspaces.iter().map(Keyspace::declaration).collect();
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
}
