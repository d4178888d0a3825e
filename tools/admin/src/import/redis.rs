//! Imports from a Redis server, as its replica.

use super::Args;
use super::changes::Changes;
use super::deadlines::{POSTPONED_MS, postpone};
use super::destination::Destination;
use super::spool::Spool;
use crate::snapshot::load;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, progress_line};
use quorate_redis_client::{JoinError, RedisLink, RedisReplica, ReplicationOffset, SyncKind};
use quorate_resp::Reply;
use quorate_serve::serving::StopSignals;
use quorate_tls::TlsOptions;
use std::cell::{Cell, RefCell};
use std::io::Write;
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;
use tokio::sync::{Notify, oneshot};

/// The usual address for Redis clients.
const USUAL_ADDRESS: &str = "127.0.0.1:6379";
/// How often this replica sends the source a heartbeat.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the source can be unreachable.
const TIMEOUT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);

/// Copies the data of a Redis server, and optionally follows its changes.
///
/// # Errors
/// A [`Failure`] that says what the destination has.
pub(super) async fn import(args: &Args) -> Result<(), Failure> {
    let tls = args.source.tls(args.source_cacert.as_ref())?;
    let [address] = &args.source.addresses[..] else {
        return Err(Failure::Usage("import from one Redis server at a time".to_owned()));
    };
    let addresses = args.destination(|| vec![USUAL_ADDRESS.to_owned()])?;
    let mut signals = StopSignals::listen()?;
    let source = Link { args, address, tls };
    let (mut replica, joined) = source.join(None).await.map_err(|error| source.unreachable(&error))?;
    let SyncKind::FromDump(start) = joined else {
        return Err(Failure::new(format!("{address} did not send its data")));
    };
    let file = tokio::select! {
        file = source.fetch(&mut replica) => file?,
        stopped = signals.wait(&[]) => {
            stopped?;
            return Err(Failure::new("stopped: nothing was imported"));
        }
    };
    let postponed_ms = if args.follow { POSTPONED_MS } else { 0 };
    let (path, to) = (file.path().to_owned(), addresses[0].clone());
    let loader = load::Args::of(path, to, args.replace, postponed_ms, &args.connection);
    // It reads the file and waits for the destination. Changes must be received in the meantime. The process can end
    // before this thread does.
    let (sender, loading) = oneshot::channel();
    std::thread::spawn(move || sender.send(loader.run().map_err(|failure| failure.to_string())));
    let loaded = async {
        let outcome = loading.await.map_err(|_| Failure::new("loading has failed"))?;
        outcome.map_err(Failure::new)
    };
    if !args.follow {
        drop(replica);
        return tokio::select! {
            outcome = loaded => outcome.map(drop),
            stopped = signals.wait(&[]) => stopped.and(Err(Failure::new("stopped: some keys are missing"))),
        };
    }
    let (options, user) = (args.connection.tls.options(), args.connection.user()?);
    let mut destination = Destination::new(addresses, options, user, start.history.clone());
    let following = Following {
        source,
        spool: Spool::new()?,
        received: Cell::new(start.offset),
        history: RefCell::new(start.history),
        end: Cell::new(None),
        has_end: Notify::new(),
    };
    let applied = async {
        destination.use_databases(loaded.await?);
        drop(file);
        following.apply(destination, start.offset).await
    };
    tokio::select! {
        failure = following.receive(replica) => Err(failure),
        outcome = applied => outcome,
        failure = following.end_on_signal(&mut signals) => Err(failure),
    }
}

/// The source.
struct Link<'a> {
    args: &'a Args,
    address: &'a str,
    tls: Option<TlsOptions>,
}

impl Link<'_> {
    async fn join(&self, from: Option<&ReplicationOffset>) -> Result<(RedisReplica, SyncKind), JoinError> {
        let user = self.args.source.user.as_ref().map(|user| (&*user.name, &*user.password));
        RedisReplica::join(self.address, self.tls.as_ref(), user, from).await
    }

    fn unreachable(&self, error: &impl std::fmt::Display) -> Failure {
        Failure::new(format!("cannot import from {}: {error}", self.address))
    }

    /// Stores the dump file of the source.
    async fn fetch(&self, replica: &mut RedisReplica) -> Result<NamedTempFile, Failure> {
        let mut file = NamedTempFile::new()?;
        let progress = progress_line("received {human_pos} of {human_len} bytes");
        let received = replica.dump(|bytes, len_bytes| {
            progress.set_length(len_bytes);
            progress.inc(bytes.len() as u64);
            file.write_all(bytes)
        });
        received.await.map_err(|error| self.unreachable(&error))?;
        Ok(file)
    }

    /// The offset that the source has reached.
    async fn offset(&self) -> Option<u64> {
        let mut link = RedisLink::open(self.address, self.tls.as_ref()).await.ok()?;
        if let Some(user) = &self.args.source.user {
            let auth = [&b"AUTH"[..], user.name.as_bytes(), user.password.as_bytes()];
            let auth = auth.into_iter().filter(|arg| !arg.is_empty()).collect::<Vec<_>>();
            link.send_request(&auth).await.ok()?;
        }
        let Reply::Bulk(text) = link.send_request(&[b"INFO", b"replication"]).await.ok()? else {
            return None;
        };
        let text = String::from_utf8_lossy(&text).into_owned();
        let field = text.lines().find_map(|line| line.strip_prefix("master_repl_offset:"))?;
        field.trim().parse().ok()
    }
}

