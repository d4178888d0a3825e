//! Keyspaces that are no longer declared in the configuration.
//!
//! **Problem:** a typo in the configuration must not hide data. But a keyspace that was declared by mistake should
//! disappear with its declaration.
//!
//! **Idea:** a node starts without an undeclared keyspace if that has no data here. Its log stays with the votes of
//! this node. The directory keeps its old declaration, in case it is declared again.
//!
//! ```text
//! declarations in the directory   one line per keyspace, which starts with `-` if the last run did not serve it
//! ```

use crate::OpenError;
use quorate_consensus::raft::{Entry, Payload};
use quorate_kv::{Envelope, growth_len_bytes};
use quorate_node::Machine;
use quorate_node::declaration::{Declarations, Keyspace};
use quorate_storage::Identity;

const UNDECLARED: char = '-';

/// A keyspace that has had a log in this directory.
pub(crate) struct KnownKeyspace {
    pub(crate) keyspace: Keyspace,
    /// Whether the last run served it.
    pub(crate) was_declared: bool,
}

impl KnownKeyspace {
    /// Parses a line; `None` if this version does not know this kind of keyspace.
    pub(crate) fn of_line(line: &str) -> Option<KnownKeyspace> {
        let undeclared = line.strip_prefix(UNDECLARED);
        let keyspace = Keyspace::of_canonical_line(undeclared.unwrap_or(line))?;
        Some(KnownKeyspace { keyspace, was_declared: undeclared.is_none() })
    }
}

/// The keyspaces that have had a log in the directory.
pub(crate) fn known(identity: &Identity) -> Vec<KnownKeyspace> {
    identity.declarations.lines().filter_map(KnownKeyspace::of_line).collect()
}

/// The lines that the directory records when a node runs with these declarations.
pub(crate) fn lines(declarations: &Declarations, known: &[KnownKeyspace]) -> String {
    let undeclared = known.iter().filter(|known| declarations.get(&known.keyspace.name).is_none());
    let undeclared = undeclared.map(|known| format!("{UNDECLARED}{}\n", known.keyspace.canonical_line()));
    declarations.canonical_text() + &undeclared.collect::<String>()
}

/// The error for an undeclared keyspace with data.
pub(crate) fn refuse(keyspace: &Keyspace) -> OpenError {
    OpenError::NotDeclared { keyspace: keyspace.name.clone(), was: keyspace.canonical_line() }
}

/// Whether a keyspace with a leader has data. `unapplied` is the end of its log that is not in its tables.
pub(crate) fn has_data(machine: Machine, unapplied: &[Entry]) -> bool {
    let grows = |entry: &Entry| match &entry.payload {
        Payload::Command(command) => {
            Envelope::decode(command.clone()).is_ok_and(|envelope| growth_len_bytes(&envelope.command) > 0)
        }
        _ => false,
    };
    match machine {
        Machine::Keys(machine) => {
            let view = machine.view();
            view.key_count() > 0 || !view.leases().is_empty() || unapplied.iter().any(grows)
        }
        Machine::Redis(machine) => {
            machine.into_sizes_after(unapplied.to_vec()).iter().any(|size| size.keys > 0)
        }
    }
}
