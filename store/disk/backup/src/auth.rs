//! Converts users and roles from and to etcd's buckets.
//!
//! The secret that signs tokens is left out, so that nobody can forge tokens with a backup. A
//! restored store generates a new secret at the first login.

use crate::bolt::{Value, WriteError, Writer};
use crate::layout;
use crate::{Backup, BackupError};
use prost::Message;
use quorate_kv::{
    Access, Auth, ImportedAuth, ImportedUser, KeyRange, Permission, ROOT, Role, User,
};
use quorate_proto::authpb::{self, permission::Type};
use quorate_types::Bytes;
use std::io::{Seek, Write};

/// Writes the three buckets. They are empty if there were never any users.
pub(crate) fn put<W: Write + Seek>(auth: &Auth, writer: &mut Writer<W>) -> Result<(), WriteError> {
    writer.begin_bucket(layout::AUTH)?;
    if auth.revision() > 1 {
        writer.put(layout::AUTH_ENABLED, &[u8::from(auth.is_enabled())])?;
        writer.put(layout::AUTH_REVISION, &auth.revision().to_be_bytes())?;
    }
    writer.begin_bucket(layout::AUTH_ROLES)?;
    for (name, role) in auth.roles() {
        writer.put(name.as_bytes(), &role_message(name, role).encode_to_vec())?;
    }
    writer.begin_bucket(layout::AUTH_USERS)?;
    for (name, user) in auth.users() {
        writer.put(name.as_bytes(), &user_message(name, user).encode_to_vec())?;
    }
    Ok(())
}

/// A role as etcd stores it, with the permissions that name a keyspace in a list of their own.
#[must_use]
pub fn role_message(name: &str, role: &Role) -> authpb::Role {
    let mut message =
        authpb::Role { name: Bytes::copy_from_slice(name.as_bytes()), ..Default::default() };
    for Permission { keyspace, access, range } in role.permissions.iter().cloned() {
        let kind = match access {
            Access::Read => Type::Read,
            Access::Write => Type::Write,
            Access::ReadWrite | Access::Owner => Type::Readwrite,
        };
        let perm =
            authpb::Permission { perm_type: kind.into(), key: range.key, range_end: range.end };
        if keyspace.is_empty() {
            message.key_permission.push(perm);
        } else {
            let owner = access == Access::Owner;
            let perm = (!owner).then_some(perm);
            message.keyspace_permission.push(authpb::KeyspacePermission { keyspace, perm, owner });
        }
    }
    message
}

fn user_message(name: &str, user: &User) -> authpb::User {
    // etcd reads only the newest password.
    let mut newest_first = user.password_hashes.iter().rev().cloned();
    let password = newest_first.next().unwrap_or_default();
    let old_password = newest_first.next().unwrap_or_default();
    authpb::User {
        name: Bytes::copy_from_slice(name.as_bytes()),
        password,
        old_password,
        roles: user.roles.iter().cloned().collect(),
        homes: user.homes.iter().cloned().collect(),
        acl: user.acl.clone(),
        options: Some(authpb::UserAddOptions { no_password: user.password_hashes.is_empty() }),
    }
}

impl Backup {
    /// Reads users and roles. Permissions of an unknown type are left out, so they allow nothing.
    pub(crate) fn auth(&self) -> Result<ImportedAuth, BackupError> {
        let mut auth = ImportedAuth::default();
        for (key, value) in self.values(layout::AUTH)? {
            if key == layout::AUTH_ENABLED {
                auth.enabled = value[..] == [1];
            } else if key == layout::AUTH_REVISION {
                let revision = value[..]
                    .try_into()
                    .map_err(|_| self.foreign("the revision of users and roles"))?;
                auth.revision = u64::from_be_bytes(revision);
            }
        }
        for (key, value) in self.values(layout::AUTH_ROLES)? {
            let role = authpb::Role::decode(value).map_err(|_| self.foreign("a role"))?;
            let name = self.name(&key)?;
            // The root role allows everything, whatever permissions it contains.
            let named = role.keyspace_permission.into_iter().filter_map(keyspace_permission);
            let permissions = role.key_permission.into_iter().filter_map(permission).chain(named);
            let permissions = permissions.filter(|_| name != ROOT).collect();
            auth.roles.push((name, permissions));
        }
        for (key, value) in self.values(layout::AUTH_USERS)? {
            let user = authpb::User::decode(value).map_err(|_| self.foreign("a user"))?;
            let no_password = user.options.is_some_and(|options| options.no_password);
            let old_hash = Some(user.old_password).filter(|hash| !hash.is_empty());
            let hash = (!no_password).then_some(user.password);
            auth.users.push(ImportedUser {
                name: self.name(&key)?,
                password_hashes: old_hash.into_iter().chain(hash).collect(),
                roles: user.roles.into_iter().collect(),
                homes: user.homes.into_iter().collect(),
                acl: user.acl,
            });
        }
        Ok(auth)
    }

    fn values(&self, bucket: &[u8]) -> Result<Vec<(Vec<u8>, Bytes)>, BackupError> {
        let mut values = Vec::new();
        for entry in self.bucket(bucket)?.entries() {
            let entry = entry.map_err(|source| self.damaged(source))?;
            let Value::Bytes(value) = entry.value else {
                return Err(self.foreign("users and roles"));
            };
            values.push((entry.key, Bytes::from(value)));
        }
        Ok(values)
    }

    fn name(&self, key: &[u8]) -> Result<String, BackupError> {
        String::from_utf8(key.to_vec()).map_err(|_| self.foreign("the name of a user or role"))
    }
}

/// The permission in a message; `None` if it is incomplete, or has an unknown type.
#[must_use]
pub fn keyspace_permission(given: authpb::KeyspacePermission) -> Option<Permission> {
    let authpb::KeyspacePermission { keyspace, perm, owner } = given;
    match (keyspace.is_empty(), owner) {
        (true, _) => None,
        (false, true) => {
            Some(Permission { keyspace, access: Access::Owner, range: KeyRange::all() })
        }
        (false, false) => Some(Permission { keyspace, ..permission(perm?)? }),
    }
}

/// The permission in etcd's message; `None` if it has an unknown type.
#[must_use]
pub fn permission(given: authpb::Permission) -> Option<Permission> {
    let access = match Type::try_from(given.perm_type).ok()? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    Some(Permission {
        keyspace: String::new(),
        access,
        range: KeyRange { key: given.key, end: given.range_end },
    })
}
