//! The four keyspaces of the lab. Clients do the same in all of them; only the declared level
//! differs.

use super::REGIONS;
use quorate_check::history::Value;
use quorate_check::level::Level;
use quorate_resp::Reply;

/// The declarations for the nodes.
pub(crate) const DECLARATIONS: &str = r#"
[[keyspace]]
name = "balance"
level = "linearizable"
data = "redis"
select = 0

[[keyspace]]
name = "catalog"
level = "sequential"
data = "redis"
select = 1

[[keyspace]]
name = "cart"
level = "causal"
data = "redis"
select = 2

[[keyspace]]
name = "visits"
level = "eventual"
data = "redis"
select = 3
"#;

/// A keyspace with a single key.
pub(crate) struct Keyspace {
    /// Its name, which is also that of the key.
    pub(crate) name: &'static str,
    pub(crate) level: &'static str,
    pub(crate) content: Content,
    /// What the recorded history must satisfy. An eventual keyspace only guarantees its final
    /// state.
    pub(crate) guarantee: Option<Level>,
}

/// What the key holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Content {
    /// Each write increments it.
    Counter,
    /// Each write increments the counter of its client's region.
    CounterByRegion,
    /// Each write adds a new element.
    Set,
}

/// In the order of their database numbers.
pub(crate) const KEYSPACES: [Keyspace; 4] = [
    Keyspace {
        name: "balance",
        level: "linearizable",
        content: Content::Counter,
        guarantee: Some(Level::Linearizable),
    },
    Keyspace {
        name: "catalog",
        level: "sequential",
        content: Content::Set,
        guarantee: Some(Level::Sequential),
    },
    Keyspace {
        name: "cart",
        level: "causal",
        content: Content::Set,
        guarantee: Some(Level::CausalConvergence),
    },
    Keyspace {
        name: "visits",
        level: "eventual",
        content: Content::CounterByRegion,
        guarantee: None,
    },
];

/// What a read returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReadResult {
    Total(i64),
    ByRegion([i64; REGIONS.len()]),
    /// In ascending order.
    Elements(Vec<i64>),
}

impl ReadResult {
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            ReadResult::Total(total) => *total == 0,
            ReadResult::ByRegion(counts) => *counts == [0; REGIONS.len()],
            ReadResult::Elements(elements) => elements.is_empty(),
        }
    }

    /// The value as a history contains it.
    pub(crate) fn value(&self) -> Value {
        match self {
            ReadResult::Total(total) => Value::Int(*total),
            ReadResult::ByRegion(counts) => Value::Int(counts.iter().sum()),
            ReadResult::Elements(elements) => Value::list(elements.iter().copied().map(Value::Int)),
        }
    }
}

impl Keyspace {
    /// The command of a client in this region that adds `element`, or 1 to a counter.
    pub(crate) fn write_command(&self, region: usize, element: i64) -> Vec<String> {
        let element = element.to_string();
        let args = match self.content {
            Content::Counter => vec!["INCR", self.name],
            Content::CounterByRegion => vec!["HINCRBY", self.name, REGIONS[region], "1"],
            Content::Set => vec!["SADD", self.name, &element],
        };
        args.into_iter().map(str::to_owned).collect()
    }

    pub(crate) fn read_command(&self) -> Vec<String> {
        let command = match self.content {
            Content::Counter => "GET",
            Content::CounterByRegion => "HGETALL",
            Content::Set => "SMEMBERS",
        };
        vec![command.to_owned(), self.name.to_owned()]
    }

    /// What the reply to a read shows; `None` if it is an error.
    pub(crate) fn shown(&self, reply: &Reply) -> Option<ReadResult> {
        let number = |reply: &Reply| match reply {
            Reply::Bulk(text) => std::str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        };
        match (self.content, reply) {
            (Content::Counter, Reply::Null) => Some(ReadResult::Total(0)),
            (Content::Counter, reply) => number(reply).map(ReadResult::Total),
            (Content::CounterByRegion, Reply::Array(pairs)) => {
                let count = |region: &'static str| {
                    let mut counts = pairs.as_chunks().0.iter();
                    let found = counts.find(|[name, _]| *name == Reply::text(region));
                    found.map_or(Some(0), |[_, count]| number(count))
                };
                let counts = REGIONS.into_iter().map(count).collect::<Option<Vec<_>>>()?;
                counts.try_into().ok().map(ReadResult::ByRegion)
            }
            (Content::Set, Reply::Array(elements) | Reply::Set(elements)) => {
                let mut elements = elements.iter().map(number).collect::<Option<Vec<i64>>>()?;
                elements.sort_unstable();
                Some(ReadResult::Elements(elements))
            }
            (Content::CounterByRegion | Content::Set, _) => None,
        }
    }
}
