//! The table `struct`: packs values into binary strings, and unpacks them.
//!
//! **Source.** Roberto Ierusalimschy's library `struct`, in the version of Redis.

use crate::lua::native::{Arguments, Raised, Results, add, check_len, check_results, one};
use mlua::{Lua, Number, Table, Value};

const INTEGER_LEN_MAX_BYTES: usize = 32;
const ALIGNMENT_MAX: usize = 8;

/// A format string that is read option by option.
struct Format<'a> {
    rest: &'a [u8],
    is_little: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8]) -> Format<'a> {
        let text = text.split(|byte| *byte == 0).next().unwrap_or(text);
        Format { rest: text, is_little: true, alignment: 1 }
    }

    /// The number after an option.
    fn number(&mut self, default: usize) -> Result<usize, Raised> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(digits);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        number
            .map(|number| number as usize)
            .ok_or_else(|| Raised::Here("integral size overflow".to_owned()))
    }

    /// The next option and the size of its value.
    fn next(&mut self) -> Result<Option<(u8, usize)>, Raised> {
        let Some((option, rest)) = self.rest.split_first() else { return Ok(None) };
        self.rest = rest;
        let len = match option {
            b'B' | b'b' | b'x' => 1,
            b'H' | b'h' => 2,
            b'f' => 4,
            b'L' | b'l' | b'T' | b'd' => 8,
            b'c' => self.number(1)?,
            b'i' | b'I' => {
                let len = self.number(4)?;
                if len > INTEGER_LEN_MAX_BYTES {
                    let text = format!(
                        "integral size {len} is larger than limit of {INTEGER_LEN_MAX_BYTES}"
                    );
                    return Err(Raised::Here(text));
                }
                len
            }
            _ => 0,
        };
        Ok(Some((*option, len)))
    }

    /// How many bytes are skipped before a value.
    fn padding(&self, position: usize, option: u8, len: usize) -> usize {
        if len == 0 || option == b'c' {
            return 0;
        }
        let len = len.min(self.alignment);
        len.wrapping_sub(position & (len - 1)) & (len - 1)
    }

    /// Follows an option that has no value.
    fn control(&mut self, arguments: &Arguments<'_>, option: u8) -> Result<(), Raised> {
        match option {
            b' ' => {}
            b'>' => self.is_little = false,
            b'<' | b'=' => self.is_little = true,
            b'!' => {
                let alignment = self.number(ALIGNMENT_MAX)?;
                if !alignment.is_power_of_two() {
                    return Err(Raised::Here(format!("alignment {alignment} is not a power of 2")));
                }
                self.alignment = alignment;
            }
            _ => {
                return Err(
                    arguments.wrong(1, &format!("invalid format option '{}'", char::from(option)))
                );
            }
        }
        Ok(())
    }
}

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    add(lua, &table, "pack", pack)?;
    add(lua, &table, "unpack", unpack)?;
    add(lua, &table, "size", size)?;
    Ok(table)
}

/// Appends bytes, which are in little-endian order.
fn put(out: &mut Vec<u8>, bytes: &[u8], is_little: bool) {
    let start = out.len();
    out.extend_from_slice(bytes);
    if !is_little {
        out[start..].reverse();
    }
}

fn pack(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let text = arguments.text(lua, 1)?;
    let mut format = Format::new(&text);
    let mut out = Vec::new();
    let mut place = 2;

    while let Some((option, len)) = format.next()? {
        check_len(out.len())?;
        out.resize(out.len() + format.padding(out.len(), option, len), 0);
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                let number = arguments.number(lua, place)?;
                let value = if number < 0.0 { number as i64 as u64 } else { number as u64 };
                let mut bytes = [0; INTEGER_LEN_MAX_BYTES];
                bytes[..8].copy_from_slice(&value.to_le_bytes());
                put(&mut out, &bytes[..len], format.is_little);
                place += 1;
            }
            b'x' => out.push(0),
            b'f' => {
                let number = arguments.number(lua, place)? as f32; // tidy: allow(f32) the format's own type
                put(&mut out, &number.to_le_bytes(), format.is_little);
                place += 1;
            }
            b'd' => {
                put(&mut out, &arguments.number(lua, place)?.to_le_bytes(), format.is_little);
                place += 1;
            }
            b'c' | b's' => {
                let value = arguments.text(lua, place)?;
                place += 1;
                let len = if len == 0 { value.len() } else { len };
                let part =
                    value.get(..len).ok_or_else(|| arguments.wrong(place, "string too short"))?;
                out.extend_from_slice(part);
                if option == b's' {
                    out.push(0);
                }
            }
            _ => format.control(arguments, option)?,
        }
    }

    one(Value::String(lua.create_string(out)?))
}

