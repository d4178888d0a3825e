//! The texts of the scripts that clients have sent.
//!
//! **Problem.** Clients send a script once, and then only its digest. A transaction that gets
//! `NOSCRIPT` has executed its other commands nevertheless. So a script must not get lost with a
//! leader. **Idea.** Each text is a string in a database that clients cannot select. It is
//! replicated, stored and undone like all data, and survives `FLUSHALL`.
//!
//! **Invariant.** The scripts of `EVAL` and those of `SCRIPT LOAD` have separate limits. So an
//! application that sends a new text with each `EVAL` evicts no script that another one has loaded.
//! The leader chooses the scripts that it has not used for the longest time, and the log contains
//! their deletion.
//!
//! ```text
//! key    =  SHA-1 digest
//! value  =  1 EVAL, 2 SCRIPT LOAD | text
//! ```

use crate::command::Command;
use crate::context::Edit;
use crate::databases::effect::{Change, Effect, Expiry};
use crate::databases::entry::{Entry, UnixMs};
use crate::dataset::Dataset;
use crate::limits::request_budget::LOOKUP_STEPS;
use crate::lua::{Digest, Script as Compiled, digest_of, parse_digest};
use crate::spec::{Run, Script};
use crate::value::{Element, StringEncoding, Value};
use bytes::Bytes;
use quorate_resp::Reply;

/// The maximum size of all scripts from one source.
pub(crate) const TEXTS_LEN_MAX_BYTES: usize = 8 << 20;
/// They may grow to this size even on a full node. Some clients need `SCRIPT LOAD` to release a
/// lock.
const TEXTS_LEN_MIN_BYTES: usize = 256 << 10;
/// A compiled script needs about this many times the memory of its text.
const COMPILED_FACTOR: usize = 4;
/// The work to compile a byte.
pub(crate) const COMPILE_STEPS: usize = 4;

/// The command that has stored a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    Eval = 1,
    Load = 2,
}

impl Source {
    /// The maximum number of scripts. That of `EVAL` is the same as in Valkey.
    fn count_max(self) -> usize {
        match self {
            Source::Eval => 500,
            Source::Load => 4096,
        }
    }
}

/// The value of a stored script.
fn value(entry: Entry<'_>) -> Option<Element<'_>> {
    if let Value::String(text) = entry.value { Some(text.element()) } else { None }
}

impl Dataset {
    /// The number of the database with the scripts.
    #[must_use]
    pub fn script_database(&self) -> u16 {
        self.library_database() + 1
    }

    /// The digest and the text of each script of `SCRIPT LOAD`. Backups have only these: those of
    /// `EVAL` differ between shards, and could displace them.
    pub fn loaded_scripts(&self) -> impl Iterator<Item = (&[u8], Bytes)> {
        self.state().scripts().iter().filter_map(|entry| {
            let stored = value(entry).filter(|stored| stored[0] == Source::Load as u8)?;
            Some((entry.name, stored.to_bytes().slice(1..)))
        })
    }

    /// Whether the command is `EVALSHA` or `EVALSHA_RO` of a script that this dataset does not
    /// have.
    #[must_use]
    pub fn lacks_script(&self, command: &Command) -> bool {
        matches!(command.spec.run, Run::Script(Script::Name { .. }))
            && self.find_script(&command.arguments[1]).is_none()
    }

    /// Stores the scripts of `EVAL` and `SCRIPT LOAD` among these commands, without running them.
    /// Returns the effects, which were applied. A [dry run](Dataset::dry_run) needs this, because
    /// it changes nothing.
    pub fn store_scripts(&mut self, now: UnixMs, commands: &[Command]) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.budget().begin();
        for command in commands {
            let Some(text) = command.script_text() else { continue };
            let source = if command.runs_script() { Source::Eval } else { Source::Load };
            let is_full = command.resource_limit.is_some() || self.is_full();
            let digest = digest_of(text);
            if compile(self, digest, text).is_ok() {
                let mut edit = Edit {
                    dataset: self,
                    database: 0,
                    now,
                    seed: 0,
                    arguments: &[],
                    effects: &mut effects,
                };
                store(&mut edit, &digest, text, source, is_full);
            }
        }
        self.end_request();
        effects
    }

    /// The digest of the stored script with this name, in any case.
    pub(crate) fn find_script(&self, name: &[u8]) -> Option<Digest> {
        parse_digest(name).filter(|digest| self.stored_script(digest).is_some())
    }

    pub(crate) fn script_text(&self, digest: &Digest) -> Option<Bytes> {
        self.stored_script(digest).map(|value| value.to_bytes().slice(1..))
    }

    fn stored_script(&self, digest: &Digest) -> Option<Element<'_>> {
        self.state().scripts().get(digest).and_then(value)
    }
}

