//! `quorate snapshot restore`: creates the data directory of a new cluster's node from a backup.

use super::{KEYSPACES_FILE, file_name, say_origin};
use crate::load::dumps::{self, Dump};
use crate::load::failed;
use crate::load::report::Report;
use quorate_backup::{Backup, DumpReader, Filled, LEASE_OF_UNKNOWN_TTL_S, ValueFile};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json};
use quorate_driver::{Member, NodeConfig, RESTORED, RestoreError, RestoredData, node_id, restore};
use quorate_kv::Kv;
use quorate_node::RestoredRedis;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data, Declarations, Keyspace};
use quorate_redis_data::UnixMs;
use quorate_serve::node::parse_cluster;
use quorate_table::Tables;
use quorate_types::Revision;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A tenth of the revisions that Lua clients can write.
const BUMP_MAX: i64 = 10_000_000_000_000;
/// The default for a snapshot of a whole cluster, whose clients usually continue with the new one.
const CLUSTER_BUMP: i64 = 1_000_000_000;

pub(crate) const HOW_TO_START: &str = "start it with `quorate serve`, your settings for TLS and users, and the same --name, --data-dir, --cluster and --cluster-token";

/// Create the data directory of one node of a new cluster from snapshots
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate snapshot restore backup.db --cluster-token prod-2 \\
      --data-dir /var/lib/quorate --name n1 \\
      --cluster n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380
  quorate snapshot restore /backup/2026-12-24 --cluster-token prod-2
  quorate snapshot restore default.db orders.db --cluster-token prod-2
  quorate snapshot restore backup.db --cluster-token prod-2 --revision 4711
  quorate snapshot restore backup.db --cluster-token prod-2 --bump-revision 1000000000
  quorate snapshot restore /var/lib/etcd --cluster-token moved

