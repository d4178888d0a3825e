//! `quorate backup leave`: ends the writes of a keyspace, and checks that a replica has all of
//! them.
//!
//! A replica tells nobody about a command that it rejects. So its dump is compared with one of the
//! cluster itself. Neither comes from the follower.
//!
//! **Invariants:** the command changes nothing but `read_only`, and says how to take that back. It
//! stops the writes only after it has read both sides once, so that it finds most obstacles before.

use super::archive::Archive;
use super::follow::LEFT_BEHIND;
use super::options::{Context, failed};
use super::remote::{self, Info, Remote, RemoteTls};
use crate::import::primary::Primary;
use crate::import::source::Source;
use crate::import::standby::FOLLOWER_FIELD;
use crate::job::interrupted;
use crate::keyspace::wait::Wait;
use crate::load::{dumps, now, on_thread};
use crate::snapshot::save::receive;
use crate::survey::Survey;
use quorate_backup::{Difference, Differences, DumpReader, ValueFile};
use quorate_client::SnapshotOptions;
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, grouped, print_json};
use quorate_health::text::time;
use quorate_health::{Health, NodeState};
use quorate_management::{BackupInfo, KeyspaceInfo};
use quorate_redis_data::{DATABASES_DEFAULT, UnixMs};
use quorate_types::GroupId;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Writes are not stopped for a follower that is further behind.
const LAG_MAX_MS: i64 = 30_000;
/// How long writes stay stopped for a member, the follower or the replica that does not advance.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// A write that a node has accepted just before the stop is committed within this time.
const LAST_WRITES_MS: i64 = 500;

/// Stop the writes of a keyspace, and check that a Valkey or Redis replica has all of them
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup leave redis --replica valkey://127.0.0.1:6390
  quorate backup leave redis --replica valkeys://:secret@10.0.0.7 --follower valkeys://:password@10.0.0.9:6400 --yes

The replica must follow `quorate backup follow`. All members must be up. The command first reads both sides as a trial. It then makes the keyspace read-only, waits for the replica, and compares all keys of both sides. It then says how to promote the replica. It deletes nothing, and reads keep working.

If a key differs, the exit code is 1, and the keyspace stays read-only. To allow writes again: quorate keyspace alter KEYSPACE --unset read-only")]
pub(crate) struct Args {
    /// Name of the keyspace
    keyspace: String,
    /// The replica: valkey://HOST:PORT or redis://HOST:PORT, with USER:PASSWORD@ before the host if
    /// needed. Its user must be allowed INFO, REPLCONF and PSYNC
    #[arg(long, value_name = "URL")]
    replica: String,
    /// The port of `quorate backup follow` [default: the primary that the replica names, without a
    /// password]
    #[arg(long, value_name = "URL")]
    follower: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    tls: RemoteTls,
}

/// The way of the writes.
struct Chain<'a> {
    context: &'a Context,
    connection: &'a ConnectionArgs,
    keyspace: KeyspaceInfo,
    follower: Remote<'a>,
    replica: Remote<'a>,
}

impl Args {
    pub(super) fn run(
        &self,
        context: &Context,
        connection: &ConnectionArgs,
    ) -> Result<(), Failure> {
        let Context { runtime, api, .. } = context;
        let replica_url = remote::url("--replica", &self.replica)?;
        let replica = Remote::new("replica", &replica_url, &self.tls);
        let follower_url = runtime.block_on(self.follower_of(&replica))?;
        let follower = Remote::new("follower", &follower_url, &self.tls);

        let keyspace = runtime.block_on(api.list())?.named(&self.keyspace).map_err(failed)?.clone();
        let chain = Chain { context, connection, keyspace, follower, replica };
        let trial = chain.check();
        let trial = trial.map_err(|why| Failure::new(format!("nothing was changed: {why}")))?;
        self.confirmation.ask(&format!(
            "This stops all writes to keyspace {}. Reading both sides has taken {} in a trial.",
            self.keyspace,
            time(trial.as_millis() as u64)
        ))?;

        eprintln!("stopping writes. To allow them again: {}", self.allow_writes());
        let started = Instant::now();
        let compared = runtime.block_on(async {
            tokio::select! {
                biased;
                stopped = interrupted() => stopped.and(Err(Failure::new("interrupted"))),
                compared = chain.stop_and_compare() => compared,
            }
        });
        let differences = compared.map_err(|failure| self.with_way_back(&failure.to_string()))?;
        self.report(&chain, &differences, started.elapsed())
    }

    async fn follower_of(&self, replica: &Remote<'_>) -> Result<Source, Failure> {
        if let Some(url) = &self.follower {
            return remote::url("--follower", url);
        }

        let info = replica.info().await?;
        let primary = info.text("master_host").zip(info.text("master_port"));
        let (host, port) = primary.ok_or_else(|| not_following(replica))?;
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        remote::url("--follower", &format!("valkey://{host}:{port}"))
    }

