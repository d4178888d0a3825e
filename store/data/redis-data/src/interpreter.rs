//! The scripts and functions that this replica has compiled. They are not part of the state: both
//! are loaded from their databases.
//!
//! **Invariant:** nobody calls a function of a library that is no longer in the database.

use crate::databases::database::Database;
use crate::lua::{Host, Libraries, Ran, ScriptArguments, Scripts, Supervisor};
use crate::value::Value;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::StateHash;
use std::sync::Arc;

#[derive(Clone, Default, Debug)]
pub(crate) struct Interpreter {
    pub(crate) scripts: Scripts,
    libraries: Libraries,
    /// The state of the database from which the libraries were loaded.
    loaded_from: Option<StateHash>,
}

impl Interpreter {
    /// Sets the supervisor that can stop scripts.
    pub(crate) fn set_supervisor(&mut self, supervisor: Option<Arc<dyn Supervisor>>) {
        self.scripts.set_supervisor(supervisor.clone());
        self.libraries.set_supervisor(supervisor);
        self.loaded_from = None;
    }

    /// The libraries in this database. Loads them if they have changed.
    pub(crate) fn libraries(&mut self, database: &Database) -> &mut Libraries {
        let hash = Some(database.keys().hash());
        // Stopping a function unloads all libraries.
        if self.loaded_from != hash || self.libraries.all().len() != database.len() {
            // The codes are slices, so this copies none of them.
            let codes: Vec<Bytes> = codes(database);
            self.libraries.keep(codes.iter());
            self.loaded_from = hash;
        }
        &mut self.libraries
    }

    /// Calls a function of the loaded libraries.
    pub(crate) fn call(
        &mut self,
        function: &[u8],
        call: &ScriptArguments<'_>,
        host: Box<dyn Host>,
    ) -> Ran {
        self.libraries.call(function, call, host)
    }

    /// Loads a library that is not in the database yet.
    ///
    /// # Errors
    /// The error reply, if it cannot be loaded.
    pub(crate) fn load(&mut self, code: &Bytes) -> Result<(), Reply> {
        self.libraries.load(code)?;
        // If the change is undone, the database is as it was before, but the loaded library is not.
        self.loaded_from = None;
        Ok(())
    }
}

/// The texts of the libraries in a database, ordered by name.
pub(crate) fn codes(database: &Database) -> Vec<Bytes> {
    let mut codes = Vec::with_capacity(database.len());
    for entry in database.iter() {
        if let Value::String(text) = entry.value {
            codes.push((entry.name, text.to_bytes()));
        }
    }
    codes.sort_by_key(|(name, _)| *name);
    codes.into_iter().map(|(_, code)| code).collect()
}
