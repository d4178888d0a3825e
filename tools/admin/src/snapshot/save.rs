//! `quorate snapshot save`: a backup of a running cluster.

use super::{KEYSPACES_FILE, file_name, retention};
use crate::api::Api;
use crate::load::dumps;
use crate::survey::{Survey, keyspaces};
use quorate_backup::SUM_LEN_BYTES;
use quorate_client::{Client, SnapshotOptions};
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::{InKeyspace, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::{print_columns, print_json, progress_line};
use quorate_driver::SNAPSHOT_SOCKET;
use quorate_health::text::bytes;
use quorate_health::{Health, KeyspaceHealth, NodeStatus, ShardHealth};
use quorate_node::declaration::{DEFAULT_KEYSPACE, DEFAULT_WRITE_QUORUM, Data, Keyspace};
use quorate_serve::serving::StopSignals;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, Write};
use std::num::NonZeroUsize;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::{Builder, NamedTempFile};
use tonic::Code;

/// Save a snapshot of a running cluster, from one of its nodes
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate snapshot save backup.db
  quorate snapshot save --endpoints 10.0.0.2:2379 /backup/$(date +%F).db
  quorate snapshot save redis.rdb --keyspace redis
  quorate snapshot save --all /backup/$(date +%F)
  quorate snapshot save --all saved --data-dir /var/lib/quorate

A snapshot contains one keyspace. With --all, the command creates a directory with a snapshot of each keyspace and their declarations. The file has etcd's snapshot format, so etcd's tools can check and restore it. This command can also save a snapshot from etcd. The snapshot contains keys, revisions that are not compacted, leases, users and roles, but no members. For a keyspace with Redis data, the file is a Redis dump file (RDB). An incomplete file or directory never gets the name FILE. If some shards are unavailable, the command saves the others to FILE.partial, with the replicas that this node has of them. It names what may be missing, and exits with 1.")]
pub(crate) struct Args {
    /// The file to write. With --all, the directory to create
    file: PathBuf,
    /// Save all keyspaces, each at a moment of its own
    #[arg(long, conflicts_with = "keyspace")]
    all: bool,
    /// Then delete the oldest snapshots in the same parent directory, until this many are left
    #[arg(long = "keep-last", value_name = "N", requires = "all")]
    keep: Option<NonZeroUsize>,
    /// Save from the node that runs on this machine with this data directory, instead of
    /// --endpoints. This needs neither a login nor a majority, but root or the user of the node
    #[arg(long = "data-dir", value_name = "DIR")]
    data: Option<PathBuf>,
    /// Save Redis data in the format of Valkey 9. Valkey needs this only if fields of hashes expire
    #[arg(long)]
    for_valkey: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: InKeyspace,
}

/// The file in a partial snapshot that names what it lacks.
const MISSING_FILE: &str = "MISSING.txt";
/// A node needs some seconds to find out which shards are unavailable. So a snapshot is tried this
/// often.
const ATTEMPTS_MAX: u32 = 8;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A snapshot of one keyspace.
struct Saved {
    keyspace: String,
    file: PathBuf,
    len_bytes: u64,
    gaps: Gaps,
}

/// The unavailable shards of a keyspace.
#[derive(Default, PartialEq)]
struct Gaps {
    missing: Vec<u32>,
    /// Saved from a replica that can lack the newest writes.
    stale: Vec<u32>,
}

impl Gaps {
    fn all(&self) -> Vec<u32> {
        [&self.missing[..], &self.stale].concat()
    }
}

