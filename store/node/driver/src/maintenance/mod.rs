//! Background work: it keeps the log short, finds and repairs damage, and runs the controller and
//! the backup.
//!
//! | part | task | runs on |
//! |---|---|---|
//! | `maintenance_thread` | makes tables durable; reads snapshots and old entries for followers | the thread `tables` |
//! | `scrub` | reads all data to find damage; deletes quarantined files | the thread `scrub` |
//! | `archiving` | the continuous backup | the thread `backup` |
//! | `control` | runs the controller, and with it the jobs | a task of the first executor |
//! | `healing`, `members_file` | save the history of the data directory; restart the node for a repair | a task of the first executor |
//! | `configured_keyspaces` | reports declarations that differ from the catalog | a task of the first executor |
//! | `recovery_survey`, `sampling` | report the state of this node | their callers |
//!
//! **Threads.** The tasks share their thread with heartbeats, so they use `spawn_blocking` for the
//! disk and for long steps.
//!
//! **Locks.** This folder has none of its own, and waits for the lock of no actor: it sends events
//! and jobs. `Integrity::noted` comes before `Integrity::report`, and that before
//! `GroupShared::redis`. To repair the record of a run, `scrub` takes `Running::host` of
//! [`crate::startup`].

pub(crate) mod archiving;
pub(crate) mod configured_keyspaces;
pub(crate) mod control;
pub(crate) mod healing;
pub(crate) mod maintenance_thread;
pub(crate) mod members_file;
pub(crate) mod recovery_survey;
pub(crate) mod sampling;
pub(crate) mod scrub;
