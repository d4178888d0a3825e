//! Gives requests their memory before they read or change many pairs.
//!
//! **Problem.** The size of a response is known only after the read, and most requests are small.
//! **Idea.** Each request runs with a reservation, and `kv` stops it before it exceeds that. The
//! first reservation is small. A request that needs more is measured on a separate thread, waits
//! for that much of the budget for large reads, and runs again.
//! **Invariant.** A reservation is returned only when the work for it has ended, even if the client
//! has left.

use crate::budget::{Budget, Permit, UNKNOWN_LEN_BYTES};
use crate::error;
use crate::grpc::CallError;
use crate::server::Server;
use quorate_kv::{
    Cost, PAIR_LEN_BYTES, RangeRequest, RangeResponse, ReadError, Refusal, SortTarget, View,
};
use quorate_node::RefusalCause;
use std::sync::Arc;
use std::time::Duration;

/// A read of at most this number of rows is probably small.
pub(crate) const SMALL_ROWS: u64 = 1000;
/// The most that a read needs if it runs on the thread of its connection. One pair fits, by
/// default.
pub(crate) const SMALL: Cost =
    Cost { response_len_bytes: 2 << 20, written_len_bytes: 0, steps: 1 << 15 };
/// The memory of a response relative to its key-value pairs: they are kept and copied into the
/// message.
const COPIES: u64 = 2;
/// The least memory for work on a separate thread. It limits the number of these threads.
const THREAD_LEN_BYTES: u64 = 4 << 20;

/// Why a read has no result.
pub(crate) enum ReadFailure {
    /// It needs more than its reservation.
    NeedsLargerBudget,
    Failed(CallError),
}

impl From<CallError> for ReadFailure {
    fn from(status: CallError) -> Self {
        ReadFailure::Failed(status)
    }
}

impl From<ReadError> for ReadFailure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(Refusal::NeedsLargerBudget) => ReadFailure::NeedsLargerBudget,
            error => ReadFailure::Failed(error::read(&error)),
        }
    }
}

/// A read that can be repeated with a larger reservation.
pub(crate) trait Reading: Send + Sync + 'static {
    type Output: Send + 'static;

    /// Measures its maximum cost. Stops above `limit`.
    fn measure(&self, limit: Cost) -> Result<Cost, ReadError>;

    /// Reads, unless that needs more than `max_cost`.
    fn run(&self, max_cost: Cost) -> Result<Self::Output, ReadFailure>;

    /// A reservation that is probably enough, if the read is known to be large.
    fn estimate(&self) -> Option<Cost> {
        None
    }
}

/// A client that waits for memory.
#[derive(Clone, Copy)]
pub struct MemoryWaiter<'a> {
    pub server: &'a Server,
    pub timeout: Duration,
}

impl MemoryWaiter<'_> {
    /// Waits for the client's turn to use about `len_bytes` of `budget`.
    pub async fn capacity(self, budget: &Budget, len_bytes: u64) -> Result<Permit, CallError> {
        // Memory is usually available, and a timer is expensive.
        if let Some(permit) = budget.take_now(self.server.client_id(), len_bytes) {
            return Ok(permit.paid_by(&self.server.connection));
        }

        let permit = async {
            budget.take(self.server.client_id(), len_bytes).await.paid_by(&self.server.connection)
        };
        tokio::time::timeout(self.timeout, permit).await.map_err(|_| {
            // A shorter deadline is the client's choice.
            let is_refusal = self.timeout >= Duration::from_secs(1);
            error::overloaded().caused_by(if is_refusal {
                RefusalCause::Overloaded
            } else {
                RefusalCause::Client
            })
        })
    }

    /// Reads as soon as there is memory for the result, and returns it with this memory.
    pub(crate) async fn read<R: Reading>(
        self,
        reading: R,
    ) -> Result<(R::Output, Permit), CallError> {
        let estimate = reading.estimate();
        if estimate.is_none() {
            let longest = self.server.options.max_request_len_bytes.min(UNKNOWN_LEN_BYTES) as u64;
            let permit = self.capacity(&self.server.stages.responses, longest).await?;
            match reading.run(SMALL) {
                Ok(output) => return Ok((output, permit)),
                Err(ReadFailure::Failed(status)) => return Err(status),
                Err(ReadFailure::NeedsLargerBudget) => {}
            }
        }
        Box::pin(self.read_large(Arc::new(reading), estimate)).await
    }

    async fn read_large<R: Reading>(
        self,
        reading: Arc<R>,
        estimate: Option<Cost>,
    ) -> Result<(R::Output, Permit), CallError> {
        let mut estimate = estimate.filter(|cost| self.allows(*cost));
        loop {
            let is_measured = estimate.is_none();
            let measured = reading.clone();
            let run = reading.clone();
            let max_cost = match estimate.take() {
                Some(estimate) => estimate,
                None => self.measure(move |limit| measured.measure(limit)).await?,
            };
            // A page can leave a bookmark, so a read need not take the same steps again.
            let max_cost = Cost { steps: u64::MAX, ..max_cost };
            match self.on_thread(memory_len_bytes(max_cost), move || run.run(max_cost)).await? {
                (Ok(output), permit) => return Ok((output, permit)),
                (Err(ReadFailure::Failed(status)), _) => return Err(status),
                (Err(ReadFailure::NeedsLargerBudget), _) if is_measured => {
                    return Err(error::overloaded());
                }
                (Err(ReadFailure::NeedsLargerBudget), _) => {}
            }
        }
    }

    /// Measures a request on a separate thread. Refuses it if it needs more than this node allows.
    pub(crate) async fn measure(
        self,
        measure: impl FnOnce(Cost) -> Result<Cost, ReadError> + Send + 'static,
    ) -> Result<Cost, CallError> {
        let max_bytes = self.server.options.request_memory_max_bytes();
        let limit = Cost {
            response_len_bytes: max_bytes / COPIES,
            written_len_bytes: max_bytes,
            ..Cost::ANY
        };
        match self.on_thread(0, move || measure(limit)).await?.0.map_err(ReadFailure::from) {
            Ok(cost) if self.allows(cost) => Ok(cost),
            Ok(_) | Err(ReadFailure::NeedsLargerBudget) => {
                Err(error::needs_too_much_memory(max_bytes))
            }
            Err(ReadFailure::Failed(status)) => Err(status),
        }
    }

    /// Waits for memory, and then works on a separate thread.
    pub async fn on_thread<T: Send + 'static>(
        self,
        len_bytes: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, Permit), CallError> {
        let permit =
            self.capacity(&self.server.stages.reads, len_bytes.max(THREAD_LEN_BYTES)).await?;
        let working = tokio::task::spawn_blocking(move || (work(), permit));
        working.await.map_err(|_| CallError::internal("the read failed on this member"))
    }

    fn allows(self, cost: Cost) -> bool {
        memory_len_bytes(cost) <= self.server.options.request_memory_max_bytes()
    }
}

