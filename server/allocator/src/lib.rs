//! The memory allocator of the binary. A program gets it by calling [`configure`].
//!
//! Many small buffers are allocated on one thread and freed on another, for which the system's
//! allocator takes locks. mimalloc needs none, because each thread owns a page for each size.
//!
//! **Problem.** A thread keeps its pages until it ends, and a page stays as large as its busiest
//! moment has made it. A node has dozens of threads, so its memory keeps rising.
//!
//! **Idea.** Every few seconds, a thread gives up its pages, as if it had ended. Any thread can
//! then fill them, and empty ones return to the system.
//!
//! **Invariant.** Release builds optimize this crate, because every allocation runs code that is
//! compiled here. The crates that assemble the binary are not optimized.
//!
//! Source: ADR 94.

use mimalloc::{MiMalloc, sys};
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// How long a thread keeps its pages.
const OWNERSHIP: Duration = Duration::from_secs(5);
/// Reading the clock costs more than an allocation. So only one in this many large ones does it.
const CLOCK_INTERVAL: u8 = 16;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

// Without a destructor, they never allocate, and can be used while their thread ends.
thread_local! {
    static UNTIL_CLOCK: Cell<u8> = const { Cell::new(0) };
    static OWNED_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes the allocator return free memory to the system after one second. Call it before other
/// threads start.
///
/// By default, mimalloc waits four times as long, and that memory counts against the limit.
pub fn configure() {
    mimalloc::option_set(sys::mi_option_arena_purge_mult, 1);
}

struct Allocator;

// SAFETY: each call goes to mimalloc with the caller's arguments. Nothing else allocates or panics.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() > sys::MI_SMALL_SIZE_MAX {
            // SAFETY: the contract is the caller's.
            return unsafe { allocate_large(layout) };
        }

        // SAFETY: the contract is the caller's.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the contract is the caller's.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the contract is the caller's.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the contract is the caller's.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// It is a function of its own, so that small allocations need not save registers.
///
/// # Safety
/// As for [`GlobalAlloc::alloc`].
#[inline(never)]
unsafe fn allocate_large(layout: Layout) -> *mut u8 {
    give_up_pages_if_due();

    // SAFETY: the contract is the caller's.
    unsafe { MiMalloc.alloc(layout) }
}

fn give_up_pages_if_due() {
    if let Some(left) = UNTIL_CLOCK.get().checked_sub(1) {
        return UNTIL_CLOCK.set(left);
    }

    UNTIL_CLOCK.set(CLOCK_INTERVAL - 1);
    let now = Instant::now();
    match OWNED_SINCE.get() {
        Some(since) if now.saturating_duration_since(since) < OWNERSHIP => return,
        Some(_) => give_up_pages(),
        None => {}
    }
    OWNED_SINCE.set(Some(now));
}

/// Hands the pages of this thread to all threads. Their blocks stay valid.
fn give_up_pages() {
    // SAFETY: the thread is in no call of mimalloc, and nobody keeps a pointer to its heap.
    // `mi_thread_init` gives it a new one before it allocates again.
    unsafe {
        sys::mi_thread_done();
        sys::mi_thread_init();
    }
}

#[cfg(test)]
mod tests {
    use super::{CLOCK_INTERVAL, OWNED_SINCE, OWNERSHIP, give_up_pages};
    use std::hint::black_box;
    use std::sync::mpsc::sync_channel;
    use std::thread;
    use std::time::Instant;

    /// mimalloc's pages for blocks of up to 10 KiB have this size and alignment.
    const PAGE_LEN_BYTES: usize = 64 << 10;
    /// No other test allocates blocks of about this size.
    const RARE_LEN_BYTES: usize = 7000;

    fn page_of(block: &[u8]) -> usize {
        block.as_ptr().addr() / PAGE_LEN_BYTES
    }

    fn rare_block() -> Vec<u8> {
        black_box(Vec::with_capacity(RARE_LEN_BYTES))
    }

    /// Allocates until this thread has read the clock, which shows that it owns its pages `since`.
    fn allocate_as_owner(since: Instant) {
        OWNED_SINCE.set(Some(since));
        for _ in 0..CLOCK_INTERVAL {
            black_box(Vec::<u8>::with_capacity(2000));
        }
    }

    #[test]
    fn another_thread_fills_a_page_once_its_owner_has_had_it_for_long() {
        let page_of_another_thread = || thread::spawn(|| page_of(&rare_block())).join().unwrap();
        let kept = rare_block();

        // A start in the future cannot expire, however slow the test is.
        allocate_as_owner(Instant::now() + 1000 * OWNERSHIP);
        assert_ne!(page_of_another_thread(), page_of(&kept));

        allocate_as_owner(Instant::now() - OWNERSHIP);
        assert_eq!(page_of_another_thread(), page_of(&kept));
    }

    #[test]
    fn blocks_keep_their_contents_while_their_pages_change_owners() {
        let block = |number: usize| vec![number as u8 | 1; 1 + number * 37 % 3000];
        let (sender, receiver) = sync_channel(500);

        for first in 0..4 {
            let sender = sender.clone();
            thread::spawn(move || {
                for number in (first..40_000).step_by(4) {
                    sender.send((number, block(number))).unwrap();
                    if number % 101 == 0 {
                        give_up_pages();
                    }
                }
            });
        }
        drop(sender);

        let mut count = 0;
        for (number, received) in receiver {
            assert_eq!(received, block(number));
            count += 1;
            if count % 103 == 0 {
                give_up_pages();
            }
        }
        assert_eq!(count, 40_000);
    }
}