/// The compiled form of a script, which is a local cache. If the node has no memory for more, it
/// loses the others.
pub(crate) fn compile(
    dataset: &mut Dataset,
    digest: Digest,
    text: &Bytes,
) -> Result<Compiled, Reply> {
    if let Some(script) = dataset.interpreter().scripts.find(digest) {
        return Ok(script);
    }
    let compiled_bytes = COMPILED_FACTOR * text.len();
    dataset.budget().expect(COMPILE_STEPS * text.len())?;
    dataset.budget().allocate(compiled_bytes)?;
    dataset.budget().note_steps((COMPILE_STEPS * text.len()) as u64);
    if !dataset.reserve(compiled_bytes, 0) {
        dataset.interpreter().scripts.flush();
    }
    dataset.interpreter().scripts.load(digest, text)
}

/// Stores a script that compiles, and evicts others if it needs their space. `is_full` says that
/// the memory or the disk is full. Returns false if the script is too long; then nothing has
/// changed.
pub(crate) fn store(
    edit: &mut Edit<'_>,
    digest: &Digest,
    text: &Bytes,
    source: Source,
    is_full: bool,
) -> bool {
    if edit.dataset.stored_script(digest).is_some_and(|value| value[0] >= source as u8) {
        return true;
    }

    // The text must not make the entry too long for the changes of its script.
    let is_in_the_way = source == Source::Eval && 2 * text.len() > edit.dataset.entry_len_bytes();
    if text.len() > TEXTS_LEN_MAX_BYTES || is_in_the_way || edit.dataset.scope().is_dry_run() {
        return false;
    }

    let scripts = edit.dataset.state().scripts();
    edit.budget().note_steps((LOOKUP_STEPS * scripts.len()) as u64);
    let of_source = scripts.iter().filter_map(|entry| {
        let value = value(entry).filter(|value| value[0] == source as u8)?;
        Some((Digest::try_from(entry.name).ok()?, entry.record.version, value.len() - 1))
    });
    let mut others: Vec<(Digest, u64, usize)> = of_source.collect();
    let mut len_bytes: usize = others.iter().map(|(.., len_bytes)| len_bytes).sum();

    // Without free space, a script must take the place of others.
    let len_max_bytes = if !is_full && edit.dataset.reserve(text.len(), 0) {
        TEXTS_LEN_MAX_BYTES
    } else {
        len_bytes.clamp(TEXTS_LEN_MIN_BYTES, TEXTS_LEN_MAX_BYTES)
    };
    if text.len() > len_max_bytes {
        return false;
    }

    let database = edit.dataset.script_database();
    let fits = |count: usize, len_bytes: usize| {
        count < source.count_max() && len_bytes + text.len() <= len_max_bytes
    };
    if !fits(others.len(), len_bytes) {
        // The script that was not used for the longest time comes last, and is evicted first.
        let compiled = &edit.dataset.interpreter().scripts;
        others.sort_by_cached_key(|(key, version, _)| {
            std::cmp::Reverse((compiled.last_use(key), *version, *key))
        });
    }
    while !fits(others.len(), len_bytes)
        && let Some((key, _, evicted_len_bytes)) = others.pop()
    {
        len_bytes -= evicted_len_bytes;
        edit.make_in(database, Change::Delete { key: Bytes::copy_from_slice(&key) });
    }

    let key = Bytes::copy_from_slice(digest);
    let value = [&[source as u8], &text[..]].concat().into();
    edit.make_in(
        database,
        Change::PutString { key, value, encoding: StringEncoding::Auto, expiry: Expiry::Never },
    );
    true
}
