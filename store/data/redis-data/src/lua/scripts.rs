//! The scripts that clients have sent, compiled once and found by their digest.
//!
//! This is only a cache. The caller stores the texts, and loads a script again if it is missing
//! here.

use crate::lua::Host;
use crate::lua::budget::{Stopped, Supervisor};
use crate::lua::interpreter::{Interpreter, Ran, ScriptArguments};
use crate::lua::shebang::{self, Declared};
use bytes::Bytes;
use quorate_resp::Reply;
use sha1::{Digest as _, Sha1};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The maximum number of cached scripts.
const SCRIPTS_MAX: usize = 4096;
/// The maximum size of all cached scripts. The last one can exceed it.
const TEXTS_LEN_MAX_BYTES: usize = 8 << 20;
/// How error messages name a script.
const SCRIPT: &str = "user_script";

/// The SHA-1 digest of a script's text.
pub type Digest = [u8; 20];

pub fn digest_of(text: &[u8]) -> Digest {
    Sha1::digest(text).into()
}

fn hexadecimal(digest: &Digest) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The name of a script in `EVALSHA`: its SHA-1 in hexadecimal digits.
#[must_use]
pub fn script_name(text: &[u8]) -> String {
    hexadecimal(&digest_of(text))
}

/// The digest that a client names with hexadecimal digits, in any case.
pub fn parse_digest(name: &[u8]) -> Option<Digest> {
    let mut digest = Digest::default();
    if name.len() != 2 * digest.len() {
        return None;
    }
    for (byte, digits) in digest.iter_mut().zip(name.chunks(2)) {
        let digit = |at: usize| char::from(digits[at]).to_digit(16);
        *byte = (digit(0)? << 4 | digit(1)?) as u8;
    }
    Some(digest)
}

/// A cached script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Script {
    digest: Digest,
    declared: Declared,
}

impl Script {
    pub fn digest(&self) -> &Digest {
        &self.digest
    }

    /// The name by which clients call it.
    #[must_use]
    pub fn name(&self) -> String {
        hexadecimal(&self.digest)
    }

    /// Whether it declares that it never writes.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.declared.only_reads
    }

    /// Whether it declares that it may add data even if the node is full.
    #[must_use]
    pub fn allows_growth(&self) -> bool {
        self.declared.allows_growth
    }

    /// Whether it may start if the node is full. Without a declaration, that depends on the
    /// commands that it calls.
    #[must_use]
    pub fn may_start_when_full(&self) -> bool {
        !self.declared.is_there || self.declared.only_reads || self.declared.allows_growth
    }

    /// Whether it may be run by a command that only reads. Without a declaration, that depends on
    /// the commands that it calls.
    #[must_use]
    pub fn may_only_read(&self) -> bool {
        self.declared.only_reads || !self.declared.is_there
    }
}

struct Cached {
    text: Bytes,
    declared: Declared,
    /// Its number in the interpreter; `None` if that was replaced since.
    compiled: Option<u64>,
    /// Larger than that of all scripts that were used earlier.
    used: u64,
}

/// The cache and its interpreter, which is created when it is needed.
#[derive(Default)]
pub struct Scripts {
    interpreter: Option<Interpreter>,
    cached: BTreeMap<Digest, Cached>,
    len_bytes: usize,
    uses: u64,
    supervisor: Option<Arc<dyn Supervisor>>,
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scripts({})", self.cached.len())
    }
}

/// A copy starts without scripts. They are not part of the data.
impl Clone for Scripts {
    fn clone(&self) -> Scripts {
        Scripts::default()
    }
}

impl Scripts {
    /// Sets the supervisor that can stop scripts. Without one, only their instructions are limited.
    pub fn set_supervisor(&mut self, supervisor: Option<Arc<dyn Supervisor>>) {
        self.supervisor = supervisor;
        self.flush();
    }

    /// Compiles a script that is not cached yet.
    ///
    /// # Errors
    /// The error reply, if it cannot be compiled.
    pub fn load(&mut self, digest: Digest, text: &Bytes) -> Result<Script, Reply> {
        let (declared, body) = shebang::parse(text)?;
        self.uses += 1;
        let compiled = self.compile(body)?.map_err(|why| {
            Reply::error(format!("ERR Error compiling script (new function): {why}"))
        })?;
        // A slice would keep the whole buffer that the request came in.
        let text = Bytes::copy_from_slice(text);
        self.len_bytes += text.len();
        self.cached
            .insert(digest, Cached { text, declared, compiled: Some(compiled), used: self.uses });
        self.evict();
        Ok(Script { digest, declared })
    }

    pub fn find(&self, digest: Digest) -> Option<Script> {
        self.cached.get(&digest).map(|cached| Script { digest, declared: cached.declared })
    }

    /// A number that is larger for scripts that were compiled or run later. 0 if the script is not
    /// cached.
    pub fn last_use(&self, digest: &[u8]) -> u64 {
        Digest::try_from(digest)
            .ok()
            .and_then(|digest| self.cached.get(&digest))
            .map_or(0, |cached| cached.used)
    }