impl Args {
    pub(super) fn run(mut self) -> Result<(), Failure> {
        if let Some(data) = &self.data {
            self.connection.use_socket(&socket_in(data)?);
        }

        self.confirmation.ask_to_replace(&self.file)?;
        let expired = self.confirm_expired()?;

        let (saved, others) = block_on(async {
            let mut stop = StopSignals::listen()?;
            let save = async {
                match self.all {
                    true => Ok((self.save_all().await?, Vec::new())),
                    false => Ok((vec![self.save_one().await?], self.others().await)),
                }
            };
            tokio::select! {
                saved = save => match saved {
                    Err(failure) => Err(self.explain(failure).await),
                    saved => saved,
                },
                _ = stop.wait(&[]) => Err(Failure::new("stopped before the snapshot was complete")),
            }
        })?;

        self.print(&saved)?;
        if let Some(missing) = missing(&saved) {
            return Err(Failure::new(format!(
                "some shards are unavailable, so {} lacks {missing}. Another node can have newer replicas of \
                 them: `quorate status` names the nodes to save. Run this command on each, with --data-dir",
                self.destination(true).display()
            )));
        }

        // Expired snapshots are deleted only when a complete new one exists.
        for dir in expired {
            let name = dir.display();
            fs::remove_dir_all(&dir).map_err(|error| {
                Failure::new(format!(
                    "the snapshot is complete, but {name} cannot be deleted: {error}"
                ))
            })?;
            eprintln!("deleted {name}");
        }

        if !others.is_empty() {
            let others = others.join(", ");
            eprintln!(
                "The snapshot contains only the keyspace {DEFAULT_KEYSPACE}. Others have data, too: {others}. Save all of them with \
                 --all, or a single one with --keyspace NAME."
            );
        }
        Ok(())
    }

    /// The older snapshots that `--keep-last` deletes after this one is complete.
    fn confirm_expired(&self) -> Result<Vec<PathBuf>, Failure> {
        let Some(keep) = self.keep else { return Ok(Vec::new()) };
        let dir = dir_of(&self.file);
        let expired = retention::expired(dir, &self.file, keep)
            .map_err(|error| Failure::new(format!("cannot read {}: {error}", dir.display())))?;
        let names: Vec<String> = expired.iter().map(|path| path.display().to_string()).collect();
        let names = if names.is_empty() { "none so far".to_owned() } else { names.join(", ") };
        // A scheduled job without --yes must fail at its first run, and not weeks later.
        self.confirmation
            .ask(&format!("This deletes the snapshots before the last {keep}: {names}."))?;
        Ok(expired)
    }

    fn print(&self, saved: &[Saved]) -> Result<(), Failure> {
        if self.json {
            let saved = saved.iter().map(|Saved { keyspace, file, len_bytes, gaps }| {
                json!({
                    "keyspace": keyspace,
                    "file": file,
                    "len_bytes": len_bytes,
                    "missing_shards": gaps.missing,
                    "stale_shards": gaps.stale,
                })
            });
            return Ok(print_json(&saved.collect::<serde_json::Value>())?);
        }
        if let ([Saved { file, len_bytes, .. }], false) = (saved, self.all) {
            println!("saved {len_bytes} bytes to {}", file.display());
            return Ok(());
        }
        let row = |saved: &Saved| {
            [saved.keyspace.clone(), bytes(saved.len_bytes), saved.file.display().to_string()]
        };
        let header = ["KEYSPACE", "SIZE", "FILE"].map(str::to_owned);
        print_columns(&std::iter::once(header).chain(saved.iter().map(row)).collect::<Vec<_>>());
        Ok(())
    }

    /// Adds what to do if the command has a password that no majority can confirm.
    async fn explain(&self, failure: Failure) -> Failure {
        let lacks_majority =
            async || self.stale_shards().await.iter().any(|(name, _)| name == DEFAULT_KEYSPACE);
        let has_password = self.connection.user().is_ok_and(|user| user.is_some());
        if !has_password || !lacks_majority().await {
            return failure;
        }
        Failure::Unreachable(format!(
            "{failure}. Without a majority, no node can confirm a password. Run this command as root on the machine \
             of a remaining node, with its data directory in --data-dir"
        ))
    }

