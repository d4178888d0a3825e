//! Encodings that follow from a list of fields.

use crate::codec::{Codec, DecodeError, Reader, Write, encode_list};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Implements [`Codec`] for structs and enums. Each list has the fields in the order in which they
/// are encoded.
///
/// A variant starts with its number, which is never used again for another layout. Enums get
/// [`Tagged`](crate::codec::Tagged), too. A struct starts with a number if it is `struct Name = 1`.
/// More than the name of a field is possible:
/// - `field = CONSTANT`: the variant applies to this value only, and does not contain the field.
/// - `field if is_valid`: decoding fails if this function returns false.
/// - `field as module`: the functions `encode` and `decode` of this module encode the field.
/// - `in 5..=7 = Variant`: a variant with another enum, whose numbers these are.
/// - `else "reason"` at the end: other variants are never encoded.
///
/// ```
/// use quorate_types::codec::{Codec, decode_whole};
///
/// #[derive(PartialEq, Debug)]
/// struct Range { first: u64, last: u64 }
/// #[derive(PartialEq, Debug)]
/// enum Request { Stop, Read(Range), Write { name: String, copies: Option<u8> } }
///
/// quorate_types::layout! {
///     struct Range { first, last }
///     enum Request: "request" {
///         1 = Stop,
///         2 = Read(range),
///         3 = Write { name, copies = None },
///         4 = Write { copies, name },
///     }
/// }
///
/// assert_eq!(Request::Read(Range { first: 1, last: 300 }).encoded(), [2, 1, 0xac, 0x02]);
/// assert_eq!(decode_whole(vec![3, 1, b'n'].into()), Ok(Request::Write { name: "n".to_owned(), copies: None }));
/// ```
#[macro_export]
macro_rules! layout {
    () => {};
    (@encode $field:ident $out:ident) => {
        $crate::codec::Codec::encode($field, $out)
    };
    (@encode $field:ident $out:ident as $module:ident) => {
        $module::encode($field, $out)
    };
    (@encode $field:ident $out:ident = $constant:ident) => {};
    (@decode $field:ident $input:ident) => {
        $crate::codec::Codec::decode($input)?
    };
    (@decode $field:ident $input:ident as $module:ident) => {
        $module::decode($input)?
    };
    (@decode $field:ident $input:ident = $constant:ident) => {
        $constant
    };
    (@decode $field:ident $input:ident if $is_valid:ident) => {{
        let value = $crate::codec::Codec::decode($input)?;
        if !$is_valid(&value) {
            return Err($crate::codec::DecodeError::Invalid { field: stringify!($field) });
        }
        value
    }};
    (
        struct $Type:ident $(= $number:literal)? {
            $($field:ident $(as $module:ident)? $(if $is_valid:ident)?),*
        }
        $($rest:tt)*
    ) => {
        impl $crate::codec::Codec for $Type {
            fn encode(&self, out: &mut Vec<u8>) {
                let $Type { $($field),* } = self;
                $(out.push($number);)?
                $($crate::layout!(@encode $field out $(as $module)?);)*
            }

            fn decode(input: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                $(if input.u8()? != $number {
                    return Err($crate::codec::DecodeError::Invalid { field: stringify!($Type) });
                })?
                Ok($Type { $($field: $crate::layout!(@decode $field input $(as $module)? $(if $is_valid)?)),* })
            }
        }
        $crate::layout! { $($rest)* }
    };
    (struct $Type:ident($field:ident) $($rest:tt)*) => {
        impl $crate::codec::Codec for $Type {
            fn encode(&self, out: &mut Vec<u8>) {
                $crate::codec::Codec::encode(&self.0, out);
            }

            fn decode(input: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                input.read().map($Type)
            }
        }
        $crate::layout! { $($rest)* }
    };
    (
        enum $Type:ident: $name:literal {
            $(
                $number:literal = $Variant:ident
                $({ $($field:ident $(as $module:ident)? $(if $is_valid:ident)? $(= $constant:ident)?),* })?
                $(( $item:ident $(as $item_module:ident)? $(if $is_valid_item:ident)? ))?,
            )*
            $(in $first:literal..=$last:literal = $Outer:ident,)*
            $(else $reason:literal)?
        }
        $($rest:tt)*
    ) => {
        impl $crate::codec::Tagged for $Type {
            fn encode_with(&self, out: &mut Vec<u8>, between: impl FnOnce(&mut Vec<u8>)) {
                match self {
                    $($Type::$Variant $({ $($field $(: $constant)?),* })? $(($item))? => {
                        out.push($number);
                        between(out);
                        $($($crate::layout!(@encode $field out $(as $module)? $(= $constant)?);)*)?
                        $($crate::layout!(@encode $item out $(as $item_module)?);)?
                    })*
                    $($Type::$Outer(inner) => $crate::codec::Tagged::encode_with(inner, out, between),)*
                    $(_ => unreachable!($reason),)?
                }
            }

            fn decode_as(
                number: u8,
                input: &mut $crate::codec::Reader,
            ) -> Result<Self, $crate::codec::DecodeError> {
                // Some enums have no fields.
                let _ = &input;
                Ok(match number {
                    $($number => $Type::$Variant
                        $({ $(
                            $field: $crate::layout!(
                                @decode $field input $(as $module)? $(if $is_valid)? $(= $constant)?
                            )
                        ),* })?
                        $(($crate::layout!(@decode $item input $(as $item_module)? $(if $is_valid_item)?)))?,)*
                    $($first..=$last => $Type::$Outer($crate::codec::Tagged::decode_as(number, input)?),)*
                    _ => return Err($crate::codec::DecodeError::Invalid { field: $name }),
                })
            }
        }

        impl $crate::codec::Codec for $Type {
            fn encode(&self, out: &mut Vec<u8>) {
                $crate::codec::Tagged::encode_with(self, out, |_| {});
            }

            fn decode(input: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                let number = input.u8()?;
                $crate::codec::Tagged::decode_as(number, input)
            }
        }
        $crate::layout! { $($rest)* }
    };
}

