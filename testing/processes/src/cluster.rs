//! The nodes of one cluster, and what affects several of them.

use crate::node::Node;
use crate::setup::Setup;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::Arc;

/// A slice of nodes: `cluster[0]` is named `n1`. Dropping it kills their processes.
pub struct Cluster {
    nodes: Vec<Node>,
    setup: Arc<Setup>,
}

fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

impl Cluster {
    pub(crate) fn new(setup: Setup, count: usize) -> Cluster {
        let setup = Arc::new(setup);
        let mut nodes: Vec<Node> =
            (0..count).map(|at| Node::new(&setup, &name(at), setup.addresses(at))).collect();
        // So far, each node lists only itself.
        let members = nodes.iter().map(|node| node.members.as_str()).collect::<Vec<_>>().join(",");
        nodes.iter_mut().for_each(|node| node.members.clone_from(&members));
        Cluster { nodes, setup }
    }

    /// Starts all nodes that are down, and waits until they serve clients.
    pub fn start_all(&mut self) {
        let mut down: Vec<&mut Node> =
            self.nodes.iter_mut().filter(|node| !node.is_started()).collect();
        // A node is not ready without a leader, which may need the others.
        down.iter_mut().for_each(|node| node.spawn());
        down.into_iter().for_each(Node::wait_until_ready);
    }

    /// Starts all nodes that are down, and does not wait.
    pub fn spawn_all(&mut self) {
        self.nodes.iter_mut().filter(|node| !node.is_started()).for_each(Node::spawn);
    }

    /// Kills all nodes at once: each gets the signal before this waits for the first one.
    pub fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::send_kill);
        self.nodes.iter_mut().for_each(Node::kill);
    }

    /// Appends a node that joins through the started ones. The test starts it, and runs
    /// `quorate member add`.
    pub fn add(&mut self) -> &mut Node {
        let at = self.nodes.len();
        let mut node = Node::new(&self.setup, &name(at), self.setup.addresses(at));
        node.join = self.started().map(|member| member.addresses.peer.clone()).collect();
        self.nodes.push(node);
        &mut self.nodes[at]
    }

    /// Cuts the link between two nodes, in both directions. Clients still reach both.
    pub fn cut(&self, first: usize, second: usize) {
        assert!(self.setup.options.has_cuttable_links, "this needs `Launcher::cuttable_links`");
        self.setup.links.cut(&self[first].addresses.peer, &self[second].addresses.peer);
    }

    /// Cuts all links of a node.
    pub fn isolate(&self, at: usize) {
        (0..self.len()).filter(|other| *other != at).for_each(|other| self.cut(at, other));
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.setup.links.heal();
    }

    /// Like [`Node::run`], with all nodes as endpoints.
    pub fn run(&self, line: &str) -> String {
        self.setup.run(line, &self.endpoints())
    }

    /// The nodes that [are started](Node::is_started).
    pub fn started(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_started())
    }

    /// The client addresses of all nodes, comma-separated.
    pub fn endpoints(&self) -> String {
        self.iter().map(|node| node.addresses.client.as_str()).collect::<Vec<_>>().join(",")
    }

    /// The client addresses of the started nodes, comma-separated.
    pub fn started_endpoints(&self) -> String {
        self.started().map(|node| node.addresses.client.as_str()).collect::<Vec<_>>().join(",")
    }

    /// The process IDs of the started nodes.
    pub fn pids(&self) -> Vec<u32> {
        self.iter().filter_map(Node::pid).collect()
    }

    /// Whether its clients have to log in.
    pub fn has_logins(&self) -> bool {
        self.setup.options.has_logins
    }

    /// The certificate of the authority, if the cluster has TLS.
    pub fn ca_file(&self) -> PathBuf {
        self.setup.ca_file()
    }

    /// Hands the nodes to a test that manages them one by one.
    pub fn into_nodes(self) -> Vec<Node> {
        self.nodes
    }
}

impl Deref for Cluster {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut [Node] {
        &mut self.nodes
    }
}
