//! A port: accepts connections and assigns each one to a thread.

use crate::accounts::{Owner, PortKind};
use crate::config::Config;
use crate::connection::{Connection, forget_tracked_keys};
use crate::outages::{self, Outages};
use crate::port::Port;
use crate::separation::run_fairly;
use crate::state::ConnectionState;
use crate::store::{Client, Homes, Store};
use crate::table;
use crate::threads::Threads;
use quorate_tls::{Accepted, ClientListener, HandshakeError, NewConnection};
use std::collections::BTreeMap;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// How often to close idle clients, look for outages and measure the command rate.
const ROUND: Duration = Duration::from_secs(1);
/// The number of keepalive probes before a connection is closed.
const KEEPALIVE_PROBES: u32 = 3;
/// From the connection to its first request, with TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a front end stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The threads that serve connections could not be started.
    #[error("cannot start threads: {0}")]
    Threads(#[source] io::Error),
    /// The operating system does not know the address of the port.
    #[error("cannot find the address of the port: {0}")]
    Address(#[source] io::Error),
}

/// Serves clients on `listener` until `shutdown` completes. Then commands in progress get
/// [`Config::shutdown_grace`] to finish.
///
/// # Errors
/// [`ServeError`]; all connections are closed.
pub async fn serve<S: Store>(
    listener: impl Into<ClientListener>,
    store: S,
    config: Config,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let threads = Threads::start("redis", config.threads, config.before_sleep)
        .map_err(ServeError::Threads)?;
    let mut listener = listener.into();
    let address = listener.tcp_address().map_err(ServeError::Address)?;
    let port = Arc::new(Port::new(config, address, table::statistics()));

    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_round = Instant::now();
    let mut outages = Outages::default();
    let mut shutdown = pin!(shutdown);
    let mut rules = store.rules_revision();

    loop {
        tokio::select! {
            () = &mut shutdown => break,
            () = store.rules_changed(rules) => {
                rules = store.rules_revision();
                forget_tracked_keys(&store);
                port.clients.end(|connected| {
                    let mailbox = connected.seen().mailbox.clone();
                    if let Some(mailbox) = mailbox.as_ref().and_then(Weak::upgrade) {
                        mailbox.wake();
                    }
                    let login = connected.seen().login.clone();
                    login.is_some_and(|login| !store.accepts(&login))
                });
            }
            _ = rounds.tick() => {
                port.clients.measure(last_round.elapsed());
                last_round = Instant::now();
                if let Some(timeout) = port.changeable.idle_timeout() {
                    port.clients.close_silent(timeout);
                }
                end_unserved(&port, &store, &mut outages);
            }
            new = listener.next() => {
                if let Err(error) = admit(new, &port, &store, &threads) {
                    tracing::debug!(%error, "a connection was lost immediately");
                }
            }
        }
    }

    drop(listener);
    port.clients.end(|_| true);
    if tokio::time::timeout(port.config.shutdown_grace, port.clients.emptied()).await.is_err() {
        tracing::info!(
            connections = port.clients.all().len(),
            "closing connections with unfinished commands"
        );
    }
    Ok(())
}

/// Ends the connections that a long outage makes useless, so that their clients look for another
/// node. Also ends those that wait for messages of a keyspace that was deleted.
fn end_unserved(port: &Port, store: &impl Store, outages: &mut Outages<(Homes, u16)>) {
    let now = Instant::now();
    let timeout = port.config.outage_timeout;
    let mut is_due = BTreeMap::new();
    let mut count = 0;
    for connected in port.clients.all() {
        let seen = connected.seen().clone();
        let store = store.within(&seen.homes);
        let is_due =
            *is_due.entry((seen.homes.clone(), seen.database)).or_insert_with_key(|database| {
                outages.observe(now, database.clone(), store.is_cut_off(seen.database), timeout)
            });
        let waits_in_vain = is_due && outages::waits_in_vain(&seen, &store);
        count += usize::from(waits_in_vain);
        if waits_in_vain
            || seen
                .listens_to
                .iter()
                .any(|(database, id)| store.channels_id(*database) != Some(*id))
            || seen
                .caches_from
                .iter()
                .any(|(database, id)| store.keyspace_id(*database) != Some(*id))
        {
            connected.end();
        }
    }
    outages.retain(|database| is_due.contains_key(database));
    if count > 0 {
        tracing::warn!(
            connections = count,
            "closing connections of Redis clients: this node is cut off from the others, or its disk has failed"
        );
    }
}

/// Accepts a connection, if there are not too many.
fn admit<S: Store>(
    new: NewConnection,
    port: &Arc<Port>,
    store: &S,
    threads: &Threads,
) -> io::Result<()> {
    let refuse = |reply: &str| {
        store.on_too_many_clients();
        // This short message fits into the socket's buffer, or is lost.
        let _ = new.socket.send(reply.as_bytes());
        Ok(())
    };
    if let Err(limit) = port.config.memory.accounts().make_room(PortKind::Redis) {
        return refuse(&format!("-ERR max number of clients reached: {limit}\r\n"));
    }

    let clients_max = port.changeable.clients_max.load(Ordering::Relaxed);
    let Some(entry) = port.clients.enter(
        new.address.clone(),
        new.local_address()?,
        clients_max,
        Instant::now(),
        port.config.memory.accounts(),
    ) else {
        return refuse("-ERR max number of clients reached\r\n");
    };

    if let Some(time) = port.changeable.keepalive().filter(|_| new.is_tcp()) {
        let interval = (time / KEEPALIVE_PROBES).max(Duration::from_secs(1));
        let keepalive = socket2::TcpKeepalive::new().with_time(time).with_interval(interval);
        let keepalive = keepalive.with_retries(KEEPALIVE_PROBES);
        new.socket.set_tcp_keepalive(&keepalive)?;
    }

    let connected = entry.connected.clone();
    let state = ConnectionState::new(port.clone(), entry, store.databases());
    let store = store.clone();
    if store.needs_login() {
        connected.holder.assign(Owner::Anonymous, clients_max).expect("only users have a share");
    }

    // The memory of the handshake is freed when it ends.
    let id = connected.id;
    let opening = Box::pin(open(new, store, state));
    let task = Box::pin(async move {
        let served = async move {
            let serving = opening.await?;
            serving.await.map_err(HandshakeError::from)
        };
        if let Err(error) = served.await {
            tracing::debug!(client = id, %error, "a connection ended");
        }
    });
    let task =
        threads.next().spawn(run_fairly(connected.holder.clone(), port.config.before_sleep, task));
    connected.served_by(task.abort_handle());
    Ok(())
}

/// Serves a client until its connection ends.
type Serving = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

/// Does the TLS handshake, if the port has TLS.
async fn open<S: Store>(
    new: NewConnection,
    store: S,
    state: ConnectionState,
) -> Result<Serving, HandshakeError> {
    // As in Redis, a Unix socket has no TLS.
    let acceptor = state.port.config.tls.clone().filter(|_| new.is_tcp());
    let stream = new.into_stream()?;
    let connected = state.connected().clone();
    let mut client =
        Client { id: connected.id, address: connected.address.clone(), certificate_name: None };
    let Some(acceptor) = acceptor else {
        return Ok(Box::pin(Box::new(Connection::new(stream, store, client, state)).serve()));
    };
    connected.holder.charge_tls();
    let accepted = acceptor.accept(stream, HANDSHAKE_TIMEOUT).await;
    let Accepted { stream, peer } =
        accepted.inspect_err(|error| store.on_failed_handshake(error))?;
    stream.get_ref().0.acknowledge();
    client.certificate_name =
        peer.and_then(|peer| peer.common_name).filter(|name| !name.is_empty());
    Ok(Box::pin(Box::new(Connection::new(stream, store, client, state)).serve()))
}
