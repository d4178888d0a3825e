//! The question before anything that loses data or cannot be undone.
//!
//! **Invariant:** only a person at a terminal answers it. Input from a pipe may be meant for
//! another command.

use crate::failure::Failure;
use std::io::{IsTerminal, stdin};
use std::path::Path;

#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Confirmation {
    /// Do not ask for confirmation. Without a terminal, a change that would ask needs this
    #[arg(long, short, help_heading = None)]
    pub yes: bool,
}

impl Confirmation {
    /// Prints `effect`, which says in whole sentences how much is lost, and asks whether to
    /// continue.
    ///
    /// # Errors
    /// Unless the answer is yes. The caller must not have changed anything yet.
    pub fn ask(self, effect: &str) -> Result<(), Failure> {
        self.expect(effect, "Continue? [y/N]", &["y", "Y", "yes"])
    }

    /// Asks before a command replaces the file at `path`, unless it has no content.
    ///
    /// # Errors
    /// As [`Confirmation::ask`].
    pub fn ask_to_replace(self, path: &Path) -> Result<(), Failure> {
        match path.metadata() {
            Ok(file) if file.is_file() && file.len() > 0 => self.ask(&format!(
                "This replaces {}, which has {} bytes.",
                path.display(),
                file.len()
            )),
            _ => Ok(()),
        }
    }

    /// The same for a large loss: the answer is `word`, which nobody types by habit.
    ///
    /// # Errors
    /// As [`Confirmation::ask`].
    pub fn ask_for(self, word: &str, effect: &str) -> Result<(), Failure> {
        self.expect(effect, &format!("Type `{word}` to continue:"), &[word])
    }

    fn expect(self, effect: &str, question: &str, answers: &[&str]) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        eprintln!("{effect}");
        if !stdin().is_terminal() {
            return Err(Failure::new(
                "not confirmed, so nothing was changed: without a terminal, use --yes",
            ));
        }
        eprint!("{question} ");
        let mut answer = String::new();
        if stdin().read_line(&mut answer)? == 0 {
            eprintln!();
        }
        answers
            .contains(&answer.trim())
            .then_some(())
            .ok_or_else(|| Failure::new("not confirmed, so nothing was changed"))
    }
}
