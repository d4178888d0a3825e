//! The files, and what they contain.

use super::cluster::Cluster;
use super::monitoring::{alerts, dashboard, scraping};
use super::node::{CONFIG_FILE, Node, PEER_PORT};
use super::secrets::{self, AuthorityStep, CA_FILE, SECRET_FILE};
use quorate_command::failure::Failure;
use quorate_tls::{Authority, Identity, write_private};
use std::fs;
use std::path::{Path, PathBuf};

/// Where the files of a node are on its machine.
const INSTALLED: &str = "/etc/quorate";
const DATA: &str = "/var/lib/quorate";
const BACKUPS: &str = "/var/backups/quorate";
const PASSWORD_FILE: &str = "root-password";
/// Further names in the certificates, one on each line.
const NAMES_FILE: &str = "certificate-names.txt";
const MEMBERS_FILE: &str = "state/members";
const CLIENT_FILE: &str = "client.env";
const SCRAPING_FILE: &str = "monitoring/prometheus.yml";
const CLIENT_PORT: u16 = 2379;
const METRICS_PORT: u16 = 2381;
const REDIS_PORT: u16 = 6379;

/// The directory that gets the files.
pub(super) struct Directory {
    path: PathBuf,
    authority: Authority,
    secret: String,
    password: String,
    renews: bool,
    /// What the certificates name besides the host of their node.
    names: Vec<String>,
    /// The files that opening has changed.
    changed: Vec<PathBuf>,
}

impl Directory {
    /// Creates the directory and its secrets, if there are none.
    ///
    /// # Errors
    /// A [`Failure`] that names the file. Certificates are only renewed if the directory has their
    /// authority: clients do not trust another one.
    pub(super) fn open(
        path: &Path,
        renews: bool,
        step: Option<AuthorityStep>,
    ) -> Result<Self, Failure> {
        if renews && !(path.join(CA_FILE).exists() && path.join("ca-key.pem").exists()) {
            return Err(Failure::Usage(format!(
                "{} has no ca.pem and ca-key.pem: use --dir with the directory that `quorate init` created at first",
                path.display()
            )));
        }
        create_private_dir(path)?;
        let path = path
            .canonicalize()
            .map_err(|source| Failure::File { path: path.to_owned(), source })?;
        let authority = secrets::authority(&path, step)?;
        let mut changed = secrets::spread_secret(&path)?;
        changed.extend(step.map(|_| path.join(CA_FILE)));
        let names = fs::read_to_string(path.join(NAMES_FILE))
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect();
        let secret = kept(&path.join(SECRET_FILE))?;
        let password = kept(&path.join(PASSWORD_FILE))?;
        Ok(Directory { path, authority, secret, password, renews, names, changed })
    }

    /// Adds names to all certificates, also to later ones. Returns whether one of them is new.
    ///
    /// # Errors
    /// A [`Failure`] that names the file.
    pub(super) fn add_names(&mut self, names: &[String]) -> Result<bool, Failure> {
        let new: Vec<String> =
            names.iter().filter(|name| !self.names.contains(name)).cloned().collect();
        if new.is_empty() {
            return Ok(false);
        }
        self.names.extend(new);
        self.renews = true;
        write_private(&self.path.join(NAMES_FILE), &(self.names.join("\n") + "\n"))
            .map_err(|error| Failure::new(error.to_string()))?;
        Ok(true)
    }