Run this for every member with the same files, cluster, token and revisions. Then start each member with `quorate serve`, the same cluster and token, and your settings for TLS: a snapshot contains users, but no settings. Use a token that no cluster had before: it keeps members of the old and the new cluster apart. By default, a directory from `quorate snapshot save --all` raises the revisions, and single files keep them. Leases continue with their remaining time.")]
pub(crate) struct Args {
    /// A snapshot from Quorate or etcd, or the data directory of a stopped etcd; one for each
    /// keyspace. Or a directory from `quorate snapshot save --all`
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    node: NewNode,
    /// Restore into this keyspace; for several files, one for each, comma-separated [default: those
    /// that were saved]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    keyspace: Vec<String>,
    /// Leave out all changes after this revision; only with one file
    #[arg(long)]
    revision: Option<i64>,
    /// Raise the revision by N, and mark all earlier ones as compacted
    ///
    /// Choose more than the old cluster can have written since the snapshot, such as 1000000000.
    /// Then revisions and fencing tokens never decrease for clients that know the old cluster, and
    /// their watches report that they have missed changes. 0 keeps the revisions [default:
    /// 1000000000 for a directory from `save --all`, otherwise 0]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..=BUMP_MAX))]
    bump_revision: Option<i64>,
    /// Accepted as in etcdutl: --bump-revision always does this
    #[arg(long, requires = "bump_revision")]
    mark_compacted: bool,
    /// Accept a file without a checksum, such as a copied member/snap/db
    #[arg(long)]
    skip_hash_check: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The node whose data directory is created.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct NewNode {
    /// Name of the new cluster; choose one that was never used before
    #[arg(long)]
    cluster_token: String,
    /// Name of this node in the new cluster
    #[arg(long, default_value = "n1")]
    name: String,
    /// Data directory to create; it must not contain data [default: quorate-data/NAME]
    #[arg(long = "data-dir", value_name = "DIR")]
    data: Option<PathBuf>,
    /// All members of the new cluster with their peer addresses, comma-separated [default: this
    /// node alone]
    #[arg(long, value_name = "NAME=HOST:PORT,…", value_parser = parse_cluster)]
    cluster: Option<BTreeMap<String, String>>,
}

/// Where the data of a keyspace comes from.
pub(crate) enum Source {
    Keys(Backup),
    Redis(Box<ValueFile>),
}

/// What was restored into a keyspace.
pub(crate) enum Restored {
    Keys(Filled),
    Redis(Report),
}

/// What happens to the revisions of etcd keys.
#[derive(Clone, Copy)]
pub(crate) struct Revisions {
    pub upto: Option<Revision>,
    pub bump: Option<i64>,
    /// Whether the first write raises them to the wall clock.
    pub follow_clock: bool,
}

/// The keyspaces to restore, by name.
pub(crate) type Sources = BTreeMap<String, (Keyspace, Source)>;

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (sources, declarations) = if let Some(dir) = self.whole_cluster() {
            self.directory(dir)?
        } else {
            let sources = self.listed()?;
            let declarations =
                Declarations::of(sources.values().map(|(keyspace, _)| keyspace.clone()).collect());
            (sources, declarations.map_err(failed)?)
        };
        let revisions =
            Revisions { upto: self.revision.map(Revision), bump: self.bump(), follow_clock: false };
        let restored = self.node.restore(&sources, declarations, revisions, |_, _| Ok(()))?;
        let restored = sources.keys().zip(restored);
        if self.json {
            let keyspaces: Vec<_> =
                restored.map(|(name, restored)| as_json(name, &restored)).collect();
            return Ok(print_json(
                &json!({ "data_dir": self.node.dir(), "raised_by": self.bump(), "keyspaces": keyspaces }),
            )?);
        }
        for (name, restored) in restored {
            print(name, &self.node.dir(), &restored);
        }
        if self.bump().is_none() && self.bump_revision.is_none() {
            println!(
                "the revisions are not raised: if clients have seen later ones than the backup has, restore all \
                 members with --bump-revision {CLUSTER_BUMP} instead"
            );
        }
        println!("{HOW_TO_START}");
        Ok(())
    }

    /// The directory from `quorate snapshot save --all`, if the snapshot is one.
    fn whole_cluster(&self) -> Option<&Path> {
        match &self.files[..] {
            [dir] if dir.join(KEYSPACES_FILE).is_file() => Some(dir),
            _ => None,
        }
    }

    /// By how much the revisions rise. Single files keep theirs, so that watches survive a move
    /// from etcd.
    fn bump(&self) -> Option<i64> {
        self.bump_revision.or(self.whole_cluster().map(|_| CLUSTER_BUMP)).filter(|bump| *bump > 0)
    }

    /// The keyspaces in a directory from `quorate snapshot save --all`.
    fn directory(&self, dir: &Path) -> Result<(Sources, Declarations), Failure> {
        if self.revision.is_some() || !self.keyspace.is_empty() {
            return Err(Failure::Usage(
                "--revision, --keyspace: these need single files, not a directory".into(),
            ));
        }
        let path = dir.join(KEYSPACES_FILE);
        let text = fs::read_to_string(&path)
            .map_err(|source| Failure::File { path: path.clone(), source })?;
        let declared = Declarations::parse(&text);
        let declared =
            declared.map_err(|error| Failure::new(format!("{}: {error}", path.display())))?;
        let mut sources = Sources::new();
        for keyspace in declared.iter() {
            let file = dir.join(file_name(&keyspace.name, keyspace.data));
            let source = match keyspace.data {
                Data::Keys => Source::Keys(self.open(&file)?),
                Data::Redis => Source::Redis(read_dump(&file)?),
            };
            sources.insert(keyspace.name.clone(), (keyspace.clone(), source));
        }
        Ok((sources, declared))
    }

    /// The keyspaces in the given files.
    fn listed(&self) -> Result<Sources, Failure> {
        if self.revision.is_some() && self.files.len() > 1 {
            return Err(Failure::Usage(
                "--revision: each keyspace has its own revisions; restore one file".into(),
            ));
        }
        if !self.keyspace.is_empty() && self.keyspace.len() != self.files.len() {
            return Err(Failure::Usage(
                "--keyspace: name one keyspace for each file, in the same order".into(),
            ));
        }
        let mut sources = Sources::new();
        for (number, file) in self.files.iter().enumerate() {
            let backup = self.open(file)?;
            let saved_from = backup.keyspace().map_err(failed)?;
            let keyspace =
                keyspace(self.keyspace.get(number).or(saved_from.as_ref()).map(String::as_str))?;
            let name = keyspace.name.clone();
            if sources.insert(name.clone(), (keyspace, Source::Keys(backup))).is_some() {
                return Err(Failure::Usage(format!(
                    "{} and an earlier file are both backups of keyspace {name:?}: restore one of them, or name others with \
                     --keyspace",
                    file.display(),
                )));
            }
        }
        Ok(sources)
    }

    fn open(&self, file: &Path) -> Result<Backup, Failure> {
        if dumps::is_one(file) {
            return Err(Failure::new(format!(
                "{} is a Redis dump file: start the cluster, then load the file with `quorate import`",
                file.display()
            )));
        }
        let backup = Backup::open(file, self.skip_hash_check).map_err(failed)?;
        say_origin(&backup);
        backup.check_revision(self.revision.map(Revision)).map_err(failed)?;
        // Restored sagas must wait for an operator, even if the new cluster has the token of the
        // old one.
        Ok(backup.emptying(quorate_saga::STORE))
    }
}

