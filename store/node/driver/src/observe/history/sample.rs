//! The sample that a node records each second, and its encoding.

use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::{Bytes, NodeId, layout};
use std::time::Duration;

/// The state of a node in one second.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Sample {
    /// In seconds, by the clocks of most members.
    pub unix_s: u64,
    /// The members that did not respond to this node.
    pub silent: Vec<NodeId>,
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
    /// The number of requests of this node's clients that got a response.
    pub succeeded: u64,
    /// The number of requests that failed, because the node could not execute them.
    pub refused: u64,
    pub median: Duration,
    pub p99: Duration,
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
    struct Sample { unix_s, silent, keyspaces }
    struct KeyspaceSample {
        name, availability, leads, staleness as staleness, succeeded, refused, median, p99
    }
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
    use super::{Availability, KeyspaceSample, Sample};
    use quorate_types::codec::{Codec, Reader};
    use quorate_types::{Bytes, NodeId};
    use std::time::Duration;

    #[test]
    fn samples_survive_their_encoding_one_after_the_other() {
        let keyspace = KeyspaceSample {
            name: Bytes::from_static(b"orders"),
            availability: Availability::Reads,
            leads: 1,
            staleness: Some(Duration::from_millis(40)),
            succeeded: 2,
            refused: 3,
            median: Duration::from_micros(4),
            p99: Duration::from_micros(5),
        };
        let sample = Sample {
            unix_s: 1,
            silent: vec![NodeId(4)],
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
