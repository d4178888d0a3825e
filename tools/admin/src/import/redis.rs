//! Imports from a Redis or Valkey server as its replica, or from a cluster as a replica of each
//! primary.

use super::Args;
use super::cluster::{Cluster, Slots};
use super::primary::{Primary, Servers, check_complete, read_dumps};
use super::standby::Standby;
use super::{follow, scan};
use crate::load::pages::Files;
use crate::load::redis_port::{self, RedisPort};
use crate::load::report::Report;
use crate::load::{failed, now, redis};
use futures_util::future::join_all;
use quorate_backup::DumpReader;
use quorate_command::failure::Failure;
use quorate_command::output::progress_line;
use quorate_redis_client::JoinError;

/// The usual address for Redis clients.
pub(super) const USUAL_ADDRESS: &str = "127.0.0.1:6379";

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
        Some(Cluster { addresses: nodes, .. })
            if nodes.iter().any(|node| addresses.contains(node)) =>
        {
            return Err(Failure::Usage(
                "the destination is a node of the source: use --to".to_owned(),
            ));
        }
        Some(Cluster { primaries, addresses, .. }) => {
            let primary = |(address, slots): &(String, Slots)| {
                Primary::new(&servers, address, Some((slots.clone(), addresses)))
            };
            primaries.iter().map(primary).collect::<Result<_, _>>()?
        }
    };
    check_complete(&primaries).await?;
    let port = RedisPort::new(addresses, &args.connection, args.options);
    let destination = port.find_cluster().await?;
    let source = format!("Redis at {}", args.source.addresses[0]);
    let mut report = match (args.follow, &destination) {
        (false, _) => {
            copy(args, &servers, &primaries, &port, destination.as_ref(), &source).await?
        }
        (true, Some(destination)) => {
            // A follower is no cluster.
            let standby = match cluster {
                Some(_) => None,
                None => Standby::of(&servers, &port.addresses[0])
                    .await
                    .map_err(|error| primaries[0].failure(&error))?,
            };
            follow::import(args, &primaries, &port, destination, &source, standby.as_ref()).await?
        }
        (true, None) => {
            return Err(Failure::new(
                "nothing was imported: --follow needs a Quorate cluster, and the role root there",
            ));
        }
    };
    report.left_behind.push("users, settings and cached scripts".to_owned());
    report.print_import(&format!("from {source}"), args.options.json)
}

/// Imports the data of one moment.
async fn copy(
    args: &Args,
    servers: &Servers<'_>,
    primaries: &[Primary<'_>],
    port: &RedisPort<'_>,
    cluster: Option<&redis_port::Cluster>,
    source: &str,
) -> Result<Report, Failure> {
    let progress = progress_line("received {human_pos} bytes");
    let fetch = async |primary: &Primary<'_>| {
        Ok(primary.fetch(|len_bytes| progress.inc(len_bytes)).await?.1)
    };
    let fetched: Vec<Result<_, JoinError>> = join_all(primaries.iter().map(fetch)).await;
    progress.finish_and_clear();

    let refusal = fetched.iter().find(|file| matches!(file, Err(JoinError::Refused(_))));
    let (dump, again) = if let Some(Err(refusal)) = refusal {
        eprintln!(
            "the source accepts no replica ({refusal}). It is scanned instead, so its writers must be stopped"
        );
        let (first, second) = scan::twice(args, servers, primaries).await?;
        (first, Some(second))
    } else {
        let files = fetched
            .into_iter()
            .zip(primaries)
            .map(|(file, primary)| file.map_err(|error| primary.failure(&error)));
        let reader = DumpReader::new(now(), now(), args.source.database).map_err(failed)?;
        let files = files.collect::<Result<_, _>>()?;
        (read_dumps(reader, files, args.options.skip_unsupported).await?, None)
    };
    check_complete(primaries).await?;

    let mut report = dump.report(if again.is_some() {
        "a second scan of the source"
    } else {
        "the dump of the source"
    });
    if again.is_none() {
        report
            .left_behind
            .push("the writes since that dump, which --follow would apply".to_owned());
    }

    let files = Files { values: &dump.file, checks: &again.as_ref().unwrap_or(&dump).file };
    redis::load(port, cluster, source, files, &mut report).await?;
    Ok(report)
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
