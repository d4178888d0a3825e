//! The setting `notify_keyspace_events`.

use quorate_redis_data::pubsub::Notifications;
use serde::{Deserialize, Serialize};

/// [`Notifications`] in declarations: the letters of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Events(pub Notifications);

impl TryFrom<String> for Events {
    type Error = &'static str;

    fn try_from(letters: String) -> Result<Events, Self::Error> {
        Notifications::parse(letters.as_bytes())
            .map(Events)
            .ok_or("use the letters Ag$lshzxeKEtmdn, as in Redis")
    }
}

impl From<Events> for String {
    fn from(Events(events): Events) -> String {
        let mut letters = events.to_string();
        // Redis does not print `n` beside `A`, but a declaration must keep it.
        if events.has(b'n') && !letters.contains('n') {
            letters.push('n');
        }
        letters
    }
}
