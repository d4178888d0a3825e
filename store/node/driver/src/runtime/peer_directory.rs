//! The members and their addresses, as all threads of a node see them. [`KnownMembers`] decides
//! which nodes are accepted.

use crate::config::NodeConfig;
use crate::runtime::bootstrapping::Bootstrapping;
use quorate_membership::{ClusterMetadata, GroupNeeds, KnownMembers, Member};
use quorate_recovery::PeerRuns;
use quorate_storage::{History, Run};
use quorate_types::{ClusterId, Lock, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, watch};

/// Maximum number of known addresses of other nodes. At the limit, those of non-members are
/// removed. Such nodes report their addresses again when they connect.
const INTRODUCED_MAX: usize = 128;

pub struct PeerDirectory {
    me: NodeId,
    /// Until the first start is complete, this node communicates with no other.
    pub bootstrapping: Bootstrapping,
    /// The id of the cluster according to the start options. A cluster that was restored from a
    /// backup has a different one.
    pub configured_cluster: ClusterId,
    /// The runs of this node's data directory, the current one last, and how far its log has got.
    pub own_runs: Vec<Run>,
    pub next_batch: Arc<AtomicU64>,
    pub runs: Mutex<PeerRuns>,
    /// Why this process is not the member, once a peer has said so.
    pub superseded: watch::Sender<Option<String>>,
    state: Mutex<Peers>,
    /// Grows whenever the set of accepted nodes may have changed.
    changes: AtomicU64,
    visits: Notify,
}

struct Peers {
    known: KnownMembers,
    /// The members in the start options, because the list may still have old addresses.
    configured: BTreeMap<NodeId, Member>,
    /// Further addresses in the start options, of unknown members.
    join: Vec<String>,
    introduced: BTreeMap<NodeId, AdvertisedAddresses>,
    /// The other members that this node is connected with.
    connected: BTreeSet<NodeId>,
}

/// The addresses that a node reports when it connects. They are not verified.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AdvertisedAddresses {
    /// `host:port` for other nodes; can be empty.
    pub peer_address: String,
    pub client_urls: Vec<String>,
    /// `host:port` for Redis clients; can be empty.
    pub redis_address: String,
}

impl AdvertisedAddresses {
    /// `urls` are comma-separated, and may include one for Redis clients.
    pub fn new(peer_address: String, urls: &str) -> AdvertisedAddresses {
        let urls = urls.split(',').filter(|url| !url.is_empty());
        let (redis_urls, client_urls): (Vec<_>, Vec<_>) =
            urls.partition(|url| url.starts_with(REDIS_SCHEME));
        AdvertisedAddresses {
            peer_address,
            client_urls: client_urls.into_iter().map(str::to_owned).collect(),
            redis_address: redis_urls
                .first()
                .map_or("", |url| &url[REDIS_SCHEME.len()..])
                .to_owned(),
        }
    }
}

/// The start of the URL of a port for Redis clients, with or without TLS.
pub const REDIS_SCHEME: &str = "redis://";

impl Peers {
    /// The addresses of `id` in the list and in the start options. For a member that joined later,
    /// the start options contain its name, but not its id.
    fn known_addresses(&self, id: NodeId) -> Vec<String> {
        let ClusterMetadata { present, removed, .. } = &**self.known.list();
        let listed = present.get(&id).or_else(|| removed.get(&id));
        let name = listed.map(|member| &member.name).filter(|name| !name.is_empty());
        let has_name = |member: &&Member| Some(&member.name) == name;
        let configured =
            self.configured.get(&id).or_else(|| self.configured.values().find(has_name));
        let members = [listed, configured].into_iter().flatten();
        let mut addresses: Vec<String> = Vec::new();
        for address in members.flat_map(Member::peer_addresses) {
            if !addresses.iter().any(|known| known == address) {
                addresses.push(address.to_owned());
            }
        }
        addresses
    }
}

