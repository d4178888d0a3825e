//! A clock that always shows `Time(0)`.

use quorate_types::Time;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub struct Clock;

impl Clock {
    pub fn until(self, time: Time) -> Duration {
        Duration::from_nanos(time.0)
    }

    pub fn instant(self, time: Time) -> Instant {
        Instant::now() + self.until(time)
    }
}
