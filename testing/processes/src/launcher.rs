//! The options of a cluster of real nodes.

use crate::cluster::Cluster;
use crate::ports::Addresses;
use crate::setup::{Options, Setup};
use std::path::Path;

/// Describes a cluster, and starts it.
///
/// By default, it has three nodes on free ports of loopback, and a temporary directory that is
/// deleted with it. The nodes require logins: see [`crate::ROOT_PASSWORD`]. They are set to unequal
/// numbers of cores, unless the environment has `QUORATE_CORES`.
#[derive(Clone)]
#[must_use]
pub struct Launcher {
    count: usize,
    options: Options,
}

impl Launcher {
    /// The nodes run this `quorate` binary.
    pub fn new(program: impl AsRef<Path>) -> Launcher {
        let options = Options {
            program: program.as_ref().to_owned(),
            has_logins: true,
            ..Options::default()
        };
        Launcher { count: 3, options }
    }

    /// The nodes run etcd, for comparisons. It does not print when it is ready, so use
    /// [`Launcher::prepare`]. Only the options for nodes, directory, addresses, flags and disks
    /// work with it.
    pub fn etcd(program: impl AsRef<Path>) -> Launcher {
        let mut launcher = Launcher::new(program).without_logins();
        launcher.options.is_etcd = true;
        launcher
    }

    /// Sets the number of initial members.
    pub fn nodes(mut self, count: usize) -> Launcher {
        self.count = count;
        self
    }

    /// Puts data and logs into this directory, where they stay afterwards.
    pub fn dir(mut self, dir: impl AsRef<Path>) -> Launcher {
        self.options.dir = Some(dir.as_ref().to_owned());
        self
    }

    /// Chooses the addresses for each position, in place of free ones.
    pub fn addresses(mut self, addresses: fn(usize) -> Addresses) -> Launcher {
        self.options.addresses = Some(addresses);
        self
    }

    /// Adds flags for all nodes.
    pub fn flags(mut self, flags: &[impl AsRef<str>]) -> Launcher {
        self.options.flags.extend(flags.iter().map(|flag| flag.as_ref().to_owned()));
        self
    }

    /// Appends to the configuration file of all nodes. Settings must come before keyspaces.
    pub fn config(mut self, toml: &str) -> Launcher {
        self.options.config.push_str(toml);
        self
    }

    /// Turns on TLS for all ports, with a certificate from `quorate init`. Clients must trust
    /// [`Cluster::ca_file`].
    pub fn tls(mut self) -> Launcher {
        self.options.has_tls = true;
        self
    }

    /// Turns off access control: for comparisons with other systems, and for clients that cannot
    /// log in.
    pub fn without_logins(mut self) -> Launcher {
        self.options.has_logins = false;
        self
    }

    /// Allows [`Cluster::cut`] and [`Cluster::isolate`]. The nodes then use no TLS among
    /// themselves.
    pub fn cuttable_links(mut self) -> Launcher {
        self.options.has_cuttable_links = true;
        self
    }

    /// Allows [`Node::set_clocks`](crate::Node::set_clocks). This needs Linux.
    pub fn movable_clocks(mut self) -> Launcher {
        self.options.has_movable_clocks = true;
        self
    }

    /// Gives each node a [`SmallDisk`](crate::SmallDisk) of this size. This needs root.
    pub fn small_disks(mut self, len_bytes: u64) -> Launcher {
        self.options.disk_len_bytes = Some(len_bytes);
        self
    }

    /// Creates the cluster, but starts no node. A test can change single nodes first.
    #[must_use]
    pub fn prepare(&self) -> Cluster {
        Cluster::new(Setup::create(self.options.clone()), self.count)
    }

    /// Starts the cluster, and waits until all nodes serve clients.
    #[must_use]
    pub fn start(&self) -> Cluster {
        let mut cluster = self.prepare();
        cluster.start_all();
        cluster
    }
}
