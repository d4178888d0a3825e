//! Tests of `actors` and `inbox` on one thread. They are not in these files, because the test
//! `wake_ups` compiles the files with threads that work only inside the model checker.

use super::actors::{
    Actor, DELAY_MAX, JOBS_MAX, help_before_sleep, help_if_overdue, notify, run_notified,
    wake_notified,
};
use super::inbox::{Event, inbox};
use std::sync::{Arc, Mutex};

/// An actor that records the calls to it.
#[derive(Default)]
struct RecordingActor {
    events: Mutex<Vec<&'static str>>,
    /// Gets work when this runs.
    next: Option<Arc<dyn Actor>>,
    is_busy: bool,
}

impl Actor for RecordingActor {
    fn try_run(&self, may_block_on_disk: bool) -> bool {
        self.events.lock().unwrap().push(if may_block_on_disk {
            "runs"
        } else {
            "runs without the log"
        });
        self.next.iter().for_each(|next| notify(next, 1));
        !self.is_busy
    }

    fn wake(&self) {
        self.events.lock().unwrap().push("is woken");
    }
}

/// Does what an event loop does before it sleeps.
fn help() {
    if let Some(work) = help_before_sleep() {
        work(true);
    }
}

fn assert_noted(actor: &RecordingActor, expect: &[&str]) {
    assert_eq!(std::mem::take(&mut *actor.events.lock().unwrap()), expect);
}

#[test]
fn a_thread_that_never_sleeps_runs_the_actors() {
    let actor = Arc::<RecordingActor>::default();
    help();
    notify(&(actor.clone() as Arc<dyn Actor>), 1);
    let now = std::time::Instant::now();
    help_if_overdue(now);
    assert_noted(&actor, &[]);
    help_if_overdue(now + DELAY_MAX);
    assert_noted(&actor, &["runs without the log"]);
}

#[test]
fn work_runs_inline_or_wakes_the_thread_of_its_actor() {
    let last = Arc::<RecordingActor>::default();
    let first = Arc::new(RecordingActor { next: Some(last.clone()), ..RecordingActor::default() });
    let actor: Arc<dyn Actor> = first.clone();
    notify(&actor, 1);
    assert_noted(&first, &["is woken"]);
    // From now on, this thread runs actors.
    help();
    notify(&actor, 1);
    assert_noted(&first, &[]);
    help();
    assert_noted(&first, &["runs without the log"]);
    assert_noted(&last, &["runs without the log"]);
    (0..2).for_each(|_| notify(&actor, 1));
    help();
    assert_noted(&first, &["runs without the log"]);
    assert_noted(&last, &["runs without the log"]);
    notify(&actor, 1);
    wake_notified();
    assert_noted(&first, &["is woken"]);
    (0..JOBS_MAX).for_each(|_| notify(&actor, 1));
    assert_noted(&first, &["is woken"]);
}

#[test]
fn an_actor_that_needs_its_own_thread_wakes_it() {
    let busy = Arc::new(RecordingActor { is_busy: true, ..RecordingActor::default() });
    run_notified();
    notify(&(busy.clone() as Arc<dyn Actor>), 1);
    run_notified();
    assert_noted(&busy, &["runs without the log", "is woken"]);
}

#[test]
fn only_a_lone_request_uses_the_disk_and_only_outside_of_the_event_loop() {
    let log = Arc::new(RecordingActor { is_busy: true, ..RecordingActor::default() });
    let actor: Arc<dyn Actor> = log.clone();
    help();
    for (may_block, run) in [(true, "runs"), (false, "runs without the log")] {
        notify(&actor, 1);
        let work = help_before_sleep().expect("the actor has work left");
        assert_noted(&log, &["runs without the log"]);
        work(may_block);
        assert_noted(&log, &[run, "is woken"]);
    }

    notify(&actor, 2);
    assert!(help_before_sleep().is_none());
    assert_noted(&log, &["runs without the log", "is woken"]);
}

struct Idle;

impl Actor for Idle {
    fn try_run(&self, _: bool) -> bool {
        true
    }

    fn wake(&self) {}
}

#[tokio::test]
async fn a_completion_is_handled_before_messages_that_may_depend_on_it() {
    let (inbox, mut receiver) = inbox(Arc::new(Idle));
    inbox.message(Event::Published).await;
    inbox.request(Event::Published).expect("the queue has room");
    inbox.complete(Event::MembersChanged);
    inbox.complete(Event::Stop);
    let mut events = Vec::new();
    receiver.take_waiting(&mut events);
    assert!(matches!(
        events[..],
        [Event::MembersChanged, Event::Stop, Event::Published, Event::Published]
    ));
}
