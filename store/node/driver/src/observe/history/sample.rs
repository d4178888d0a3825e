//! The sample that a node records each second, and its encoding.

use super::outcomes::OutcomeCounts;
use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::{Bytes, NodeId, layout};
use std::time::Duration;

/// The state of a node in one second. That of a minute has only its memory and its requests.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Sample {
    /// In seconds, by the clocks of most members.
    pub unix_s: u64,
    /// The members that did not respond to this node.
    pub silent: Vec<NodeId>,
    /// The memory that counts for the limit of the node. In a minute, it is the peak.
    pub memory_bytes: u64,
    /// Sorted by name.
    pub keyspaces: Vec<KeyspaceSample>,
}

/// A keyspace on one node.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct KeyspaceSample {
    pub name: Bytes,
    pub availability: Availability,
    /// How many of its shards this node leads.
    pub leads: u64,
    /// How stale a read on this node could be. Only in sequential keyspaces, and `None` if it is
    /// not known.
    pub staleness: Option<Duration>,
    /// The requests of this node's clients.
    pub outcomes: OutcomeCounts,
}

impl Sample {
    /// Adds a second to the sample of a minute. Idle keyspaces are left out.
    pub(super) fn merge(&mut self, second: &Sample) {
        self.memory_bytes = self.memory_bytes.max(second.memory_bytes);

        for busy in second.keyspaces.iter().filter(|keyspace| keyspace.outcomes.requests() > 0) {
            let found = self.keyspaces.binary_search_by(|keyspace| keyspace.name.cmp(&busy.name));
            let at = found.unwrap_or_else(|at| {
                let name = busy.name.clone();
                self.keyspaces.insert(at, KeyspaceSample { name, ..KeyspaceSample::default() });
                at
            });
            self.keyspaces[at].outcomes.merge(&busy.outcomes);
        }
    }
}

/// Which requests a node can serve in a keyspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Availability {
    #[default]
    Nothing,
    /// Reads of this node's own data, which gets stale.
    Reads,
    ReadsAndWrites,
}

layout! {
    struct Sample { unix_s, silent, memory_bytes, keyspaces }
    struct KeyspaceSample { name, availability, leads, staleness as staleness, outcomes }
    enum Availability: "availability" {
        0 = Nothing,
        1 = Reads,
        2 = ReadsAndWrites,
    }
}

/// Whole milliseconds plus 1, or 0 if it is not known.
mod staleness {
    use super::{Codec, DecodeError, Duration, Reader};

    pub fn encode(staleness: &Option<Duration>, out: &mut Vec<u8>) {
        staleness.map_or(0, |staleness| staleness.as_millis() as u64 + 1).encode(out);
    }

    pub fn decode(input: &mut Reader) -> Result<Option<Duration>, DecodeError> {
        Ok(input.varint()?.checked_sub(1).map(Duration::from_millis))
    }
}

#[cfg(test)]
mod tests {
    use super::{Availability, KeyspaceSample, OutcomeCounts, Sample};
    use quorate_types::codec::{Codec, Reader};
    use quorate_types::{Bytes, NodeId};
    use std::time::Duration;

    #[test]
    fn samples_survive_their_encoding_one_after_the_other() {
        let mut outcomes =
            OutcomeCounts { succeeded: 2, failed: 4, refused: 3, ..Default::default() };
        outcomes.latencies.add(5, 2);
        let keyspace = KeyspaceSample {
            name: Bytes::from_static(b"orders"),
            availability: Availability::Reads,
            leads: 1,
            staleness: Some(Duration::from_millis(40)),
            outcomes,
        };
        let sample = Sample {
            unix_s: 1,
            silent: vec![NodeId(4)],
            memory_bytes: 6,
            keyspaces: vec![keyspace, KeyspaceSample::default()],
        };
        let mut bytes = Vec::new();
        sample.encode(&mut bytes);
        Sample::default().encode(&mut bytes);
        let mut reader = Reader::new(bytes.into());
        assert_eq!(
            [(); 2].map(|()| Sample::decode(&mut reader)),
            [Ok(sample), Ok(Sample::default())]
        );
        assert_eq!(reader.remaining(), 0);
    }
}
