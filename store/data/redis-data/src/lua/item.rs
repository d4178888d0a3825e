//! Fills tables quickly.

use mlua::{Either, Lua, Table, Value};

/// A value on its way into a table. The interpreter copies a `str` directly, without a reference
/// for Rust.
pub(crate) type Item<'a> = Either<&'a str, Value>;

/// A text as an [`Item`].
pub(crate) fn item<'a>(lua: &Lua, text: &'a [u8]) -> mlua::Result<Item<'a>> {
    match std::str::from_utf8(text) {
        Ok(text) => Ok(Either::Left(text)),
        Err(_) => Ok(Either::Right(Value::String(lua.create_string(text)?))),
    }
}

/// A table with these items at the indices from 1 on. A nil leaves a gap.
pub(crate) fn sequence<'a>(
    lua: &Lua,
    items: impl Iterator<Item = mlua::Result<Item<'a>>>,
) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    for (place, item) in (1i64..).zip(items) {
        table.raw_set(place, item?)?;
    }
    Ok(table)
}