/// The memory of a request on the node that serves it.
pub(crate) fn memory_len_bytes(cost: Cost) -> u64 {
    cost.response_len_bytes.saturating_mul(COPIES).saturating_add(cost.written_len_bytes)
}

/// A range request, and the function that converts its response.
pub(crate) struct RangeReading<F> {
    pub view: Arc<View>,
    pub request: RangeRequest,
    pub convert: F,
}

impl<T: Send + 'static, F> Reading for RangeReading<F>
where
    F: Fn(RangeResponse) -> Result<T, CallError> + Send + Sync + 'static,
{
    type Output = T;

    fn measure(&self, limit: Cost) -> Result<Cost, ReadError> {
        self.view.range_cost(&self.request, limit)
    }

    fn run(&self, max_cost: Cost) -> Result<T, ReadFailure> {
        Ok((self.convert)(self.view.range_within(&self.request, max_cost)?)?)
    }

    /// Assumes that the pairs are at most twice as large as the average. So most pages of a list
    /// are read only once.
    fn estimate(&self) -> Option<Cost> {
        let RangeReading { view, request, .. } = self;
        if request.range.is_one_key() {
            return None;
        }
        let average =
            if request.keys_only { 0 } else { view.live_len_bytes() / view.key_count().max(1) };
        let len_bytes = |rows: u64| rows.saturating_mul(average + PAIR_LEN_BYTES);
        let is_little = |rows| rows <= SMALL_ROWS && len_bytes(rows) <= UNKNOWN_LEN_BYTES as u64;
        let limit =
            u64::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        let stops_at_limit = request.sort_target == SortTarget::Key && !request.has_filter();
        // Reading the past also costs what has changed since, so it is never small.
        let is_now = request.revision <= 0;
        if is_now && (request.count_only || stops_at_limit && is_little(limit)) {
            return None;
        }
        let count = RangeRequest {
            range: request.range.clone(),
            count_only: true,
            ..RangeRequest::default()
        };
        let rows = view
            .range_within(&count, SMALL)
            .map_or(view.key_count(), |found| found.count.unsigned_abs());
        let returned = if request.count_only { 0 } else { rows.min(limit) };
        let response_len_bytes =
            len_bytes(returned).saturating_mul(2).max(THREAD_LEN_BYTES / COPIES);
        (!is_now || !is_little(rows)).then_some(Cost { response_len_bytes, ..Cost::default() })
    }
}

/// The memory for a list with items of these lengths.
pub(crate) fn list_len_bytes(lens_bytes: impl Iterator<Item = usize>) -> u64 {
    lens_bytes.map(|len_bytes| len_bytes as u64 + PAIR_LEN_BYTES).sum()
}

/// A read of data in memory, whose size is known.
pub(crate) struct SizedReading<F> {
    pub len_bytes: u64,
    pub read: F,
}

impl<T: Send + 'static, F: Fn() -> Result<T, CallError> + Send + Sync + 'static> Reading
    for SizedReading<F>
{
    type Output = T;

    fn measure(&self, _: Cost) -> Result<Cost, ReadError> {
        Ok(Cost { response_len_bytes: self.len_bytes, ..Cost::default() })
    }

    fn run(&self, max_cost: Cost) -> Result<T, ReadFailure> {
        if self.len_bytes > max_cost.response_len_bytes {
            Err(ReadFailure::NeedsLargerBudget)
        } else {
            Ok((self.read)()?)
        }
    }
}