macro_rules! basic {
    ($($Type:ident $put:ident $read:ident)*) => {$(
        impl Codec for $Type {
            fn encode(&self, out: &mut Vec<u8>) {
                out.$put(*self);
            }

            fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
                input.$read()
            }
        }
    )*};
}

basic! { u8 put_u8 u8 bool put_bool bool u64 put_varint varint i64 put_signed signed }

macro_rules! small {
    ($($Type:ident)*) => {$(
        impl Codec for $Type {
            fn encode(&self, out: &mut Vec<u8>) {
                out.put_varint(*self as u64);
            }

            fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
                $Type::try_from(input.varint()?).map_err(|_| DecodeError::Invalid { field: "number" })
            }
        }
    )*};
}

small! { u16 u32 usize }

impl Codec for Bytes {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_bytes(self);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.bytes()
    }
}

impl Codec for String {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_bytes(self.as_bytes());
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        String::from_utf8(input.bytes()?.into()).map_err(|_| DecodeError::Invalid { field: "text" })
    }
}

/// Whole microseconds.
impl Codec for Duration {
    fn encode(&self, out: &mut Vec<u8>) {
        u64::try_from(self.as_micros()).unwrap_or(u64::MAX).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.varint().map(Duration::from_micros)
    }
}

/// A count, then the items.
impl<T: Codec> Codec for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_list(self, out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.list(T::decode)
    }
}

/// As a list.
impl<T: Codec + Ord> Codec for BTreeSet<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.len() as u64);
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.list(T::decode).map(BTreeSet::from_iter)
    }
}

/// As a list of keys with their values.
impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.len() as u64);
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(input.list(Codec::decode)?.into_iter().collect())
    }
}

/// Whether there is a value, then the value.
impl<T: Codec> Codec for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_bool(self.is_some());
        self.iter().for_each(|value| value.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        if input.bool()? { input.read().map(Some) } else { Ok(None) }
    }
}

/// The maximum depth of boxed values in boxed values.
const BOXES_MAX: usize = 8;

impl<T: Codec> Codec for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.nested(BOXES_MAX, |input| input.read().map(Box::new))
    }
}

impl<T: Codec> Codec for [T; 2] {
    fn encode(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok([input.read()?, input.read()?])
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok((input.read()?, input.read()?))
    }
}

impl<A: Codec, B: Codec, C: Codec> Codec for (A, B, C) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
        self.2.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok((input.read()?, input.read()?, input.read()?))
    }
}

/// A field of a variant that applies only if there is a value.
pub mod some {
    use super::{Codec, DecodeError, Reader};

    /// Appends the value without a presence flag.
    pub fn encode<T: Codec>(value: &Option<T>, out: &mut Vec<u8>) {
        value.iter().for_each(|value| value.encode(out));
    }

    /// Reads a value.
    ///
    /// # Errors
    /// The errors of decoding the value.
    pub fn decode<T: Codec>(input: &mut Reader) -> Result<Option<T>, DecodeError> {
        input.read().map(Some)
    }
}

/// An optional value that is never 0. 0 means that there is none.
pub mod or_zero {
    use super::{Codec, DecodeError, Reader};

    /// Appends the value, or 0.
    pub fn encode<T: Codec + Copy + Default>(value: &Option<T>, out: &mut Vec<u8>) {
        value.unwrap_or_default().encode(out);
    }

    /// Reads a value, or 0.
    ///
    /// # Errors
    /// The errors of decoding the value.
    pub fn decode<T: Codec + Default + PartialEq>(
        input: &mut Reader,
    ) -> Result<Option<T>, DecodeError> {
        input.read().map(|value| Some(value).filter(|value| *value != T::default()))
    }
}
