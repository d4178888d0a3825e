//! Runs Redis scripts in Lua 5.1.
//!
//! **Problem.** Applications bring Lua scripts that rely on Redis' functions, conversions and error
//! texts. A script can also loop forever, use up the memory, or try to change what other scripts
//! see. **Idea.** [`Scripts`] compiles scripts and runs them in an interpreter without files,
//! processes and clocks. Their only way out is [`Host::call`], which executes a command.
//!
//! **Invariants.** A script ends within its budget of steps, time and memory; if it exceeds them,
//! it is stopped, and the caller undoes what it did. No script sees variables of another one. The
//! result depends only on the arguments, the seed and the replies of the host.
//!
//! **Source.** The behavior of Redis 8.8, which the tests of this crate compare byte for byte.

mod binary;
mod bits;
mod budget;
mod interpreter;
mod json;
mod libraries;
mod message_pack;
mod native;
mod pattern;
mod redis_functions;
mod registry;
mod reply;
mod scripts;
mod shebang;
mod source;

pub use budget::{STEPS_MAX, Supervisor};
pub use interpreter::{Ran, ScriptArguments};
pub use libraries::{Libraries, Library};
pub use registry::FunctionInfo;
pub(crate) use reply::REPLY_DEPTH_MAX;
pub use scripts::{Digest, Script, Scripts, digest_of, parse_digest, script_name};

use bytes::Bytes;
use quorate_resp::Reply;
use std::any::Any;

/// Executes the commands of a script. The caller gets it back as [`Any`].
pub trait Host: Any + Send {
    /// Executes a command. An error is a reply, too.
    fn call(&mut self, arguments: Vec<Bytes>) -> Reply;

    /// The work of the last command, in the steps of a script.
    fn last_steps(&self) -> u64 {
        0
    }

    /// Whether the script runs on a thread with other work.
    fn has_allowance(&self) -> bool {
        false
    }

    /// The script needs more than such a thread allows.
    fn exceed_allowance(&self) {}

    /// Whether there is such a command.
    fn knows(&self, arguments: &[Bytes]) -> bool;

    /// Whether the user of the script may run this command.
    fn permits(&self, _arguments: &[Bytes]) -> bool {
        true
    }

    /// Whether some replies were guessed, so that the script will run again.
    fn is_guessing(&self) -> bool {
        false
    }

    /// Whether the script must be stopped after an error, which it might otherwise catch and take
    /// for data.
    fn has_given_up(&self) -> bool {
        false
    }
}