    /// Writes what is missing. Returns the new files.
    ///
    /// # Errors
    /// A [`Failure`] that names the file. The command can be repeated.
    pub(super) fn write(&self, nodes: &[Node], cluster: &Cluster) -> Result<Vec<PathBuf>, Failure> {
        let mut written = self.changed.clone();
        for node in nodes {
            let dir = self.path.join(&node.name);
            create_private_dir(&dir)?;

            let identity = Identity { cert: dir.join("node.pem"), key: dir.join("node-key.pem") };
            if self.renews || !identity.cert.exists() || !identity.key.exists() {
                let hosts = [node.host.trim_matches(['[', ']']), "localhost", "127.0.0.1"]
                    .map(str::to_owned);
                let issued = self.authority.issue(
                    &node.name,
                    &[&hosts[..], &self.names].concat(),
                    &identity,
                );
                issued.map_err(|error| Failure::new(error.to_string()))?;
                written.extend([identity.cert, identity.key]);
            }

            if cluster.starts_with(node) && !nodes.iter().all(|other| cluster.starts_with(other)) {
                // The cluster runs, and the configuration of this node does not name all its
                // members.
                let peers: Vec<String> = nodes.iter().map(|peer| peer.at(PEER_PORT)).collect();
                create_private_dir(&dir.join("state"))?;
                written
                    .extend(create(dir.join(MEMBERS_FILE), &quorate_driver::members_text(&peers))?);
            }

            let authority = fs::read_to_string(self.path.join(CA_FILE))?;
            let texts = [
                (CONFIG_FILE, configuration(node, cluster)),
                (SECRET_FILE, format!("{}\n", self.secret)),
                (PASSWORD_FILE, format!("{}\n", self.password)),
                (CLIENT_FILE, self.client_settings(nodes, Path::new(INSTALLED))),
                (CA_FILE, authority),
            ];
            for (name, text) in texts {
                written.extend(create(dir.join(name), &text)?);
            }
        }

        for dir in ["monitoring", "backup"] {
            create_private_dir(&self.path.join(dir))?;
        }
        let metrics: Vec<String> = nodes.iter().map(|node| node.at(METRICS_PORT)).collect();
        let texts = [
            (CLIENT_FILE, self.client_settings(nodes, &self.path)),
            (SCRAPING_FILE, scraping(&metrics)),
            ("monitoring/quorate-alerts.yml", alerts()),
            ("monitoring/dashboard.json", dashboard()),
            ("backup/quorate-backup.service", backup_service()),
            ("backup/quorate-backup.timer", BACKUP_TIMER.to_owned()),
        ];
        for (name, text) in texts {
            written.extend(create(self.path.join(name), &text)?);
        }
        Ok(written)
    }

    /// The files that list all nodes, and are older than the `written` ones.
    pub(super) fn outdated(&self, written: &[PathBuf]) -> Vec<&'static str> {
        [CLIENT_FILE, SCRAPING_FILE]
            .into_iter()
            .filter(|name| !written.contains(&self.path.join(name)))
            .collect()
    }

    /// What existing files say about the cluster of these nodes.
    ///
    /// # Errors
    /// The file that does not fit to them.
    pub(super) fn cluster(&self, nodes: &[Node]) -> Result<Cluster, Failure> {
        Cluster::read(&self.path, nodes)
    }

    /// Variables that `quorate` and `etcdctl` read.
    fn client_settings(&self, nodes: &[Node], dir: &Path) -> String {
        let endpoints: Vec<String> =
            nodes.iter().map(|node| format!("https://{}", node.at(CLIENT_PORT))).collect();
        let endpoints = endpoints.join(",");
        let password = quoted(&self.password);
        let authority = quoted(&dir.join(CA_FILE).to_string_lossy());
        format!(
            "# Access as the user root, for `quorate` and `etcdctl`
QUORATE_ENDPOINTS={endpoints}
QUORATE_CACERT={authority}
QUORATE_USER=root:{password}
ETCDCTL_API=3
ETCDCTL_ENDPOINTS={endpoints}
ETCDCTL_CACERT={authority}
ETCDCTL_USER=root:{password}
"
        )
    }
}

/// A value for a shell. Systemd understands the quotes, too.
fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+".contains(c);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// The secret in a file. Creates it, if it does not exist.
fn kept(path: &Path) -> Result<String, Failure> {
    if path.exists() {
        let text = fs::read_to_string(path);
        return text
            .map(|text| text.trim().to_owned())
            .map_err(|source| Failure::File { path: path.to_owned(), source });
    }
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| Failure::new(error.to_string()))?;
    let secret: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    create(path.to_owned(), &format!("{secret}\n"))?;
    Ok(secret)
}

/// Writes a file that only its owner can read, unless it exists. Returns its path if it was
/// written.
fn create(path: PathBuf, text: &str) -> Result<Option<PathBuf>, Failure> {
    if path.exists() {
        return Ok(None);
    }
    write_private(&path, text).map_err(|error| Failure::new(error.to_string()))?;
    Ok(Some(path))
}

fn create_private_dir(path: &Path) -> Result<(), Failure> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path).map_err(|source| Failure::File { path: path.to_owned(), source })
}

