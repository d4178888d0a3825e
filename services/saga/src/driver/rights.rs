//! What a client may do with the sagas of a definition.

use crate::keys::SERVICES;
use crate::{CHOREOGRAPHIES, DEFINITIONS};
use std::sync::Arc;

/// Each right is a permission on one key. The keys below `sagas/rights/` do not exist, so their
/// permissions allow nothing else.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Right {
    Define,
    ReadDefinition,
    DefineChoreography,
    SetService,
    ReadService,
    Start,
    Signal,
    Operate,
    Read,
}

impl Right {
    /// The key for the definition with this name.
    #[must_use]
    pub fn key(self, name: &str) -> String {
        let prefix = match self {
            Right::Define | Right::ReadDefinition => DEFINITIONS,
            Right::DefineChoreography => CHOREOGRAPHIES,
            Right::SetService | Right::ReadService => SERVICES,
            Right::Start => "sagas/rights/start/",
            Right::Signal => "sagas/rights/signal/",
            Right::Operate => "sagas/rights/operate/",
            Right::Read => "sagas/rights/read/",
        };
        format!("{prefix}{name}")
    }

    /// Whether it needs the permission to write the key, and not to read it.
    #[must_use]
    pub fn is_write(self) -> bool {
        !matches!(self, Right::Read | Right::ReadDefinition | Right::ReadService)
    }
}

type Check = dyn Fn(Right, &str) -> bool + Send + Sync;

/// The sender of requests. By default, it has no name and all rights.
#[derive(Clone, Default)]
pub struct Client {
    pub(crate) user: Option<String>,
    check: Option<Arc<Check>>,
}

impl Client {
    /// `may` says whether it has a right for the definition with a name.
    pub fn new(
        user: Option<String>,
        may: impl Fn(Right, &str) -> bool + Send + Sync + 'static,
    ) -> Client {
        Client { user, check: Some(Arc::new(may)) }
    }

    pub(crate) fn has_all_rights(&self) -> bool {
        self.check.is_none()
    }

    pub(crate) fn may(&self, right: Right, name: &str) -> bool {
        self.check.as_ref().is_none_or(|may| may(right, name))
    }
}
