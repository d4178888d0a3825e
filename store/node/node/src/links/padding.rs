//! Pads the pings of a connection, so that a link that drops large packets carries nothing at all.
//!
//! **Problem:** heartbeats are small. On a link with a wrong MTU they pass, while one lost segment
//! blocks the connection for requests and entries. So a leader stays that nobody can use. A time
//! limit for that connection could not tell this from overload, or from a large value.
//!
//! **Idea:** each connection that is in use sends a full segment once per second. If the link drops
//! it, TCP delivers nothing after it, heartbeats included. The link is then simply broken, and
//! relays and elections handle that. A link that is only slow delivers the segment.
//!
//! **Invariant:** a connection begins with a full segment. So no new connection carries a message
//! while the fault lasts.
//!
//! **Source:** the padded hellos of IS-IS (RFC 3719, §6); ADR 71.

use quorate_types::bug;
use std::time::Duration;

/// How often a connection sends a ping.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);
/// This fills a packet of Ethernet.
const USUAL_LEN_BYTES: usize = 1_500;
/// This fills a jumbo frame. Only a loopback interface has larger packets.
const JUMBO_LEN_BYTES: usize = 9_000;
/// One of this many padded pings fills a jumbo frame. A path that drops only those is rare, and a
/// node of a large cluster has hundreds of connections.
const JUMBO_ONE_OF: u64 = 8;
/// A longer round trip shows a full queue. That drops large packets first, so the padding would
/// delay the heartbeats further. A wrong MTU fills no queue.
const CONGESTED_ROUND_TRIP: Duration = Duration::from_millis(400);

/// The padding of one connection.
pub struct Padding {
    segment_len_bytes: usize,
    padded_pings: u64,
    /// Whether the connection is new, or has carried a message since its last ping.
    is_in_use: bool,
}

impl Padding {
    /// For a new connection with this maximum segment size, if that is known. It must send a ping
    /// before any message.
    #[must_use]
    pub fn new(segment_len_bytes: Option<usize>) -> Padding {
        let segment_len_bytes = segment_len_bytes.unwrap_or(USUAL_LEN_BYTES);
        Padding { segment_len_bytes, padded_pings: 0, is_in_use: true }
    }

    /// The connection carries a message.
    pub fn on_message(&mut self) {
        self.is_in_use = true;
    }

    /// This is the latest round trip to the peer. Call this just before a periodic ping.
    pub fn on_round_trip(&mut self, round_trip: Duration) {
        let is_new = self.padded_pings == 0;
        self.is_in_use &= is_new || round_trip < CONGESTED_ROUND_TRIP;
    }

    /// The connection sends a ping. Returns how many bytes to add to it.
    pub fn on_ping(&mut self) -> usize {
        bug!(PINGS_UNPADDED, return 0);
        // An idle connection keeps no leader in place.
        if !std::mem::take(&mut self.is_in_use) {
            return 0;
        }

        let is_jumbo = self.padded_pings.is_multiple_of(JUMBO_ONE_OF);
        self.padded_pings += 1;
        self.segment_len_bytes.min(if is_jumbo { JUMBO_LEN_BYTES } else { USUAL_LEN_BYTES })
    }
}

impl Default for Padding {
    fn default() -> Padding {
        Padding::new(None)
    }
}

#[cfg(test)]
mod tests {
    use super::{CONGESTED_ROUND_TRIP, Padding};

    #[test]
    fn a_new_connection_is_padded_and_an_idle_one_is_not() {
        let mut padding = Padding::new(Some(1_448));
        assert_eq!([padding.on_ping(), padding.on_ping()], [1_448, 0]);
        padding.on_message();
        assert_eq!([padding.on_ping(), padding.on_ping()], [1_448, 0]);
    }

    #[test]
    fn a_congested_link_gets_only_the_first_padding() {
        let mut padding = Padding::default();
        let round_trips = [CONGESTED_ROUND_TRIP, CONGESTED_ROUND_TRIP, CONGESTED_ROUND_TRIP / 2];
        let lens_bytes = round_trips.map(|round_trip| {
            padding.on_message();
            padding.on_round_trip(round_trip);
            padding.on_ping()
        });
        assert_eq!(lens_bytes, [1_500, 0, 1_500]);
    }

    #[test]
    fn only_some_pings_fill_a_jumbo_frame() {
        let mut padding = Padding::new(Some(65_000));
        let lens_bytes = [(); 9].map(|()| {
            padding.on_message();
            padding.on_ping()
        });
        assert_eq!(lens_bytes, [9_000, 1_500, 1_500, 1_500, 1_500, 1_500, 1_500, 1_500, 9_000]);
    }
}
