//! Imports from a Redis or Valkey server as its replica, or from a cluster as a replica of each primary.

use super::Args;
use super::cluster::{Cluster, SLOTS_MOVE, Slots};
use super::destination::Destination;
use super::primary::{BEGIN_AGAIN, Primary, Servers};
use super::translate::Translator;
use crate::snapshot::load::{self, Survey};
use futures_util::future::{join_all, try_join_all};
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, progress_line};
use quorate_serve::serving::StopSignals;
use std::cell::Cell;
use tempfile::NamedTempFile;
use tokio::sync::{Mutex, oneshot};

/// The usual address for Redis clients.
const USUAL_ADDRESS: &str = "127.0.0.1:6379";

/// Copies the data of the source, and optionally follows its changes.
///
/// # Errors
/// A [`Failure`] that says what the destination has.
pub(super) async fn import(args: &Args) -> Result<(), Failure> {
    let servers = Servers { source: &args.source, tls: args.source.tls(&args.source_tls)? };
    let addresses = args.destination(|| vec![USUAL_ADDRESS.to_owned()])?;
    let cluster = find_cluster(&servers).await?;
    let primaries = match &cluster {
        None => vec![Primary::new(&servers, &args.source.addresses[0], None)?],
        Some(Cluster { addresses: nodes, .. }) if nodes.iter().any(|node| addresses.contains(node)) => {
            return Err(Failure::Usage("the destination is a node of the source: use --to".to_owned()));
        }
        Some(Cluster { primaries, addresses, .. }) => {
            let primary = |(address, slots): &(String, Slots)| {
                Primary::new(&servers, address, Some((slots.clone(), addresses)))
            };
            primaries.iter().map(primary).collect::<Result<_, _>>()?
        }
    };
    check_slots(&primaries).await?;
    let mut signals = StopSignals::listen()?;
    let progress = progress_line("received {human_pos} bytes");
    // A server that has sent its file must not wait for the others, or until the file is loaded.
    let (senders, files): (Vec<_>, Vec<_>) = primaries.iter().map(|_| oneshot::channel()).unzip();
    let receiving = try_join_all(primaries.iter().zip(senders).map(async |(primary, sender)| {
        let (replica, file) = primary.fetch(|len_bytes| progress.inc(len_bytes)).await?;
        drop(sender.send(file));
        if args.follow { Err(primary.receive(replica).await) } else { Ok(()) }
    }));
    let importing = async {
        let files = tokio::select! {
            files = try_join_all(files) => files.map_err(|_| Failure::new("a dump file is missing"))?,
            stopped = signals.wait(&[]) => return stopped.and(Err(Failure::new("stopped: nothing was imported"))),
        };
        progress.finish_and_clear();
        check_slots(&primaries).await?;
        let import = Import { args, addresses, primaries: &primaries };
        if args.follow {
            tokio::select! {
                outcome = import.follow(files) => outcome,
                failure = end_on_signal(&primaries, &mut signals) => Err(failure),
            }
        } else {
            tokio::select! {
                outcome = import.load(files) => outcome.map(drop),
                stopped = signals.wait(&[]) => stopped.and(Err(Failure::new("stopped: some keys are missing"))),
            }
        }
    };
    tokio::select! {
        biased;
        Err(failure) = receiving => Err(failure),
        outcome = importing => outcome,
    }
}

/// The cluster of the first address that responds. `None` if the source is a single server.
async fn find_cluster(servers: &Servers<'_>) -> Result<Option<Cluster>, Failure> {
    let addresses = &servers.source.addresses;
    let mut failures = Vec::new();
    for address in addresses {
        match servers.cluster(address).await {
            Ok(None) if addresses.len() > 1 => {
                return Err(Failure::Usage(format!(
                    "{address} is in no cluster: import from one server at a time"
                )));
            }
            Ok(Some(cluster)) if cluster.primaries.is_empty() => {
                failures.push(format!("{address}: its cluster has no slots"));
            }
            Ok(cluster) => return Ok(cluster),
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }
    Err(Failure::new(format!("cannot import from {}", failures.join("; "))))
}

async fn check_slots(primaries: &[Primary<'_>]) -> Result<(), Failure> {
    try_join_all(primaries.iter().map(Primary::check_slots)).await.map(drop)
}

/// An import that has the dump files of all primaries.
struct Import<'a> {
    args: &'a Args,
    /// The nodes of the destination.
    addresses: Vec<String>,
    primaries: &'a [Primary<'a>],
}

