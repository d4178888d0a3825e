//! Libraries of functions (`FUNCTION LOAD`).
//!
//! A library is a Lua text that registers functions when it is loaded. The text is part of the
//! data, which this module does not know: its owner [keeps](Libraries::keep) the loaded libraries
//! equal to it. Variables that the functions of a library share live as long as the interpreter, as
//! in Redis.

use crate::lua::Host;
use crate::lua::budget::{Stopped, Supervisor};
use crate::lua::interpreter::{Interpreter, Ran, ScriptArguments};
use crate::lua::registry::{FunctionInfo, INVALID_NAME, Registered, Registry, valid_name};
use bytes::Bytes;
use quorate_resp::{Reply, split_inline};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// How error messages name a library.
const LIBRARY: &str = "user_function";
const TOO_LARGE: &str = "ERR nothing was done: the script needs too much memory while the library loads. Build large \
                         values inside of its functions, or store them in keys";
const TOO_LONG: &str =
    "ERR nothing was done: FUNCTION LOAD timeout. Do less work while the library loads";

/// Reads the first line of a library. Returns its name and the rest, which starts with the line
/// break.
fn header(code: &[u8]) -> Result<(String, &[u8]), Reply> {
    let error = |text: &str| Reply::error(format!("ERR {text}"));
    if !code.starts_with(b"#!") {
        return Err(error("Missing library metadata"));
    }
    let end = code
        .iter()
        .position(|byte| *byte == b'\n')
        .ok_or_else(|| error("Invalid library metadata"))?;
    let args = split_inline(&code[..end]).ok_or_else(|| error("Invalid library metadata"))?;
    let args: Vec<_> = args.iter().map(|arg| String::from_utf8_lossy(arg)).collect();
    let engine = &args[0]["#!".len()..];
    let mut name = None;
    for arg in &args[1..] {
        match arg.split_at_checked("name=".len()) {
            Some((prefix, rest)) if prefix.eq_ignore_ascii_case("name=") => {
                if name.replace(rest).is_some() {
                    return Err(error(
                        "Invalid metadata value, name argument was given multiple times",
                    ));
                }
            }
            _ => return Err(error(&format!("Invalid metadata value given: {arg}"))),
        }
    }
    let name = name.ok_or_else(|| error("Library name was not given"))?;
    let name = valid_name(name.as_bytes()).ok_or_else(|| error(INVALID_NAME))?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(error(&format!("Engine '{engine}' not found")));
    }
    Ok((name, &code[end..]))
}

/// A loaded library.
pub struct Library {
    pub name: String,
    pub code: Bytes,
    functions: Vec<Registered>,
}

impl Library {
    pub fn functions(&self) -> impl ExactSizeIterator<Item = &FunctionInfo> {
        self.functions.iter().map(|function| &function.info)
    }
}

/// The loaded libraries, and their interpreter, which is created when it is needed.
#[derive(Default)]
pub struct Libraries {
    interpreter: Option<(Interpreter, Registry)>,
    loaded: BTreeMap<String, Library>,
    supervisor: Option<Arc<dyn Supervisor>>,
}

impl fmt::Debug for Libraries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Libraries({})", self.loaded.len())
    }
}

/// A copy starts empty. Its owner loads the libraries again.
impl Clone for Libraries {
    fn clone(&self) -> Libraries {
        Libraries { supervisor: self.supervisor.clone(), ..Libraries::default() }
    }
}

impl Libraries {
    /// Sets the supervisor that can stop functions, as for scripts.
    pub fn set_supervisor(&mut self, supervisor: Option<Arc<dyn Supervisor>>) {
        *self = Libraries { supervisor, ..Libraries::default() };
    }