    async fn save_one(&self) -> Result<Saved, Failure> {
        let name = self.name()?;
        let failed = |source| Failure::File { path: self.file.clone(), source };
        let part = begin(dir_of(&self.file), name).map_err(failed)?;
        let keyspace = self.connection.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE).to_owned();
        let (len_bytes, gaps) =
            self.receive_available(self.connection.client()?, &keyspace, &part).await?;
        if self.for_valkey && !dumps::is_one(part.path()) {
            return Err(Failure::Usage(
                "--for-valkey needs Redis data, but this keyspace has etcd keys: use --keyspace"
                    .to_owned(),
            ));
        }
        let mut saved = Saved { keyspace, file: PathBuf::new(), len_bytes, gaps };
        self.note_stale_shards(std::slice::from_mut(&mut saved)).await;
        saved.file = self.destination(saved.gaps != Gaps::default());
        put_in_place(part, &saved.file).map_err(failed)?;
        Ok(saved)
    }

    /// Saves each keyspace to a file in a new directory, which gets its name at the end.
    async fn save_all(&self) -> Result<Vec<Saved>, Failure> {
        let name = self.name()?;
        let failed = |source| Failure::File { path: self.file.clone(), source };
        if fs::read_dir(&self.file).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Failure::new(format!(
                "{} already contains files: choose a new directory",
                self.file.display()
            )));
        }

        let mut prefix = name.to_owned();
        prefix.push(".");
        let part = Builder::new().prefix(&prefix).suffix(".part").tempdir_in(dir_of(&self.file));
        let part = part.map_err(failed)?;

        let mut saved = Vec::new();
        let keyspaces = keyspaces(&self.connection).await?;
        let declarations: Vec<Keyspace> =
            keyspaces.into_iter().map(|keyspace| keyspace.declaration).collect();
        for Keyspace { name: keyspace, data, .. } in &declarations {
            let client = self.client(&self.connection.endpoints(), keyspace)?;
            let file = begin(part.path(), keyspace.as_ref()).map_err(failed)?;
            let received = self.receive_available(client, keyspace, &file).await;
            let (len_bytes, gaps) =
                received.map_err(|error| Failure::new(format!("keyspace {keyspace}: {error}")))?;
            let name = file_name(keyspace, *data);
            put_in_place(file, &part.path().join(&name)).map_err(failed)?;
            saved.push(Saved { keyspace: keyspace.clone(), file: name.into(), len_bytes, gaps });
        }
        self.note_stale_shards(&mut saved).await;

        let text = toml::to_string(&BTreeMap::from([("keyspace", declarations)]));
        let text =
            text.map_err(|error| Failure::new(format!("cannot write {KEYSPACES_FILE}: {error}")))?;
        let mut file = begin(part.path(), KEYSPACES_FILE.as_ref()).map_err(failed)?;
        file.write_all(text.as_bytes()).and_then(|()| file.as_file().sync_all()).map_err(failed)?;
        put_in_place(file, &part.path().join(KEYSPACES_FILE)).map_err(failed)?;

        let missing = missing(&saved);
        let dir = self.destination(missing.is_some());
        if let Some(missing) = missing {
            fs::write(part.path().join(MISSING_FILE), format!("This backup lacks {missing}.\n"))
                .map_err(failed)?;
        }
        for saved in &mut saved {
            saved.file = dir.join(&saved.file);
        }

        fs::rename(part.path(), &dir).map_err(|source| Failure::File { path: dir, source })?;
        File::open(dir_of(&self.file)).and_then(|dir| dir.sync_all()).map_err(failed)?;
        Ok(saved)
    }

    /// Adds the gaps that did not make the transfer fail.
    async fn note_stale_shards(&self, saved: &mut [Saved]) {
        let stale = self.stale_shards().await;
        for Saved { keyspace, gaps, .. } in saved {
            let own = stale
                .iter()
                .filter(|(name, number)| name == keyspace && !gaps.missing.contains(number));
            gaps.stale.extend(own.map(|(_, number)| number));
        }
    }

    /// The keyspace and the number of each shard that [may be stale](may_be_stale) for longer than
    /// an election takes.
    async fn stale_shards(&self) -> BTreeSet<(String, u32)> {
        let first = self.find_stale_shards().await.unwrap_or_default();
        if first.is_empty() {
            return first;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        match self.find_stale_shards().await {
            Some(second) => &first & &second,
            None => first,
        }
    }

    /// Asks each node itself. The health that one node reports can still count a member that has
    /// died seconds ago. `None` if no node reports, as with etcd.
    async fn find_stale_shards(&self) -> Option<BTreeSet<(String, u32)>> {
        let survey = Survey::take(&self.connection).await;
        let mut stale = BTreeSet::new();
        for of in &survey.health.keyspaces {
            let Some(report) = survey.statuses().find_map(|status| status.keyspace(&of.name))
            else {
                continue;
            };
            let is_stale =
                |shard: &&ShardHealth| may_be_stale(&survey.health, &report.declaration, shard);
            stale.extend(
                of.shards.iter().filter(is_stale).map(|shard| (of.name.clone(), shard.number)),
            );
        }
        survey.is_known().then_some(stale)
    }

    fn client(&self, endpoints: &[String], keyspace: &str) -> Result<Client, Failure> {
        self.connection
            .connect_with(endpoints, |config| config.keyspace = Some(keyspace.to_owned()))
    }

    fn destination(&self, is_partial: bool) -> PathBuf {
        let mut name = self.file.file_name().unwrap_or_default().to_owned();
        name.push(".partial");
        if is_partial { self.file.with_file_name(name) } else { self.file.clone() }
    }

    fn name(&self) -> Result<&OsStr, Failure> {
        self.file
            .file_name()
            .ok_or_else(|| Failure::Usage("FILE must include a file name".to_owned()))
    }

    /// The other keyspaces with data, if no keyspace was named.
    async fn others(&self) -> Vec<String> {
        if self.connection.keyspace.is_some() {
            return Vec::new();
        }
        // A backup from etcd has no others.
        let all = keyspaces(&self.connection).await.unwrap_or_default();
        // This node does not know the size of a shard that only others keep.
        let names = all
            .into_iter()
            .filter(|keyspace| {
                keyspace.keys > 0 || keyspace.shards.iter().any(|shard| shard.replica.is_none())
            })
            .map(|keyspace| keyspace.name);
        names.filter(|name| name != DEFAULT_KEYSPACE).collect()
    }

    /// Receives a whole keyspace, or else its available shards. Returns the length, and the other
    /// shards.
    async fn receive_available(
        &self,
        mut client: Client,
        keyspace: &str,
        part: &NamedTempFile,
    ) -> Result<(u64, Gaps), Failure> {
        let mut gaps = Gaps::default();
        let mut attempts = 0;
        let mut untried = self.connection.endpoints().into_iter().skip(1);
        loop {
            let emptied = part.as_file().set_len(0).and_then(|()| part.as_file().rewind());
            emptied.map_err(|source| Failure::File { path: part.path().to_owned(), source })?;

            attempts += 1;
            let options =
                SnapshotOptions { skipped_shards: gaps.all(), is_for_valkey: self.for_valkey };
            let error = match receive(&client, &options, part).await {
                // This node lacks memory or disk space, but another one may have it.
                Err(Failure::Client(error)) if error.code() == Some(Code::ResourceExhausted) => {
                    client = self.client(&[untried.next().ok_or(error)?], keyspace)?;
                    continue;
                }
                Err(Failure::Client(error))
                    if keyspace != DEFAULT_KEYSPACE && attempts < ATTEMPTS_MAX =>
                {
                    error
                }
                received => return Ok((received?, gaps)),
            };

            let api = Api::new(&self.connection)?;
            let health = api.get::<Health>("/v1/health").await;
            let found = health
                .iter()
                .flat_map(|health| &health.keyspaces)
                .find(|listed| listed.name == keyspace);
            let is_refused = matches!(error, quorate_client::Error::Refused { .. });
            let Some(found) = found.filter(|_| !is_refused) else { return Err(error.into()) };

            // The node that sends the backup adds its own replicas.
            let status = api.get::<NodeStatus>("/v1/status").await?;
            client = self.client(std::slice::from_ref(api.endpoint()), keyspace)?;
            let own = status
                .keyspace(keyspace)
                .filter(|_| found.level.has_leader())
                .map_or(&[][..], |report| &report.shards);
            let has_replica = |number: &u32| {
                let replica = own
                    .iter()
                    .find(|shard| shard.number == *number)
                    .and_then(|shard| shard.replica.as_ref());
                replica.is_some_and(|replica| replica.applied_index > 0 && !replica.has_diverged)
            };
            let (stale, missing) = unavailable_shards(found).into_iter().partition(has_replica);
            let new_gaps = Gaps { missing, stale };

            // An attempt that leaves out the same shards as the failed one comes after a pause.
            if new_gaps == gaps {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            gaps = new_gaps;
        }
    }
}

/// Writes a snapshot to a file and syncs it. Returns its length.
pub(crate) async fn receive(
    client: &Client,
    options: &SnapshotOptions,
    part: &NamedTempFile,
) -> Result<u64, Failure> {
    let failed = |source| Failure::File { path: part.path().to_owned(), source };
    let mut stream = client.snapshot_with(options).await?;
    let mut out = BufWriter::new(part.as_file());
    let progress = progress_line("{binary_bytes} of {binary_total_bytes}");
    let mut len_bytes = 0;
    while let Some(bytes) = stream.next().await? {
        out.write_all(&bytes).map_err(failed)?;
        len_bytes += bytes.len() as u64;
        let (received, left) = stream.progress();
        progress.set_length(received + left);
        progress.set_position(received);
    }
    let file = out.into_inner().map_err(|error| failed(error.into_error()))?;
    if dumps::is_one(part.path()) {
        // An RDB file has its own checksum; the one after it only protected the transfer.
        len_bytes -= SUM_LEN_BYTES;
        file.set_len(len_bytes).map_err(failed)?;
    }
    file.sync_all().map_err(failed)?;
    Ok(len_bytes)
}

/// The socket of the node that runs with the data directory `data`.
fn socket_in(data: &Path) -> Result<PathBuf, Failure> {
    let socket = data.join(SNAPSHOT_SOCKET);
    let Err(error) = UnixStream::connect(&socket) else { return Ok(socket) };

    let advice = match error.kind() {
        io::ErrorKind::PermissionDenied => "run this command as root",
        _ => "check --data-dir, and start the node: it needs no majority for that",
    };
    Err(Failure::Unreachable(format!("cannot connect to {}: {error}; {advice}", socket.display())))
}

/// Whether a node sends this shard without an error, although it may lack writes that an earlier
/// snapshot had.
fn may_be_stale(health: &Health, declared: &Keyspace, shard: &ShardHealth) -> bool {
    if declared.level.has_leader() {
        // A node sends etcd keys without asking a leader.
        return declared.data == Data::Keys && !shard.accepts_writes;
    }
    let silent =
        health.nodes.iter().filter(|node| !node.responds && shard.replicas.contains(&node.name));
    // A keyspace that acknowledges single copies accepts that one node takes the newest writes with
    // it.
    silent.count() >= declared.writes.unwrap_or(0).max(DEFAULT_WRITE_QUORUM).into()
}

fn unavailable_shards(keyspace: &KeyspaceHealth) -> Vec<u32> {
    if !keyspace.level.has_leader() {
        // Any replica is enough.
        return keyspace.uncounted_shards.clone();
    }
    keyspace.shards.iter().filter(|shard| !shard.accepts_writes).map(|shard| shard.number).collect()
}

/// Names what the snapshots lack, if anything.
fn missing(saved: &[Saved]) -> Option<String> {
    let mut named = Vec::new();
    for Saved { keyspace, gaps, .. } in saved {
        for (what, shards) in
            [("all keys", &gaps.missing), ("perhaps the newest writes", &gaps.stale)]
        {
            let numbers: Vec<String> = shards.iter().map(u32::to_string).collect();
            let part = match &numbers[..] {
                [] => continue,
                [number] => format!("shard {number}"),
                _ => format!("the shards {}", numbers.join(", ")),
            };
            named.push(format!("{what} in {part} of keyspace {keyspace}"));
        }
    }
    (!named.is_empty()).then(|| named.join(", and "))
}

/// Creates a file beside the snapshot, which only its owner may read. It is removed when the result
/// is dropped. Each run has its own one, because two runs may save to the same file.
fn begin(dir: &Path, name: &OsStr) -> io::Result<NamedTempFile> {
    let mut prefix = name.to_owned();
    prefix.push(".");
    Builder::new().prefix(&prefix).suffix(".part").tempfile_in(dir)
}

/// Renames the complete file durably.
fn put_in_place(part: NamedTempFile, file: &Path) -> io::Result<()> {
    part.persist(file)?;
    File::open(dir_of(file))?.sync_all()
}

fn dir_of(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::{begin, put_in_place};
    use std::fs;
    use std::io::Write;

    #[test]
    fn runs_at_the_same_time_do_not_mix_their_backups() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("backup.db");
        let mut parts = ["first", "second", "third"].map(|content| {
            let part = begin(dir.path(), "backup.db".as_ref()).expect("free disk space");
            (part, content)
        });
        for (part, content) in &mut parts {
            part.write_all(content.as_bytes()).expect("free disk space");
        }
        let [first, second, failed] = parts;
        for (part, content) in [second, first] {
            put_in_place(part, &file).expect("free disk space");
            assert_eq!(fs::read_to_string(&file).expect("it is there"), content);
        }
        drop(failed);
        assert_eq!(
            fs::read_dir(dir.path()).expect("it is there").count(),
            1,
            "nothing is left over"
        );
    }
}