/// An integer of up to 32 bytes. Only the lowest 64 bits count.
fn integer(bytes: &[u8], is_little: bool, is_signed: bool) -> Number {
    let add = |value: u64, byte: &u8| value << 8 | u64::from(*byte);
    let value = if is_little { bytes.iter().rev().fold(0, add) } else { bytes.iter().fold(0, add) };
    if !is_signed {
        return value as Number;
    }
    let unused = 64u32.saturating_sub(bytes.len() as u32 * 8).min(63);
    ((value << unused) as i64 >> unused) as Number
}

fn unpack(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let text = arguments.text(lua, 1)?;
    let data = arguments.text(lua, 2)?;
    let start = arguments.number_or(lua, 3, 1.0)? as i64;
    let too_short = || arguments.wrong(2, "data string too short");
    let Some(mut position) = start.checked_sub(1).and_then(|start| usize::try_from(start).ok())
    else {
        return Err(arguments.wrong(3, "offset must be 1 or greater"));
    };

    let mut format = Format::new(&text);
    let mut values = Vec::new();
    while let Some((option, mut len)) = format.next()? {
        check_results(values.len())?;
        position = position.saturating_add(format.padding(position, option, len));
        let part =
            |len: usize| data.get(position..position.saturating_add(len)).ok_or_else(too_short);
        let bytes = part(len)?;
        let mut number = [0; 8];

        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                let value = integer(bytes, format.is_little, option.is_ascii_lowercase());
                values.push(Value::Number(value));
            }
            b'x' => {}
            b'f' | b'd' => {
                number[..len].copy_from_slice(bytes);
                if !format.is_little {
                    number[..len].reverse();
                }
                let [a, b, c, d, ..] = number;
                values.push(Value::Number(if option == b'd' {
                    Number::from_le_bytes(number)
                } else {
                    f32::from_le_bytes([a, b, c, d]).into() // tidy: allow(f32) the format's own type
                }));
            }
            b'c' => {
                if len == 0 {
                    let size = match values.pop() {
                        Some(Value::Number(size)) => size as usize,
                        _ => {
                            return Err(Raised::Here(
                                "format 'c0' needs a previous size".to_owned(),
                            ));
                        }
                    };
                    len = size;
                }
                values.push(Value::String(lua.create_string(part(len)?)?));
            }
            b's' => {
                let rest = &data[position..];
                let end = rest.iter().position(|byte| *byte == 0);
                let end =
                    end.ok_or_else(|| Raised::Here("unfinished string in data".to_owned()))?;
                len = end + 1;
                values.push(Value::String(lua.create_string(&rest[..end])?));
            }
            _ => format.control(arguments, option)?,
        }
        position += len;
    }

    values.push(Value::Number((position + 1) as Number));
    Ok(values.into_iter().collect())
}

fn size(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let text = arguments.text(lua, 1)?;
    let mut format = Format::new(&text);
    let mut position = 0;
    while let Some((option, len)) = format.next()? {
        position += format.padding(position, option, len);
        if option == b's' || (option == b'c' && len == 0) {
            let option = if option == b's' { "s" } else { "c0" };
            return Err(arguments.wrong(1, &format!("option '{option}' has no fixed size")));
        }
        if !option.is_ascii_alphanumeric() {
            format.control(arguments, option)?;
        }
        position += len;
    }
    one(Value::Number(position as Number))
}
