//! Determines the identity of this node: from its data, from the cluster that it joins, or from its
//! start options.

use crate::config::NodeConfig;
use crate::maintenance::members_file;
use crate::start_error::StartError;
use crate::transport::{
    Discovery, DiscoveryError, PeerSecurity, Seeker, announce_failed_start, discover, overhear,
};
use quorate_membership::Member;
use quorate_recovery::OpenError;
use quorate_storage::{DataDir, Disk, History, Identity};
use quorate_types::{ClusterId, DirectoryId, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// Members try to reach a silent peer every second.
const OVERHEARING: Duration = Duration::from_millis(1500);
/// How long a node that peers have refused waits for their call, before it logs the reason.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

pub struct NodeIdentity {
    pub cluster: ClusterId,
    pub me: NodeId,
    /// The first voters of the default keyspace, if it is new. Empty for a node that joins: it gets
    /// them from a leader.
    pub initial_voters: Vec<NodeId>,
    /// Whether this is an initial member that starts for the first time.
    pub is_new: bool,
    /// The id of its data directory, if that is new.
    pub directory: DirectoryId,
    /// The members as far as they are known without the list.
    pub members: Vec<Member>,
}

impl NodeIdentity {
    /// Determines the identity. A joining node without data queries the members of the cluster, for
    /// at most half a minute.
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
        let stored = identity(config, disk)?;
        if let Some(identity) = stored.as_ref().filter(|identity| owns(config, identity)) {
            return Ok(NodeIdentity::of_data(config, identity, directory));
        }

        let Some(me) = config.me() else {
            let members = config
                .members
                .iter()
                .map(|member| member.name.as_str())
                .collect::<Vec<_>>()
                .join(", ");
            return Err(StartError::NotAMember { name: config.name.clone(), members });
        };

        let recorded = members_file::read(config).map_err(StartError::MembersFile)?;
        let exists = recorded.is_some() || config.cluster_exists;
        if recorded.is_none() {
            members_file::probe(config).map_err(StartError::MembersFile)?;
        }
        let visitor = if stored.is_none() && peers(config, &[]).is_empty() {
            overheard(config, security)
        } else {
            None
        };

        // Without a sign of an existing cluster, this is the first start of an initial member.
        if stored.is_some() || config.join.is_empty() && !exists && visitor.is_none() {
            return Ok(NodeIdentity {
                cluster: config.cluster_id(),
                me: me.id,
                initial_voters: config.members.iter().map(|member| member.id).collect(),
                is_new: true,
                directory,
                members: config.members.clone(),
            });
        }

        // The cluster exists, so its members tell this node who it is.
        let dir = config.data_dir.clone().ok_or(StartError::JoinsWithoutData)?;
        let addresses = peers(config, visitor.as_slice());
        if addresses.is_empty() {
            let file = config.members_file.as_ref().filter(|_| recorded.is_some());
            let undo = file.map_or("remove --cluster-state existing".to_owned(), |file| {
                format!("delete {}", file.display())
            });
            return Err(StartError::Founded { dir, undo });
        }

        let found =
            discover(&addresses, me.peer_address(), Seeker::Empty { former: NodeId(0) }, security);
        let found = found.map_err(|source| match recorded {
            Some(_) => {
                StartError::Rejoining { cause: "the data directory is empty".to_owned(), source }
            }
            None => source.into(),
        })?;
        NodeIdentity::joined(config, disk, found, History::default(), directory)
    }

    /// Gets a new id for a node that has forgotten its votes, and sets its old data aside.
    ///
    /// # Errors
    /// [`StartError`]. Nothing was changed without the consent of a majority.
    pub fn rejoin(
        config: &NodeConfig,
        disk: &dyn Disk,
        security: &PeerSecurity,
        directory: DirectoryId,
        cause: OpenError,
    ) -> Result<NodeIdentity, StartError> {
        let (former, history) = identity(config, disk)
            .ok()
            .flatten()
            .map(|old| (old.node, old.history))
            .unwrap_or_default();
        let addresses = peers(config, &history.peers);
        let Some(me) = config.me().filter(|_| !addresses.is_empty()) else {
            return Err(cause.into());
        };
        tracing::warn!(%cause, "this node cannot continue as the same member, and rejoins with a new id");
        // A copy that only claims the address must not be listed while the member is down.
        let listening = config
            .listen_peer
            .as_deref()
            .filter(|address| history.is_superseded && !address.contains(','));
        let found = match listening.map(|address| overhear(address, CALL_TIMEOUT, security)) {
            Some(Ok(None)) => {
                Err(DiscoveryError::NotCalled { address: me.peer_address().to_owned() })
            }
            _ => discover(&addresses, me.peer_address(), Seeker::Empty { former }, security),
        };
        let found =
            found.map_err(|source| StartError::Rejoining { cause: cause.to_string(), source })?;
        NodeIdentity::joined(
            config,
            disk,
            found,
            History { damage: history.damage, ..History::default() },
            directory,
        )
    }

    /// Tells the other members that this one stays away. After a clean shutdown, they would expect
    /// it back for some minutes.
    pub fn report_failed_start(
        &self,
        config: &NodeConfig,
        disk: &dyn Disk,
        security: &PeerSecurity,
    ) {
        let stored = identity(config, disk).ok().flatten();
        let history = stored.map(|stored| stored.history).unwrap_or_default();
        let cluster = history.fork.unwrap_or(self.cluster);
        let own = config.me().map_or("", Member::peer_address);
        announce_failed_start(&peers(config, &history.peers), cluster, self.me, own, security);
    }

    /// Gives the data directory to the member that was found.
    fn joined(
        config: &NodeConfig,
        disk: &dyn Disk,
        found: Discovery,
        mut history: History,
        directory: DirectoryId,
    ) -> Result<NodeIdentity, StartError> {
        let Discovery { cluster, me, members } = found;
        history.configured = config.me().map(|configured| configured.id);
        let identity = Identity {
            cluster,
            node: me.id,
            name: config.name.clone(),
            bootstrap: Default::default(),
            history,
        };
        let dir = config.data_dir.as_ref().ok_or(StartError::JoinsWithoutData)?;
        DataDir::hand_over(disk, dir, identity).map_err(OpenError::from)?;
        tracing::info!(%cluster, me = %me.id, "found the cluster to join");
        Ok(NodeIdentity {
            cluster,
            me: me.id,
            initial_voters: Vec::new(),
            is_new: false,
            directory,
            members,
        })
    }

    /// The node was started before. Its start options only contain the addresses that the others
    /// had then.
    fn of_data(config: &NodeConfig, identity: &Identity, directory: DirectoryId) -> NodeIdentity {
        // A node that joined has a random id.
        let is_initial = config.me().is_some_and(|me| me.id == identity.node);
        let initial_voters =
            config.members.iter().map(|member| member.id).filter(|_| is_initial).collect();
        let mut members = config.members.clone();
        if let Some(me) = members.iter_mut().find(|member| member.name == config.name) {
            me.id = identity.node;
        }
        let cluster = identity.cluster;
        let me = identity.node;
        NodeIdentity { cluster, me, initial_voters, is_new: false, directory, members }
    }
}

