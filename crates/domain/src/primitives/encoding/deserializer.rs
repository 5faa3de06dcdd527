//! A serde deserializer for the MessagePack that `encode` writes.
//!
//! It exists to reduce code size. `rmp_serde`'s deserializer generates code for every MessagePack
//! type, once per struct and per field name. That would be half of all the code in `consensus`.
//! This one reads tokens with non-generic code, and supports only the one form in which `encode`
//! writes each type.

use rmp::Marker;
use rmp::decode::{read_array_len, read_bin_len, read_int, read_map_len, read_str_len};
use serde::de::{self, DeserializeSeed, Error as _, Visitor};

pub(super) type Error = de::value::Error;
type Result<T> = std::result::Result<T, Error>;

/// Bounds the recursion on hostile input. Stored types nest far less deeply.
const DEPTH_MAX: u8 = 128;
/// The markers of strings of up to 31 bytes.
const FIXSTR_FIRST: u8 = 0xa0;
const FIXSTR_LAST: u8 = 0xbf;

/// A scalar, or the header of an array or map. Floats and extension types are never written.
enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Str(&'de str),
    Bytes(&'de [u8]),
    Array(u32),
    Map(u32),
}

pub(super) struct Deserializer<'de> {
    input: &'de [u8],
    depth: u8,
    /// Whether a field that the type lacks is an error. Otherwise it is skipped.
    is_strict: bool,
}

#[cold]
fn error(message: &'static str) -> Error {
    Error::custom(message)
}

fn truncated<E>(_: E) -> Error {
    error("unexpected end of input")
}

impl<'de> Deserializer<'de> {
    pub(super) fn new(input: &'de [u8]) -> Self {
        Self {
            input,
            depth: 0,
            is_strict: false,
        }
    }

    pub(super) fn strict(input: &'de [u8]) -> Self {
        Self {
            is_strict: true,
            ..Self::new(input)
        }
    }

    fn take(&mut self, length: u32) -> Result<&'de [u8]> {
        let taken = self.input.split_off(..length as usize);
        taken.ok_or_else(|| truncated(()))
    }

    fn peek(&self) -> Result<Marker> {
        let byte = self.input.first().ok_or_else(|| truncated(()))?;
        Ok(Marker::from_u8(*byte))
    }

    fn token(&mut self) -> Result<Token<'de>> {
        use Marker as M;
        let marker = self.peek()?;
        let input = &mut self.input;
        Ok(match marker {
            M::Null => self.take(1).map(|_| Token::Nil)?,
            M::True | M::False => self.take(1).map(|_| Token::Bool(marker == M::True))?,
            M::FixPos(_) | M::U8 | M::U16 | M::U32 | M::U64 => {
                Token::Unsigned(read_int(input).map_err(truncated)?)
            }
            M::FixNeg(_) | M::I8 | M::I16 | M::I32 | M::I64 => {
                Token::Signed(read_int(input).map_err(truncated)?)
            }
            M::FixStr(_) | M::Str8 | M::Str16 | M::Str32 => {
                let length = read_str_len(input).map_err(truncated)?;
                let text = str::from_utf8(self.take(length)?);
                Token::Str(text.map_err(|_| error("a string is not UTF-8"))?)
            }
            M::Bin8 | M::Bin16 | M::Bin32 => {
                let length = read_bin_len(input).map_err(truncated)?;
                Token::Bytes(self.take(length)?)
            }
            M::FixArray(_) | M::Array16 | M::Array32 => {
                Token::Array(read_array_len(input).map_err(truncated)?)
            }
            M::FixMap(_) | M::Map16 | M::Map32 => {
                Token::Map(read_map_len(input).map_err(truncated)?)
            }
            M::F32 | M::F64 | M::Reserved => return Err(error("unsupported type of value")),
            M::FixExt1 | M::FixExt2 | M::FixExt4 | M::FixExt8 | M::FixExt16 => {
                return Err(error("unsupported extension type"));
            }
            M::Ext8 | M::Ext16 | M::Ext32 => return Err(error("unsupported extension type")),
        })
    }

    /// Reads the name of a field or variant. Most tokens are such names, so short ones take a fast
    /// path. They are only compared with known names, and need no UTF-8 validation.
    fn identifier(&mut self) -> Result<&'de [u8]> {
        if let Some((marker @ FIXSTR_FIRST..=FIXSTR_LAST, rest)) = self.input.split_first() {
            self.input = rest;
            return self.take((marker - FIXSTR_FIRST).into());
        }
        let Token::Str(text) = self.token()? else {
            return Err(error("expected a string"));
        };
        Ok(text.as_bytes())
    }

    fn array_length(&mut self) -> Result<u32> {
        let Token::Array(length) = self.token()? else {
            return Err(error("expected an array"));
        };
        Ok(length)
    }

    fn map_length(&mut self) -> Result<u32> {
        let Token::Map(length) = self.token()? else {
            return Err(error("expected a map"));
        };
        Ok(length)
    }

    /// Lets `visit` read the items of an array or map, and checks that it read them all.
    fn nested<T>(
        &mut self,
        remaining: u32,
        visit: impl FnOnce(&mut Items<'_, 'de>) -> Result<T>,
    ) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return Err(error("values are nested too deeply"));
        }
        self.depth += 1;
        let mut items = Items {
            source: self,
            remaining,
        };
        let value = visit(&mut items)?;
        if items.remaining > 0 {
            return Err(error("an array or map has more items than its type"));
        }
        self.depth -= 1;
        Ok(value)
    }
}

