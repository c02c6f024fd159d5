//! The one deserializer for Kubernetes types, messages and stored rows.
//!
//! It reads from a `dyn` source, so a type's decoder is compiled once for all
//! sources, and its methods keep their logic in functions that are not generic.

use crate::codec::{CodecError, DEPTH_LIMIT};
use rmp_serde::decode::Error as Cause;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Expected, MapAccess, SeqAccess, Unexpected,
    Visitor,
};
use serde::forward_to_deserialize_any;

/// A scalar, or the start of a list or map.
pub enum Token<'a> {
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    /// This many values follow.
    List(usize),
    /// This many keys follow, each before its value.
    Map(usize),
}

/// What the decoded type asks for. Only a source that makes its values up needs to know.
pub enum Wanted<'a> {
    /// A struct with its name and fields.
    Struct(&'static str, &'static [&'static str]),
    FieldName,
    List,
    Map,
    Other(&'a dyn Expected),
}

/// The tokens of one value, depth first.
pub trait Source {
    /// Consumes a token.
    fn next(&mut self, wanted: Wanted<'_>) -> Result<Token<'_>, Error>;

    /// Consumes the next token only if it is null.
    fn skip_null(&mut self) -> bool;

    /// Announces that the next value is inside a newtype, such as `Time`.
    fn enter_newtype(&mut self, _name: &'static str) {}
}

/// Boxed, because it is part of every result of every decoder.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Error(Box<Cause>);

impl From<Cause> for Error {
    fn from(cause: Cause) -> Self {
        Self(Box::new(cause))
    }
}

impl From<Error> for Cause {
    fn from(error: Error) -> Self {
        *error.0
    }
}

impl From<Error> for CodecError {
    fn from(error: Error) -> Self {
        Self::Decode(*error.0)
    }
}

impl de::Error for Error {
    #[inline(never)]
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Cause::Syntax(message.to_string()).into()
    }
}

/// Decodes a value from `source`.
// rustc reuses an upstream crate's instance of a generic function only if it is never inlined.
#[inline(never)]
pub fn decode_from<T: DeserializeOwned>(source: &mut dyn Source) -> Result<T, Error> {
    let mut decoder = Decoder { source, depth: 0, has_unread: false };
    let value = T::deserialize(&mut decoder)?;
    if decoder.has_unread { Err(Error::custom("a list or map is longer than its type")) } else { Ok(value) }
}

struct Decoder<'s> {
    source: &'s mut dyn Source,
    depth: usize,
    /// A visitor left entries unread, which were then taken for other values.
    has_unread: bool,
}

/// The entries of a list or map that are still to be read.
struct Entries<'d, 's> {
    decoder: &'d mut Decoder<'s>,
    is_map: bool,
    left: usize,
}

impl<'s> Decoder<'s> {
    fn open(&mut self, is_map: bool, left: usize) -> Result<Entries<'_, 's>, Error> {
        self.depth += 1;
        if self.depth >= DEPTH_LIMIT {
            return Err(Cause::DepthLimitExceeded.into());
        }
        Ok(Entries { decoder: self, is_map, left })
    }

    #[inline(never)]
    fn open_struct(&mut self, name: &'static str, fields: &'static [&'static str]) -> Result<Entries<'_, 's>, Error> {
        match self.source.next(Wanted::Struct(name, fields))? {
            Token::Map(length) => self.open(true, length),
            Token::List(length) => self.open(false, length),
            other => Err(mismatch(other, name)),
        }
    }

    #[inline(never)]
    fn open_list(&mut self) -> Result<Entries<'_, 's>, Error> {
        match self.source.next(Wanted::List)? {
            Token::List(length) => self.open(false, length),
            other => Err(mismatch(other, "a sequence")),
        }
    }

    #[inline(never)]
    fn field_name(&mut self) -> Result<&str, Error> {
        match self.source.next(Wanted::FieldName)? {
            Token::Text(name) => Ok(name),
            other => Err(mismatch(other, "a field name")),
        }
    }

    /// Passes the next value to `visitor`, whatever its type.
    fn visit<'de, V: Visitor<'de>>(&mut self, wants_map: bool, visitor: V) -> Result<V::Value, Error> {
        match self.source.next(if wants_map { Wanted::Map } else { Wanted::Other(&visitor) })? {
            Token::Null => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Float(value) => visitor.visit_f64(value),
            Token::Text(value) => visitor.visit_str(value),
            Token::Bytes(value) => visitor.visit_bytes(value),
            Token::List(length) => visitor.visit_seq(self.open(false, length)?),
            Token::Map(length) => visitor.visit_map(self.open(true, length)?),
        }
    }
}

fn mismatch(found: Token<'_>, expected: &str) -> Error {
    let found = match found {
        Token::Null => Unexpected::Unit,
        Token::Bool(value) => Unexpected::Bool(value),
        Token::Signed(value) => Unexpected::Signed(value),
        Token::Unsigned(value) => Unexpected::Unsigned(value),
        Token::Float(value) => Unexpected::Float(value),
        Token::Text(value) => Unexpected::Str(value),
        Token::Bytes(value) => Unexpected::Bytes(value),
        Token::List(_) => Unexpected::Seq,
        Token::Map(_) => Unexpected::Map,
    };
    Error::invalid_type(found, &expected)
}

impl Entries<'_, '_> {
    fn advance(&mut self) -> bool {
        let has_more = self.left > 0;
        self.left -= usize::from(has_more);
        has_more
    }
}

impl Drop for Entries<'_, '_> {
    fn drop(&mut self) {
        self.decoder.depth -= 1;
        self.decoder.has_unread |= self.left > 0;
    }
}

impl<'de> Deserializer<'de> for &mut Decoder<'_> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit(false, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit(true, visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.source.skip_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.source.enter_newtype(name);
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        match self.source.next(Wanted::Other(&name))? {
            Token::Null | Token::List(0) => visitor.visit_unit(),
            other => Err(mismatch(other, name)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.open_list()?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let entries = self.open_struct(name, fields)?;
        if entries.is_map { visitor.visit_map(entries) } else { visitor.visit_seq(entries) }
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.field_name()?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.source.next(Wanted::Other(&name))? {
            Token::Text(variant) => visitor.visit_enum(StrDeserializer::new(variant)),
            Token::Map(1) => visitor.visit_enum(MapAccessDeserializer::new(self.open(true, 1)?)),
            other => Err(mismatch(other, name)),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit tuple tuple_struct ignored_any
    }
}

impl<'de> SeqAccess<'de> for Entries<'_, '_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.advance() { seed.deserialize(&mut *self.decoder).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Entries<'_, '_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.advance() { seed.deserialize(&mut *self.decoder).map(Some) } else { Ok(None) }
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }
}
