//! Decides whether a user has the required permissions.
//!
//! A request can need thousands of permissions, and a user can have thousands. So the user's ranges
//! are sorted and merged once for a request, and the keys of each lease are checked once.

use super::need::Need;
use crate::auth::{Access, Auth, By, Permission, Scope, User};
use crate::requests::request::{KeyRange, Refusal};
use quorate_types::bug;
use quorate_types::{Bytes, LeaseId};
use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;

/// The maximum number of keys that are checked without sorting the permissions.
const UNSORTED_CHECKS_MAX: usize = 8;

/// Whether all keys of a lease pass a check.
type LeaseKeys<'a, E> = &'a dyn Fn(LeaseId, &dyn Fn(&[u8]) -> bool) -> Result<bool, E>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Right {
    Read,
    Write,
}

impl Right {
    fn is_in(self, permission: &Permission) -> bool {
        match self {
            Right::Read => permission.access.reads(),
            Right::Write => permission.access.writes(),
        }
    }
}

impl Auth {
    /// Whether `by` has the permissions for all of `needs` in a keyspace. Without a user, only if
    /// access control is disabled.
    ///
    /// # Errors
    /// [`Refusal::UserNameEmpty`] without a user, [`Refusal::AuthRevisionOld`],
    /// [`Refusal::PermissionDenied`], or an error of `lease_keys`.
    pub(crate) fn decide<E: From<Refusal>>(
        &self,
        by: Option<&By>,
        scope: Scope<'_>,
        needs: &[Need<'_>],
        lease_keys: LeaseKeys<'_, E>,
    ) -> Result<(), E> {
        if !self.enabled {
            return Ok(());
        }

        let (name, revision) = match by {
            None => return Err(Refusal::UserNameEmpty.into()),
            Some(By::Node) => return Ok(()),
            Some(By::User { name, auth_revision }) => (name, *auth_revision),
        };
        if name.is_empty() {
            return Err(Refusal::UserNameEmpty.into());
        }

        // The rules have changed since the user was authenticated.
        let mut is_old = revision < self.revision;
        bug!(OLD_PERMISSIONS_ACCEPTED, is_old = false);
        if is_old {
            return Err(Refusal::AuthRevisionOld.into());
        }

        let user = self
            .users
            .get(name)
            .filter(|user| !user.is_disabled())
            .ok_or(Refusal::PermissionDenied)?;
        if user.is_root() {
            return Ok(());
        }

        let [read, write] =
            [Right::Read, Right::Write].map(|right| Granted::new(self, user, scope, right));
        let mut leases = BTreeSet::new();
        let mut all_keys = |id, granted: &Granted<'_>| {
            let is_new = leases.insert((id, granted.right == Right::Write));
            // A lease can have many keys, and most users may use all keys of their keyspace.
            if is_new && !granted.has(&crate::requests::request::KeyRange::all()) {
                lease_keys(id, &|key| granted.has_key(key))
            } else {
                Ok(true)
            }
        };

        for need in needs {
            let has = match need {
                Need::Anybody => true,
                Need::Read(range) => read.has(range),
                Need::Write(range) => write.has(range),
                Need::ReadKey(key) => read.has_key(key),
                Need::WriteKey(key) => write.has_key(key),
                Need::ReadLease(id) => all_keys(*id, &read)?,
                Need::WriteLease(id) => all_keys(*id, &write)?,
                Need::User(other) => name == *other,
                Need::Role(role) => user.roles.contains(*role),
                Need::Admitted => {
                    user.has_home(scope) || self.permissions(user, scope).next().is_some()
                }
                Need::Owner => self
                    .permissions(user, scope)
                    .any(|permission| permission.access == Access::Owner),
                Need::Root => false,
            };
            if !has {
                return Err(Refusal::PermissionDenied.into());
            }
        }
        Ok(())
    }

