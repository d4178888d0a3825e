//! What is known about the operations of a host, such as the paths of a service.
//!
//! **Problem.** One path that fails or is slow must not block the others. But clients choose the
//! paths, and can invent as many as they like. **Idea.** An operation is a number, and has a cell
//! in each of two rows. It is blocked only if both cells say so, and two operations rarely have the
//! same two cells. So the memory is fixed, and nobody can use it up. **Invariant.** An operation
//! that succeeds at the moment is never blocked because others fail.
//!
//! **Source.** "Stochastic fair blue" (Feng and others, 2001) finds greedy flows in this way.

use crate::breaker::{Breaker, Permit};
use crate::policy::BreakerPolicy;
use crate::window::Window;
use quorate_types::{Rng, Time};
use std::time::Duration;

/// The cells of a row.
const CELLS: usize = 128;
/// How long overloaded calls count.
const OVERLOAD_MS: u64 = 10_000;
/// An operation is overloaded if this percentage of its calls is.
const OVERLOADED_PERCENT: u32 = 10;
/// One operation contributes at most a quarter of the calls that the host's breaker needs to open.
const VOTES_SHARE: u32 = 4;

/// What a call does, for example a hash of its path. Calls with the same number fail together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation(pub u64);

/// The permission for a call of an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OperationPermit {
    pub(crate) operation: Operation,
    permits: [Option<Permit>; 2],
}

/// What the end of a call says about the host.
pub(crate) struct HealthSignal {
    /// Whether the breaker of the host counts it. An operation with many calls speaks only for
    /// itself.
    pub(crate) is_vote: bool,
    /// The operation has too much to do, and others have not.
    pub(crate) is_overloaded_alone: bool,
}

#[derive(Clone, Debug)]
struct Cell {
    breaker: Option<Breaker>,
    /// The calls, and how many failed. Unlike the breaker, it counts every failure of a
    /// [`crate::Target`].
    results: Window,
    /// The calls, and how many were overloaded.
    load: Window,
    in_flight: u32,
}

/// The breakers and the load of a host's operations, in fixed memory.
#[derive(Clone, Debug)]
pub(crate) struct Operations {
    policy: Option<BreakerPolicy>,
    /// Both rows. Empty until there is an operation.
    cells: Vec<Cell>,
}

impl Operations {
    pub(crate) fn new(policy: Option<BreakerPolicy>) -> Operations {
        Operations { policy, cells: Vec::new() }
    }

    /// Applies a new policy, and keeps the state.
    pub(crate) fn set_policy(&mut self, policy: Option<BreakerPolicy>) {
        for cell in &mut self.cells {
            cell.results.set_length(window_ms(policy.as_ref()));
            match (&mut cell.breaker, &policy) {
                (Some(breaker), Some(policy)) => breaker.set_policy(policy.clone()),
                (breaker, policy) => *breaker = policy.clone().map(Breaker::new),
            }
        }
        self.policy = policy;
    }

    /// The two cells of an operation.
    fn of(&mut self, Operation(number): Operation) -> [&mut Cell; 2] {
        if self.cells.is_empty() {
            let breaker = self.policy.clone().map(Breaker::new);
            let results = Window::new(window_ms(self.policy.as_ref()));
            let cell = Cell { breaker, results, load: Window::new(OVERLOAD_MS), in_flight: 0 };
            self.cells = vec![cell; 2 * CELLS];
        }
        let (first, second) = self.cells.split_at_mut(CELLS);
        [&mut first[number as usize % CELLS], &mut second[(number >> 32) as usize % CELLS]]
    }

    /// How long calls of this operation will be refused for certain. `None` if one is allowed.
    pub(crate) fn refusal(&mut self, now: Time, operation: Operation) -> Option<Duration> {
        let refusals = self.of(operation).map(|cell| cell.breaker.as_ref()?.refusal(now));
        refusals[0].zip(refusals[1]).map(|(first, second)| first.min(second))
    }

