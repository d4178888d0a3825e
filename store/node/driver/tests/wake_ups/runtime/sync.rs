//! The locks and threads of the model checker. Each operation on them can switch to another thread.

use shuttle::rand::{Rng, thread_rng};
use std::cell::RefCell;
use std::ops::Add;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

pub use shuttle::sync::atomic::AtomicU8;
pub use shuttle::sync::{Condvar, Mutex, MutexGuard};
pub use shuttle::thread;

pub trait Lock<T> {
    fn hold(&self) -> MutexGuard<'_, T>;
}

impl<T> Lock<T> for Mutex<T> {
    fn hold(&self) -> MutexGuard<'_, T> {
        self.lock().expect("no thread panics")
    }
}

/// Adds the method that the thread-local variables of the model checker lack.
pub struct Local<T: 'static>(pub &'static thread::LocalKey<RefCell<T>>);

impl<T> Local<T> {
    pub fn with_borrow_mut<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        self.0.with(|cell| access(&mut cell.borrow_mut()))
    }
}

macro_rules! local {
    ($(#[$doc:meta])* static $name:ident: RefCell<$content:ty> = const $value:block;) => {
        shuttle::thread_local!(static KEY: RefCell<$content> = $value);
        $(#[$doc])*
        static $name: $crate::runtime::sync::Local<$content> = $crate::runtime::sync::Local(&KEY);
    };
}
pub(crate) use local as thread_local;

/// Any time can have passed since this instant, so the checker tries both sides of each time limit.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub struct Instant;

impl Instant {
    pub fn now() -> Instant {
        Instant
    }

    pub fn elapsed(&self) -> Duration {
        if thread_rng().gen_bool(0.5) { Duration::MAX } else { Duration::ZERO }
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, _: Duration) -> Instant {
        self
    }
}

/// A timer that never expires, so that it cannot hide a lost wake-up.
pub struct Sleep;

pub fn sleep(_: Duration) -> Sleep {
    Sleep
}

impl Sleep {
    pub fn reset(self: Pin<&mut Self>, _: tokio::time::Instant) {}
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}
