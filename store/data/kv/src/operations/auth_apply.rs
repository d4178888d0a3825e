//! Changes of the access rules, and the permission check for commands.
//!
//! Each change first does all checks that can reject it. The messages and the order of the checks
//! match etcd.

use crate::auth::{
    Access, Auth, AuthCommand, By, PASSWORDS_MAX, Permission, ROOT, Role, Scope, User,
};
use crate::operations::envelope::Envelope;
use crate::requests::request::{KeyRange, Outcome, Refusal};
use crate::rights::needs;
use crate::tables::auth_rows as rows;
use crate::tables::lease;
use crate::tables::row;
use crate::tables::staged_rows::StagedRows;
use crate::tables::state::ReadError;
use quorate_types::Bytes;
use std::collections::BTreeSet;

/// The users and roles at the start of the new store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImportedAuth {
    /// Whether access control is enabled.
    pub enabled: bool,
    /// The revision of the access rules.
    pub revision: u64,
    pub users: Vec<ImportedUser>,
    /// Name and permissions.
    pub roles: Vec<(String, Vec<Permission>)>,
}

/// A [`User`] with its name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImportedUser {
    pub name: String,
    pub password_hashes: Vec<Bytes>,
    pub roles: BTreeSet<String>,
    pub homes: BTreeSet<String>,
    pub acl: String,
}

/// Checks the permissions for a command and returns the name of the user. The name is empty for a
/// node, and for anonymous requests while access control is disabled.
pub(crate) fn authorize<'a>(
    auth: &Auth,
    rows: &StagedRows,
    envelope: &'a Envelope,
) -> Result<&'a str, ReadError> {
    let user = match &envelope.by {
        Some(By::Node) => return Ok(""),
        Some(By::User { name, .. }) => name,
        None => "",
    };
    if auth.is_enabled() {
        let rows = rows.read();
        auth.decide::<ReadError>(
            envelope.by.as_ref(),
            Scope::DEFAULT,
            &needs(&envelope.command),
            &|id, check| Ok(lease::all_keys(&rows, id, check)?),
        )?;
    }
    Ok(user)
}

/// Changes the access rules and their rows.
pub(crate) struct AuthChange<'a> {
    pub(crate) auth: &'a mut Auth,
    pub(crate) rows: &'a mut StagedRows,
}

