//! One member of the cluster.

use crate::even_placement::Candidate;
use crate::version::ClusterVersion;
use core::net::{IpAddr, Ipv4Addr};
use quorate_types::NodeId;

/// An entry of the member list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Member {
    /// Never reused after the member was removed.
    pub id: NodeId,
    /// Empty until the member has started for the first time.
    pub name: String,
    /// Where its peers reach it.
    pub peer_urls: Vec<String>,
    /// Where its clients reach it; empty until it has published them.
    pub client_urls: Vec<String>,
    /// It receives the log but has no vote until it is promoted.
    pub is_learner: bool,
    /// The newest version that it supports; 0 until it has published it.
    pub version: ClusterVersion,
    /// Where it is. Replicas are spread over the regions. Empty unless given.
    pub region: String,
    /// Its share of the data, relative to other members; 0 counts as 1.
    pub weight: u16,
    /// The member that had this address until it lost its disk.
    pub replaces: Option<NodeId>,
}

impl Member {
    /// Copies the fields that the member has published.
    pub(crate) fn publish(&mut self, own: &Member) {
        let id = self.id;
        let peer_urls = std::mem::take(&mut self.peer_urls);
        let is_learner = self.is_learner;
        *self = Member { id, peer_urls, replaces: self.replaces, is_learner, ..own.clone() };
    }

    /// Whether it has ever been started, and a new node cannot take its place.
    #[must_use]
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// This member as a candidate for the placement of shards.
    pub(crate) fn candidate(&self) -> Candidate {
        Candidate {
            node: self.id,
            region: self.region.clone(),
            weight: self.weight,
            is_full: false,
        }
    }

    /// A member whose peers reach it at `peer_addresses`: `host:port`, or several of them,
    /// comma-separated. Empty: nowhere.
    #[must_use]
    pub fn new(id: NodeId, name: &str, peer_addresses: &str) -> Member {
        let addresses = peer_addresses.split(',').filter(|address| !address.is_empty());
        let peer_urls = addresses.map(|address| format!("http://{address}")).collect();
        Member { id, name: name.to_owned(), peer_urls, ..Member::default() }
    }

    /// `host:port` of each of its peer URLs.
    pub fn peer_addresses(&self) -> impl Iterator<Item = &str> + Clone {
        self.peer_urls.iter().map(|url| address(url))
    }

    /// The first of its peer addresses; empty if it has none.
    #[must_use]
    pub fn peer_address(&self) -> &str {
        self.peer_addresses().next().unwrap_or_default()
    }

    /// Whether its peers reach it at `peer_address`, which can also be a URL.
    #[must_use]
    pub fn is_at(&self, peer_address: &str) -> bool {
        self.peer_urls.iter().any(|url| is_same_address(url, peer_address))
    }
}

/// `host:port` of a URL.
fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}

/// Whether two URLs or addresses name the same host and port, however they are spelled. Host names
/// are not resolved, because all replicas must get the same result.
#[must_use]
pub fn is_same_address(one: &str, other: &str) -> bool {
    host_and_port(one) == host_and_port(other)
}

/// The usual spelling of the host, and the port.
fn host_and_port(url: &str) -> (String, u16) {
    let url = url.to_ascii_lowercase();
    let with_port =
        address(&url).rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        with_port.unwrap_or((address(&url), if url.starts_with("https://") { 443 } else { 80 }));
    let host = match host.trim_matches(['[', ']', '.']) {
        "localhost" => Ipv4Addr::LOCALHOST.to_string(),
        host => host
            .parse()
            .map_or_else(|_| host.to_owned(), |ip: IpAddr| ip.to_canonical().to_string()),
    };
    (host, port)
}

#[cfg(test)]
mod tests {
    use super::{Member, is_same_address};
    use quorate_types::NodeId;

    #[test]
    fn the_spelling_of_an_address_does_not_matter() {
        let check = |left, right, expect| {
            assert_eq!(is_same_address(left, right), expect, "{left} {right}");
        };
        check("http://h:2380", "https://h:2380/", true);
        check("HTTP://Host.Example.:2380", "host.example:02380", true);
        check("http://h", "https://h:80", true);
        check("https://[::1]", "[0:0:0:0:0:0:0:1]:443", true);
        check("http://[2001:DB8::0a]:1", "http://[2001:db8:0::a]:1", true);
        check("http://[::ffff:10.0.0.1]:1", "http://10.0.0.1:1", true);
        check("http://localhost:1", "http://127.0.0.1:1", true);
        check("http://h", "https://h", false);
        check("http://h:1", "http://h:2", false);
        check("http://[::1]:1", "http://[::2]:1", false);
    }

    #[test]
    fn a_member_is_reached_at_the_address_of_its_url() {
        let at = |url: &str| Member { peer_urls: vec![url.to_owned()], ..Member::default() };
        for url in ["https://h:1/", "h:1"] {
            assert_eq!(at(url).peer_address(), "h:1");
            assert!(at(url).is_at("h:1") && !at(url).is_at("h:2"));
        }
        assert_eq!(Member::new(NodeId(1), "n", "h:1").peer_address(), "h:1");
        assert_eq!(Member::new(NodeId(1), "n", "").peer_urls, [""; 0]);
        let member = Member::new(NodeId(1), "n", "h:1,i:1");
        assert!(member.peer_addresses().eq(["h:1", "i:1"]) && member.is_at("i:1"));
    }
}