impl PeerDirectory {
    /// The cluster as node `me` was started. `is_new`: it is an initial member that starts for the
    /// first time.
    pub fn new(me: NodeId, members: &[Member], is_new: bool) -> Self {
        let state = Peers {
            known: KnownMembers::new(me, members.to_vec(), is_new),
            configured: members.iter().map(|member| (member.id, member.clone())).collect(),
            join: Vec::new(),
            introduced: BTreeMap::new(),
            connected: BTreeSet::new(),
        };
        PeerDirectory {
            me,
            bootstrapping: Bootstrapping::default(),
            configured_cluster: ClusterId(0),
            own_runs: vec![Run::default()],
            next_batch: Arc::default(),
            runs: Mutex::default(),
            superseded: watch::Sender::new(None),
            state: Mutex::new(state),
            changes: AtomicU64::new(0),
            visits: Notify::new(),
        }
    }

    /// Adds what the start options contain: the cluster's id, the addresses of unknown members, and
    /// that of this node for Redis clients.
    #[must_use]
    pub fn with_options(self, config: &NodeConfig) -> Self {
        self.state.hold().join = config.join.clone();
        let redis_address = config.redis_address.clone();
        self.introduce(
            self.me,
            AdvertisedAddresses { redis_address, ..AdvertisedAddresses::default() },
        );
        PeerDirectory { configured_cluster: config.cluster_id(), ..self }
    }

    /// Adds what the data directory remembers. A node in memory has no runs.
    #[must_use]
    pub fn with_history(mut self, history: History, next_batch: Arc<AtomicU64>) -> Self {
        if !history.runs.is_empty() {
            self.own_runs = history.runs;
        }
        PeerDirectory { runs: Mutex::new(PeerRuns::new(history.seen)), next_batch, ..self }
    }

    /// A peer knows another data directory or process of this member.
    pub fn on_superseded(&self, reason: String) {
        self.superseded.send_replace(Some(reason));
    }

    /// Accesses the known members. Must not change the set of accepted nodes.
    pub fn known<T>(&self, access: impl FnOnce(&mut KnownMembers) -> T) -> T {
        access(&mut self.state.hold().known)
    }