impl Import<'_> {
    async fn load(&self, files: Vec<NamedTempFile>) -> Result<Survey, Failure> {
        let Args { connection, options, follow, .. } = self.args;
        let paths = files.iter().map(|file| file.path().to_owned()).collect();
        let loader = load::Args::of(paths, self.addresses[0].clone(), options.clone(), *follow, connection);
        let slots: Vec<_> = self.primaries.iter().map(Primary::slots).collect();
        let check_key = move |file: usize, key: &[u8]| match &slots[file] {
            Some(slots) if !slots.has_key(key) => {
                Err(Failure::new(format!("nothing was imported: {SLOTS_MOVE}")))
            }
            _ => Ok(()),
        };
        // It reads the files and waits for the destination. Changes must be received in the meantime. The process can
        // end before this thread does.
        let (sender, loading) = oneshot::channel();
        std::thread::spawn(move || {
            sender.send(loader.run_checked(check_key).map_err(|failure| failure.to_string()))
        });
        loading.await.map_err(|_| Failure::new("loading has failed"))?.map_err(Failure::new)
    }

    async fn follow(&self, files: Vec<NamedTempFile>) -> Result<(), Failure> {
        let Args { connection, options, .. } = self.args;
        let tls = connection.tls.options();
        let user = connection.user()?;
        let mut destination =
            Destination::new(self.addresses.clone(), tls, user, connection.keyspace.clone())?;
        destination.check().await?;
        destination.continue_after(self.load(files).await?);
        let destination = Mutex::new(destination);
        let behind = Cell::new(self.primaries.len());
        let on_caught_up = || {
            if behind.replace(behind.get() - 1) == 1 {
                let addresses: Vec<_> = self.primaries.iter().map(Primary::address).collect();
                println!("caught up with {}; following changes until Ctrl-C", addresses.join(", "));
            }
        };
        let counts = try_join_all(self.primaries.iter().enumerate().map(async |(number, primary)| {
            let ignores_functions = number > 0;
            let skips_unsupported = options.skip_unsupported;
            let mut translator =
                Translator { slots: primary.slots(), ignores_functions, skips_unsupported, skipped: 0 };
            let applied = primary.apply(&mut translator, &destination, on_caught_up).await?;
            Ok::<_, Failure>((applied, translator.skipped))
        }));
        let (applied, skipped) =
            counts.await?.iter().fold((0, 0), |sums, counts| (sums.0 + counts.0, sums.1 + counts.1));
        let checked = check_slots(self.primaries).await;
        destination.into_inner().finish().await?;
        checked.map_err(|failure| Failure::new(format!("{failure}. Keys may be missing. {BEGIN_AGAIN}")))?;
        if skipped > 0 {
            println!("skipped {} changes of types that Quorate does not have", grouped(skipped));
        }
        println!(
            "done: applied {} commands; the destination was not compared with the source",
            grouped(applied)
        );
        Ok(())
    }
}

/// After the first signal, the import ends when it has everything that the source has. After the second one, it ends at
/// once.
async fn end_on_signal(primaries: &[Primary<'_>], signals: &mut StopSignals) -> Failure {
    if let Err(failure) = signals.wait(&[]).await {
        return failure;
    }
    join_all(primaries.iter().map(Primary::end_here)).await;
    eprintln!("applying the last changes; press Ctrl-C again to stop at once");
    match signals.wait(&[]).await {
        Ok(()) => Failure::new(
            "stopped: the last changes of the source are missing, and keys with a time to live do not expire",
        ),
        Err(failure) => failure,
    }
}
