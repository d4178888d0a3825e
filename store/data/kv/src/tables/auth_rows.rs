//! The rows of the table `auth`.
//!
//! ```text
//! key               value
//! 0x00              enabled bool | revision | secret
//! 0x01 | user       user, see `codec`
//! 0x02 | role       role, see `codec`
//! ```
//!
//! **Invariant:** [`Auth`] contains exactly the content of the rows, and all of them are part of
//! the state hash. Without rows, it has its initial state.

use crate::auth::{Auth, Role, User};
use crate::tables::row::{self, corrupt};
use quorate_table::{Direction, Read, TableError};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use std::ops::Bound;

const STATE: u8 = 0;
const USER: u8 = 1;
const ROLE: u8 = 2;

impl Auth {
    pub(crate) fn open(rows: &dyn Read) -> Result<Self, TableError> {
        let mut auth = Auth::default();
        for item in rows.range(row::AUTH, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
        {
            let (key, value) = item?;
            auth.take(&key, value).map_err(|_| corrupt("auth row", &key))?;
        }
        Ok(auth)
    }

    fn take(&mut self, key: &[u8], value: Bytes) -> Result<(), DecodeError> {
        let (kind, name) = key.split_first().ok_or(DecodeError::Truncated)?;
        let name = || {
            str::from_utf8(name)
                .map(str::to_owned)
                .map_err(|_| DecodeError::Invalid { field: "name" })
        };
        let mut input = Reader::new(value);
        match *kind {
            STATE => {
                (self.enabled, self.revision, self.secret) = input.read()?;
            }
            USER => drop(self.users.insert(name()?, input.read()?)),
            ROLE => drop(self.roles.insert(name()?, input.read()?)),
            _ => return Err(DecodeError::Invalid { field: "kind" }),
        }
        input.finish()
    }

    pub(crate) fn state_row(&self) -> Bytes {
        let mut out = (self.enabled, self.revision).encoded();
        out.put_bytes(&self.secret);
        out.into()
    }
}

pub(crate) fn state_key() -> Bytes {
    Bytes::from_static(&[STATE])
}

pub(crate) fn user_key(name: &str) -> Bytes {
    key(USER, name)
}

pub(crate) fn user_row(user: &User) -> Bytes {
    user.encoded().into()
}

pub(crate) fn role_key(name: &str) -> Bytes {
    key(ROLE, name)
}

pub(crate) fn role_row(role: &Role) -> Bytes {
    role.encoded().into()
}

fn key(kind: u8, name: &str) -> Bytes {
    [&[kind], name.as_bytes()].concat().into()
}