/// No clock is read, so that all members get the same data.
fn read_dump(path: &Path) -> Result<Box<ValueFile>, Failure> {
    let mut reader = DumpReader::new(UnixMs(0), UnixMs(0), None).map_err(failed)?;
    dumps::read(path, &mut reader, |_| Ok(()))?;
    Ok(Box::new(Dump::of(reader, false)?.file))
}

impl Source {
    fn fill(
        &self,
        keyspace: &Keyspace,
        mut tables: Vec<Option<Box<dyn Tables>>>,
        revisions: Revisions,
    ) -> Result<(RestoredData, Restored), Failure> {
        let (index, term) = RESTORED;
        match self {
            Source::Keys(backup) => {
                let tables = tables.remove(0).expect("all members hold etcd keys");
                let (mut kv, filled) = backup
                    .fill(tables, revisions.upto, revisions.bump, index, term)
                    .map_err(failed)?;
                if revisions.follow_clock {
                    kv.await_revision_floor();
                    kv.commit().map_err(failed)?;
                }
                Ok((RestoredData::Keys(kv), Restored::Keys(filled)))
            }
            Source::Redis(file) => {
                let mut data =
                    RestoredRedis::new(keyspace, tables, quorate_backup::random_hash_seed());
                for pages in file.parts() {
                    for page in pages {
                        data.load(page.map_err(failed)?).map_err(failed)?;
                    }
                    data.end_part().map_err(failed)?;
                }
                data.finish(&file.counts, index, term).map_err(failed)?;

                let state = file.hash.state_hash();
                Ok((RestoredData::Redis(state), Restored::Redis(Report::of(file, "the backup"))))
            }
        }
    }
}

impl NewNode {
    /// Creates the data directory, and returns the results in the order of `sources`. `check` gets
    /// each store with etcd keys before that is final.
    pub(crate) fn restore(
        &self,
        sources: &Sources,
        declarations: Declarations,
        revisions: Revisions,
        check: impl Fn(&str, &Kv) -> Result<(), Failure>,
    ) -> Result<Vec<Restored>, Failure> {
        let keyspaces: Vec<Keyspace> =
            sources.keys().filter_map(|name| declarations.get(name)).cloned().collect();
        let config = NodeConfig { declarations, ..self.config()? };
        let restored = restore(&config, &keyspaces, |keyspace, tables| {
            let filled = sources[&keyspace.name].1.fill(keyspace, tables, revisions);
            let (data, restored) = filled.map_err(|failure| {
                Failure::new(format!("keyspace {}: {failure}", keyspace.name))
            })?;
            if let RestoredData::Keys(kv) = &data {
                check(&keyspace.name, kv)?;
            }
            Ok((data, restored))
        });
        restored.map_err(|error| failure(&self.dir(), &error))
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.data.clone().unwrap_or_else(|| PathBuf::from("quorate-data").join(&self.name))
    }