    /// The keys of a keyspace that `user` may read, and those that it may write. Each list is
    /// sorted, and its spans neither overlap nor touch.
    #[must_use]
    pub fn spans(&self, user: &User, scope: Scope<'_>) -> [Vec<KeySpan>; 2] {
        [Right::Read, Right::Write].map(|right| match user.is_root() {
            true => vec![(Bytes::new(), None)],
            false => Granted::new(self, user, scope, right).merged(),
        })
    }

    /// The permissions of `user` that apply to a keyspace.
    fn permissions<'a>(
        &'a self,
        user: &'a User,
        scope: Scope<'a>,
    ) -> impl Iterator<Item = &'a Permission> {
        let is_home = user.has_home(scope);
        let all = user
            .roles
            .iter()
            .filter_map(|role| self.roles.get(role))
            .flat_map(|role| &role.permissions);
        all.filter(move |permission| {
            if permission.keyspace.is_empty() {
                is_home
            } else {
                permission.keyspace == scope.keyspace
            }
        })
    }
}

/// A first key, and the key after the last one if there is an end.
pub type KeySpan = (Bytes, Option<Bytes>);

/// The keys for which a user has one right.
struct Granted<'a> {
    auth: &'a Auth,
    user: &'a User,
    scope: Scope<'a>,
    right: Right,
    checks: Cell<usize>,
    /// Sorted. They neither overlap nor touch.
    spans: OnceCell<Vec<KeySpan>>,
}

impl<'a> Granted<'a> {
    fn new(auth: &'a Auth, user: &'a User, scope: Scope<'a>, right: Right) -> Self {
        Granted { auth, user, scope, right, checks: Cell::new(0), spans: OnceCell::new() }
    }

    fn ranges(&self) -> impl Iterator<Item = &'a KeyRange> {
        let permissions = self.auth.permissions(self.user, self.scope);
        permissions
            .filter(|permission| self.right.is_in(permission))
            .map(|permission| &permission.range)
    }

    fn merged(&self) -> Vec<KeySpan> {
        let mut ranges: Vec<&KeyRange> = self.ranges().filter(|range| !range.is_empty()).collect();
        ranges.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        let mut spans: Vec<KeySpan> = Vec::new();
        for range in ranges {
            let end = (!range.is_open()).then(|| end_of(range));
            match spans.last_mut() {
                Some((_, last)) if last.as_ref().is_none_or(|last| range.key <= *last) => {
                    *last = last.take().zip(end).map(|(last, end)| last.max(end));
                }
                _ => spans.push((range.key.clone(), end)),
            }
        }
        spans
    }

    /// The last span that starts at or before `key`.
    fn span_from(&self, key: &[u8]) -> Option<&KeySpan> {
        let spans = self.spans.get_or_init(|| self.merged());
        spans[..spans.partition_point(|(first, _)| **first <= *key)].last()
    }

    fn has_key(&self, key: &[u8]) -> bool {
        if self.checks.replace(self.checks.get() + 1) < UNSORTED_CHECKS_MAX {
            return self.ranges().any(|range| range.contains(key));
        }
        self.span_from(key).is_some_and(|(_, end)| end.as_ref().is_none_or(|end| *key < **end))
    }

    /// Whether the permissions together cover all of `range`.
    fn has(&self, range: &KeyRange) -> bool {
        if range.is_one_key() || range.is_empty() {
            // A range that ends before it starts contains no key. The user still needs a permission
            // for its start.
            return self.has_key(&range.key);
        }
        let covers = |end: &Bytes| !range.is_open() && *end >= range.end;
        self.span_from(&range.key).is_some_and(|(_, end)| end.as_ref().is_none_or(covers))
    }
}

/// The first key after a range that has an end.
fn end_of(range: &KeyRange) -> Bytes {
    if range.is_one_key() { [&range.key[..], &[0]].concat().into() } else { range.end.clone() }
}

#[cfg(test)]
mod tests;
