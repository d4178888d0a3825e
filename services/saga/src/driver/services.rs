//! The URLs of the services that definitions name: `/v1/sagas/services`, as described in
//! `docs/using/sagas.md`.
//!
//! A cluster has one list, in its default keyspace. The sagas of all homes use it, and their users
//! cannot change it.
//!
//! **Invariant.** A URL counts only in the cluster in which it was set. So a staging cluster that
//! was restored from the backup of production does not call the services of production.

use crate::definition::{ServiceUrl, check_service, hosts_of};
use crate::driver::sweep::walk;
use crate::keys::SERVICES;
use quorate_record_store::{Commit, Entry, RecordStore, RecordStoreError, Write};
use quorate_types::Lock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

const SERVICES_MAX: usize = 1_000;

/// The cluster that a driver belongs to. Without one, its own store has the services.
#[derive(Clone, Default)]
pub struct Cluster {
    pub id: String,
    /// The default keyspace, if the driver is that of another one.
    pub default_keyspace: Option<Arc<dyn RecordStore>>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("id", &self.id).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
struct Stored {
    url: String,
    cluster: String,
}

/// A name for the start of URLs.
#[derive(Clone, Serialize, JsonSchema)]
#[schemars(rename = "SagaService")]
pub(crate) struct Service {
    pub(crate) name: String,
    url: String,
    /// It was set in another cluster, and is not called until it is set again.
    restored: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct ServiceList {
    pub(crate) services: Vec<Service>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct ServiceBody {
    pub(crate) url: String,
}

pub(crate) struct Services {
    record_store: Arc<dyn RecordStore>,
    cluster: String,
    /// Whether they are in the store of this driver, so that its permissions apply to them.
    pub(crate) is_own: bool,
    /// What was read last, by name.
    known: Mutex<BTreeMap<String, Service>>,
}

impl Services {
    pub(crate) fn new(cluster: Cluster, own: &Arc<dyn RecordStore>) -> Services {
        let is_own = cluster.default_keyspace.is_none();
        let record_store = cluster.default_keyspace.unwrap_or_else(|| own.clone());
        Services { record_store, cluster: cluster.id, is_own, known: Mutex::default() }
    }

    /// Reads the services from the node's own data, and returns them.
    pub(crate) async fn refresh(&self) -> Result<Vec<Service>, RecordStoreError> {
        let mut found = BTreeMap::new();
        let mut add = |entry: Entry| {
            found.extend(self.parse(&entry).map(|service| (service.name.clone(), service)));
            if found.len() < SERVICES_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        walk(&*self.record_store, SERVICES, &mut add).await?;

        let services = found.values().cloned().collect();
        *self.known.hold() = found;
        Ok(services)
    }

    /// As [`Services::refresh`], with all changes that were acknowledged before.
    pub(crate) async fn list(&self) -> Result<Vec<Service>, RecordStoreError> {
        // After a linearizable read, the node's own data is at least as new.
        self.record_store.get(SERVICES).await?;
        self.refresh().await
    }

    fn parse(&self, entry: &Entry) -> Option<Service> {
        let name = entry.key.strip_prefix(SERVICES)?.to_owned();
        let Stored { url, cluster } = serde_json::from_slice(&entry.value).ok()?;
        check_service(&name, &url).ok()?;
        Some(Service { name, url, restored: cluster != self.cluster })
    }

    /// Saves a service that [`check_service`] accepts. Other nodes use it within a second.
    pub(crate) async fn set(&self, name: &str, url: String) -> Result<Service, RecordStoreError> {
        let others = self.list().await?.into_iter().filter(|service| service.name != name);
        if others.count() >= SERVICES_MAX {
            return Err(RecordStoreError::Refused(format!(
                "there are {SERVICES_MAX} services: delete one first"
            )));
        }

        let stored = Stored { url, cluster: self.cluster.clone() };
        let value = serde_json::to_vec(&stored).expect("it is plain data").into();
        self.write(Write::Put { key: format!("{SERVICES}{name}"), value, lease: None }).await?;
        Ok(Service { name: name.to_owned(), url: stored.url, restored: false })
    }

    /// Deletes a service, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), RecordStoreError> {
        self.write(Write::Delete { key: format!("{SERVICES}{name}") }).await
    }

    async fn write(&self, write: Write) -> Result<(), RecordStoreError> {
        self.record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await?;
        self.list().await.map(drop)
    }

    /// The URL to call for one in a definition.
    ///
    /// # Errors
    /// What an operator must do first.
    pub(crate) fn resolve(&self, url: &str) -> Result<String, String> {
        let Some(named) = ServiceUrl::parse(url) else { return Ok(url.to_owned()) };
        let resolved = match self.known.hold().get(named.name) {
            None => Err("has no URL"),
            Some(service) if service.restored => Err("has the URL of another cluster"),
            Some(service) => {
                named.resolve(&service.url).ok_or("has a URL with the wrong scheme for this step")
            }
        };

        let name = named.name;
        resolved.map_err(|problem| {
            format!("the service {name} {problem}: run `quorate saga service apply {name} URL`")
        })
    }

    /// Whether this host and port are those of a service.
    pub(crate) fn has_host(&self, host: (&str, u16)) -> bool {
        let known = self.known.hold();
        let mut current = known.values().filter(|service| !service.restored);
        current.any(|service| hosts_of(&service.url).is_some_and(|hosts| hosts.contains(&host)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Cluster, RecordStore, Services};
    use quorate_record_store::MemoryRecordStore;

    #[tokio::test]
    async fn all_homes_of_a_cluster_share_its_services_and_a_restored_cluster_calls_none() {
        let default: Arc<dyn RecordStore> = Arc::new(MemoryRecordStore::default());
        let home: Arc<dyn RecordStore> = Arc::new(MemoryRecordStore::default());
        let of_home = |id: &str| {
            Services::new(
                Cluster { id: id.to_owned(), default_keyspace: Some(default.clone()) },
                &home,
            )
        };
        let own = Services::new(
            Cluster { id: "production".to_owned(), default_keyspace: None },
            &default,
        );
        own.set("pay", "https://pay".to_owned()).await.unwrap();

        let [production, staging] = ["production", "staging"].map(of_home);
        for services in [&production, &staging] {
            services.refresh().await.unwrap();
        }
        assert_eq!(production.resolve("service://pay/a").as_deref(), Ok("https://pay/a"));
        assert!(production.has_host(("pay", 443)) && !production.has_host(("pay", 80)));
        assert!(staging.resolve("service://pay/a").is_err() && !staging.has_host(("pay", 443)));

        own.delete("pay").await.unwrap();
        assert!(own.resolve("service://pay/a").unwrap_err().contains("saga service apply pay"));
    }
}
