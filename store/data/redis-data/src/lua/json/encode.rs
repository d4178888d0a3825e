//! Writes Lua values as JSON.

use super::{Invalid, Settings};
use crate::lua::budget::Budget;
use crate::lua::native::{Argument, Ignored, Raised, check_len, kind};
use mlua::{Function, LuaString, Number, Table, Value};

/// Whole numbers below this have no more digits than the default precision.
const WHOLE_MAX: u64 = 100_000_000_000_000;
/// How much of a text is written between two checks of the result's length.
const PART_LEN_BYTES: usize = 64 << 10;

pub(super) struct Writer<'a> {
    pub(super) settings: Settings,
    /// `string.format`.
    pub(super) print: &'a Function,
    pub(super) budget: &'a Budget,
    pub(super) out: Vec<u8>,
}

fn failed(text: impl Into<String>) -> Raised {
    Raised::Here(text.into())
}

impl Writer<'_> {
    pub(super) fn put(&mut self, value: &Argument, depth: usize) -> Result<(), Raised> {
        self.budget.spend(1)?;
        check_len(self.out.len())?;
        match value {
            Argument::Text(text) => self.put_text(text)?,
            Argument::Other(Value::Nil) => self.out.extend_from_slice(b"null"),
            Argument::Other(Value::LightUserData(data)) if data.0.is_null() => {
                self.out.extend_from_slice(b"null");
            }
            Argument::Other(Value::Boolean(flag)) => {
                self.out.extend_from_slice(if *flag { b"true" } else { b"false" });
            }
            Argument::Other(Value::Integer(number)) => self.put_number(*number as Number)?,
            Argument::Other(Value::Number(number)) => self.put_number(*number)?,
            Argument::Other(Value::Table(table)) => self.put_table(table, depth + 1)?,
            Argument::Other(other) => {
                return Err(failed(format!(
                    "Cannot serialise {}: type not supported",
                    kind(other)
                )));
            }
        }
        Ok(())
    }

    fn put_text(&mut self, text: &[u8]) -> Result<(), Raised> {
        self.out.push(b'"');
        for part in text.chunks(PART_LEN_BYTES) {
            self.put_escaped(part);
            self.budget.spend_bytes(part.len())?;
            check_len(self.out.len())?;
        }
        self.out.push(b'"');
        Ok(())
    }

    fn put_escaped(&mut self, text: &[u8]) {
        for byte in text {
            let short = match byte {
                b'"' | b'\\' | b'/' => *byte,
                0x08 => b'b',
                b'\t' => b't',
                b'\n' => b'n',
                0x0c => b'f',
                b'\r' => b'r',
                0..0x20 | 0x7f => {
                    let [high, low] =
                        [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
                    self.out.extend_from_slice(&[b'\\', b'u', b'0', b'0', high, low]);
                    continue;
                }
                _ => {
                    self.out.push(*byte);
                    continue;
                }
            };
            self.out.extend([b'\\', short]);
        }
    }

    fn put_number(&mut self, number: Number) -> Result<(), Raised> {
        let whole = number as i64;
        if !number.is_finite() {
            match self.settings.invalid {
                Invalid::Refused => {
                    return Err(failed("Cannot serialise number: must not be NaN or Inf"));
                }
                Invalid::Null => {
                    self.out.extend_from_slice(b"null");
                    return Ok(());
                }
                Invalid::Text => {}
            }
        } else if whole as Number == number
            && whole.unsigned_abs() < WHOLE_MAX
            && self.settings.precision == Settings::default().precision
            && (whole != 0 || number.is_sign_positive())
        {
            quorate_resp::put_integer(&mut self.out, whole);
            return Ok(());
        }
        let text: LuaString =
            self.print.call((format!("%.{}g", self.settings.precision), number))?;
        self.out.extend_from_slice(&text.as_bytes());
        Ok(())
    }

    fn put_table(&mut self, table: &Table, depth: usize) -> Result<(), Raised> {
        if !self.settings.can_encode(depth) {
            return Err(failed(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match self.array_len(table)? {
            Some(len) if len > 0 => {
                for place in 1..=len {
                    self.out.push(if place == 1 { b'[' } else { b',' });
                    self.put(&table.raw_get(place)?, depth)?;
                }
                self.out.push(b']');
            }
            _ => self.put_object(table, depth)?,
        }
        Ok(())
    }

    fn put_object(&mut self, table: &Table, depth: usize) -> Result<(), Raised> {
        self.out.push(b'{');
        let mut is_first = true;
        for pair in table.pairs::<Argument, Argument>() {
            let (key, value) = pair?;
            if !std::mem::take(&mut is_first) {
                self.out.push(b',');
            }
            match key {
                Argument::Text(text) => self.put_text(&text)?,
                Argument::Other(number @ (Value::Integer(_) | Value::Number(_))) => {
                    self.out.push(b'"');
                    self.put(&Argument::Other(number), depth)?;
                    self.out.push(b'"');
                }
                Argument::Other(_) => {
                    return Err(failed(
                        "Cannot serialise table: table key must be a number or string",
                    ));
                }
            }
            self.out.push(b':');
            self.put(&value, depth)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// The largest index of an array. `None` if the table is an object.
    fn array_len(&self, table: &Table) -> Result<Option<usize>, Raised> {
        let mut len = 0;
        let mut count = 0;
        for pair in table.pairs::<Value, Ignored>() {
            match pair?.0 {
                Value::Integer(place) if place > 0 => len = len.max(place as usize),
                _ => return Ok(None),
            }
            count += 1;
        }
        let sparse = &self.settings.sparse;
        if sparse.ratio > 0 && len > count * sparse.ratio && len > sparse.safe {
            if sparse.is_object {
                return Ok(None);
            }
            return Err(failed("Cannot serialise table: excessively sparse array"));
        }
        Ok(Some(len))
    }
}
