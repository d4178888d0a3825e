//! Measures whether this machine is too busy for a demo.
//!
//! **Problem.** Demos draw conclusions from timeouts. On a busy machine, requests also time out without a fault.
//! **Idea.** Timers fire late there, so a demo measures that beside its work.

use quorate_types::Lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

const INTERVAL: Duration = Duration::from_millis(20);
/// On an idle machine, timers are up to two milliseconds late.
const BUSY: Duration = Duration::from_millis(5);

pub(super) struct Lateness {
    measured: Arc<Mutex<Vec<Duration>>>,
    task: AbortHandle,
}

impl Lateness {
    /// Measures until this is dropped.
    pub(super) fn start() -> Lateness {
        let measured = Arc::new(Mutex::new(Vec::new()));
        let all = measured.clone();
        let task = tokio::spawn(async move {
            loop {
                let due = Instant::now() + INTERVAL;
                sleep_until(due).await;
                all.hold().push(due.elapsed());
            }
        });
        Lateness { measured, task: task.abort_handle() }
    }

    /// A sentence about the machine, if it was too busy for conclusions.
    pub(super) fn warning(&self) -> Option<String> {
        warning(self.measured.hold().clone())
    }
}

impl Drop for Lateness {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn warning(mut measured: Vec<Duration>) -> Option<String> {
    measured.sort_unstable();
    let late = measured.get(measured.len() * 9 / 10).filter(|late| **late >= BUSY)?;
    Some(format!(
        "This machine is too busy for this demo: one in ten timers fired at least {} ms late. Repeat it when nothing else \
         runs.",
        late.as_millis()
    ))
}

#[cfg(test)]
mod tests {
    use super::warning;
    use std::time::Duration;

    #[test]
    fn a_few_late_timers_are_normal() {
        let measured = |late: usize| {
            let ms = |number| if number < late { 30 } else { 1 };
            warning((0..100).map(|number| Duration::from_millis(ms(number))).collect())
        };
        assert_eq!(measured(5), None);
        assert!(measured(20).is_some_and(|text| text.contains("30 ms late")));
        assert_eq!(warning(Vec::new()), None);
    }
}
