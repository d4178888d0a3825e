//! The services that applications use: sagas, events, consumers and the gateway.

pub(crate) mod consumers;
pub(crate) mod events;
pub(crate) mod experiments;
pub(crate) mod orders;
pub(crate) mod proxy;
pub(crate) mod restored_sagas;
pub(crate) mod sagas;
pub(crate) mod services;