    /// All loaded libraries, by name.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.loaded.values()
    }

    /// The name in the first line of a library.
    ///
    /// # Errors
    /// The error reply, if the line is invalid.
    pub fn name_of(code: &[u8]) -> Result<String, Reply> {
        header(code).map(|(name, _)| name)
    }

    /// Loads exactly these libraries. Skips any that loaded before, but fail to load now.
    pub fn keep<'a>(&mut self, codes: impl Iterator<Item = &'a Bytes>) {
        let mut before = std::mem::take(&mut self.loaded);
        for code in codes {
            let Ok(name) = Libraries::name_of(code) else { continue };
            match before.remove(&name).filter(|library| library.code == *code) {
                Some(library) => drop(self.loaded.insert(name, library)),
                None => drop(self.install(code, false)),
            }
            // Stopping a library also drops the functions of all others.
            if self.interpreter.is_none() {
                before.clear();
            }
        }
    }

    /// Loads a library, and replaces one with the same name.
    ///
    /// # Errors
    /// The error reply. Nothing has changed.
    pub fn load(&mut self, code: &Bytes) -> Result<&Library, Reply> {
        self.install(code, true)
    }

    /// Only a new library has limits on its memory and its steps: the others were accepted, in
    /// another order.
    fn install(&mut self, code: &Bytes, is_new: bool) -> Result<&Library, Reply> {
        let (name, body) = header(code)?;
        // One command can load thousands of libraries, each too short to poll the supervisor.
        if self.supervisor.as_ref().is_some_and(|supervisor| !supervisor.may_continue()) {
            return Err(Stopped::KILLED.into());
        }
        let functions = self.run(body, is_new)?;
        if functions.is_empty() {
            return Err(Reply::error("ERR No functions registered"));
        }
        let others = self.loaded.values().filter(|library| library.name != name);
        let lowercase = |info: &FunctionInfo| info.name.to_ascii_lowercase();
        let names: BTreeMap<String, usize> =
            functions.iter().map(|function| lowercase(&function.info)).zip(0..).collect();
        if let Some(taken) =
            others.flat_map(Library::functions).filter_map(|info| names.get(&lowercase(info))).min()
        {
            return Err(Reply::error(format!(
                "ERR Function {} already exists",
                functions[*taken].info.name
            )));
        }
        let library = Library { name: name.clone(), code: Bytes::copy_from_slice(code), functions };
        self.loaded.insert(name.clone(), library);
        Ok(&self.loaded[&name])
    }

    /// Runs the text of a library. Returns the functions that it registers.
    fn run(&mut self, body: &[u8], is_new: bool) -> Result<Vec<Registered>, Reply> {
        let (interpreter, registry) = self.interpreter()?;
        *registry.get() = Some(Vec::new());
        let limit = is_new.then(|| interpreter.library_limit(body.len()));
        let result = interpreter.compile(body, LIBRARY).and_then(|compiled| match compiled {
            Ok(body) => {
                let failed =
                    |why: Vec<u8>| [b"ERR Error registering functions: ", &why[..]].concat();
                Ok(interpreter.load_library(&body, limit)?.map_err(failed))
            }
            Err(why) => Ok(Err(format!("ERR Error compiling function: {why}").into_bytes())),
        });
        let functions = registry.get().take().unwrap_or_default();
        match result {
            Ok(Ok(())) => Ok(functions),
            Ok(Err(why)) => Err(Reply::error(why)),
            Err(stopped) => {
                self.stop();
                Err(match stopped {
                    Stopped::TOO_LARGE if is_new => Reply::error(TOO_LARGE),
                    Stopped::TOO_LONG if is_new => Reply::error(TOO_LONG),
                    _ => stopped.into(),
                })
            }
        }
    }

    fn interpreter(&mut self) -> Result<&(Interpreter, Registry), Reply> {
        if self.interpreter.is_none() {
            let registry = Registry::default();
            let interpreter = Interpreter::new(self.supervisor.clone(), Some(&registry));
            let interpreter = interpreter.map_err(|error| Reply::error(format!("ERR {error}")))?;
            self.interpreter = Some((interpreter, registry));
        }
        Ok(self.interpreter.as_ref().expect("it was created"))
    }

    /// The interpreter cannot be used again, and the functions are in it.
    fn stop(&mut self) {
        *self = self.clone();
    }

    /// The description of a function.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<&FunctionInfo> {
        self.registered(name).map(|function| &function.info)
    }

    fn registered(&self, name: &[u8]) -> Option<&Registered> {
        let mut all = self.loaded.values().flat_map(|library| &library.functions);
        all.find(|function| function.info.is_called(name))
    }

    /// Runs a function. If it was stopped, the caller must undo what it did, and load all libraries
    /// again.
    ///
    /// # Panics
    /// If there is no such function.
    pub fn call(&mut self, name: &[u8], call: &ScriptArguments<'_>, host: Box<dyn Host>) -> Ran {
        let function = self.registered(name).expect("the caller found it a moment ago");
        let (interpreter, _) = self.interpreter.as_ref().expect("it has loaded the function");
        let ran = interpreter.run_function(&function.run, &function.info.name, call, host);
        // Unlike scripts, a function may have changed variables of its library, and they cannot be
        // undone.
        if ran.0.is_err() {
            self.stop();
        }
        ran
    }
}
