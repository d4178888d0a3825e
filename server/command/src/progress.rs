//! A progress line on the terminal.

use std::fmt::Display;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(500);

/// Shows nothing if standard error is not a terminal.
pub struct Progress {
    shown: Option<Instant>,
    is_terminal: bool,
}

impl Progress {
    pub fn new() -> Self {
        Progress { shown: None, is_terminal: io::stderr().is_terminal() }
    }

    /// Updates the line, if enough time has passed.
    pub fn show<T: Display>(&mut self, text: impl FnOnce() -> T) {
        let is_due = self.shown.is_none_or(|shown| shown.elapsed() >= INTERVAL);
        if self.is_terminal && is_due {
            eprint!("\r{}", text());
            self.shown = Some(Instant::now());
        }
    }

    pub fn end(&self) {
        if self.shown.is_some() {
            eprintln!();
        }
    }
}
