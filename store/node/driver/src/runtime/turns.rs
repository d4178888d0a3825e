//! Shares the thread of connections among their keyspaces, for all protocols.
//!
//! **Problem:** a connection executes its own requests, and an event loop runs all tasks that are
//! ready before it looks at its sockets. So the client of a quiet keyspace would wait for the whole
//! backlog of a flooded one.
//!
//! **Idea:** a keyspace has a short *turn*. After it, its connections wait in line, until the loop
//! has served the others. Requests that keep waiting too long in this line are refused.

use crate::runtime::actors;
use quorate_node::Overload;
use quorate_types::{GroupId, Time};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const TURN: Duration = Duration::from_micros(500);
/// No turn ends before the thread has done this much work: about 200 short commands. Waiting in
/// line costs more than one.
const STEPS_MIN: u64 = 2_000;

struct Turn {
    keyspace: GroupId,
    ends_at: Instant,
    /// Its connections get the lock in the order of their arrival. `None` until a turn was too
    /// short.
    line: Option<Arc<Mutex<()>>>,
    overload: Overload,
}

thread_local! {
    /// The work of this thread since it was about to sleep.
    static STEPS: Cell<u64> = const { Cell::new(0) };
    /// The keyspaces that have had requests since this thread was about to sleep.
    static TURNS: RefCell<Vec<Turn>> = const { RefCell::new(Vec::new()) };
}

fn with_turn<T>(keyspace: GroupId, now: Instant, work: impl FnOnce(&mut Turn) -> T) -> T {
    TURNS.with_borrow_mut(|turns| {
        let position =
            turns.iter().position(|turn| turn.keyspace == keyspace).unwrap_or(turns.len());
        if position == turns.len() {
            let overload = Overload::default();
            turns.push(Turn { keyspace, ends_at: now + TURN, line: None, overload });
        }
        work(&mut turns[position])
    })
}

/// Counts a request. Returns whether it must [`wait`] before it is executed.
pub fn must_wait(keyspace: GroupId, now: Instant) -> bool {
    // The first request after a sleep ends all turns: the loop has served everybody.
    if actors::count_request() == 0 && STEPS.replace(0) >= STEPS_MIN {
        TURNS.with_borrow_mut(Vec::clear);
    }

    // Each connection that waits holds a reference to the line.
    let has_line = |turn: &Turn| turn.line.as_ref().is_some_and(|line| Arc::strong_count(line) > 1);
    STEPS.get() >= STEPS_MIN
        && with_turn(keyspace, now, |turn| now >= turn.ends_at || has_line(turn))
}

/// Counts the work of a request that this thread has executed. A step takes about 100 ns.
#[inline]
pub fn note_steps(steps: u64) {
    STEPS.set(STEPS.get() + steps);
}

/// Waits for the turn of the keyspace, and returns the time.
pub async fn wait(keyspace: GroupId, now: Instant) -> Instant {
    let line = with_turn(keyspace, now, |turn| turn.line.get_or_insert_default().clone());
    let _first = line.lock().await;

    let mut now = Instant::now();
    actors::help_if_overdue(now);

    // The event loop serves its other tasks and its sockets before the next turn begins.
    if with_turn(keyspace, now, |turn| now >= turn.ends_at) {
        tokio::task::yield_now().await;
        now = Instant::now();
        with_turn(keyspace, now, |turn| turn.ends_at = now + TURN);
    }
    now
}

/// Whether to refuse a request that has `waited` in line until `now`, which is `time` on the clock
/// of the node.
pub fn is_overloaded(keyspace: GroupId, now: Instant, time: Time, waited: Duration) -> bool {
    with_turn(keyspace, now, |turn| turn.overload.refuses(time, waited))
}

#[cfg(test)]
mod tests {
    use super::{TURN, must_wait};
    use crate::runtime::actors::help_before_sleep;
    use quorate_types::GroupId;
    use std::time::Instant;

    #[test]
    fn only_the_keyspace_that_has_used_its_turn_waits() {
        let now = Instant::now();
        assert!(help_before_sleep().is_none());
        assert!(!must_wait(GroupId(256), now));
        super::note_steps(super::STEPS_MIN);
        assert!(!must_wait(GroupId(256), now));
        assert!(must_wait(GroupId(256), now + TURN));
        assert!(!must_wait(GroupId(512), now + TURN));
        assert!(help_before_sleep().is_none());
        assert!(!must_wait(GroupId(256), now + TURN));
    }
}
