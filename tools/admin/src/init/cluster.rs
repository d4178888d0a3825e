//! What the files in the directory say about the cluster, so that new files fit to them.
//!
//! A new cluster starts once all its initial members have been started. They have the same list of
//! members in their configuration. Other nodes join later, and their configuration says where.

use super::node::{CONFIG_FILE, Node, PEER_PORT};
use quorate_command::failure::Failure;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

pub(super) struct Cluster {
    /// The names of the initial members, and their addresses for other nodes.
    pub(super) initial: Vec<(String, String)>,
    /// Where new nodes join, if there are any.
    pub(super) join: Vec<String>,
    /// The token in the existing files. A restore changes it.
    pub(super) token: String,
    /// The declarations of the keyspaces, as TOML.
    pub(super) keyspaces: String,
}

impl Cluster {
    /// The cluster of these nodes. Some or all of them may have files already: then at least one
    /// must be named.
    ///
    /// # Errors
    /// The file that is invalid, or does not fit to the nodes.
    pub(super) fn read(dir: &Path, nodes: &[Node]) -> Result<Cluster, Failure> {
        let files = configurations(dir)?;
        let mut known = BTreeMap::new();
        for (path, settings) in &files {
            for (name, address) in members(settings) {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                if let Some(node) = nodes.iter().find(|node| node.name == name) {
                    node.check(path, host)?;
                }
                known.insert(name, host);
            }
        }
        let address = |node: &Node| (node.name.clone(), node.at(PEER_PORT));
        let (old, new): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| known.contains_key(node.name.as_str()));
        if !known.is_empty() && old.is_empty() {
            return Err(other_cluster(dir, &known, &new));
        }
        let declared = files.iter().find_map(|(_, settings)| settings.get("keyspace"));
        let token = files.iter().find_map(|(_, settings)| settings.get("cluster-token")?.as_str());
        let founding = files.iter().find(|(_, settings)| !settings.contains_key("join"));
        Ok(Cluster {
            initial: match founding {
                _ if known.is_empty() => nodes.iter().map(address).collect(),
                Some((_, settings)) => members(settings)
                    .map(|(name, address)| (name.to_owned(), address.to_owned()))
                    .collect(),
                None => Vec::new(),
            },
            join: old.into_iter().map(|node| node.at(PEER_PORT)).collect(),
            token: token.unwrap_or("production").to_owned(),
            keyspaces: declared.map(keyspaces).unwrap_or_default(),
        })
    }

    /// Whether the cluster starts with this node. Others join it.
    pub(super) fn starts_with(&self, node: &Node) -> bool {
        self.initial.iter().any(|(name, _)| *name == node.name)
    }
}

/// The configuration files of all nodes.
fn configurations(dir: &Path) -> Result<Vec<(PathBuf, Table)>, Failure> {
    let failed = |source| Failure::File { path: dir.to_owned(), source };
    let entries =
        fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(failed)?;
    let mut paths: Vec<PathBuf> =
        entries.iter().map(|entry| entry.path().join(CONFIG_FILE)).collect();
    paths.retain(|path| path.exists());
    paths.sort();
    let read = |path: PathBuf| {
        let invalid =
            |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", path.display()));
        let text = fs::read_to_string(&path).map_err(|error| invalid(&error))?;
        let settings = text.parse().map_err(|error| invalid(&error))?;
        Ok((path, settings))
    };
    paths.into_iter().map(read).collect()
}

/// The members in a configuration file: names and addresses.
fn members(settings: &Table) -> impl Iterator<Item = (&str, &str)> {
    let members = settings.get("cluster").and_then(Value::as_table);
    members
        .into_iter()
        .flatten()
        .filter_map(|(name, address)| Some((name.as_str(), address.as_str()?)))
}

fn keyspaces(declared: &Value) -> String {
    let table = Table::from_iter([("keyspace".to_owned(), declared.clone())]);
    format!("\n{table}")
}

fn other_cluster(dir: &Path, known: &BTreeMap<&str, &str>, new: &[&Node]) -> Failure {
    let known = known.iter().map(|(name, host)| format!("{name}={host}"));
    let new = new.iter().map(|Node { name, host }| format!("{name}={host}"));
    Failure::Usage(format!(
        "{} has the files of a cluster with other nodes. To add a node, name them, too: quorate init {}. For another \
         cluster, use --dir",
        dir.display(),
        known.chain(new).collect::<Vec<_>>().join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::Cluster;
    use crate::init::node::Node;
    use std::fs;
    use std::path::Path;

    fn read(dir: &Path, nodes: &[&str]) -> Result<Cluster, String> {
        let nodes =
            Node::parse(&nodes.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("valid");
        Cluster::read(dir, &nodes).map_err(|error| error.to_string())
    }

    #[test]
    fn new_nodes_join_the_initial_members() {
        let dir = tempfile::tempdir().expect("a directory");
        let names = |cluster: &Cluster| {
            cluster.initial.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>().join(" ")
        };
        let three = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
        let fresh = read(dir.path(), &three).expect("a new cluster");
        assert_eq!((names(&fresh).as_str(), fresh.join), ("n1 n2 n3", Vec::new()));

        // The first call was interrupted after the first node.
        let config = "[[keyspace]]\nname = \"a\"\n[cluster]\nn1 = \"10.0.0.1:2380\"\nn2 = \"10.0.0.2:2380\"\n";
        fs::create_dir(dir.path().join("n1")).expect("created");
        fs::write(dir.path().join("n1/quorate.toml"), config).expect("written");
        let more = read(dir.path(), &three).expect("an existing cluster");
        assert_eq!((names(&more).as_str(), more.join.len()), ("n1 n2", 2));
        assert!(more.keyspaces.contains("name = \"a\""), "{}", more.keyspaces);

        for (nodes, expected) in [
            (&["n4=10.0.0.4"][..], "quorate init n1=10.0.0.1 n2=10.0.0.2 n4=10.0.0.4."),
            (&["10.0.0.1", "10.0.0.9"], "n2 is on 10.0.0.2, not on 10.0.0.9"),
        ] {
            let error = read(dir.path(), nodes).err().expect("refused");
            assert!(error.contains(expected), "{error}");
        }
    }
}
