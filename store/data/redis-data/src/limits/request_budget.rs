//! The memory and the work that one request may use.
//!
//! **Problem.** A request of a few bytes can repeat a large value thousands of times, or compare
//! two large values with each other. A limit on the finished reply comes too late: the memory is
//! used by then. **Idea.** A command charges memory and steps before it uses them. The commands of
//! a transaction or a script share one budget. Large amounts are also reserved with the
//! [`MemoryMeter`], which all requests of a node share.
//!
//! **Invariant.** A request that exceeds its budget gets an error and changes nothing. Only the
//! evaluation charges, which happens before anything is logged. Replicas apply whatever the log
//! contains.

use crate::failure::Failure;
use crate::limits::node_memory::MemoryMeter;
use crate::value::{Element, PACKED_LEN_MAX_BYTES, Set};
use bytes::Bytes;
use quorate_resp::Reply;
use std::cell::Cell;
use std::sync::Arc;

/// How many bytes can be read or written in the time of a step.
pub(crate) const STEP_LEN_BYTES: usize = 32;
/// The steps to find a name in a table.
pub(crate) const LOOKUP_STEPS: usize = 10;
/// More removals exceed every allowance and turn, too. They must not use up the steps of their
/// transaction.
const REMOVALS_CHARGED_MAX: usize = 100_000;
/// The work to change a part of a string, which includes the digest of the bytes around it.
pub(crate) const EDIT_STEPS: usize = 50;
/// The memory for an element of a reply or of an intermediate result, without content that is
/// shared.
pub(crate) const ELEMENT_LEN_BYTES: usize = 64;
/// A request gets this much memory without a reservation from the meter.
const UNMETERED_BYTES: usize = 128 << 10;
/// The minimum size of each reservation from the meter.
const RESERVATION_MIN_BYTES: usize = 1 << 20;

static TOO_MUCH_MEMORY: Failure = Failure::fixed(
    "TOOLARGE nothing was done: the request needs more than 256 MiB of memory, and more than the node allows. \
     Use SCAN commands, smaller ranges or counts, or fewer commands in one transaction or script",
);
static TOO_MUCH_WORK: Failure = Failure::fixed(
    "ERR nothing was done: the request needs too much work. Use SCAN commands, fewer keys, or fewer commands in one \
     transaction",
);
pub(crate) static NODE_FULL: Failure = Failure::fixed(
    "OOM nothing was done: the node has no memory for this request at the moment. Try again, or request less at a time",
);

/// The limits of one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestLimit {
    /// Memory for replies, intermediate results, new data, and what is needed to log and undo
    /// changes.
    pub memory_bytes: usize,
    /// Work. A step is about one instruction of a script, or ten nanoseconds.
    pub steps: u64,
}

impl Default for RequestLimit {
    /// 256 MiB, which is enough for a reply with four million elements, and 200 million steps.
    fn default() -> RequestLimit {
        RequestLimit { memory_bytes: 256 << 20, steps: 200_000_000 }
    }
}

/// The resources that the current request has used. Not part of the state.
#[derive(Clone, Debug)]
pub(crate) struct RequestBudget {
    limit: RequestLimit,
    meter: Option<Arc<dyn MemoryMeter>>,
    /// The steps of all requests so far.
    steps: Cell<u64>,
    /// The highest value of `steps` for the current request.
    steps_end: Cell<u64>,
    memory_bytes: Cell<usize>,
    /// The part of `memory_bytes` that stays in use after its command: changes and messages.
    lasting_bytes: Cell<usize>,
    /// The highest value of `memory_bytes` that needs no further reservation.
    granted_bytes: Cell<usize>,
    refusal: Cell<Option<&'static Failure>>,
    /// No request continues beyond this value of `steps`.
    allowance_end: u64,
    /// Whether any request was refused since the allowance was set.
    has_refused: Cell<bool>,
}

