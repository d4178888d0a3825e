//! Access control: who a client is, which right each method needs, and tokens.

mod jwt;
mod jwt_crypto;
mod options;
mod principal;
pub(crate) mod rights;
mod simple;
mod tokens;

pub use jwt::JwtKeys;
pub use options::{AuthOptions, AuthOptionsError, TokenKind};
pub use principal::Principal;
pub(crate) use principal::{Identity, Proof, is_login_valid};
pub use rights::Right;
pub use tokens::Tokens;

use quorate_driver::Handle;
use quorate_kv::Scope;
use quorate_node::declaration::DEFAULT_KEYSPACE;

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
