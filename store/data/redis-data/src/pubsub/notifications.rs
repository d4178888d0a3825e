//! Keyspace notifications, and the setting that decides whether they are sent.

use crate::pubsub::change_feed::FeedMessage;
use crate::pubsub::script_monitors::ScriptMonitors;
use crate::pubsub::topic::Message;
use crate::pubsub::tracked_keys::TrackedKeys;
use crate::rights::Rights;
use quorate_types::GroupId;
use quorate_types::NodeId;
use std::fmt;
use std::sync::Arc;

/// In the order in which Redis prints them. `A` stands for all between `g` and `t`.
const LETTERS: &[u8; 14] = b"g$lshzxetdnKEm";
const ALL: u16 = (1 << 10) - 1;

/// Which changes of keys are published, as in Redis' setting `notify-keyspace-events`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Notifications(u16);

impl Notifications {
    /// None.
    pub const NONE: Notifications = Notifications(0);

    /// Parses the letters of the setting. `None` if one of them is unknown.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Notifications> {
        let bits = |letter: &u8| match letter {
            b'A' => Some(ALL),
            _ => LETTERS.iter().position(|known| known == letter).map(|at| 1 << at),
        };
        letters.iter().try_fold(0, |all, letter| Some(all | bits(letter)?)).map(Notifications)
    }

    /// Whether the setting contains this letter.
    #[must_use]
    pub fn has(self, letter: u8) -> bool {
        LETTERS.iter().position(|known| *known == letter).is_some_and(|at| self.0 >> at & 1 == 1)
    }

    /// The setting as a number.
    #[must_use]
    pub fn bits(self) -> u16 {
        self.0
    }

    /// The inverse of [`Notifications::bits`].
    #[must_use]
    pub fn from_bits(bits: u16) -> Notifications {
        Notifications(bits & ((1 << LETTERS.len()) - 1))
    }
}

impl fmt::Display for Notifications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_all = self.0 & ALL == ALL;
        if has_all {
            f.write_str("A")?;
        }
        // Redis prints `n` only without `A`.
        let left_out = if has_all { ALL | 1 << 10 } else { 0 };
        let shown =
            LETTERS.iter().enumerate().filter(|(at, _)| (self.0 & !left_out) >> at & 1 == 1);
        shown
            .map(|(_, letter)| char::from(*letter))
            .try_for_each(|letter| fmt::Write::write_char(f, letter))
    }
}

/// The information about subscribers that a dataset needs to publish messages itself.
pub trait SubscriberInterest: fmt::Debug + Send + Sync {
    /// The id of the keyspace that the data belongs to.
    fn keyspace(&self) -> GroupId {
        GroupId::default()
    }

    /// How many clients get this message.
    fn count(&self, message: &Message) -> usize;

    /// Which changes are published.
    fn notifications(&self) -> Notifications;

    /// The clients that monitor the commands of scripts; none by default.
    fn script_monitors(&self) -> Option<&ScriptMonitors> {
        None
    }

    /// The script of a user with these rights has flushed with this command. That can still be
    /// undone.
    fn on_script_flush(&self, _command: &str, _rights: &Rights) {}

    /// The keys that clients of this node cache; none by default.
    fn tracked_keys(&self) -> Option<&Arc<TrackedKeys>> {
        None
    }

    /// Sends messages about changed keys to other nodes. It must not block, and may drop them.
    fn send_changes(&self, _messages: Vec<(NodeId, FeedMessage)>) {}
}

#[cfg(test)]
mod tests {
    use super::Notifications;

    /// The texts are those of Redis 7.0.
    #[test]
    fn settings_are_shown_as_by_redis() {
        let check = |letters: &str, expect: Option<&str>| {
            let shown = Notifications::parse(letters.as_bytes()).map(|parsed| parsed.to_string());
            assert_eq!(shown.as_deref(), expect, "{letters}");
        };
        check("", Some(""));
        check("KEA", Some("AKE"));
        check("Kg", Some("gK"));
        check("Kn", Some("nK"));
        check("An", Some("A"));
        check("nmKEA", Some("AKEm"));
        check("g$lshzxetd", Some("A"));
        check("q", None);
    }
}