impl Default for RequestBudget {
    fn default() -> RequestBudget {
        let limit = RequestLimit::default();
        let budget = RequestBudget {
            limit,
            meter: None,
            steps: Cell::default(),
            steps_end: Cell::default(),
            memory_bytes: Cell::default(),
            lasting_bytes: Cell::default(),
            granted_bytes: Cell::default(),
            refusal: Cell::default(),
            allowance_end: u64::MAX,
            has_refused: Cell::default(),
        };
        budget.begin();
        budget
    }
}

impl RequestBudget {
    pub(crate) fn limit(&self) -> RequestLimit {
        self.limit
    }

    pub(crate) fn set_limit(&mut self, limit: RequestLimit) {
        self.limit = limit;
    }

    pub(crate) fn set_meter(&mut self, meter: Option<Arc<dyn MemoryMeter>>) {
        self.meter = meter;
    }

    pub(crate) fn meter(&self) -> Option<&Arc<dyn MemoryMeter>> {
        self.meter.as_ref()
    }

    pub(crate) fn set_allowance(&mut self, steps: Option<u64>) {
        self.allowance_end = steps.map_or(u64::MAX, |steps| self.steps.get().saturating_add(steps));
        self.has_refused.set(false);
    }

    pub(crate) fn has_allowance(&self) -> bool {
        self.allowance_end != u64::MAX
    }

    pub(crate) fn is_over_allowance(&self) -> bool {
        self.has_allowance() && self.has_refused.get()
    }

    /// Call this before work that has a limit of its own, and cannot be stopped quickly.
    pub(crate) fn expect(&self, steps: usize) -> Result<(), Failure> {
        let fits = self.steps.get().saturating_add(steps as u64) <= self.allowance_end;
        if fits { Ok(()) } else { Err(self.refuse(&TOO_MUCH_WORK)) }
    }

    /// Charges the removal of elements. Only an allowance refuses that: a client can always make
    /// space.
    pub(crate) fn remove(&self, count: usize) -> Result<(), Failure> {
        let steps = LOOKUP_STEPS * count.min(REMOVALS_CHARGED_MAX);
        self.expect(steps).map(|()| self.note_steps(steps as u64))
    }

    fn renew_steps(&self) {
        self.steps_end
            .set(self.steps.get().saturating_add(self.limit.steps).min(self.allowance_end));
    }

    /// Begins a request. It must [end](RequestBudget::end) before the next one begins.
    pub(crate) fn begin(&self) {
        self.renew_steps();
        self.memory_bytes.set(0);
        self.lasting_bytes.set(0);
        self.granted_bytes.set(UNMETERED_BYTES);
        self.refusal.set(None);
    }

    /// Ends the request, and releases its reservation: the meter can now measure what it still
    /// uses. `grown_bytes` returns the growth of the data.
    pub(crate) fn end(&self, grown_bytes: impl FnOnce() -> u64) {
        let reserved_bytes = self.reserved_bytes();
        if let Some(meter) = self.meter.as_ref().filter(|_| reserved_bytes > 0) {
            meter.grow(grown_bytes().min(self.lasting_bytes.get() as u64));
            meter.release(reserved_bytes);
        }
    }

