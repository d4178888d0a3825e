//! The data model of access control.

use crate::keys::KeyRange;
use imbl::OrdMap;
use quorate_types::Bytes;
use std::collections::BTreeSet;
use std::fmt;

/// The name of the required user, and of the role with all permissions.
pub const ROOT: &str = "root";
/// During a rotation, a user has an old password and a new one.
pub const PASSWORDS_MAX: usize = 2;

/// The kind of access that a permission allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Read,
    Write,
    ReadWrite,
    /// Reading and writing, compaction and backups. Only for all keys of a named keyspace, and not
    /// for `default`, whose backups contain the users.
    Owner,
}

impl Access {
    #[must_use]
    pub fn reads(self) -> bool {
        self != Access::Write
    }

    #[must_use]
    pub fn writes(self) -> bool {
        self != Access::Read
    }
}

/// Access to a range of keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Permission {
    /// The name of its keyspace. Empty: the home keyspaces of each user who has the role.
    pub keyspace: String,
    pub access: Access,
    pub range: KeyRange,
}

impl Permission {
    /// What identifies it in a role.
    pub(crate) fn id(&self) -> (&str, &KeyRange) {
        (&self.keyspace, &self.range)
    }
}

/// The keyspace that a request uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scope<'a> {
    pub keyspace: &'a str,
    /// Whether it is the home of all users who have none of their own.
    pub is_shared: bool,
}

impl Scope<'static> {
    /// The keyspace that contains the users.
    pub const DEFAULT: Self = Scope { keyspace: "default", is_shared: true };
}

/// A named set of permissions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Role {
    /// Sorted by keyspace and range, without duplicates.
    pub permissions: Vec<Permission>,
}

/// A user, who can log in.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The hashes of up to [`PASSWORDS_MAX`] passwords, the oldest first. Without any, the user
    /// logs in only with a client certificate. A login ends when its password is removed.
    pub password_hashes: Vec<Bytes>,
    /// The access revision at which all earlier logins ended: the user was created or disabled, or
    /// its homes or all its passwords were replaced.
    pub since: u64,
    pub roles: BTreeSet<String>,
    /// The names of the keyspaces that the user gets without selecting one. Empty: the shared ones.
    pub homes: BTreeSet<String>,
    /// Rules for Redis data, as `ACL LIST` shows them. Empty: only the roles count.
    pub acl: String,
}

impl User {
    /// Whether `ACL SETUSER` has turned it off. Then it can do nothing, with any protocol.
    #[must_use]
    pub fn is_disabled(&self) -> bool {
        self.acl.starts_with("off")
    }

    #[must_use]
    pub fn is_root(&self) -> bool {
        self.roles.contains(ROOT)
    }

    /// Whether the user sees only its own keyspaces, and not the state of the cluster.
    #[must_use]
    pub fn is_tenant(&self) -> bool {
        !self.homes.is_empty() && !self.is_root()
    }

    /// Whether permissions that name no keyspace apply to this one.
    #[must_use]
    pub fn has_home(&self, scope: Scope<'_>) -> bool {
        if self.homes.is_empty() { scope.is_shared } else { self.homes.contains(scope.keyspace) }
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("since", &self.since)
            .field("roles", &self.roles)
            .finish_non_exhaustive()
    }
}

/// All users and roles. A copy costs O(1).
#[derive(Clone, PartialEq, Eq)]
pub struct Auth {
    pub(crate) enabled: bool,
    pub(crate) revision: u64,
    pub(crate) secret: Bytes,
    pub(crate) users: OrdMap<String, User>,
    pub(crate) roles: OrdMap<String, Role>,
}

impl Default for Auth {
    fn default() -> Self {
        Auth {
            enabled: false,
            revision: 1,
            secret: Bytes::new(),
            users: OrdMap::new(),
            roles: OrdMap::new(),
        }
    }
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Auth");
        shown
            .field("enabled", &self.enabled)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

impl Auth {
    /// Whether access control is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Counts the changes of the access rules, from 1.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The key with which members sign tokens. Must never be shown or logged.
    #[must_use]
    pub fn secret(&self) -> &Bytes {
        &self.secret
    }

    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// All users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// All roles, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &Role)> {
        self.roles.iter().map(|(name, role)| (name.as_str(), role))
    }
}

