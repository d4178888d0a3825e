//! A connected client.

use crate::headers::Origin;
use crate::proxy::Proxy;
use crate::slots::ConnectionSlot;
use crate::tunnel::Tunnel;
use std::sync::{Arc, OnceLock};

/// A connection with a client.
pub(crate) struct Client {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) origin: Origin,
    pub(crate) slot: Arc<ConnectionSlot>,
    /// What the connection becomes if its protocol changes.
    pub(crate) tunnel: OnceLock<Tunnel>,
}
