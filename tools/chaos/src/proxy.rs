//! A proxy: it listens, and passes connections on to its upstream.

use crate::connection::forward;
use crate::toxic::{Toxic, Window};
use quorate_tls::Listener;
use quorate_types::Rng;
use serde::Deserialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// Connections of one proxy. More wait.
const CONNECTIONS_MAX: usize = 4_096;

/// A proxy as clients describe it.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub(crate) struct Description {
    #[serde(default)]
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) listen: String,
    #[serde(default)]
    pub(crate) upstream: String,
    #[serde(default = "yes")]
    pub(crate) enabled: bool,
}

fn yes() -> bool {
    true
}

/// Clients of Toxiproxy write `:PORT` for all interfaces, as Go does, and nothing for any port.
fn with_host(listen: &str) -> Cow<'_, str> {
    match listen {
        "" => "127.0.0.1:0".into(),
        port if port.starts_with(':') => format!("0.0.0.0{port}").into(),
        address => address.into(),
    }
}

pub(crate) struct Proxy {
    /// `listen` is the real address, once the proxy has been enabled.
    pub(crate) description: Description,
    toxics: watch::Sender<Arc<Vec<Toxic>>>,
    /// Begin and end toxics at their times, by name and version. A timer stops when it is removed.
    timers: BTreeMap<(Arc<str>, u64), JoinSet<()>>,
    seed: u64,
    task: Option<JoinHandle<()>>,
}

impl Proxy {
    /// `seed` decides everything that is random.
    pub(crate) fn new(description: Description, toxics: Vec<Toxic>, seed: u64) -> Proxy {
        // Proxies of one server must not make the same choices.
        let own = description
            .name
            .bytes()
            .fold(seed, |seed, byte| Rng::new(seed ^ u64::from(byte)).next_u64());
        let mut proxy = Proxy {
            description: Description { enabled: false, ..description },
            toxics: watch::Sender::default(),
            timers: BTreeMap::new(),
            seed: own,
            task: None,
        };
        proxy.set_toxics(toxics);
        proxy
    }

    /// Begins to listen. The first connection already meets all toxics.
    ///
    /// # Errors
    /// If the address cannot be used. The proxy stays disabled.
    pub(crate) async fn enable(&mut self) -> io::Result<()> {
        if self.description.enabled {
            return Ok(());
        }
        let listen = with_host(&self.description.listen);
        let failed = |source: io::Error| {
            io::Error::new(source.kind(), format!("listen tcp {listen}: {source}"))
        };
        let listener = TcpListener::bind(&*listen).await.map_err(failed)?;
        self.description.listen = listener.local_addr()?.to_string();
        let upstream = self.description.upstream.clone();
        let toxics = self.toxics.subscribe();
        let name = self.description.name.clone();
        self.task = Some(tokio::spawn(accept(
            Listener::new(listener),
            name,
            upstream,
            toxics,
            Rng::new(self.seed),
        )));
        self.description.enabled = true;
        Ok(())
    }

    /// Whether it has these addresses. A name such as `localhost` equals its address.
    pub(crate) async fn has_addresses(&self, listen: &str, upstream: &str) -> bool {
        let old = &self.description;
        if listen == old.listen || upstream != old.upstream {
            return upstream == old.upstream;
        }
        let listen = with_host(listen);
        let found = lookup_host(&*listen).await;
        found.is_ok_and(|mut found| found.any(|address| address.to_string() == old.listen))
    }

    /// Closes the port and all connections. Afterwards, the address is free.
    pub(crate) async fn disable(&mut self) {
        self.description.enabled = false;
        if let Some(task) = self.task.take() {
            task.abort();
            // The error says that it was aborted.
            drop(task.await);
        }
    }

    pub(crate) fn toxics(&self) -> Arc<Vec<Toxic>> {
        self.toxics.borrow().clone()
    }

    /// Changes the toxics, also for open connections.
    pub(crate) fn set_toxics(&mut self, toxics: Vec<Toxic>) {
        let key = |toxic: &Toxic| (toxic.name.clone(), toxic.version);
        self.timers.retain(|timer, _| toxics.iter().any(|toxic| key(toxic) == *timer));
        for toxic in &toxics {
            if let (Some(window), false) = (toxic.window, self.timers.contains_key(&key(toxic))) {
                let mut timer = JoinSet::new();
                timer.spawn(time(self.toxics.clone(), toxic.name.clone(), window));
                self.timers.insert(key(toxic), timer);
            }
        }
        self.toxics.send_replace(Arc::new(toxics));
    }

    /// As clients expect it.
    pub(crate) fn json(&self) -> Value {
        let Description { name, listen, upstream, enabled } = &self.description;
        let toxics: Vec<Value> = self.toxics().iter().map(Toxic::json).collect();
        json!({
            "name": name, "listen": listen, "upstream": upstream, "enabled": enabled, "Logger": {},
            "toxics": toxics,
        })
    }
}

/// Begins a toxic, and ends it.
async fn time(toxics: watch::Sender<Arc<Vec<Toxic>>>, name: Arc<str>, window: Window) {
    let set = |is_active| {
        toxics.send_modify(|toxics| {
            let toxic = Arc::make_mut(toxics).iter_mut().find(|toxic| toxic.name == name);
            toxic.into_iter().for_each(|toxic| toxic.is_active = is_active);
        });
    };
    sleep(Duration::from_millis(window.start_after)).await;
    set(true);
    if let Some(duration) = window.duration {
        sleep(Duration::from_millis(duration)).await;
        set(false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

async fn accept(
    mut listener: Listener,
    name: String,
    upstream: String,
    toxics: watch::Receiver<Arc<Vec<Toxic>>>,
    mut rng: Rng,
) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // Ends all connections when this task is aborted.
    let mut connections = JoinSet::new();
    loop {
        let permit = permits.clone().acquire_owned().await;
        let (client, _) = listener.next().await;
        // One draw for each connection, so that a connection does not change those after it.
        let mut own = rng.fork();
        let rngs = [own.fork(), own.fork()];
        let name = name.clone();
        let upstream = upstream.clone();
        let toxics = toxics.clone();
        connections.spawn(async move {
            if let Err(error) = forward(client, &upstream, toxics, rngs).await {
                tracing::warn!(proxy = name, upstream, %error, "cannot connect to the upstream");
            }
            drop(permit);
        });
        while connections.try_join_next().is_some() {}
    }
}