    pub(crate) fn config(&self) -> Result<NodeConfig, Failure> {
        let alone = || BTreeMap::from([(self.name.clone(), String::new())]);
        let cluster = self.cluster.clone().unwrap_or_else(alone);
        if !cluster.contains_key(&self.name) {
            return Err(Failure::Usage(format!(
                "--cluster does not contain \"{}\": set --name to this member's name, or add the member",
                self.name
            )));
        }
        let member = |(name, address): (&String, &String)| {
            Member::new(node_id(&self.cluster_token, name), name, address)
        };
        Ok(NodeConfig {
            name: self.name.clone(),
            cluster_token: self.cluster_token.clone(),
            members: cluster.iter().map(member).collect(),
            data_dir: Some(self.dir()),
            ..NodeConfig::default()
        })
    }
}

/// The declaration of the restored keyspace. Its level can change when the node starts.
fn keyspace(name: Option<&str>) -> Result<Keyspace, Failure> {
    let name = name.unwrap_or(DEFAULT_KEYSPACE);
    let declared =
        Declarations::parse(&format!("[[keyspace]]\nname = {name:?}\nlevel = \"linearizable\""));
    let declared = declared.map_err(|error| Failure::Usage(format!("--keyspace: {error}")))?;
    Ok(declared.get(name).expect("just declared").clone())
}

fn failure(dir: &Path, error: &RestoreError<Failure>) -> Failure {
    let advice = match error {
        RestoreError::HasData { .. } | RestoreError::DataDir(_) => String::new(),
        _ => format!(
            "; delete the files in {}, except `.old-*`, before you try again",
            dir.display()
        ),
    };
    Failure::new(format!("{error}{advice}"))
}

fn as_json(keyspace: &str, restored: &Restored) -> serde_json::Value {
    match restored {
        Restored::Redis(report) => report.json(&json!({ "keyspace": keyspace })),
        Restored::Keys(filled) => {
            json!({ "keyspace": keyspace, "loaded": filled.keys, "leases": filled.leases, "revision": filled.revision.0 })
        }
    }
}

fn print(keyspace: &str, dir: &Path, restored: &Restored) {
    let filled = match restored {
        Restored::Keys(filled) => filled,
        Restored::Redis(report) => {
            let keys = counted(report.loaded as usize, "key", "keys");
            println!(
                "restored {keys} of keyspace {keyspace:?} into {}{}",
                dir.display(),
                report.text()
            );
            return;
        }
    };
    let keys = counted(usize::try_from(filled.keys).unwrap_or(usize::MAX), "key", "keys");
    let leases = counted(filled.leases, "lease", "leases");
    println!(
        "restored {keys} and {leases} of keyspace {keyspace:?} at revision {} into {}",
        filled.revision,
        dir.display()
    );
    if filled.unknown_leases > 0 {
        let ended = counted(
            usize::try_from(filled.unknown_leases).unwrap_or(usize::MAX),
            "lease",
            "leases",
        );
        println!(
            "{ended} had expired after this revision and got {LEASE_OF_UNKNOWN_TTL_S} seconds, so that clients can renew them"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{Args, KEYSPACES_FILE};
    use clap::{Args as _, FromArgMatches};

    #[test]
    fn a_whole_cluster_raises_its_revisions_by_default() {
        let dir = tempfile::tempdir().expect("a directory");
        let bump = |flags: &[&str]| {
            let line = ["restore", dir.path().to_str().expect("a plain path"), "--cluster-token=t"];
            let matches = Args::augment_args(clap::Command::new(""))
                .try_get_matches_from([&line, flags].concat());
            Args::from_arg_matches(&matches.expect("valid")).expect("valid").bump()
        };
        let bumps = || [&[][..], &["--bump-revision=0"], &["--bump-revision=5"]].map(bump);
        assert_eq!(bumps(), [None, None, Some(5)], "the data directory of etcd");
        std::fs::write(dir.path().join(KEYSPACES_FILE), "").expect("written");
        assert_eq!(bumps(), [Some(1_000_000_000), None, Some(5)]);
    }
}