    /// Whether calls of this operation succeed at the moment.
    pub(crate) fn is_healthy(&mut self, now: Time, operation: Operation) -> bool {
        let mut cells = self.of(operation).into_iter();
        cells.any(|cell| cell.breaker.as_mut().is_some_and(|breaker| breaker.is_healthy(now)))
    }

    /// Whether enough calls of this operation failed to say that it does not work at the moment.
    pub(crate) fn is_failing(&mut self, now: Time, operation: Operation) -> bool {
        self.fails_too_often(now, operation, self.votes_max() + 1)
    }

    /// Whether this operation had at least `calls_min` recent calls, and more of them failed than
    /// the policy allows.
    pub(crate) fn fails_too_often(
        &mut self,
        now: Time,
        operation: Operation,
        calls_min: u32,
    ) -> bool {
        let Some(percent) = self.policy.as_ref().map(|policy| policy.failures_percent) else {
            return false;
        };
        let results = self.of(operation).map(|cell| cell.results.sum(now));
        results.iter().all(|results| results.calls >= calls_min && results.fails(percent))
    }

    /// Records the result of a call, whether or not the breakers count it.
    pub(crate) fn on_result(&mut self, now: Time, operation: Operation, has_failed: bool) {
        for cell in self.of(operation) {
            cell.results.add(now, has_failed);
        }
    }

    /// An operation with more calls speaks only for itself.
    fn votes_max(&self) -> u32 {
        self.policy.as_ref().map_or(0, |policy| policy.calls_min.div_ceil(VOTES_SHARE))
    }

    /// How many operations are blocked, at least.
    pub(crate) fn blocked(&self) -> usize {
        let is_blocked = |cell: &&Cell| cell.breaker.as_ref().is_some_and(Breaker::is_blocking);
        let blocked = |row: &[Cell]| row.iter().filter(is_blocked).count();
        self.cells.chunks(CELLS).map(blocked).min().unwrap_or_default()
    }

    /// Whether an operation gets a call although the host has reached its limit: if another one
    /// takes most of it, and this one little.
    pub(crate) fn is_crowded_out(&mut self, operation: Operation, limit: u32) -> bool {
        let own =
            self.of(operation).map(|cell| cell.in_flight).into_iter().min().unwrap_or_default();
        let most = self.cells[..CELLS].iter().map(|cell| cell.in_flight).max().unwrap_or_default();
        own * 4 < limit && most * 2 > limit
    }

    pub(crate) fn admit(&mut self, now: Time, operation: Operation) -> OperationPermit {
        let permits = self.of(operation).map(|cell| {
            cell.in_flight += 1;
            cell.breaker.as_mut()?.admit(now).ok()
        });
        OperationPermit { operation, permits }
    }

    /// Ends a call. `has_failed` and `is_overloaded` are `None` if it says nothing about that.
    pub(crate) fn on_end(
        &mut self,
        now: Time,
        OperationPermit { operation, permits }: OperationPermit,
        has_failed: Option<bool>,
        is_overloaded: Option<bool>,
        rng: &mut Rng,
    ) -> HealthSignal {
        let votes_max = self.votes_max();
        let mut is_vote = false;
        let mut is_strained = true;
        for (cell, permit) in self.of(operation).into_iter().zip(permits) {
            cell.in_flight -= 1;
            if let Some(is_overloaded) = is_overloaded {
                cell.load.add(now, is_overloaded);
            }
            is_strained &=
                is_overloaded == Some(true) && cell.load.sum(now).fails(OVERLOADED_PERCENT);
            if let Some(breaker) = &mut cell.breaker {
                if let Some(permit) = permit {
                    breaker.on_end(now, permit, has_failed, rng);
                }
                is_vote |= breaker.recent(now).calls <= votes_max;
            }
        }
        let mut cells = self.cells[..CELLS].iter_mut();
        let is_overloaded_alone =
            is_strained && cells.any(|cell| !cell.load.sum(now).fails(OVERLOADED_PERCENT));
        HealthSignal { is_vote, is_overloaded_alone }
    }
}

/// How long results count. Without a breaker, nobody reads them.
fn window_ms(policy: Option<&BreakerPolicy>) -> u64 {
    policy.map_or(0, |policy| policy.window_ms)
}