/// The configuration file of a node.
fn configuration(node: &Node, cluster: &Cluster) -> String {
    let Node { name, host } = node;
    let listen = if node.has_dns_name() { "0.0.0.0" } else { host };
    let advertised = match node.has_dns_name() {
        true => format!(
            "advertise-client = \"https://{host}:{CLIENT_PORT}\"\nadvertise-redis = \"{host}:{REDIS_PORT}\"\n"
        ),
        false => String::new(),
    };

    let (members, join) = match cluster.starts_with(node) {
        true => (cluster.initial.clone(), String::new()),
        false => (
            vec![(name.clone(), node.at(PEER_PORT))],
            format!(
                "join = \"{}\"    # first run `quorate member add` there\n",
                cluster.join.join(",")
            ),
        ),
    };
    let members: String =
        members.iter().map(|(name, address)| format!("{name} = \"{address}\"\n")).collect();
    let keyspaces = &cluster.keyspaces;
    let token = toml::Value::from(cluster.token.as_str());

    format!(
        "# Settings of the node {name}. `quorate serve --help` lists all of them: each flag is also a setting here.

name = \"{name}\"
data-dir = \"{DATA}\"
cluster-token = {token}
# Written by the node. With an empty data directory, it then rejoins, and never founds another cluster
members-file = \"{INSTALLED}/{MEMBERS_FILE}\"

# etcd clients, HTTP and the console; Redis clients
listen-client = \"{listen}:{CLIENT_PORT}\"
listen-redis = \"{listen}:{REDIS_PORT}\"
{advertised}cert-file = \"{INSTALLED}/node.pem\"
key-file = \"{INSTALLED}/node-key.pem\"

# Clients have to log in. The file has the first password of the user root
initial-root-password-file = \"{INSTALLED}/{PASSWORD_FILE}\"

# Sagas call only these hosts. Use the same list on all nodes
# saga-hosts = \"payments:8443,inventory:8443\"

# /metrics and health checks, in plain text: they contain no data
listen-metrics = \"{listen}:{METRICS_PORT}\"

# The other nodes. The secret proves who belongs to the cluster
listen-peer = \"{listen}:{PEER_PORT}\"
peer-auto-tls = true
peer-secret-file = \"{INSTALLED}/{SECRET_FILE}\"
{join}
[cluster]
{members}
# The keyspaces of a new cluster, the same on all nodes. Later, change them with `quorate keyspace`.
# Without any, there are `default` for etcd clients and `redis` for Redis clients
# [[keyspace]]
# name = \"catalog\"
# level = \"sequential\"
{keyspaces}"
    )
}

/// A systemd unit. `+` runs a command as root, and `$$` and `%%` stand for single characters.
fn backup_service() -> String {
    format!(
        "[Unit]
Description=Backup of all keyspaces of Quorate

[Service]
Type=oneshot
User=quorate
EnvironmentFile={INSTALLED}/{CLIENT_FILE}
ExecStartPre=+install -d -o quorate -g quorate -m 700 {BACKUPS}
ExecStart=sh -c 'exec quorate snapshot save --all {BACKUPS}/$$(date +%%F-%%H%%M%%S)'
# Backups are deleted after two weeks.
ExecStartPost=find {BACKUPS} -mindepth 1 -maxdepth 1 -mtime +14 -exec rm -r {{}} +
"
    )
}

const BACKUP_TIMER: &str = "[Unit]
Description=Daily backup of Quorate

[Timer]
OnCalendar=daily
RandomizedDelaySec=1h
Persistent=true

[Install]
WantedBy=timers.target
";

#[cfg(test)]
mod tests {
    use super::{Directory, quoted};
    use crate::init::node::Node;
    use crate::init::secrets::{AuthorityStep, CA_FILE, SECRET_FILE};
    use quorate_command::failure::Failure;
    use quorate_serve::node::NodeFiles;
    use std::fs;
    use std::path::{Path, PathBuf};

    fn nodes(arguments: &[&str]) -> Vec<Node> {
        Node::parse(&arguments.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("valid")
    }

    fn write(dir: &Path, nodes: &[Node], renews: bool) -> Result<Vec<PathBuf>, Failure> {
        let directory = Directory::open(dir, renews, None)?;
        directory.write(nodes, &directory.cluster(nodes)?)
    }

    #[test]
    fn files_are_private_valid_and_never_changed() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("cluster");
        let three = nodes(&["10.0.0.1", "b=db2.example", "10.0.0.3"]);
        let write = |nodes: &[Node], renews| write(&path, nodes, renews);
        assert_eq!(write(&three, false).expect("written").len(), 3 * 7 + 6);
        for name in ["n1", "b", "n3"] {
            let files = NodeFiles::read(&path.join(name).join("quorate.toml"))
                .expect("a valid configuration");
            assert_eq!(
                (files.data.as_path(), files.secrets.len()),
                (Path::new("/var/lib/quorate"), 3)
            );
        }
        #[cfg(unix)]
        for entry in [
            "",
            "ca-key.pem",
            "client.env",
            "n1",
            "n1/node-key.pem",
            "n1/peer-secret",
            "root-password",
            "n1/root-password",
            "n1/client.env",
        ] {
            use std::os::unix::fs::PermissionsExt;
            let mode = fs::metadata(path.join(entry)).expect("exists").permissions().mode();
            assert_eq!(mode & 0o077, 0, "{entry}");
        }
        fs::write(path.join("n1/quorate.toml"), "# changed").expect("written");
        let certificate = || fs::read(path.join("n1/node.pem")).expect("exists");
        let old = certificate();
        assert!(write(&three, false).expect("nothing to do").is_empty() && certificate() == old);
        assert_eq!(write(&three, true).expect("renewed").len(), 6);
        assert_ne!(certificate(), old);
        assert_eq!(fs::read_to_string(path.join("n1/quorate.toml")).expect("exists"), "# changed");

        let open = |dir: &str| Directory::open(&path.join(dir), true, None);
        assert!(
            open("elsewhere").is_err() && !path.join("elsewhere").exists(),
            "another authority"
        );
        let moved = write(&nodes(&["n3=10.0.0.4"]), false);
        assert!(moved.is_err_and(|error| {
            error.to_string().starts_with("n3 is on 10.0.0.3, not on 10.0.0.4")
        }));
    }

