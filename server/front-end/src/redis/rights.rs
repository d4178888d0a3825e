//! The principal of a connection, and its rights in each keyspace.
//!
//! Redis keys use the same ranges as etcd keys: a role that may read `player/` may read these Redis
//! keys, too.

use super::databases::Databases;
use crate::access::{Principal, is_login_valid};
use quorate_driver::Keyspace;
use quorate_kv::{Auth, User};
use quorate_node::declaration;
use quorate_redis_data::{Command, Denial, Rights};
use quorate_redis_server::{Acl, CommandFailure, Homes, Login};
use quorate_types::RequestFailure;
use std::borrow::Cow;
use std::sync::OnceLock;
use tokio::sync::watch;

/// **Invariant:** what it has cached counts only while the users are unchanged.
#[derive(Clone)]
pub(super) struct Access {
    /// As of the last login, which can be invalid by now.
    pub principal: Principal,
    /// The node uses the keyspaces of the user for a service, which has checked the permissions
    /// itself.
    pub is_service: bool,
    users: watch::Receiver<Auth>,
    auth: Auth,
    has_user: bool,
    /// By the position of the keyspace.
    rights: Vec<OnceLock<Rights>>,
}

/// Whether a login is still valid.
pub(super) fn accepts(auth: &Auth, login: &Login) -> bool {
    !auth.is_enabled()
        || auth
            .user(&login.user)
            .is_some_and(|user| is_login_valid(user, login.since, login.password))
}

/// Whether a keyspace is the home of a tenant.
pub(super) fn is_of_tenant(auth: &Auth, keyspace: &str) -> bool {
    auth.users().any(|(_, user)| user.is_tenant() && user.homes.contains(keyspace))
}

/// Whether a keyspace has a database number, and is no tenant's.
pub(super) fn is_open(auth: &Auth, keyspace: &declaration::Keyspace) -> bool {
    keyspace.has_numbers() && !is_of_tenant(auth, &keyspace.name)
}

/// Whether the patterns of a user count in the keyspace at this position: in its home, or without
/// one, in each open keyspace.
pub(super) fn is_own(auth: &Auth, user: &User, databases: &Databases, index: usize) -> bool {
    let keyspace = &databases.keyspaces[index];
    user.has_home(databases.scope(keyspace))
        || user.homes.is_empty() && is_open(auth, &databases.declared[index])
}

impl Access {
    /// `default` is the keyspace with the users.
    pub fn new(default: &Keyspace, principal: Principal) -> Access {
        let mut users = default.users();
        let auth = users.borrow_and_update().clone();
        let has_user = principal.user(&auth).is_some();
        Access { principal, is_service: false, users, auth, has_user, rights: Vec::new() }
    }

    #[inline]
    pub fn is_outdated(&self) -> bool {
        self.users.has_changed().unwrap_or(true)
    }

    /// Call this after a change of the principal or of the keyspaces.
    pub fn refresh(&mut self, databases: &Databases) {
        self.auth = self.users.borrow_and_update().clone();
        self.has_user = self.principal.user(&self.auth).is_some();
        self.rights = vec![
            OnceLock::new();
            if self.auth.is_enabled() { databases.keyspaces.len() } else { 0 }
        ];
    }

    /// The users that this node has now.
    pub fn auth(&self) -> Cow<'_, Auth> {
        if self.is_outdated() {
            Cow::Owned(self.users.borrow().clone())
        } else {
            Cow::Borrowed(&self.auth)
        }
    }

    #[inline]
    pub fn is_enabled(&self) -> bool {
        if self.is_outdated() { self.is_enabled_now() } else { self.auth.is_enabled() }
    }

    #[cold]
    fn is_enabled_now(&self) -> bool {
        self.users.borrow().is_enabled()
    }

    /// The name of the user, if access control is enabled and the login is still valid.
    pub fn name(&self) -> Option<&str> {
        self.principal
            .name()
            .filter(|_| if self.is_outdated() { self.is(|_| true) } else { self.has_user })
    }

    /// Whether there is such a user, and `check` holds for it.
    pub fn is(&self, check: fn(&User) -> bool) -> bool {
        self.principal.user(&self.auth()).is_some_and(check)
    }

    pub fn homes(&self) -> Homes {
        self.principal.user(&self.auth()).map(|user| user.homes.clone()).unwrap_or_default().into()
    }

    /// Whether `check` holds for the rights in the keyspace at this position. It always does
    /// without access control.
    pub fn has(
        &self,
        databases: &Databases,
        index: usize,
        check: impl FnOnce(&Rights) -> bool,
    ) -> bool {
        !self.is_enabled() || check(&self.rights(databases, index))
    }

    /// The rights in a keyspace of the session's `databases`, while access control is enabled.
    pub fn rights(&self, databases: &Databases, index: usize) -> Cow<'_, Rights> {
        match self.rights.get(index).filter(|_| !self.is_outdated()) {
            Some(cached) => {
                Cow::Borrowed(cached.get_or_init(|| self.find_rights(databases, index)))
            }
            None => Cow::Owned(self.find_rights(databases, index)),
        }
    }

    /// The same for any databases.
    pub fn find_rights(&self, databases: &Databases, index: usize) -> Rights {
        let auth = self.auth();
        match (databases.keyspaces.get(index), self.principal.user(&auth)) {
            (Some(_), _) if self.is_service => Rights::all(),
            (keyspace, Some(user)) => {
                let scope = keyspace.map(|keyspace| databases.scope(keyspace));
                let mut rights =
                    scope.map(|scope| Rights::new(auth.spans(user, scope))).unwrap_or_default();
                rights.user = self.principal.name().unwrap_or_default().to_owned().into();
                rights.address = self.principal.address.to_string().into();
                if !user.acl.is_empty() {
                    let has_patterns = keyspace.is_some() && is_own(&auth, user, databases, index);
                    Acl::of(&user.acl).apply_to(&mut rights, has_patterns);
                }
                rights
            }
            _ => Rights::default(),
        }
    }

    /// Completes when a change of the users forbids a command.
    pub async fn revoked(mut self, databases: &Databases, command: &Command) {
        while self.users.changed().await.is_ok() {
            self.refresh(databases);
            if self.permit(databases, command).is_err() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Checks whether the user may run a command.
    ///
    /// # Errors
    /// The reason, if not.
    #[inline]
    pub fn permit(&self, databases: &Databases, command: &Command) -> Result<(), CommandFailure> {
        if self.is_enabled() { self.permit_user(databases, command) } else { Ok(()) }
    }

    fn permit_user(&self, databases: &Databases, command: &Command) -> Result<(), CommandFailure> {
        databases.get(command.database()).ok_or(RequestFailure::NoKeyspace)?;
        self.rights(databases, databases.index(command.database())).permit(command).map_err(
            |denial| match denial {
                Denial::Command => {
                    CommandFailure::CommandNotPermitted { command: command.spec().name }
                }
                Denial::Key => CommandFailure::KeyNotPermitted,
            },
        )
    }
}
