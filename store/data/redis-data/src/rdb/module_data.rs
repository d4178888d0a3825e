//! Skips modules' data. Its length is not stored, so everything must be read.

use crate::rdb::error::ReadError;
use crate::rdb::input::Input;
use crate::rdb::layout::module;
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
