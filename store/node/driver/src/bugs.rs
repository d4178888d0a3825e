//! The known bugs of this crate. The simulator does not run the driver, so the test `wake_ups`
//! [injects](mod@quorate_types::bug) them to prove that it finds them.

quorate_types::bugs! {
    BUSY_ACTOR_NOT_WOKEN, "busy-actor-not-woken", "A thread that cannot run an actor leaves its work to the thread that runs it now.";
    WOKEN_TASK_RELEASED, "woken-task-released", "A state machine gives up its thread, although it was woken after it had looked for work.";
    NEXT_THREAD_NOT_CALLED, "next-thread-not-called", "A thread of the pool takes a task, and calls no thread for the other tasks that wait.";
}
