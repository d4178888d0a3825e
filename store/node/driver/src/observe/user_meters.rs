//! Counts the responses to each user, over all protocols.
//!
//! **Invariant:** a success costs one atomic addition. At most [`USERS_MAX`] users have a meter.

use crate::observe::history::{OutcomeCounts, Outcomes};
use crate::observe::responses::printable_error;
use quorate_node::RefusalCause;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Further active users count as clients without a login.
const USERS_MAX: usize = 1000;

/// The responses to one user since they were last taken.
pub struct UserMeter {
    outcomes: Outcomes,
    errors: Mutex<BTreeMap<RefusalCause, (u64, String)>>,
    has_messages: AtomicBool,
}

/// What a [`UserMeter`] has counted.
#[derive(Debug)]
pub struct UserCounts {
    /// `None` for the clients without a login.
    pub user: Option<String>,
    pub outcomes: OutcomeCounts,
    /// For each cause: the number of errors, and the text of the first one.
    pub errors: BTreeMap<RefusalCause, (u64, String)>,
    /// Whether it has received a message of a stream or a subscription.
    pub has_messages: bool,
}

#[derive(Default)]
pub struct UserMeters {
    anonymous: Arc<UserMeter>,
    named: Mutex<BTreeMap<String, Arc<UserMeter>>>,
}

impl Default for UserMeter {
    fn default() -> UserMeter {
        UserMeter {
            outcomes: Outcomes::new(),
            errors: Mutex::default(),
            has_messages: false.into(),
        }
    }
}

impl UserMeter {
    /// `took` is `None` for requests that wait on purpose.
    #[inline]
    pub fn succeeded(&self, took: Option<Duration>, count: usize) {
        self.outcomes.succeeded(took, count);
    }

    /// A message of a stream or a subscription is no request, but shows that its user is served.
    #[inline]
    pub fn sent_message(&self) {
        self.has_messages.store(true, Ordering::Relaxed);
    }

    /// Findings quote `error`, so it must contain no keys or values. `command` can be empty.
    pub fn failed(&self, cause: RefusalCause, command: &str, error: &str) {
        let quote = || match command {
            "" => printable_error(error),
            _ => printable_error(&format!("{command}: {error}")),
        };
        self.outcomes.failed(cause, 1);
        self.errors.hold().entry(cause).or_insert_with(|| (0, quote())).0 += 1;
    }

    fn take(&self, user: Option<&str>) -> Option<UserCounts> {
        let outcomes = self.outcomes.take();
        let errors = std::mem::take(&mut *self.errors.hold());
        let has_messages = self.has_messages.swap(false, Ordering::Relaxed);
        let has_counted = outcomes.requests() > 0 || !errors.is_empty() || has_messages;
        has_counted.then(|| UserCounts {
            user: user.map(str::to_owned),
            outcomes,
            errors,
            has_messages,
        })
    }
}

impl UserMeters {
    /// The meter of a user. A connection can keep it. A stranger must not be able to choose `user`
    /// freely.
    pub fn of(&self, user: Option<&str>) -> Arc<UserMeter> {
        let Some(user) = user else { return self.anonymous.clone() };

        let mut named = self.named.hold();
        match named.get(user) {
            Some(meter) => meter.clone(),
            None if named.len() >= USERS_MAX => self.anonymous.clone(),
            None => named.entry(user.to_owned()).or_default().clone(),
        }
    }

    /// The users that had requests since the last call. Meters that nobody holds are freed.
    pub fn take(&self) -> Vec<UserCounts> {
        let mut all = Vec::from_iter(self.anonymous.take(None));
        self.named.hold().retain(|user, meter| {
            // This comes first, because a holder could count once more after the counts are taken.
            let is_held = Arc::strong_count(meter) > 1;
            all.extend(meter.take(Some(user)));
            is_held
        });
        all
    }
}

#[cfg(test)]
mod tests {
    use super::{USERS_MAX, UserMeters};
    use quorate_node::RefusalCause;

    #[test]
    fn the_number_of_meters_is_bounded_and_no_response_is_lost() {
        let meters = UserMeters::default();
        let kept = meters.of(Some("kept"));
        for number in 0..USERS_MAX + 5 {
            meters.of(Some(&number.to_string())).succeeded(None, 1);
        }

        let taken = meters.take();
        assert_eq!((taken.len(), taken[0].outcomes.succeeded), (USERS_MAX, 6));

        kept.failed(RefusalCause::Client, "lpush", "WRONGTYPE\n");
        meters.of(Some("new")).succeeded(None, 1);
        let taken = meters.take();
        assert_eq!(taken[0].errors[&RefusalCause::Client], (1, "lpush: WRONGTYPE".to_owned()));
        assert_eq!(taken[1].user.as_deref(), Some("new"));
    }
}
