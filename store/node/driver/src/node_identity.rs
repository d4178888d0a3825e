//! Determines the identity of this node: from its data, from the cluster that it joins, or from its start options.

use crate::config::NodeConfig;
use crate::start_error::StartError;
use crate::transport::{Discovery, PeerSecurity, discover};
use quorate_membership::Member;
use quorate_recovery::OpenError;
use quorate_storage::{DataDir, Disk, Identity};
use quorate_types::{ClusterId, DirectoryId, NodeId};

pub struct NodeIdentity {
    pub cluster: ClusterId,
    pub me: NodeId,
    /// The first voters of the default keyspace, if it is new. Empty for a node that joins: it gets them from a leader.
    pub initial_voters: Vec<NodeId>,
    /// Whether this is an initial member that starts for the first time.
    pub is_new: bool,
    /// The id of its data directory, if that is new.
    pub directory: DirectoryId,
    /// The members as far as they are known without the list.
    pub members: Vec<Member>,
}

impl NodeIdentity {
    /// Determines the identity. A joining node without data queries the members of the cluster, for at most half a
    /// minute.
    ///
    /// # Errors
    /// [`StartError`]; nothing was changed.
    pub fn find(
        config: &NodeConfig,
        disk: &dyn Disk,
        security: &PeerSecurity,
        directory: DirectoryId,
    ) -> Result<NodeIdentity, StartError> {
        // Opening the directory refuses it if it belongs to another node.
        if let Some(identity) = identity(config, disk)?.filter(|identity| owns(config, identity)) {
            return Ok(NodeIdentity::of_data(config, &identity, directory));
        }
        let Some(me) = config.me() else {
            let members =
                config.members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
            return Err(StartError::NotAMember { name: config.name.clone(), members });
        };
        if config.join.is_empty() {
            return Ok(NodeIdentity {
                cluster: config.cluster_id(),
                me: me.id,
                initial_voters: config.members.iter().map(|member| member.id).collect(),
                is_new: true,
                directory,
                members: config.members.clone(),
            });
        }
        if config.data_dir.is_none() {
            return Err(StartError::JoinsWithoutData);
        }
        let Discovery { cluster, me, members } = discover(&config.join, me.peer_address(), security)?;
        tracing::info!(%cluster, me = %me.id, "found the cluster to join");
        Ok(NodeIdentity { cluster, me: me.id, initial_voters: Vec::new(), is_new: false, directory, members })
    }

    /// The node was started before. Its start options only contain the addresses that the others had then.
    fn of_data(config: &NodeConfig, identity: &Identity, directory: DirectoryId) -> NodeIdentity {
        // A node that joined has a random id.
        let is_initial = config.me().is_some_and(|me| me.id == identity.node);
        let initial_voters = config.members.iter().map(|member| member.id).filter(|_| is_initial).collect();
        let mut members = config.members.clone();
        if let Some(me) = members.iter_mut().find(|member| member.name == config.name) {
            me.id = identity.node;
        }
        let cluster = identity.cluster;
        let me = identity.node;
        NodeIdentity { cluster, me, initial_voters, is_new: false, directory, members }
    }
}

/// Whether the directory belongs to the node that is started: the initial member with this name and token, or a node
/// that joined.
fn owns(config: &NodeConfig, identity: &Identity) -> bool {
    let is_initial = config.me().is_some_and(|me| me.id == identity.node);
    identity.name == config.name && (is_initial || !config.join.is_empty())
}

fn identity(config: &NodeConfig, disk: &dyn Disk) -> Result<Option<Identity>, StartError> {
    let Some(path) = &config.data_dir else { return Ok(None) };
    let data_dir = DataDir::open(disk, path).map_err(OpenError::from)?;
    Ok(data_dir.identity().cloned())
}
