//! Small nodes for the model checker. Their log and state machines follow `SharedLog` and
//! `SharedMachine`, but their jobs are only numbers.

use crate::clock::Clock;
use crate::replication::executor::Executor;
use crate::replication::shared_executor::SharedExecutor;
use crate::runtime::actors::{self, Actor};
use crate::runtime::inbox::{Event, inbox};
use crate::runtime::job_queue::JobQueue;
use crate::runtime::pool::{Pool, Task};
use crate::runtime::run_state::RunState;
use crate::runtime::sync::{Lock, Mutex, thread};
use crate::runtime::threads::Threads;
use quorate_types::{GroupId, Time};
use shuttle::rand::{Rng, thread_rng};
use shuttle::sync::mpsc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

type PassOn = Box<dyn Fn(GroupId) + Send>;

/// An actor with a thread of its own. The job `None` stops it.
struct Log {
    jobs: JobQueue<Option<GroupId>>,
    pass_on: Mutex<PassOn>,
}

impl Log {
    fn run(&self) {
        self.jobs.open();
        actors::run_on_own_thread(&self.jobs, || {
            let pass_on = self.pass_on.hold();
            if let Some(job) = self.jobs.pop() {
                pass_on(job?);
            }
            Some(Duration::MAX)
        });
        actors::wake_notified();
    }
}

/// Does what an event loop does before it sleeps.
fn help_before_sleep() {
    if let Some(work) = actors::help_before_sleep() {
        work(true);
    }
}

impl Actor for Log {
    fn try_run(&self, may_block_on_disk: bool) -> bool {
        if !may_block_on_disk {
            return false;
        }
        let Ok(pass_on) = self.pass_on.try_lock() else { return false };
        while let Some(job) = self.jobs.pop() {
            let Some(number) = job else {
                self.jobs.put_back(job);
                return false;
            };
            pass_on(number);
        }
        true
    }

    fn wake(&self) {
        self.jobs.wake();
    }
}

/// An actor that takes a thread of the pool while it has work.
struct Machine {
    jobs: JobQueue<GroupId>,
    pass_on: Mutex<PassOn>,
    state: RunState,
    has_thread: AtomicBool,
    pool: Arc<Pool>,
    this: Weak<Machine>,
}

impl Machine {
    fn new(pool: &Arc<Pool>, pass_on: PassOn) -> Arc<Machine> {
        Arc::new_cyclic(|this| Machine {
            jobs: JobQueue::default(),
            pass_on: Mutex::new(pass_on),
            state: RunState::idle(),
            has_thread: AtomicBool::new(false),
            pool: pool.clone(),
            this: this.clone(),
        })
    }

    fn send(self: &Arc<Self>, number: GroupId) {
        self.jobs.push(number);
        actors::notify(&(self.clone() as Arc<dyn Actor>), 1);
    }
}

impl Task for Machine {
    fn run(&self) {
        loop {
            self.state.begin();
            assert!(!self.has_thread.swap(true, Ordering::SeqCst), "two threads run one task");
            let pass_on = self.pass_on.hold();
            if let Some(number) = self.jobs.pop() {
                pass_on(number);
            }
            drop(pass_on);

            let is_idle = self.jobs.len() == 0;
            self.has_thread.store(false, Ordering::SeqCst);
            if is_idle && self.state.try_release() {
                return;
            }
        }
    }

    fn on_timer(&self) {
        self.wake();
    }
}

impl Actor for Machine {
    fn try_run(&self, _: bool) -> bool {
        let Ok(pass_on) = self.pass_on.try_lock() else { return false };
        while let Some(number) = self.jobs.pop() {
            let is_long = thread_rng().gen_bool(0.3);
            if is_long {
                self.jobs.put_back(number);
                return false;
            }
            pass_on(number);
        }
        true
    }

    fn wake(&self) {
        if self.state.wake() {
            self.pool.push(self.this.upgrade().expect("the caller has it"));
        }
    }
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs other actors before each sleep, as the event loop of an executor does.
fn event_loop(task: impl Future<Output = ()>) {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut task = std::pin::pin!(task);
    while task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
        actors::run_notified();
        thread::park();
    }
    actors::wake_notified();
}

/// Two clients send two jobs each through an executor, the log and a state machine. Each client may
/// run these actors inline, or only wake them.
pub fn jobs_cross_three_actors() {
    let pool = Pool::start(Clock, Threads::default()).expect("threads start");
    let (done, results) = mpsc::channel();
    let machine = Machine::new(&pool, Box::new(move |number| done.send(number).expect("it waits")));
    let pass_on = Mutex::new(Box::new(move |number| machine.send(number)) as PassOn);
    let log = Arc::new(Log { jobs: JobQueue::default(), pass_on });
    let shared = Arc::<SharedExecutor>::default();
    let (inbox, receiver) = inbox(shared.clone());
    let to_log = log.clone();
    let pass_on = Box::new(move |number| {
        to_log.jobs.push(Some(number));
        actors::notify(&(to_log.clone() as Arc<dyn Actor>), 1);
    });

    let executor = Executor { inbox: receiver, pass_on };
    let own_log = log.clone();
    let mut threads = vec![
        thread::spawn(move || event_loop(shared.run(executor, Clock, false))),
        thread::spawn(move || own_log.run()),
    ];
    let sent = [[GroupId(1), GroupId(2)], [GroupId(3), GroupId(4)]];
    for numbers in sent {
        let inbox = inbox.clone();
        threads.push(thread::spawn(move || {
            let runs_actors = thread_rng().gen_bool(0.8);
            for number in numbers {
                if runs_actors {
                    help_before_sleep();
                }
                inbox.request(Event::OffloadEnded(number)).expect("the queue has room");
            }
            help_before_sleep();
        }));
    }

    let finished: Vec<GroupId> = results.iter().take(4).collect();
    for numbers in sent {
        let of_client = finished.iter().filter(|number| numbers.contains(number));
        assert!(of_client.eq(&numbers), "the jobs ran as {finished:?}");
    }

    inbox.complete_while_busy(Event::Stop);
    log.jobs.push(None);
    log.wake();
    for thread in threads {
        thread.join().expect("no thread panics");
    }
    pool.stop();
    assert!(results.try_recv().is_err(), "a job ran twice");
}

/// Each job of one state machine blocks until a job of another one has run. A timer wakes that one.
pub fn tasks_wait_for_each_other() {
    let pool = Pool::start(Clock, Threads::default()).expect("threads start");
    let (done, results) = mpsc::channel();
    let (release, released) = mpsc::channel();
    let fast = Machine::new(&pool, Box::new(move |_| release.send(()).expect("it waits")));
    let wait = move |number| {
        released.recv().expect("the other machine exists");
        done.send(number).expect("it waits");
    };
    let slow = Machine::new(&pool, Box::new(wait));

    for number in [GroupId(1), GroupId(2), GroupId(3)] {
        slow.send(number);
        fast.jobs.push(number);
        pool.set_timer(number, None, Time(0), fast.this.clone());
        assert_eq!(results.recv(), Ok(number));
    }
    pool.stop();
}
