//! Skips data that Quorate has no type for. Its length is not stored, so everything must be read.
//!
//! ```text
//! module     (type | content)* | 0
//! metadata   count, (class, 4 bytes | module)*
//! array      count | 0, or 1 and the next index | (index | type | string or 8 bytes)*
//! ```

use crate::rdb::error::ReadError;
use crate::rdb::input::Input;
use crate::rdb::layout::{array, module};
use std::io::Read;

/// Skips a module's data after the module's number.
pub fn module<R: Read>(input: &mut Input<R>) -> Result<(), ReadError> {
    loop {
        match input.length()? {
            module::END => return Ok(()),
            module::SIGNED | module::UNSIGNED => input.pass_lengths(1)?,
            module::FLOAT => drop(input.array::<4>()?),
            module::DOUBLE => drop(input.array::<8>()?),
            module::STRING => drop(input.string()?),
            _ => return Err(input.damaged("data of a module")),
        }
    }
}

/// Skips what modules have attached to a key of any type.
pub fn metadata<R: Read>(input: &mut Input<R>) -> Result<(), ReadError> {
    (0..input.length()?).try_for_each(|_| input.array::<4>().and_then(|_| module(input)))
}

pub fn array<R: Read>(input: &mut Input<R>) -> Result<(), ReadError> {
    let count = input.length()?;
    if input.length()? != 0 {
        input.pass_lengths(1)?;
    }
    for _ in 0..count {
        input.pass_lengths(1)?;
        match input.length()? {
            array::STRING | array::SHORT_STRING => drop(input.string()?),
            array::INTEGER | array::DOUBLE => drop(input.array::<8>()?),
            _ => return Err(input.damaged("an element of an array")),
        }
    }
    Ok(())
}
