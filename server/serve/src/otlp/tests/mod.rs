//! Tests of endpoints and dropped spans. The submodules test what a collector receives.

mod cluster;
mod collector;
mod secure;

use super::{LOG_INTERVAL, Losses, endpoint};
use std::time::{Duration, Instant};

#[test]
fn endpoints_are_addresses() {
    let check = |text: &str, good: bool| assert_eq!(endpoint(text).is_ok(), good, "{text}");
    check("http://127.0.0.1:4317", true);
    check("http://collector:4317/", true);
    check("localhost:4317", true);
    check("localhost", false);
    check("https://collector:4317", true);
    check("https://collector", false);
    check("ftp://collector:4317", false);
    check("", false);
}

#[test]
fn losses_are_logged_once_in_a_while() {
    let start = Instant::now();
    let mut losses = Losses { lost: 0, logged_at: None };
    assert_eq!(losses.due(start), None);
    losses.lost = 3;
    assert_eq!(losses.due(start), Some(3));
    losses.lost = 2;
    assert_eq!(losses.due(start + LOG_INTERVAL - Duration::from_secs(1)), None);
    losses.lost += 2;
    assert_eq!(losses.due(start + LOG_INTERVAL), Some(4));
}
