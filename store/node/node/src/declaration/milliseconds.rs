//! Writes an optional number of milliseconds as a time with a unit, and reads it.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[expect(
    clippy::ref_option,
    clippy::trivially_copy_pass_by_ref,
    reason = "serde calls it like this"
)]
pub(super) fn serialize<S: Serializer>(ms: &Option<u32>, serializer: S) -> Result<S::Ok, S::Error> {
    ms.map(|ms| format!("{ms}ms")).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u32>, D::Error> {
    let invalid = || {
        D::Error::custom("this must be a time of at most 49 days with a unit, such as \"500ms\"")
    };
    let Some(text) = Option::<String>::deserialize(deserializer).map_err(|_| invalid())? else {
        return Ok(None);
    };
    let time = quorate_types::units::duration(&text).map_err(|_| invalid())?;
    time.as_millis().try_into().map(Some).map_err(|_| invalid())
}
