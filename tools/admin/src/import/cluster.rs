//! The primaries of a Redis Cluster, from its reply to `CLUSTER NODES`.
//!
//! **Problem.** Each primary sends its own changes. If a key moves, one sends its deletion and
//! another one its value, in no common order. **Invariant.** An import succeeds only if each
//! primary had the same slots all the time.

use quorate_redis_data::slot;
use std::ops::RangeInclusive;

/// Why an import from a cluster has failed.
pub(super) const SLOTS_MOVE: &str = "slots of the cluster move to other nodes, which an import cannot follow: try again when that has ended";

/// Hash slots, in order.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Slots(Vec<RangeInclusive<u16>>);

impl Slots {
    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        let slot = slot(key);
        self.0
            .get(self.0.partition_point(|range| *range.end() < slot))
            .is_some_and(|range| range.contains(&slot))
    }
}

/// What one node knows about its cluster.
#[derive(Default, Debug)]
pub(super) struct Cluster {
    /// The nodes that have slots, in the order of these.
    pub primaries: Vec<(String, Slots)>,
    /// The addresses of all nodes.
    pub addresses: Vec<String>,
    /// Whether this node sends or receives a slot.
    pub is_migrating: bool,
}

impl Cluster {
    /// Parses the reply of the node at `asked`.
    pub(super) fn parse(nodes: &str, asked: &str) -> Option<Cluster> {
        let mut cluster = Cluster::default();
        for line in nodes.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [_, endpoint, _, _, _, _, _, _, slots @ ..] = &words[..] else { return None };
            let address = address(endpoint, asked)?;
            let mut ranges = Vec::new();
            for word in slots {
                if word.starts_with('[') {
                    cluster.is_migrating = true;
                } else {
                    let (first, last) = word.split_once('-').unwrap_or((word, word));
                    ranges.push(first.parse().ok()?..=last.parse().ok()?);
                }
            }
            ranges.sort_by_key(|range: &RangeInclusive<u16>| *range.start());
            cluster
                .primaries
                .extend((!ranges.is_empty()).then(|| (address.clone(), Slots(ranges))));
            cluster.addresses.push(address);
        }
        cluster.primaries.sort_by_key(|(_, slots)| *slots.0[0].start());
        Some(cluster)
    }

    /// The address of the node that has exactly these slots.
    pub(super) fn primary_of(&self, slots: &Slots) -> Option<&str> {
        self.primaries.iter().find(|(_, owned)| owned == slots).map(|(address, _)| &**address)
    }
}

/// The address in `IP:PORT@PORT,HOSTNAME`. The name is optional, and a node that has met no other
/// one has no IP address.
fn address(endpoint: &str, asked: &str) -> Option<String> {
    let (ip, port) = endpoint.split('@').next()?.rsplit_once(':')?;
    Some(match endpoint.split(',').nth(1).filter(|name| !name.is_empty()).unwrap_or(ip) {
        "" => format!("{}:{port}", asked.rsplit_once(':')?.0),
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::Cluster;

    #[test]
    fn primaries_are_the_nodes_with_slots() {
        let nodes = "a 10.0.0.1:7000@17000,one.example myself,master - 0 0 1 connected 12182 8000-9000\n\
                     b ::1:7001@17001,,shard-id=5 master - 0 0 2 connected 0-7999 9001-12181 12183-16383\n\
                     c 10.0.0.3:7002@17002 slave a 0 0 1 connected\n\
                     d :7003@17003 master - 0 0 0 connected\n";
        let cluster = Cluster::parse(nodes, "seed:1").unwrap();
        assert_eq!(
            cluster.addresses,
            ["one.example:7000", "[::1]:7001", "10.0.0.3:7002", "seed:7003"]
        );
        // The slot of `foo` is 12,182.
        let owners: Vec<_> = cluster
            .primaries
            .iter()
            .map(|(address, slots)| (&**address, slots.has_key(b"foo")))
            .collect();
        assert_eq!(owners, [("[::1]:7001", false), ("one.example:7000", true)]);
        assert!(!cluster.is_migrating);
        assert!(
            Cluster::parse("a h:1@2 master - 0 0 1 connected 0-5 [5->-b]", "h:1")
                .unwrap()
                .is_migrating
        );
        assert!(Cluster::parse("a h:1@2 master", "h:1").is_none());
    }
}
