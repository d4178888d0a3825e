//! Lets Ctrl-C reach the children of a test.
//!
//! **Problem.** A script starts its background jobs with `SIGINT` ignored. All their descendants
//! inherit that, and a shell cannot undo it. **Idea.** A handler is not inherited: the children of
//! a process with one get the default.

use signal_hook::consts::SIGINT;
use std::process::Command;
use std::sync::{Arc, Once};

/// Makes `SIGINT` work in all children that start from now on. This process reacts to it as before.
/// [`Process`](crate::Process) calls it by itself.
///
/// # Panics
/// If the system refuses the handler.
pub fn enable_ctrl_c_for_children() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // The shell survives only if the signal is ignored.
        let probe = Command::new("/bin/sh").args(["-c", "kill -s INT $$"]).status();
        if probe.is_ok_and(|status| status.success()) {
            // Nobody reads the flag, so the signal still has no effect here.
            signal_hook::flag::register(SIGINT, Arc::default()).expect("SIGINT can have a handler");
        }
    });
}
