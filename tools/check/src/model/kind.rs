//! The names of the models.

use super::{
    BadOperation, Calls, Counter, FencedLock, Kv, Leaderboard, Model, Queue, Register, Set,
};
use crate::history::History;
use std::fmt;
use std::str::FromStr;

/// A model of this crate.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// [`Register`], also known as compare-and-set register.
    Register,
    Kv,
    Counter,
    Set,
    Queue,
    FencedLock,
    Leaderboard,
}

impl Kind {
    pub const ALL: [Kind; 7] = [
        Kind::Register,
        Kind::Kv,
        Kind::Counter,
        Kind::Set,
        Kind::Queue,
        Kind::FencedLock,
        Kind::Leaderboard,
    ];

    /// Parses a history.
    ///
    /// # Errors
    /// At the first operation that the model does not support.
    pub fn parse(self, history: &History) -> Result<Calls, BadOperation> {
        match self {
            Kind::Register => Calls::parse(Register::default(), history),
            Kind::Kv => Calls::parse(Kv::default(), history),
            Kind::Counter => Calls::parse(Counter::default(), history),
            Kind::Set => Calls::parse(Set::default(), history),
            Kind::Queue => Calls::parse(Queue::default(), history),
            Kind::FencedLock => Calls::parse(FencedLock::default(), history),
            Kind::Leaderboard => Calls::parse(Leaderboard::default(), history),
        }
    }

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Register => Register::NAME,
            Kind::Kv => Kv::NAME,
            Kind::Counter => Counter::NAME,
            Kind::Set => Set::NAME,
            Kind::Queue => Queue::NAME,
            Kind::FencedLock => FencedLock::NAME,
            Kind::Leaderboard => Leaderboard::NAME,
        }
    }

    /// Other names that the command line accepts.
    pub fn aliases(self) -> &'static [&'static str] {
        match self {
            Kind::Register => &["cas-register", "rw", "cas"],
            Kind::Kv => &["key-value", "map", "dict"],
            Kind::Counter => &["fetch-and-add"],
            Kind::Set => &["grow-only-set"],
            Kind::Queue => &["fifo-queue", "fifo"],
            Kind::FencedLock => &["fenced-mutex", "fencing", "fencing-lock"],
            Kind::Leaderboard => &["sorted-set", "zset"],
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// An unknown model name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no model named {given:?}; the models are {}", names())]
pub struct NoSuchKind {
    pub given: String,
}

fn names() -> String {
    Kind::ALL.map(Kind::name).join(", ")
}

impl FromStr for Kind {
    type Err = NoSuchKind;

    fn from_str(given: &str) -> Result<Self, NoSuchKind> {
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| kind.name() == given || kind.aliases().contains(&given));
        kind.ok_or_else(|| NoSuchKind { given: given.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::Kind;
    use crate::history::{Builder, Order};

    #[test]
    fn names_can_be_parsed_and_create_their_models() {
        let empty = Builder::new(Order::RealTime).finish().unwrap();
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
            assert_eq!(kind.parse(&empty).unwrap().model.name(), kind.name());
            for alias in kind.aliases() {
                assert_eq!(alias.parse(), Ok(kind));
            }
        }
        let error = "que".parse::<Kind>().unwrap_err().to_string();
        assert!(error.contains("queue, fenced-lock"), "{error}");
    }
}