/// Whether the directory belongs to the node that is started: the initial member with this name and
/// token, or a node that joined.
fn owns(config: &NodeConfig, identity: &Identity) -> bool {
    let is_configured =
        config.me().is_some_and(|me| me.id == identity.history.configured.unwrap_or(identity.node));
    identity.name == config.name && (is_configured || !config.join.is_empty())
}

fn identity(config: &NodeConfig, disk: &dyn Disk) -> Result<Option<Identity>, StartError> {
    let Some(path) = &config.data_dir else { return Ok(None) };
    let data_dir = DataDir::open(disk, path).map_err(OpenError::from)?;
    Ok(data_dir.identity().cloned())
}

/// The addresses at which other members may be.
fn peers(config: &NodeConfig, remembered: &[String]) -> Vec<String> {
    let others = config.members.iter().filter(|member| member.name != config.name);
    let configured = others.flat_map(Member::peer_addresses).map(str::to_owned);
    let recorded = members_file::read(config).ok().flatten().unwrap_or_default();
    let all = config
        .join
        .iter()
        .cloned()
        .chain(configured)
        .chain(recorded)
        .chain(remembered.iter().cloned());
    let mut known = BTreeSet::new();
    all.filter(|address| {
        !config.me().is_some_and(|me| me.is_at(address)) && known.insert(address.clone())
    })
    .collect()
}

/// The settings of a cluster's first node name no other, even after the cluster has grown. But the
/// others still call.
fn overheard(config: &NodeConfig, security: &PeerSecurity) -> Option<String> {
    let is_production =
        config.data_dir.is_some() && (security.demands_proof() || config.trusts_peer_network);
    let address = config.listen_peer.as_deref()?.split(',').next().filter(|_| is_production)?;
    // The node reports an unusable address when it listens for good.
    overhear(address, OVERHEARING, security).ok()?
}

/// Refuses a new peer address, unless the operator has announced it. `listed` is this member in its
/// own tables.
///
/// # Errors
/// [`StartError::Moved`].
pub fn check_address(
    config: &NodeConfig,
    own: &NodeIdentity,
    history: &History,
    listed: Option<&Member>,
    security: &PeerSecurity,
) -> Result<(), StartError> {
    let old = &history.peer_address;
    let Some(me) = config.me().filter(|_| config.guards_address && !old.is_empty()) else {
        return Ok(());
    };
    let new = me.peer_address();
    if new.is_empty() || me.is_at(old) || listed.is_some_and(|listed| listed.is_at(new)) {
        return Ok(());
    }
    let found = discover(&peers(config, &history.peers), new, Seeker::Moved, security);
    if found.is_ok_and(|found| {
        found.me.id == own.me && found.cluster == history.fork.unwrap_or(own.cluster)
    }) {
        return Ok(());
    }
    Err(StartError::Moved {
        old: old.clone(),
        new: new.to_owned(),
        dir: config.data_dir.clone().unwrap_or_default(),
    })
}
