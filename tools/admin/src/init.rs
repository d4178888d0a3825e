//! `quorate init`: writes the files for a cluster on several machines.
//!
//! **Invariant.** Existing files are never changed. So the command can be repeated, for example for
//! another node: the new files fit to the old ones. Only certificates and the copies of a changed
//! secret are replaced.

mod cluster;
mod files;
mod monitoring;
mod node;
mod secrets;

use files::Directory;
use node::{CONFIG_FILE, Node, PEER_PORT};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json};
use secrets::AuthorityStep;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Write the configuration, certificates, secrets and alert rules for a cluster on several machines
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate init 10.0.0.1 10.0.0.2 10.0.0.3
  quorate init a=db1.example b=db2.example c=db3.example --dir my-cluster
  quorate init 10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4     # later: adds the files of n4
  quorate init 10.0.0.1 10.0.0.2 10.0.0.3 --renew      # replaces the certificates

Copy the directory of each node to /etc/quorate on its machine, and start the service. The nodes use TLS, and clients have to log in: the password of the user root is in the file root-password. Only the owner of the files can read them. Existing files are not changed, except certificates on request. If you have changed one copy of peer-secret, the others get its content.")]
pub struct Args {
    /// IP addresses or DNS names of the machines, as clients and other nodes reach them. Without
    /// names, the nodes are n1, n2, …
    #[arg(required = true, value_name = "[NAME=]HOST")]
    nodes: Vec<String>,
    /// Directory for the files
    #[arg(long, default_value = "quorate-cluster", value_name = "DIR")]
    dir: PathBuf,
    /// Replace the certificates of all nodes. Running nodes use the new ones without a restart
    #[arg(long)]
    renew: bool,
    /// A further DNS name or IP address for all certificates, such as a load balancer's. Replaces
    /// them if it is new
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = node::certificate_name)]
    certificate_name: Vec<String>,
    /// Change to a new certificate authority: first `add`, then --renew, then `retire`
    #[arg(long, value_name = "STEP", conflicts_with_all = ["renew", "certificate_name"])]
    authority: Option<AuthorityStep>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

impl Args {
    pub fn run(&self) -> Result<(), Failure> {
        let nodes = Node::parse(&self.nodes)?;
        if self.authority.is_some() {
            // Wrong arguments must not change the authority.
            cluster::Cluster::read(&self.dir, &nodes)?;
        }

        let mut directory = Directory::open(&self.dir, self.renew, self.authority)?;
        let cluster = directory.cluster(&nodes)?;
        let has_new_name = directory.add_names(&self.certificate_name)?;
        let written = directory.write(&nodes, &cluster)?;

        if self.json {
            return Ok(print_json(&json!({ "dir": self.dir, "written": written }))?);
        }
        if written.is_empty() {
            println!("nothing to do: all files exist");
            return Ok(());
        }
        println!("wrote {} to {}/", counted(written.len(), "file", "files"), self.dir.display());

        let is_new = |node: &&Node| {
            written.iter().any(|path| path.ends_with(Path::new(&node.name).join(CONFIG_FILE)))
        };
        let joining: Vec<&Node> =
            nodes.iter().filter(|node| is_new(node) && !cluster.starts_with(node)).collect();
        if let Some(step) = self.authority {
            println!("\nNext:\n  give {}/ca.pem to all clients", self.dir.display());
            self.print_copies(nodes.iter(), "ca.pem");
            if step == AuthorityStep::Add {
                println!("  then repeat this command with --renew in place of --authority add");
            }
        } else if self.renew || has_new_name && !nodes.iter().all(|node| is_new(&node)) {
            self.print_renewal(nodes.iter().filter(|node| !joining.contains(node)));
        } else if joining.is_empty() && nodes.iter().any(|node| is_new(&node)) {
            self.print_start(&nodes);
        }

        if !joining.is_empty() {
            self.print_joining(&joining);
            for file in directory.outdated(&written) {
                let dir = self.dir.display();
                println!(
                    "{dir}/{file} does not name the new nodes: delete it, and repeat this command."
                );
            }
        }
        Ok(())
    }

    /// How to start a new cluster of these nodes.
    fn print_start(&self, nodes: &[Node]) {
        let dir = self.dir.display();
        println!("\nNext:");
        self.print_copies(nodes.iter(), "*");
        println!("  systemctl enable --now --no-block quorate    # there, too");
        println!(
            "  set -a; . {dir}/client.env; set +a    # settings for commands on this machine\n  quorate status --check\n\n\
             Clients have to log in. The password of the user root is in {dir}/root-password.\n\
             Keep {dir}/ca-key.pem, but not on the nodes: it signs certificates."
        );
    }

    /// How to add these nodes to a cluster that runs.
    fn print_joining(&self, nodes: &[&Node]) {
        println!("\nNext:");
        for node in nodes {
            println!(
                "  quorate member add http://{}    # or `quorate member replace`",
                node.at(PEER_PORT)
            );
        }
        self.print_copies(nodes.iter().copied(), "*");
        println!("  systemctl enable --now --no-block quorate    # there, too");
    }

    fn print_renewal<'a>(&self, nodes: impl Iterator<Item = &'a Node>) {
        println!("\nNext:");
        self.print_copies(nodes, "node*.pem");
        println!("Running nodes use the new certificates at once.");
    }

    fn print_copies<'a>(&self, nodes: impl Iterator<Item = &'a Node>, files: &str) {
        for Node { name, host } in nodes {
            println!("  copy {}/{name}/{files} to /etc/quorate/ on {host}", self.dir.display());
        }
        println!("  chown -R quorate: /etc/quorate    # on each of these machines");
    }
}