/// Changes on their way from the source to the destination.
struct Following<'a> {
    source: Link<'a>,
    spool: Spool,
    /// The offset behind everything in the spool.
    received: Cell<u64>,
    history: RefCell<String>,
    /// Where to end.
    end: Cell<Option<u64>>,
    has_end: Notify,
}

impl Following<'_> {
    /// Receives changes, and connects again when the connection is lost. Ends only with a failure.
    async fn receive(&self, mut replica: RedisReplica) -> Failure {
        let mut ticks = tokio::time::interval(ACKNOWLEDGE_INTERVAL);
        loop {
            let done = tokio::select! {
                bytes = replica.changes() => match bytes {
                    Ok(bytes) => {
                        self.received.set(self.received.get() + bytes.len() as u64);
                        if let Err(error) = self.spool.push(&bytes) {
                            return Failure::new(format!("cannot store changes in a temporary file: {error}"));
                        }
                        Ok(())
                    }
                    Err(error) => Err(error),
                },
                _ = ticks.tick() => replica.acknowledge(self.received.get()).await,
            };
            if let Err(error) = done {
                eprintln!("lost the connection to {}: {error}; connecting again", self.source.address);
                match self.join_again().await {
                    Ok(joined) => replica = joined,
                    Err(failure) => return failure,
                }
            }
        }
    }

    async fn join_again(&self) -> Result<RedisReplica, Failure> {
        let lost_at = Instant::now();
        loop {
            let from =
                ReplicationOffset { history: self.history.borrow().clone(), offset: self.received.get() };
            match self.source.join(Some(&from)).await {
                Ok((replica, SyncKind::Continued { history })) => {
                    history.into_iter().for_each(|history| drop(self.history.replace(history)));
                    return Ok(replica);
                }
                Ok((_, SyncKind::FromDump(_))) => {
                    return Err(Failure::new(format!(
                        "{} no longer has the changes since the connection was lost: delete the imported data, and run this command again",
                        self.source.address
                    )));
                }
                Err(error) if lost_at.elapsed() > TIMEOUT => return Err(self.source.unreachable(&error)),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Applies changes until the end, if there is one.
    async fn apply(&self, mut destination: Destination, start: u64) -> Result<(), Failure> {
        let (mut changes, mut commands, mut has_caught_up) = (Changes::new(start), 0, false);
        loop {
            while let Some(mut batch) = changes.next().map_err(|error| self.source.unreachable(&error))? {
                batch.commands.iter_mut().for_each(|command| postpone(command));
                destination.apply(&batch).await?;
                commands += batch.commands.len() as u64;
            }
            let applied = changes.taken();
            if applied == self.received.get() && !has_caught_up {
                has_caught_up = true;
                println!("caught up with {}; following its changes until Ctrl-C", self.source.address);
            }
            if self.end.get().is_some_and(|end| applied >= end) {
                destination.finish().await?;
                println!(
                    "done: applied {} commands; the destination has every change of the source (offset {applied})",
                    grouped(commands)
                );
                return Ok(());
            }
            tokio::select! {
                bytes = self.spool.next() => changes.feed(&bytes?),
                () = self.has_end.notified() => {}
            }
        }
    }

    /// After the first signal, the import ends when it has everything that the source has. After the second one, it
    /// ends at once.
    async fn end_on_signal(&self, signals: &mut StopSignals) -> Failure {
        if let Err(failure) = signals.wait(&[]).await {
            return failure;
        }
        let end = self.source.offset().await.unwrap_or(self.received.get());
        self.end.set(Some(end));
        self.has_end.notify_one();
        eprintln!("applying the last changes; press Ctrl-C again to stop at once");
        match signals.wait(&[]).await {
            Ok(()) => Failure::new(
                "stopped: the last changes of the source are missing, and keys with a time to live do not expire",
            ),
            Err(failure) => failure,
        }
    }
}