/// A change of the access rules. Each effective change increases their revision, except
/// [`AuthCommand::Enable`].
#[derive(Clone, PartialEq, Eq)]
pub enum AuthCommand {
    /// Enables access control. If it is already enabled, this only sets a secret if there is none,
    /// as after a restore.
    Enable {
        /// Signs tokens from now on. Random; the proposer creates it.
        secret: Bytes,
    },
    /// Disables access control.
    Disable,
    UserAdd {
        name: String,
        /// The hash of the password ([`User::password_hashes`]).
        password_hash: Option<Bytes>,
    },
    UserDelete {
        name: String,
    },
    /// Replaces all passwords of a user by one. A user without a password still has none.
    UserChangePassword {
        name: String,
        /// The hash of the new password ([`User::password_hashes`]).
        password_hash: Bytes,
    },
    /// Adds a second password to a user who has one. All logins stay valid.
    UserAddPassword {
        name: String,
        password_hash: Bytes,
    },
    /// Removes the older one of the two passwords of a user.
    UserRemoveOldPassword {
        name: String,
    },
    UserGrantRole {
        user: String,
        role: String,
    },
    UserRevokeRole {
        user: String,
        role: String,
    },
    RoleAdd {
        name: String,
    },
    /// Deletes a role and removes it from all users.
    RoleDelete {
        name: String,
    },
    /// Adds a permission to a role. Replaces a permission for exactly the same range.
    RoleGrantPermission {
        role: String,
        permission: Permission,
    },
    /// Removes the permission for exactly this range from a role.
    RoleRevokePermission {
        role: String,
        /// As [`Permission::keyspace`].
        keyspace: String,
        range: KeyRange,
    },
    /// Replaces the home keyspaces of a user, who must then log in again.
    UserSetHomes {
        name: String,
        homes: BTreeSet<String>,
    },
    /// Replaces the passwords and the [rules](User::acl) of a user, and creates it if necessary.
    UserSetAcl {
        name: String,
        password_hashes: Vec<Bytes>,
        acl: String,
        /// The revision of the access rules that these are derived from. With another one, the
        /// command is rejected.
        revision: u64,
    },
}

impl fmt::Debug for AuthCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The secret and the hashes must not appear in logs.
        let (what, whom) = match self {
            AuthCommand::Enable { .. } => ("Enable", ""),
            AuthCommand::Disable => ("Disable", ""),
            AuthCommand::UserAdd { name, .. } => ("UserAdd", name.as_str()),
            AuthCommand::UserDelete { name } => ("UserDelete", name.as_str()),
            AuthCommand::UserChangePassword { name, .. } => ("UserChangePassword", name.as_str()),
            AuthCommand::UserAddPassword { name, .. } => ("UserAddPassword", name.as_str()),
            AuthCommand::UserRemoveOldPassword { name } => ("UserRemoveOldPassword", name.as_str()),
            AuthCommand::UserGrantRole { user, .. } => ("UserGrantRole", user.as_str()),
            AuthCommand::UserRevokeRole { user, .. } => ("UserRevokeRole", user.as_str()),
            AuthCommand::UserSetHomes { name, .. } => ("UserSetHomes", name.as_str()),
            AuthCommand::UserSetAcl { name, .. } => ("UserSetAcl", name.as_str()),
            AuthCommand::RoleAdd { name } => ("RoleAdd", name.as_str()),
            AuthCommand::RoleDelete { name } => ("RoleDelete", name.as_str()),
            AuthCommand::RoleGrantPermission { role, .. } => ("RoleGrantPermission", role.as_str()),
            AuthCommand::RoleRevokePermission { role, .. } => {
                ("RoleRevokePermission", role.as_str())
            }
        };
        f.debug_tuple(what).field(&whom).finish()
    }
}

/// The source of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum By {
    /// A user who was authenticated by a front end.
    User {
        name: String,
        /// The revision of the access rules that the front end knew. If it has changed since, the
        /// command is rejected.
        auth_revision: u64,
    },
    /// A node, or the program that embeds it. It has all permissions.
    Node,
}