    /// The memory that the current request has reserved with the meter.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        (self.granted_bytes.get() - UNMETERED_BYTES) as u64
    }

    /// The steps of all requests so far.
    pub(crate) fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// Charges work.
    ///
    /// # Errors
    /// If the request may not do it. It must end then.
    pub(crate) fn spend(&self, steps: usize) -> Result<(), Failure> {
        let all = self.steps.get().saturating_add(steps as u64);
        if all > self.steps_end.get() {
            return Err(self.refuse(&TOO_MUCH_WORK));
        }
        self.steps.set(all);
        Ok(())
    }

    /// Charges the work to read this many bytes.
    pub(crate) fn read(&self, len_bytes: usize) -> Result<(), Failure> {
        self.spend(len_bytes / STEP_LEN_BYTES)
    }

    /// Charges the work to find a name in a table. False if the request has no steps left: call
    /// [`RequestBudget::check`] afterwards.
    pub(crate) fn may_look_up(&self, name: &[u8]) -> bool {
        self.spend(LOOKUP_STEPS + name.len() / STEP_LEN_BYTES).is_ok()
    }

    /// As [`RequestBudget::may_look_up`], for a set that may be packed, and then is read from its
    /// start.
    pub(crate) fn may_search(&self, set: Set<'_>, member: &[u8]) -> bool {
        self.read(set.searched_bytes()).is_ok() && self.may_look_up(member)
    }

    /// Charges the work to sort `count` elements that have `len_bytes` together.
    pub(crate) fn sort(&self, count: usize, len_bytes: usize) -> Result<(), Failure> {
        self.spend(
            (2 * count + len_bytes / STEP_LEN_BYTES).saturating_mul(count.max(1).ilog2() as usize),
        )
    }

    /// Charges memory for the current command, and the work to fill it.
    ///
    /// # Errors
    /// If the request may not use it, or the node does not have it. The request must end then.
    pub(crate) fn allocate(&self, len_bytes: usize) -> Result<(), Failure> {
        let all = self.memory_bytes.get().saturating_add(len_bytes);
        if all > self.granted_bytes.get() {
            self.reserve(all)?;
        }
        self.memory_bytes.set(all);
        self.spend(len_bytes / STEP_LEN_BYTES)
    }

    /// Charges memory for this number of elements.
    pub(crate) fn allocate_elements(&self, count: usize) -> Result<(), Failure> {
        self.allocate(count.saturating_mul(ELEMENT_LEN_BYTES))
    }

    /// Copies `bytes` for an element of a reply.
    pub(crate) fn copy(&self, bytes: &[u8]) -> Result<Bytes, Failure> {
        self.allocate(ELEMENT_LEN_BYTES + bytes.len()).map(|()| Bytes::copy_from_slice(bytes))
    }

    /// The content of `element` for a reply. Charges it if it must be copied.
    pub(crate) fn share(&self, element: Element<'_>) -> Result<Bytes, Failure> {
        if let Element::Packed(bytes) = element {
            self.allocate(bytes.len())?;
        }
        Ok(element.to_bytes())
    }

    /// An array of these elements, or nulls.
    pub(crate) fn share_all<'a>(
        &self,
        elements: impl Iterator<Item = Option<Element<'a>>>,
    ) -> Result<Reply, Failure> {
        let mut replies = Vec::with_capacity(elements.size_hint().0);
        for element in elements {
            replies.push(element.map(|element| self.share(element)).transpose()?.into());
        }
        Ok(Reply::Array(replies))
    }

    /// Collects members of sets whose number is not known before.
    pub(crate) fn collect_members(
        &self,
        members: impl Iterator<Item = Bytes>,
    ) -> Result<Vec<Bytes>, Failure> {
        self.collect(self.charged(members))
    }

    /// Passes on the members of a set while the request has the memory for those that were copied.
    /// Call [`RequestBudget::check`] afterwards.
    pub(crate) fn charged(
        &self,
        members: impl Iterator<Item = Bytes>,
    ) -> impl Iterator<Item = Bytes> {
        members.take_while(|member| {
            member.len() > PACKED_LEN_MAX_BYTES || self.allocate(member.len()).is_ok()
        })
    }

    /// As [`RequestBudget::allocate`], for memory that stays in use after the command.
    pub(crate) fn allocate_lasting(&self, len_bytes: usize) -> Result<(), Failure> {
        self.allocate(len_bytes)?;
        self.lasting_bytes.set(self.lasting_bytes.get() + len_bytes);
        Ok(())
    }

    /// Counts lasting memory that cannot be refused, because a change has begun. The request's own
    /// size bounds it. The next charge includes it.
    pub(crate) fn note(&self, len_bytes: usize) {
        self.memory_bytes.set(self.memory_bytes.get() + len_bytes);
        self.lasting_bytes.set(self.lasting_bytes.get() + len_bytes);
        self.note_steps((len_bytes / STEP_LEN_BYTES) as u64);
    }

    /// Counts work that has a limit of its own. The next charge includes it.
    pub(crate) fn note_steps(&self, steps: u64) {
        self.steps.set(self.steps.get().saturating_add(steps));
    }

    /// Passes on the items while the request has the `steps` for each. Call
    /// [`RequestBudget::check`] afterwards.
    pub(crate) fn metered<I: Iterator>(
        &self,
        items: I,
        steps: impl Fn(&I::Item) -> usize,
    ) -> impl Iterator<Item = I::Item> {
        items.take_while(move |item| self.spend(steps(item)).is_ok())
    }

    /// Collects items whose number is not known before.
    pub(crate) fn collect<T>(&self, items: impl Iterator<Item = T>) -> Result<Vec<T>, Failure> {
        let all =
            items.map(|item| self.allocate_elements(1).map(|()| item)).collect::<Result<_, _>>()?;
        self.check().map(|()| all)
    }

    /// Whether `text` matches a pattern. False if the request has no steps left: call
    /// [`RequestBudget::check`] afterwards.
    pub(crate) fn matches(&self, pattern: &[u8], text: &[u8]) -> bool {
        let steps_max = self.steps_end.get().saturating_sub(self.steps.get());
        let (found, steps) = quorate_resp::glob_matches_within(pattern, text, steps_max);
        self.note_steps(steps);
        found.unwrap_or_else(|| {
            self.refuse(&TOO_MUCH_WORK);
            false
        })
    }

    /// Whether a new measurement shows that the node has no memory for requests.
    pub(crate) fn is_node_full(&self) -> bool {
        let Some(meter) = &self.meter else { return false };
        let has_room = meter.reserve(RESERVATION_MIN_BYTES as u64);
        if has_room {
            meter.release(RESERVATION_MIN_BYTES as u64);
        }
        !has_room
    }

    /// Fails if a charge of this request has failed.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.refusal.get().map_or(Ok(()), |refusal| Err(refusal.clone()))
    }

    /// The request cannot continue. Returns the reason: the first one, if there are several.
    #[cold]
    pub(crate) fn refuse(&self, reason: &'static Failure) -> Failure {
        let first = self.refusal.get().unwrap_or(reason);
        self.refusal.set(Some(first));
        self.has_refused.set(true);
        self.steps_end.set(0);
        first.clone()
    }

    /// Begins a command of a transaction or a script.
    pub(crate) fn begin_command(&self) -> CommandStart {
        let other_bytes = self.memory_bytes.get() - self.lasting_bytes.get();
        CommandStart { other_bytes, steps: self.steps.get(), steps_end: self.steps_end.get() }
    }

    /// As [`RequestBudget::begin_command`]. The script limits the work of all its commands
    /// together.
    pub(crate) fn begin_script_command(&self) -> CommandStart {
        let start = self.begin_command();
        self.renew_steps();
        start
    }

    /// Ends a command, whose intermediate results are freed. Its reply still needs up to
    /// `reply_bytes`. Returns its steps.
    pub(crate) fn end_command(&self, start: CommandStart, reply_bytes: usize) -> u64 {
        let without_reply = start.other_bytes + self.lasting_bytes.get();
        self.memory_bytes
            .set(self.memory_bytes.get().min(without_reply.saturating_add(reply_bytes)));
        self.steps_end.set(start.steps_end);
        self.steps.get() - start.steps
    }

    #[cold]
    fn reserve(&self, all_bytes: usize) -> Result<(), Failure> {
        let of_node = self.meter.as_ref().and_then(|meter| meter.request_max_bytes()).unwrap_or(0);
        let max_bytes = self.limit.memory_bytes.max(usize::try_from(of_node).unwrap_or(usize::MAX));
        if all_bytes > max_bytes {
            return Err(self.refuse(&TOO_MUCH_MEMORY));
        }

        let granted = self.granted_bytes.get();
        let more = (all_bytes - granted).max(RESERVATION_MIN_BYTES).min(max_bytes - granted);
        if self.meter.as_ref().is_some_and(|meter| !meter.reserve(more as u64)) {
            return Err(self.refuse(&NODE_FULL));
        }
        self.granted_bytes.set(granted + more);
        Ok(())
    }
}

/// The budget before a command of a transaction or a script.
#[derive(Clone, Copy)]
pub(crate) struct CommandStart {
    /// The memory that is not lasting: the replies of earlier commands.
    other_bytes: usize,
    steps: u64,
    steps_end: u64,
}