    #[test]
    fn a_later_node_joins() {
        let all = nodes(&["10.0.0.1", "10.0.0.2"]);
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name).join("quorate.toml");
        write(dir.path(), &all[..1], false).expect("written");
        let keyspace = "[[keyspace]]\nlevel = \"sequential\"\nname = \"carts\"\n";
        let first =
            fs::read_to_string(path("n1")).expect("exists").replace("production", "restored")
                + keyspace;
        fs::write(path("n1"), first).expect("written");
        write(dir.path(), &all, false).expect("written");
        let text = fs::read_to_string(path("n2")).expect("exists");
        assert!(text.contains("join = \"10.0.0.1:2380\"") && !text.contains("n1 ="), "{text}");
        assert!(text.contains("cluster-token = \"restored\""), "{text}");
        assert!(text.contains("carts") && NodeFiles::read(&path("n2")).is_ok(), "{text}");
    }

    #[test]
    fn files_that_are_written_again_name_only_the_present_nodes() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), &nodes(&["10.0.0.1", "10.0.0.2"]), false).expect("written");
        fs::remove_file(dir.path().join("client.env")).expect("removed");
        let written =
            write(dir.path(), &nodes(&["10.0.0.1", "n3=10.0.0.3"]), false).expect("written");
        let directory = Directory::open(dir.path(), false, None).expect("it exists");
        assert_eq!(directory.outdated(&written), ["monitoring/prometheus.yml"]);
        let text = fs::read_to_string(dir.path().join("client.env")).expect("exists");
        assert!(text.contains("ENDPOINTS=https://10.0.0.1:2379,https://10.0.0.3:2379\n"), "{text}");
    }

    #[test]
    fn an_interrupted_call_can_be_repeated() {
        let three = nodes(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), &three, false).expect("written");
        let file = |path: &str| fs::read_to_string(dir.path().join(path)).expect("exists");
        let config = file("n3/quorate.toml");
        let authority = file("ca.pem");
        for lost in ["n2", "n3"] {
            fs::remove_dir_all(dir.path().join(lost)).expect("removed");
        }
        fs::remove_file(dir.path().join("ca.pem")).expect("removed");
        write(dir.path(), &three, false).expect("written");
        assert_eq!(file("n3/quorate.toml"), config);
        assert_ne!(file("ca.pem"), authority);
    }

    #[test]
    fn paths_are_quoted_if_a_shell_needs_it() {
        assert_eq!(quoted("/etc/quorate/ca.pem"), "/etc/quorate/ca.pem");
        assert_eq!(quoted("/my $dir/a'b"), r"'/my $dir/a'\''b'");
    }

    #[test]
    fn a_short_secret_and_a_repeated_step_destroy_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        let take = |step| Directory::open(dir.path(), false, Some(step));
        write(dir.path(), &nodes(&["10.0.0.1", "10.0.0.2"]), false).unwrap();
        take(AuthorityStep::Add).unwrap();
        let authorities = read(CA_FILE);
        take(AuthorityStep::Add).unwrap();
        write(dir.path(), &nodes(&["10.0.0.1"]), true).unwrap();
        assert!(take(AuthorityStep::Retire).is_err(), "n2 has its old certificate");
        assert_eq!(read(CA_FILE), authorities);

        let secret = read(SECRET_FILE);
        let edited = dir.path().join("n2").join(SECRET_FILE);
        fs::write(&edited, "short").unwrap();
        fs::File::open(edited)
            .unwrap()
            .set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(9))
            .unwrap();
        assert!(Directory::open(dir.path(), false, None).is_err());
        assert_eq!(read(SECRET_FILE), secret);
    }
}