    fn allow_writes(&self) -> String {
        format!("quorate keyspace alter {} --unset read-only", self.keyspace)
    }

    fn with_way_back(&self, what: &str) -> Failure {
        Failure::new(format!(
            "{what}\nDo not promote the replica. To allow writes again: {}",
            self.allow_writes()
        ))
    }

    fn report(
        &self,
        chain: &Chain<'_>,
        found: &Differences,
        took: Duration,
    ) -> Result<(), Failure> {
        let replica = chain.replica.address();
        let examples = Vec::from_iter(found.examples.iter().map(describe));
        let took_ms = took.as_millis() as u64;
        if chain.context.json {
            print_json(&json!({
                "compared": found.compared,
                "different": found.count,
                "examples": examples,
                "took_ms": took_ms,
                "left_behind": LEFT_BEHIND,
                "allow_writes": self.allow_writes(),
            }))?;
        }

        if found.count > 0 {
            return Err(self.with_way_back(&format!(
                "the replica at {replica} differs in {}:\n  {}\nTo give it all data again, restart `quorate backup follow`.",
                counted(found.count as usize, "key", "keys"),
                examples.join("\n  ")
            )));
        }

        if !chain.context.json {
            println!("done: the replica at {replica} has all writes of keyspace {}", self.keyspace);
            println!("  comparison:   0 different of {} keys", grouped(found.compared));
            println!("  writes:       stopped {} ago", time(took_ms));
            LEFT_BEHIND.iter().for_each(|what| println!("  left behind:  {what}"));
            println!("To move: send REPLICAOF NO ONE to {replica}, and point the clients there.");
            println!("To stay: {}", self.allow_writes());
        }
        Ok(())
    }
}

fn not_following(replica: &Remote<'_>) -> Failure {
    replica.failure(
        &"does not follow `quorate backup follow`: send it the REPLICAOF that the follower has printed, and wait until its INFO has master_link_status:up",
    )
}

fn describe((database, key, difference): &(u16, bytes::Bytes, Difference)) -> String {
    const KEY_SHOWN_BYTES: usize = 100;
    let name = key[..key.len().min(KEY_SHOWN_BYTES)].escape_ascii();
    let what = match difference {
        Difference::Missing => "is missing there",
        Difference::Extra => "exists only there",
        Difference::Value => "has another value",
        Difference::Deadline => "has another time to live",
    };
    if *database == DATABASES_DEFAULT {
        format!("the library \"{name}\" {what}")
    } else {
        format!("\"{name}\" in database {database} {what}")
    }
}

