//! Test helper that builds Kubernetes objects with every nested field set.

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

/// A string that is also valid base64.
const TEXT: &str = "text";
const TIME: &str = "1970-01-01T00:01:40Z";

/// An object with every field set.
pub fn populated<K: DeserializeOwned>() -> K {
    K::deserialize(Populated).expect("a Kubernetes type")
}

/// A deserializer that supplies a value for any requested type.
struct Populated;

macro_rules! leaf {
    ($($method:ident $visit:ident $value:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($value)
        }
    )*};
}

impl<'de> Deserializer<'de> for Populated {
    type Error = Error;

    leaf! {
        deserialize_any visit_i64 7;
        deserialize_bool visit_bool true;
        deserialize_i32 visit_i32 -7;
        deserialize_i64 visit_i64 7_000_000_000;
        deserialize_f64 visit_f64 0.5;
        deserialize_str visit_str TEXT;
        deserialize_string visit_str TEXT;
        deserialize_option visit_some Populated;
        deserialize_seq visit_seq Once(false);
        deserialize_map visit_map Once(false);
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        match name {
            "Time" | "MicroTime" => visitor.visit_newtype_struct(StrDeserializer::new(TIME)),
            _ => visitor.visit_newtype_struct(Populated),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(Fields(fields))
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u8 u16 u32 u64 u128 f32 char bytes byte_buf
        unit unit_struct tuple tuple_struct enum identifier ignored_any
    }
}

/// A list or map with one entry. The flag is set once it is consumed.
struct Once(bool);

impl<'de> SeqAccess<'de> for Once {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if std::mem::replace(&mut self.0, true) { Ok(None) } else { seed.deserialize(Populated).map(Some) }
    }
}

impl<'de> MapAccess<'de> for Once {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if std::mem::replace(&mut self.0, true) {
            return Ok(None);
        }
        seed.deserialize(StrDeserializer::new(TEXT)).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(Populated)
    }
}

/// The fields of a struct that are left.
struct Fields(&'static [&'static str]);

impl<'de> MapAccess<'de> for Fields {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        // These accept only the type's own values, which it serializes anyway.
        while let Some(("apiVersion" | "kind", rest)) = self.0.split_first().map(|(field, rest)| (*field, rest)) {
            self.0 = rest;
        }
        self.0.first().map(|field| seed.deserialize(StrDeserializer::new(field))).transpose()
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        self.0 = self.0.get(1..).unwrap_or_default();
        seed.deserialize(Populated)
    }
}
