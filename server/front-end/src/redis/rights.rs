//! The user of a connection, and its rights in each keyspace.
//!
//! Redis keys use the same ranges as etcd keys: a role that may read `player/` may read these Redis keys, too.

use super::databases::Databases;
use quorate_driver::Keyspace;
use quorate_kv::{Auth, User};
use quorate_redis_data::{Command, Denial, Rights};
use quorate_redis_server::{CommandFailure, Homes, Login};
use quorate_types::{GroupId, Lock, RequestFailure};
use std::sync::{Arc, Mutex};

/// The last login of a connection. It can be invalid by now.
#[derive(Default)]
pub(super) struct Identity {
    pub login: Option<Login>,
    /// The node uses the keyspaces of the user for a service, which has checked the permissions itself.
    pub is_service: bool,
    /// The last rights, with the revision of the users, the generation of the catalog and the keyspace.
    last: Mutex<(Source, Arc<Rights>)>,
}

type Source = (u64, u64, GroupId);

/// Whether a login is still valid.
pub(super) fn accepts(auth: &Auth, login: &Login) -> bool {
    !auth.is_enabled() || auth.user(&login.user).is_some_and(|user| user.since == login.since)
}

impl Identity {
    pub fn of(auth: &Auth, name: &str) -> Identity {
        let login = auth.user(name).map(|user| Login { user: name.to_owned(), since: user.since });
        Identity { login, is_service: false, last: Mutex::default() }
    }

    /// The user, if access control is enabled and the login is still valid.
    pub fn user<'a>(&self, auth: &'a Auth) -> Option<&'a User> {
        let login = self.login.as_ref().filter(|_| auth.is_enabled())?;
        auth.user(&login.user).filter(|user| user.since == login.since)
    }

    pub fn homes(&self, auth: &Auth) -> Homes {
        self.user(auth).map(|user| user.homes.clone()).unwrap_or_default().into()
    }

    /// Whether `check` holds for the rights in a keyspace of `databases`. It always does without access control.
    pub fn has(
        &self,
        auth: &Auth,
        databases: &Databases,
        keyspace: Option<&Keyspace>,
        check: impl FnOnce(&Rights) -> bool,
    ) -> bool {
        !auth.is_enabled() || keyspace.is_some_and(|keyspace| check(&self.rights(auth, databases, keyspace)))
    }

    /// The rights in a keyspace of `databases`, while access control is enabled.
    pub fn rights(&self, auth: &Auth, databases: &Databases, keyspace: &Keyspace) -> Arc<Rights> {
        if self.is_service {
            return Arc::new(Rights::all());
        }
        let mut last = self.last.hold();
        let source = (auth.revision(), databases.generation, keyspace.id());
        if last.0 != source {
            let spans = self.user(auth).map(|user| auth.spans(user, databases.scope(keyspace)));
            *last = (source, Arc::new(spans.map(Rights::new).unwrap_or_default()));
        }
        last.1.clone()
    }

    /// Checks whether the user may run a command.
    ///
    /// # Errors
    /// The reason, if not.
    pub fn permit(
        &self,
        auth: &Auth,
        databases: &Databases,
        command: &Command,
    ) -> Result<(), CommandFailure> {
        if !auth.is_enabled() {
            return Ok(());
        }
        let keyspace = databases.get(command.database()).ok_or(RequestFailure::NoKeyspace)?;
        self.rights(auth, databases, keyspace).permit(command).map_err(|denial| match denial {
            Denial::Command => CommandFailure::CommandNotPermitted { command: command.spec().name },
            Denial::Key => CommandFailure::KeyNotPermitted,
        })
    }
}