impl Chain<'_> {
    /// Fails unless the comparison can be expected to end soon. Returns how long its reads take.
    fn check(&self) -> Result<Duration, Failure> {
        let runtime = &self.context.runtime;
        let follower = runtime.block_on(self.follower.follower_info())?;
        self.check_source(&follower)?;

        runtime.block_on(async {
            self.check_lag(&follower).await?;
            self.check_members().await?;

            eprintln!("reading both sides as a trial; writes continue");
            let started = Instant::now();
            tokio::try_join!(self.read_cluster(), self.read_replica())?;
            Ok(started.elapsed())
        })
    }

    /// The follower must read the backup of this keyspace, in this cluster.
    fn check_source(&self, follower: &Info) -> Result<(), Failure> {
        let KeyspaceInfo { name, id, .. } = &self.keyspace;
        let followed = follower.text(FOLLOWER_FIELD).unwrap_or_default();
        let manifest = Archive::open(self.context, None, None)?.manifest;
        let is_followed = |snapshot| follower.number("snapshot_id") == Some(snapshot);

        let what = if followed != name {
            format!("follows keyspace {followed}, not {name}")
        } else if follower.moment_ms().is_none() {
            follower.progress()
        } else if !manifest.snapshot_ids(GroupId(*id)).any(is_followed) {
            format!(
                "follows another cluster, or former shards of keyspace {name}: check --endpoints"
            )
        } else {
            return Ok(());
        };
        Err(self.follower.failure(&what))
    }

    async fn check_lag(&self, follower: &Info) -> Result<(), Failure> {
        let now_ms = self.time_of_cluster().await?;
        if follower.moment_ms().is_none_or(|at_ms| now_ms - at_ms > LAG_MAX_MS) {
            return Err(self.follower.failure(&format!("is behind: it {}", follower.progress())));
        }
        self.offset_of_replica(follower).await.map(drop)
    }

    /// A member that does not confirm the stop could still accept writes.
    async fn check_members(&self) -> Result<(), Failure> {
        // The owner of a keyspace may not be allowed to ask.
        if self.context.api.get::<Health>("/v1/health").await.is_err() {
            return Ok(());
        }

        // The cluster notices a failed member only after some seconds, so each one is asked.
        let survey = Survey::take(self.connection).await;
        let down = survey.health.nodes.iter().filter(|node| node.state != NodeState::Up);
        let hanging = survey.statuses().filter(|status| status.disk.is_hanging());

        let mut absent = BTreeSet::from_iter(down.map(|node| node.name.as_str()));
        absent.extend(hanging.map(|status| status.name.as_str()));
        if absent.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!(
            "all members must confirm that writes have stopped, and these cannot: {}. `quorate status` says why. Repair them, or remove them with `quorate member remove`",
            Vec::from_iter(absent).join(", ")
        )))
    }

    async fn time_of_cluster(&self) -> Result<i64, Failure> {
        Ok(self.context.api.get::<BackupInfo>("/v1/backup").await?.unix_ms)
    }

    /// How many bytes of the follower's commands it has executed.
    async fn offset_of_replica(&self, follower: &Info) -> Result<u64, Failure> {
        let replica = self.replica.info().await?;
        let is_following = replica.text("master_link_status") == Some("up")
            && replica.text("master_replid") == follower.text("master_replid");
        let offset = replica.number("slave_repl_offset").filter(|_| is_following);
        offset.ok_or_else(|| not_following(&self.replica))
    }

    async fn stop_and_compare(&self) -> Result<Differences, Failure> {
        let api = &self.context.api;
        let stopped = api.alter(&self.keyspace, &json!({ "read_only": true })).await?;
        Wait::at_most(WAIT_MAX).for_all(api, stopped.clone()).await?;
        let stopped_ms = self.time_of_cluster().await? + LAST_WRITES_MS;

        eprintln!("keyspace {} is read-only; waiting for the replica", self.keyspace.name);
        let follower = self.wait_for_follower(stopped_ms).await?;
        self.wait_for_replica(&follower).await?;

        eprintln!("comparing all keys");
        let (original, copy) = tokio::try_join!(self.read_cluster(), self.read_replica())?;
        let read_at = UnixMs(self.time_of_cluster().await?);
        let compare = move || Differences::between(original, copy, read_at).map_err(failed);
        let differences = on_thread(compare).await?;

        self.check_still_stopped(&stopped).await?;
        Ok(differences)
    }

    /// Somebody else may have allowed writes meanwhile, if only for a moment.
    async fn check_still_stopped(&self, stopped: &KeyspaceInfo) -> Result<(), Failure> {
        let list = self.context.api.list().await?;
        let now = list.named(&stopped.name).map_err(failed)?;
        let is_same = (now.id, now.awaited_version) == (stopped.id, stopped.awaited_version);
        if is_same && now.declaration.read_only {
            return Ok(());
        }
        Err(Failure::new(format!(
            "someone has changed keyspace {} during the comparison, so the replica may lack writes. Run this command again",
            stopped.name
        )))
    }

    async fn wait_for_follower(&self, at_ms: i64) -> Result<Info, Failure> {
        let started = Instant::now();
        loop {
            let info = self.follower.follower_info().await?;
            if info.moment_ms() >= Some(at_ms) {
                return Ok(info);
            } else if started.elapsed() > WAIT_MAX {
                return Err(self.follower.failure(&format!("is behind: it {}", info.progress())));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_for_replica(&self, follower: &Info) -> Result<(), Failure> {
        let started = Instant::now();
        while Some(self.offset_of_replica(follower).await?) < follower.number("master_repl_offset")
        {
            if started.elapsed() > WAIT_MAX {
                return Err(self.replica.failure(&"has not executed the last writes in a minute"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn read_cluster(&self) -> Result<ValueFile, Failure> {
        let name = &self.keyspace.name;
        let client = self.connection.connect_with(&self.connection.endpoints(), |config| {
            config.keyspace = Some(name.clone());
        })?;

        let file = NamedTempFile::new()?;
        receive(&client, &SnapshotOptions::default(), &file).await?;
        on_thread(move || read_dump(&file)).await
    }

    async fn read_replica(&self) -> Result<ValueFile, Failure> {
        let server = Primary::new(&self.replica.servers, self.replica.address(), None)?;
        let refused = |error| self.replica.failure(&format!("sends no dump: {error}"));
        let (_, fetched) = server.fetch(drop).await.map_err(refused)?;
        on_thread(move || read_dump(&fetched.file)).await
    }
}

/// With all keys that have expired: the comparison decides about them.
fn read_dump(file: &NamedTempFile) -> Result<ValueFile, Failure> {
    let mut reader = DumpReader::new(now(), UnixMs(i64::MIN), None).map_err(failed)?;
    dumps::read(file.path(), &mut reader, |_| Ok(()))?;
    Ok(dumps::Dump::of(reader, false)?.file)
}