impl<'de> de::Deserializer<'de> for &mut Deserializer<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Str(value) => visitor.visit_borrowed_str(value),
            Token::Bytes(value) => visitor.visit_borrowed_bytes(value),
            Token::Array(length) => self.nested(length, |items| visitor.visit_seq(items)),
            Token::Map(length) => self.nested(length, |items| visitor.visit_map(items)),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.is_strict {
            return Err(error("unknown field"));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_borrowed_bytes(self.identifier()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.peek()? == Marker::Null {
            self.take(1)?;
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let length = self.array_length()?;
        self.nested(length, |items| visitor.visit_seq(items))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let length = self.map_length()?;
        self.nested(length, |items| visitor.visit_map(items))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        let length = self.array_length()?;
        self.nested(length, |_| visitor.visit_unit())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V>(self, _: &str, _: usize, visitor: V) -> Result<V::Value>
    where
        V: Visitor<'de>,
    {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value>
    where
        V: Visitor<'de>,
    {
        self.deserialize_map(visitor)
    }

    /// A unit variant is encoded as its name, and any other variant as a map from name to content.
    fn deserialize_enum<V>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value>
    where
        V: Visitor<'de>,
    {
        let has_content = self.peek()? == Marker::FixMap(1);
        if has_content {
            self.take(1)?;
        }
        self.nested(has_content.into(), |content| visitor.visit_enum(content))
    }
}

/// The unread elements of an array, entries of a map, or content of an enum variant.
struct Items<'a, 'de> {
    source: &'a mut Deserializer<'de>,
    remaining: u32,
}

impl<'de> Items<'_, 'de> {
    fn next_item(&mut self) -> Option<&mut Deserializer<'de>> {
        self.remaining = self.remaining.checked_sub(1)?;
        Some(self.source)
    }

    fn variant_content(&mut self) -> Result<&mut Deserializer<'de>> {
        let content = self.next_item();
        content.ok_or_else(|| error("an enum variant lacks its content"))
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        match self.next_item() {
            Some(item) => Ok(Some(seed.deserialize(item)?)),
            None => Ok(None),
        }
    }

    /// Caps the hint at the number of input bytes left, since each element takes at least one byte.
    /// A forged length therefore cannot cause a large allocation.
    fn size_hint(&self) -> Option<usize> {
        Some(self.source.input.len().min(self.remaining as usize))
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value> {
        seed.deserialize(&mut *self.source)
    }
}

impl<'de> de::EnumAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self)> {
        Ok((seed.deserialize(&mut *self.source)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        seed.deserialize(self.variant_content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        de::Deserializer::deserialize_seq(self.variant_content()?, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value> {
        de::Deserializer::deserialize_map(self.variant_content()?, visitor)
    }
}
