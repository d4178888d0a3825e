//! The sagas of a node: one driver for the default keyspace, and one for each home keyspace that
//! has any.
//!
//! Each driver has its own thread, breakers and limits, so the sagas of one team do not wait for
//! those of another.
//!
//! **Invariant.** No other keyspace has a driver. So the sagas in a copy or a restored keyspace
//! call nobody.

use crate::services::record_store::NodeRecordStore;
use quorate_driver::{Handle, Keyspace};
use quorate_kv::{KeyRange, RangeRequest};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data};
use quorate_saga::driver::{Cluster, HostPattern, Options, Sagas as Driver, Team};
use quorate_types::{GroupId, Lock};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{io, thread};

pub use quorate_saga::driver::Counters as SagaCounters;

/// How often the node looks for homes with sagas that other nodes have started.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// In the data directory. Other keyspaces than the default one add their names.
const CRASH_FILE: &str = "saga-crashes";

/// The sagas of a node. Clones share everything. When the last one is dropped, the node stops
/// driving.
#[derive(Clone)]
pub struct Sagas(Arc<Drivers>);

struct Drivers {
    handle: Handle,
    hosts: Vec<HostPattern>,
    credentials: Option<PathBuf>,
    /// By the name of their keyspace.
    by_keyspace: Mutex<BTreeMap<String, (Tenure, Driver)>>,
}

/// The id of a keyspace, and how often it has returned after a deletion. It may have missed what
/// happened to the copies of its sagas, so it counts as another store.
type Tenure = (GroupId, u32);

fn tenure_of(keyspace: &Keyspace) -> Tenure {
    (keyspace.id(), keyspace.declaration().restrictions.returns)
}

/// Starts to drive a node's sagas. They may call `hosts`, with the secrets in the file
/// `credentials`.
///
/// # Errors
/// If that file is invalid, or the operating system has no more threads or files.
pub fn start_sagas(
    handle: &Handle,
    hosts: Vec<HostPattern>,
    credentials: Option<PathBuf>,
) -> io::Result<Sagas> {
    let drivers = Arc::new(Drivers {
        handle: handle.clone(),
        hosts,
        credentials,
        by_keyspace: Mutex::default(),
    });
    drivers.get_or_start(&handle.default_keyspace())?;
    let searched = Arc::downgrade(&drivers);
    thread::Builder::new().name("saga-homes".to_owned()).spawn(move || follow_homes(&searched))?;
    Ok(Sagas(drivers))
}

fn follow_homes(drivers: &Weak<Drivers>) {
    loop {
        thread::sleep(SEARCH_INTERVAL);
        let Some(drivers) = drivers.upgrade() else { return };
        let homes = drivers.homes();
        let is_current = |name: &String, tenure| {
            homes.iter().any(|home| home.name() == name && tenure_of(home) == tenure)
        };
        drivers.by_keyspace.hold().retain(|name, (tenure, _)| is_current(name, *tenure));
        for home in homes.iter().filter(|home| has_sagas(home)) {
            if let Err(error) = drivers.get_or_start(home) {
                tracing::warn!(keyspace = home.name(), %error, "cannot drive the sagas of a keyspace yet");
            }
        }
    }
}

fn has_sagas(keyspace: &Keyspace) -> bool {
    let range = KeyRange::one(quorate_saga::STORE);
    let request = RangeRequest { range, keys_only: true, ..RangeRequest::default() };
    keyspace.local_view().range(&request).is_ok_and(|response| !response.kvs.is_empty())
}

impl Drivers {
    /// The keyspaces that can have sagas.
    fn homes(&self) -> Vec<Keyspace> {
        let users = self.handle.default_keyspace().local_view();
        let mut names = BTreeSet::from([DEFAULT_KEYSPACE]);
        names.extend(users.auth().users().flat_map(|(_, user)| &user.homes).map(String::as_str));
        let homes = names.into_iter().filter_map(|name| self.handle.keyspace(name));
        homes.filter(|home| home.data() == Data::Keys).collect()
    }

    fn get(&self, keyspace: &Keyspace) -> Option<Driver> {
        let drivers = self.by_keyspace.hold();
        let (tenure, driver) = drivers.get(keyspace.name())?;
        (*tenure == tenure_of(keyspace)).then(|| driver.clone())
    }

    fn get_or_start(&self, keyspace: &Keyspace) -> io::Result<Driver> {
        let name = keyspace.name();
        let tenure @ (id, returns) = tenure_of(keyspace);
        let mut drivers = self.by_keyspace.hold();
        if let Some((_, driver)) = drivers.get(name).filter(|(known, _)| *known == tenure) {
            return Ok(driver.clone());
        }
        let users = self.handle.default_keyspace();
        let has_users = Arc::new(move || users.local_view().auth().is_enabled());
        let crash_file = if name == DEFAULT_KEYSPACE {
            CRASH_FILE.to_owned()
        } else {
            format!("{CRASH_FILE}-{name}")
        };

        let mut cluster =
            Cluster { id: format!("{:016x}", self.handle.cluster_id().0), default_keyspace: None };
        if name != DEFAULT_KEYSPACE {
            cluster.default_keyspace =
                Some(Arc::new(NodeRecordStore::new(self.handle.default_keyspace())));
        }

        let options = Options {
            hosts: self.hosts.clone(),
            cluster,
            credentials: self.credentials.clone(),
            team: Some(Team { keyspace: name.to_owned(), has_users }),
            crash_file: self.handle.data_dir().map(|dir| dir.join(crash_file)),
            tracer: self.handle.tracer().cloned(),
            store: Some(format!("{:016x}-{:x}-{returns}", self.handle.cluster_id().0, id.0)),
        };
        let record_store = Arc::new(NodeRecordStore::new(keyspace.clone()));
        let driver = Driver::start(self.handle.name().to_owned(), record_store, options)?;
        drivers.insert(name.to_owned(), (tenure, driver.clone()));
        Ok(driver)
    }
}

impl Sagas {
    /// The driver for a keyspace. `None` if that is neither the default keyspace nor the home of a
    /// user.
    ///
    /// # Errors
    /// As [`start_sagas`].
    pub fn of(&self, keyspace: &Keyspace) -> io::Result<Option<Driver>> {
        if let Some(driver) = self.0.get(keyspace) {
            return Ok(Some(driver));
        }
        let is_home = self.0.homes().iter().any(|home| home.id() == keyspace.id());
        is_home.then(|| self.0.get_or_start(keyspace)).transpose()
    }

    /// The drivers that run, with the names of their keyspaces.
    #[must_use]
    pub fn all(&self) -> Vec<(String, Driver)> {
        self.0
            .by_keyspace
            .hold()
            .iter()
            .map(|(name, (_, driver))| (name.clone(), driver.clone()))
            .collect()
    }
}

impl std::fmt::Debug for Sagas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sagas").finish_non_exhaustive()
    }
}