    /// Sets the list of members, which is in the log now.
    pub fn set_list(&self, list: Arc<ClusterMetadata>) {
        self.known(|known| known.set_list(list));
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Sets the members and leaders that the groups of an executor need.
    pub fn set_needs(&self, executor: usize, needs: GroupNeeds) {
        if self.known(|known| known.set_needs(executor, needs)) {
            self.changes.fetch_add(1, Ordering::Release);
        }
    }

    /// A number that grows whenever the set of accepted nodes may have changed.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// The cluster's [`ClusterMetadata::bootstrap_id`]; 0 if this node does not know it.
    pub fn bootstrap_id(&self) -> u64 {
        self.known(|known| known.list().bootstrap_id)
    }

    /// How the log refers to a node: by its name, or by its id while it has none.
    pub fn name_of(&self, id: NodeId) -> String {
        let state = self.state.hold();
        let ClusterMetadata { present, removed, .. } = &**state.known.list();
        let member =
            present.get(&id).or_else(|| removed.get(&id)).or_else(|| state.configured.get(&id));
        let named = member.filter(|member| !member.name.is_empty());
        named.map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// All members, including this one.
    pub fn members(&self) -> Vec<Member> {
        let state = self.state.hold();
        let with_urls = |listed: &Member| {
            let introduced = state.introduced.get(&listed.id).map(|node| &node.client_urls);
            let configured = state.configured.get(&listed.id).map(|member| &member.client_urls);
            let all = [Some(&listed.client_urls), introduced, configured].into_iter().flatten();
            let client_urls =
                all.into_iter().find(|urls| !urls.is_empty()).cloned().unwrap_or_default();
            Member { client_urls, ..listed.clone() }
        };
        state.known.list().present.values().map(with_urls).collect()
    }

    /// The ids of all members except this one.
    pub fn other_members(&self) -> BTreeSet<NodeId> {
        let state = self.state.hold();
        state.known.list().present.keys().copied().filter(|id| *id != self.me).collect()
    }

    /// The addresses of the other members, including removed ones that are still needed. The most
    /// probable ones are first.
    pub fn addresses(&self) -> BTreeMap<NodeId, Vec<String>> {
        if self.bootstrapping.is_pending() {
            return BTreeMap::new();
        }
        let state = self.state.hold();
        let present = state.known.list().present.keys();
        let introduced = state.introduced.keys().filter(|id| state.known.needs(**id));
        let others: BTreeSet<_> =
            present.chain(introduced).copied().chain(state.known.needed_removed()).collect();
        // If all nodes have new addresses, they must find each other before the list can be
        // changed.
        let is_listed = |address: &&String| {
            state.known.list().present.values().any(|member| member.is_at(address))
        };
        let unlisted: Vec<&String> =
            state.join.iter().filter(|address| !is_listed(address)).collect();
        let addresses = others.into_iter().filter(|id| *id != self.me).map(|id| {
            let mut addresses = state.known_addresses(id);
            let introduced = state.introduced.get(&id).map(|node| &node.peer_address);
            let new =
                introduced.filter(|address| !address.is_empty() && !addresses.contains(address));
            addresses.extend(new.cloned());
            let more = unlisted.iter().filter(|address| !addresses.contains(address));
            let more: Vec<String> = more.map(|address| (*address).clone()).collect();
            addresses.extend(more);
            (id, addresses)
        });
        addresses.filter(|(_, addresses)| !addresses.is_empty()).collect()
    }

    /// The addresses of `id` in the list and in the start options.
    pub fn known_addresses(&self, id: NodeId) -> Vec<String> {
        self.state.hold().known_addresses(id)
    }

    /// Stores the addresses of a node that was accepted, or of this one when it starts.
    pub fn introduce(&self, id: NodeId, node: AdvertisedAddresses) {
        let Peers { known, introduced, .. } = &mut *self.state.hold();
        if introduced.len() >= INTRODUCED_MAX {
            introduced.retain(|id, _| known.list().present.contains_key(id));
        }
        introduced.insert(id, node);
        self.visits.notify_waiters();
    }

    /// Stores the addresses for clients of a member that cannot connect here.
    pub fn introduce_relayed(&self, id: NodeId, urls: &str) {
        let Peers { known, introduced, .. } = &mut *self.state.hold();
        if known.list().present.contains_key(&id) {
            let node = introduced.entry(id).or_default();
            *node = AdvertisedAddresses::new(std::mem::take(&mut node.peer_address), urls);
        }
    }

    /// Returns when a node connects here.
    pub async fn visited(&self) {
        self.visits.notified().await;
    }

    /// `host:port` for the Redis clients of a node, if it has reported one.
    pub fn redis_address(&self, id: NodeId) -> Option<String> {
        let state = self.state.hold();
        let address = state.introduced.get(&id).map(|node| &node.redis_address);
        address.filter(|address| !address.is_empty()).cloned()
    }

    pub fn set_connected(&self, connected: BTreeSet<NodeId>) {
        self.state.hold().connected = connected;
    }

    /// This node itself, and the others that it is connected with.
    pub fn connected(&self) -> BTreeSet<NodeId> {
        let mut connected = self.state.hold().connected.clone();
        connected.insert(self.me);
        connected
    }
}

#[cfg(test)]
mod tests {
    use super::{AdvertisedAddresses, PeerDirectory};
    use crate::config::NodeConfig;
    use quorate_membership::{ClusterMetadata, GroupNeeds, Member, MemberCommand};
    use quorate_types::NodeId;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn member(id: u64) -> Member {
        Member::new(NodeId(id), "", &format!("h{id}:1"))
    }

    fn introduce(peer_directory: &PeerDirectory, id: u64, peer_address: &str) {
        let node = AdvertisedAddresses {
            peer_address: peer_address.to_owned(),
            ..AdvertisedAddresses::default()
        };
        peer_directory.introduce(NodeId(id), node);
    }

    fn check(peer_directory: &PeerDirectory, expect: &[(u64, &[&str])]) {
        let addresses =
            |addresses: &[&str]| addresses.iter().map(|address| (*address).to_owned()).collect();
        let expect: BTreeMap<_, Vec<String>> =
            expect.iter().map(|(id, all)| (NodeId(*id), addresses(all))).collect();
        assert_eq!(peer_directory.addresses(), expect);
    }

    #[test]
    fn a_node_without_a_name_is_called_by_its_id() {
        let members = [Member::new(NodeId(1), "a", "a:1"), member(2)];
        let peer_directory = PeerDirectory::new(NodeId(1), &members, false);
        assert_eq!(peer_directory.name_of(NodeId(1)), "a");
        for id in [NodeId(2), NodeId(3)] {
            assert_eq!(peer_directory.name_of(id), id.to_string());
        }
    }

    #[test]
    fn needed_nodes_are_contacted() {
        let peer_directory = PeerDirectory::new(NodeId(1), &[member(1)], false);
        let need = |ids: Option<&[u64]>| {
            let members = ids.map(|ids| ids.iter().copied().map(NodeId).collect());
            peer_directory
                .set_needs(0, GroupNeeds { members, is_led: true, ..GroupNeeds::default() });
        };
        need(Some(&[1, 2]));
        let list = ClusterMetadata::of([member(1), member(2)], 7);
        let list =
            list.apply(&MemberCommand::Remove { id: NodeId(2) }).expect("there is another voter");
        peer_directory.set_list(Arc::new(list));
        check(&peer_directory, &[(2, &["h2:1"])]);
        need(None);
        introduce(&peer_directory, 3, "h3:1");
        check(&peer_directory, &[(3, &["h3:1"])]);
        need(Some(&[1]));
        check(&peer_directory, &[]);
    }

    #[test]
    fn a_member_that_has_moved_is_tried_at_all_addresses() {
        let configured = Member::new(NodeId(2), "", "new:1");
        let peer_directory = PeerDirectory::new(NodeId(1), &[member(1), configured], false);
        peer_directory.set_list(Arc::new(ClusterMetadata::of([member(1), member(2)], 0)));
        check(&peer_directory, &[(2, &["h2:1", "new:1"])]);
        introduce(&peer_directory, 2, "newest:1");
        peer_directory
            .set_needs(0, GroupNeeds { members: None, is_led: false, ..GroupNeeds::default() });
        check(&peer_directory, &[(2, &["h2:1", "new:1", "newest:1"])]);
    }

    /// Members that joined have random ids, which are not in the start options.
    #[test]
    fn members_that_joined_and_moved_are_found() {
        let configured = Member::new(NodeId(7), "c", "new-c:1");
        let join = ["new-b:1", "h1:1"].map(str::to_owned).into();
        let options = NodeConfig { join, ..NodeConfig::default() };
        let peer_directory =
            PeerDirectory::new(NodeId(1), &[member(1), configured], false).with_options(&options);
        let listed =
            [member(1), Member::new(NodeId(2), "b", "b:1"), Member::new(NodeId(3), "c", "c:1")];
        peer_directory.set_list(Arc::new(ClusterMetadata::of(listed, 0)));
        check(&peer_directory, &[(2, &["b:1", "new-b:1"]), (3, &["c:1", "new-c:1", "new-b:1"])]);
        assert_eq!(
            peer_directory.known_addresses(NodeId(2)),
            ["b:1"],
            "the other addresses belong to unknown members"
        );
    }

    #[test]
    fn a_member_with_several_addresses_is_tried_at_each_one() {
        let both = Member::new(NodeId(2), "", "a:1,b:1");
        let peer_directory = PeerDirectory::new(NodeId(1), &[member(1), both.clone()], false);
        peer_directory.set_list(Arc::new(ClusterMetadata::of([member(1), both], 0)));
        check(&peer_directory, &[(2, &["a:1", "b:1"])]);
    }

    #[test]
    fn listed_urls_have_priority_over_reported_ones() {
        let peer_directory = PeerDirectory::new(NodeId(1), &[member(2)], false);
        let client_urls = vec!["http://said".to_owned()];
        peer_directory.introduce(
            NodeId(2),
            AdvertisedAddresses { client_urls, ..AdvertisedAddresses::default() },
        );
        peer_directory.set_list(Arc::new(ClusterMetadata::of([member(2)], 0)));
        assert_eq!(peer_directory.members()[0].client_urls, ["http://said"]);
        let listed = Member { client_urls: vec!["http://listed".to_owned()], ..member(2) };
        peer_directory.set_list(Arc::new(ClusterMetadata::of([listed], 0)));
        assert_eq!(peer_directory.members()[0].client_urls, ["http://listed"]);
    }
}