    /// Forgets all scripts.
    pub fn flush(&mut self) {
        *self = Scripts { supervisor: self.supervisor.clone(), ..Scripts::default() };
    }

    /// Runs a cached script. If it was stopped, the caller must undo what it did.
    ///
    /// # Panics
    /// If the script is not cached.
    pub fn run(&mut self, script: &Script, call: &ScriptArguments<'_>, host: Box<dyn Host>) -> Ran {
        self.uses += 1;
        let cached = self.cached.get_mut(&script.digest).expect("the caller found it a moment ago");
        cached.used = self.uses;
        let number = match cached.compiled {
            Some(number) => number,
            None => {
                let text = cached.text.clone();
                let (_, body) = shebang::parse(&text).expect("it was parsed before");
                let number = match self.compile(body) {
                    Ok(Ok(number)) => number,
                    Ok(Err(_)) => return (Err(Stopped::TOO_LARGE), host),
                    Err(stopped) => return (Err(stopped), host),
                };
                self.cached.get_mut(&script.digest).expect("it is still there").compiled =
                    Some(number);
                number
            }
        };
        let interpreter = self.interpreter.as_ref().expect("it compiled the script");
        let Ok(compiled) = interpreter.kept(number) else { return (Err(Stopped::TOO_LARGE), host) };
        let (result, host) = interpreter.run(&compiled, || script.name(), call, host);
        (result.inspect_err(|stopped| self.on_stopped(*stopped)), host)
    }

    fn on_stopped(&mut self, stopped: Stopped) {
        // A supervisor also stops short scripts whose thread was interrupted. If all had to be
        // compiled again after that, the next one would take too long as well.
        if stopped != Stopped::KILLED {
            self.drop_interpreter();
        }
    }

    fn drop_interpreter(&mut self) {
        self.interpreter = None;
        self.cached.values_mut().for_each(|cached| cached.compiled = None);
    }

    /// Compiles a script, and returns its number in the interpreter: that of the current use. The
    /// inner error is the message of the compiler.
    fn compile(&mut self, body: &[u8]) -> Result<Result<u64, String>, Stopped> {
        // Compiled code can be ten times as large as its text.
        if self.interpreter.as_ref().is_some_and(Interpreter::is_crowded) {
            self.drop_interpreter();
        }
        let number = self.uses;
        let interpreter = self.interpreter()?;
        let result = interpreter.compile(body, SCRIPT).and_then(|compiled| {
            interpreter.keep(number, compiled.as_ref().ok())?;
            Ok(compiled.map(|_| number))
        });
        result.inspect_err(|stopped| self.on_stopped(*stopped))
    }

    fn interpreter(&mut self) -> mlua::Result<&Interpreter> {
        if self.interpreter.is_none() {
            self.interpreter = Some(Interpreter::new(self.supervisor.clone(), None)?);
        }
        Ok(self.interpreter.as_ref().expect("it was created"))
    }

    /// Removes the scripts that were not used for the longest time, if there are too many.
    fn evict(&mut self) {
        while self.cached.len() > 1
            && (self.cached.len() > SCRIPTS_MAX || self.len_bytes > TEXTS_LEN_MAX_BYTES)
            && let Some((digest, _)) = self.cached.iter().min_by_key(|(_, cached)| cached.used)
        {
            let digest = *digest;
            let Some(cached) = self.cached.remove(&digest) else { return };
            self.len_bytes -= cached.text.len();
            if let (Some(interpreter), Some(number)) = (&self.interpreter, cached.compiled) {
                // Replacing a value needs no memory.
                drop(interpreter.keep(number, None));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Scripts, digest_of};
    use crate::lua::budget::Stopped;
    use crate::lua::{Host, STEPS_MAX, ScriptArguments, Supervisor};
    use bytes::Bytes;
    use quorate_resp::Reply;
    use std::sync::Arc;

    /// Knows no command, and stops a script at the first poll.
    struct Strict;

    impl Host for Strict {
        fn call(&mut self, _: Vec<Bytes>) -> Reply {
            Reply::Null
        }

        fn knows(&self, _: &[Bytes]) -> bool {
            false
        }
    }

    impl Supervisor for Strict {
        fn steps_max(&self) -> u64 {
            STEPS_MAX - 1
        }

        fn may_continue(&self) -> bool {
            false
        }
    }

    #[test]
    fn scripts_stay_compiled_when_a_supervisor_stops_one() {
        let mut scripts = Scripts::default();
        scripts.set_supervisor(Some(Arc::new(Strict)));
        let [short, endless] = ["return 1", "while true do end"]
            .map(|text| scripts.load(digest_of(text.as_bytes()), &Bytes::from(text)).unwrap());
        let call = ScriptArguments { keys: &[], arguments: &[], seed: 0 };
        assert_eq!(scripts.run(&endless, &call, Box::new(Strict)).0, Err(Stopped::KILLED));
        assert!(scripts.cached.values().all(|cached| cached.compiled.is_some()));
        assert_eq!(scripts.run(&short, &call, Box::new(Strict)).0, Ok(Reply::Integer(1)));
    }
}
