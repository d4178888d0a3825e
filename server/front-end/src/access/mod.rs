//! Access control: which role each method needs, and tokens. `admission` uses both.

mod jwt;
mod options;
pub(crate) mod rights;
mod simple;
mod tokens;

pub use jwt::JwtKeys;
pub use options::{AuthOptions, AuthOptionsError, TokenKind};
pub(crate) use rights::Right;
pub use tokens::Tokens;

use quorate_driver::Handle;
use quorate_kv::{Auth, By, Scope};
use quorate_node::declaration::DEFAULT_KEYSPACE;

/// An authenticated user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub name: String,
    /// The revision of users and roles at the time of the check.
    pub(crate) admitted_at: u64,
    /// The revision of users and roles that the token is bound to, if any.
    pub bound_to: Option<u64>,
    /// The user's [`quorate_kv::User::since`] in the token.
    pub(crate) since: Option<u64>,
}

impl Caller {
    /// A user whose token is no longer valid.
    pub(crate) fn unknown(admitted_at: u64) -> Self {
        Caller { name: String::new(), admitted_at, bound_to: None, since: Some(u64::MAX) }
    }

    /// The caller in the form that the state machine checks permissions with.
    pub fn by(&self, auth: &Auth) -> By {
        let newest = auth.revision().max(self.admitted_at);
        By::User { name: self.name.clone(), auth_revision: self.bound_to.unwrap_or(newest) }
    }

    /// Whether the token is still valid: the user exists and has not changed the password since.
    pub(crate) fn is_current(&self, auth: &Auth) -> bool {
        let since = auth.user(&self.name).map(|user| user.since);
        self.since.is_none() || self.since == since
    }
}

/// What permissions know about the keyspace with this name.
pub fn scope<'a>(handle: &Handle, keyspace: &'a str) -> Scope<'a> {
    let has_database_0 = || {
        handle.declarations().get(keyspace).is_some_and(|declared| {
            declared.has_numbers()
                && handle.declarations().selected(0).is_some_and(|first| first.id == declared.id)
        })
    };
    Scope { keyspace, is_shared: keyspace == DEFAULT_KEYSPACE || has_database_0() }
}
