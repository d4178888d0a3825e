//! The Raft configuration, which a machine stores together with its state, so that both always
//! match.

use quorate_consensus::raft::Configuration;
use quorate_types::Bytes;
use quorate_types::codec::{Codec, decode_whole};

/// The configuration after a machine's last applied entry. `None` if it has not applied any, so
/// that the group still has its first members. `kept` is the result of
/// [`quorate_kv::Kv::configuration`] or [`quorate_kv::View::configuration`].
///
/// # Panics
/// If the bytes are not a configuration. The machine has written them, and tables have checksums.
#[must_use]
pub fn kept_configuration(kept: &Bytes) -> Option<Configuration> {
    (!kept.is_empty())
        .then(|| decode_whole(kept.clone()).expect("the machine encoded this configuration"))
}

/// Encodes a configuration for a machine.
pub(crate) fn keep(configuration: &Configuration) -> Bytes {
    configuration.encoded().into()
}