impl AuthChange<'_> {
    pub(crate) fn apply(mut self, command: &AuthCommand) -> Result<Outcome, Refusal> {
        match command {
            AuthCommand::Enable { secret } => self.auth_enable(secret)?,
            AuthCommand::Disable => self.auth_disable(),
            AuthCommand::UserAdd { name, password_hash } => {
                self.user_add(name, password_hash.as_ref())?;
            }
            AuthCommand::UserDelete { name } => self.user_delete(name)?,
            AuthCommand::UserChangePassword { name, password_hash } => {
                self.user_change_password(name, password_hash)?;
            }
            AuthCommand::UserAddPassword { name, password_hash } => {
                self.user_add_password(name, password_hash)?;
            }
            AuthCommand::UserRemoveOldPassword { name } => self.user_remove_old_password(name)?,
            AuthCommand::UserGrantRole { user, role } => self.user_grant_role(user, role)?,
            AuthCommand::UserRevokeRole { user, role } => self.user_revoke_role(user, role)?,
            AuthCommand::RoleAdd { name } => self.role_add(name)?,
            AuthCommand::RoleDelete { name } => self.role_delete(name)?,
            AuthCommand::RoleGrantPermission { role, permission } => {
                self.role_grant_permission(role, permission)?;
            }
            AuthCommand::RoleRevokePermission { role, keyspace, range } => {
                self.role_revoke_permission(role, (keyspace, range))?;
            }
            AuthCommand::UserSetAcl { revision, .. } if *revision != self.auth.revision => {
                return Err(Refusal::AuthRevisionOld);
            }
            AuthCommand::UserSetAcl { name, password_hashes, acl, .. } => {
                self.user_set_acl(name, password_hashes, acl)?;
            }
            AuthCommand::UserSetHomes { name, homes } => self.user_set_homes(name, homes)?,
        }
        Ok(Outcome::Done)
    }

    fn auth_enable(&mut self, secret: &Bytes) -> Result<(), Refusal> {
        if self.auth.enabled && !self.auth.secret.is_empty() {
            return Ok(());
        }
        let root = self.auth.user(ROOT).ok_or(Refusal::RootUserMissing)?;
        if !root.roles.contains(ROOT) {
            return Err(Refusal::RootRoleMissing);
        }
        self.set_auth_state(|auth| (auth.enabled, auth.secret) = (true, secret.clone()));
        Ok(())
    }

    fn auth_disable(&mut self) {
        if self.auth.enabled {
            self.set_auth_state(|auth| {
                auth.enabled = false;
                auth.secret = Bytes::new();
                auth.revision += 1;
            });
        }
    }

    fn user_add(&mut self, name: &str, password_hash: Option<&Bytes>) -> Result<(), Refusal> {
        if self.auth.user(name).is_some() {
            return Err(Refusal::UserExists);
        }
        let since = self.move_auth_revision();
        let user = User {
            password_hashes: password_hash.into_iter().cloned().collect(),
            since,
            roles: BTreeSet::new(),
            homes: BTreeSet::new(),
            acl: String::new(),
        };
        self.set_user(name, Some(user));
        Ok(())
    }

    fn user_delete(&mut self, name: &str) -> Result<(), Refusal> {
        if self.auth.enabled && name == ROOT {
            return Err(Refusal::InvalidAuthManagement);
        }
        self.auth.user(name).ok_or(Refusal::UserNotFound)?;
        self.move_auth_revision();
        self.set_user(name, None);
        Ok(())
    }

    fn user_change_password(&mut self, name: &str, password_hash: &Bytes) -> Result<(), Refusal> {
        let user = self.auth.user(name).ok_or(Refusal::UserNotFound)?.clone();
        // As in etcd, a user of certificates gets none. Rules of Redis only reset a password.
        let has_password = !user.password_hashes.is_empty() || !user.acl.is_empty();
        let password_hashes = has_password.then(|| password_hash.clone()).into_iter().collect();
        let since = self.move_auth_revision();
        self.set_user(name, Some(User { password_hashes, since, ..user }));
        Ok(())
    }

    fn user_add_password(&mut self, name: &str, password_hash: &Bytes) -> Result<(), Refusal> {
        let mut user = self.auth.user(name).ok_or(Refusal::UserNotFound)?.clone();
        match user.password_hashes.len() {
            0 => return Err(Refusal::NoPassword),
            PASSWORDS_MAX.. => return Err(Refusal::TooManyPasswords),
            _ => user.password_hashes.push(password_hash.clone()),
        }
        self.move_auth_revision();
        self.set_user(name, Some(user));
        Ok(())
    }

    fn user_remove_old_password(&mut self, name: &str) -> Result<(), Refusal> {
        let mut user = self.auth.user(name).ok_or(Refusal::UserNotFound)?.clone();
        // So a repeated command never removes the new password, too.
        if user.password_hashes.len() < PASSWORDS_MAX {
            return Err(Refusal::NoOldPassword);
        }
        user.password_hashes.remove(0);
        self.move_auth_revision();
        self.set_user(name, Some(user));
        Ok(())
    }

    fn user_set_homes(&mut self, name: &str, homes: &BTreeSet<String>) -> Result<(), Refusal> {
        let user = self.auth.user(name).ok_or(Refusal::UserNotFound)?.clone();
        if user.homes != *homes {
            let since = self.move_auth_revision();
            self.set_user(name, Some(User { homes: homes.clone(), since, ..user }));
        }
        Ok(())
    }

    fn user_set_acl(
        &mut self,
        name: &str,
        password_hashes: &[Bytes],
        acl: &str,
    ) -> Result<(), Refusal> {
        if password_hashes.len() > PASSWORDS_MAX {
            return Err(Refusal::TooManyPasswords);
        }
        if self.auth.user(name).is_none() {
            self.user_add(name, None)?;
        }

        let was = self.auth.users[name].clone();
        let mut user =
            User { password_hashes: password_hashes.to_vec(), acl: acl.to_owned(), ..was };
        let revision = self.move_auth_revision();
        if user.is_disabled() {
            user.since = revision;
        }
        self.set_user(name, Some(user));
        Ok(())
    }

    fn user_grant_role(&mut self, name: &str, role: &str) -> Result<(), Refusal> {
        let mut user = self.auth.user(name).ok_or(Refusal::UserNotFound)?.clone();
        // The root role need not exist to be granted.
        if role != ROOT && self.auth.role(role).is_none() {
            return Err(Refusal::RoleNotFound);
        }
        if user.roles.insert(role.to_owned()) {
            if role == ROOT {
                // No rule restricts this role, so that nobody can lock out the last administrator.
                user.acl.clear();
            }
            self.move_auth_revision();
            self.set_user(name, Some(user));
        }
        Ok(())
    }

    fn user_revoke_role(&mut self, name: &str, role: &str) -> Result<(), Refusal> {
        if self.auth.enabled && name == ROOT && role == ROOT {
            return Err(Refusal::InvalidAuthManagement);
        }
        let mut user = self.auth.user(name).ok_or(Refusal::UserNotFound)?.clone();
        if !user.roles.remove(role) {
            return Err(Refusal::RoleNotGranted);
        }
        self.move_auth_revision();
        self.set_user(name, Some(user));
        Ok(())
    }

    fn role_add(&mut self, name: &str) -> Result<(), Refusal> {
        if self.auth.role(name).is_some() {
            return Err(Refusal::RoleExists);
        }
        self.move_auth_revision();
        self.set_role(name, Some(Role::default()));
        Ok(())
    }

    fn role_delete(&mut self, name: &str) -> Result<(), Refusal> {
        if self.auth.enabled && name == ROOT {
            return Err(Refusal::InvalidAuthManagement);
        }
        self.auth.role(name).ok_or(Refusal::RoleNotFound)?;
        self.move_auth_revision();
        self.set_role(name, None);
        let holders: Vec<(String, User)> = self
            .auth
            .users()
            .filter(|(_, user)| user.roles.contains(name))
            .map(|(holder, user)| (holder.to_owned(), user.clone()))
            .collect();
        for (holder, mut user) in holders {
            user.roles.remove(name);
            self.set_user(&holder, Some(user));
        }
        Ok(())
    }

    fn role_grant_permission(
        &mut self,
        name: &str,
        permission: &Permission,
    ) -> Result<(), Refusal> {
        let mut role = self.auth.role(name).ok_or(Refusal::RoleNotFound)?.clone();
        let can_be_owned = !["", Scope::DEFAULT.keyspace].contains(&&*permission.keyspace)
            && permission.range == KeyRange::all();
        let is_valid = permission.access != Access::Owner || can_be_owned;
        if !is_valid || permission.range.key.is_empty() || permission.range.is_empty() {
            return Err(Refusal::InvalidAuthManagement);
        }
        let at = role.permissions.binary_search_by(|known| known.id().cmp(&permission.id()));
        match at {
            Ok(at) => role.permissions[at] = permission.clone(),
            Err(at) => role.permissions.insert(at, permission.clone()),
        }
        self.move_auth_revision();
        self.set_role(name, Some(role));
        Ok(())
    }

    fn role_revoke_permission(&mut self, name: &str, id: (&str, &KeyRange)) -> Result<(), Refusal> {
        let mut role = self.auth.role(name).ok_or(Refusal::RoleNotFound)?.clone();
        let at = role.permissions.iter().position(|known| known.id() == id);
        role.permissions.remove(at.ok_or(Refusal::PermissionNotGranted)?);
        self.move_auth_revision();
        self.set_role(name, Some(role));
        Ok(())
    }

    /// Imports access rules into an empty store; `None` if they are inconsistent.
    pub(crate) fn import(mut self, imported: ImportedAuth) -> Option<()> {
        let ImportedAuth { enabled, revision, users, roles } = imported;
        if !enabled && users.is_empty() && roles.is_empty() {
            return Some(());
        }
        let is_root = |user: &ImportedUser| user.name == ROOT && user.roles.contains(ROOT);
        if enabled && !users.iter().any(is_root) {
            return None;
        }
        let revision = revision.max(2);
        self.set_auth_state(|auth| (auth.enabled, auth.revision) = (enabled, revision));
        for (name, mut permissions) in roles {
            if name.is_empty() || self.auth.role(&name).is_some() {
                return None;
            }
            permissions.sort_by(|a, b| a.id().cmp(&b.id()));
            permissions.dedup_by(|a, b| a.id() == b.id());
            self.set_role(&name, Some(Role { permissions }));
        }
        for ImportedUser { name, password_hashes, roles, homes, acl } in users {
            if name.is_empty() || self.auth.user(&name).is_some() {
                return None;
            }
            let user = User { password_hashes, since: revision, roles, homes, acl };
            self.set_user(&name, Some(user));
        }
        Some(())
    }

    /// Tokens name a revision of the access rules. One that lost entries have made must not come
    /// again with other users.
    pub(crate) fn skip_revisions(&mut self, count: u64) {
        // Before the first user, the rules have no row.
        if self.auth.revision > 1 {
            self.set_auth_state(|auth| auth.revision += count);
        }
    }

    /// Increases the revision of the access rules and returns it.
    fn move_auth_revision(&mut self) -> u64 {
        self.set_auth_state(|auth| auth.revision += 1);
        self.auth.revision
    }

    fn set_auth_state(&mut self, change: impl FnOnce(&mut Auth)) {
        // The initial state has no row.
        let from = (self.auth.revision > 1 || self.auth.enabled).then(|| self.auth.state_row());
        change(self.auth);
        assert!(
            self.auth.revision > 1,
            "access control cannot be enabled before a root user was created"
        );
        let to = self.auth.state_row();
        self.rows.replace(row::AUTH, rows::state_key(), from.as_deref(), Some(to));
    }

    fn set_user(&mut self, name: &str, to: Option<User>) {
        let row = to.as_ref().map(rows::user_row);
        let from = match to {
            Some(user) => self.auth.users.insert(name.to_owned(), user),
            None => self.auth.users.remove(name),
        };
        self.rows.replace(
            row::AUTH,
            rows::user_key(name),
            from.as_ref().map(rows::user_row).as_deref(),
            row,
        );
    }

    fn set_role(&mut self, name: &str, to: Option<Role>) {
        let row = to.as_ref().map(rows::role_row);
        let from = match to {
            Some(role) => self.auth.roles.insert(name.to_owned(), role),
            None => self.auth.roles.remove(name),
        };
        self.rows.replace(
            row::AUTH,
            rows::role_key(name),
            from.as_ref().map(rows::role_row).as_deref(),
            row,
        );
    }
}
