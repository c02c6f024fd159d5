//! MessagePack as a source of the decoder.

use super::decoder::{Error, Source, Token, Wanted, decode_from};
use super::input::{Input, Stream, truncated};
use rmp::Marker;
use rmp_serde::decode::Error as Cause;
use serde::de::DeserializeOwned;

/// Decodes one value, in the named or the compact form.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Cause> {
    Reader(bytes).value()
}

/// The values that are still to be read.
pub struct Reader<I>(pub I);

impl<R: std::io::Read> Reader<Stream<R>> {
    /// Reads values that are not contiguous in memory.
    pub fn from_stream(stream: R) -> Self {
        Self(Stream::new(stream))
    }
}

impl<I: Input> Reader<I> {
    /// Decodes the next value.
    pub fn value<T: DeserializeOwned>(&mut self) -> Result<T, Cause> {
        Ok(decode_from(self)?)
    }

    /// Decodes the next value, unless the input has ended.
    pub fn trailer<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Cause> {
        self.0.peek()?.map(|_| self.value()).transpose()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.0.consume(N)?.try_into().map_err(|_| truncated())
    }

    /// The length that `marker` holds or that follows it.
    fn length(&mut self, marker: Marker) -> Result<usize, Error> {
        Ok(match marker {
            Marker::FixStr(length) | Marker::FixArray(length) | Marker::FixMap(length) => length.into(),
            Marker::Str8 | Marker::Bin8 => u8::from_be_bytes(self.array()?).into(),
            Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => u16::from_be_bytes(self.array()?).into(),
            _ => u32::from_be_bytes(self.array()?) as usize,
        })
    }

    /// The number of entries of a list or map. Each takes a byte or more, so a small message cannot reserve much memory.
    fn entries(&mut self, marker: Marker) -> Result<usize, Error> {
        Some(self.length(marker)?).filter(|entries| *entries <= self.0.most_left()).ok_or_else(truncated)
    }

    fn payload(&mut self, marker: Marker) -> Result<&[u8], Error> {
        let length = self.length(marker)?;
        self.0.consume(length)
    }
}

impl<I: Input> Source for Reader<I> {
    fn next(&mut self, _: Wanted<'_>) -> Result<Token<'_>, Error> {
        let [byte] = self.array()?;
        let marker = Marker::from_u8(byte);
        Ok(match marker {
            Marker::Null => Token::Null,
            Marker::True => Token::Bool(true),
            Marker::False => Token::Bool(false),
            Marker::FixPos(value) => Token::Unsigned(value.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.array()?)),
            Marker::FixNeg(value) => Token::Signed(value.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.array()?)),
            Marker::F32 => Token::Float(f32::from_be_bytes(self.array()?).into()),
            Marker::F64 => Token::Float(f64::from_be_bytes(self.array()?)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                Token::Text(std::str::from_utf8(self.payload(marker)?).map_err(Cause::Utf8Error)?)
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => Token::Bytes(self.payload(marker)?),
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => Token::List(self.entries(marker)?),
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => Token::Map(self.entries(marker)?),
            extension => return Err(Cause::TypeMismatch(extension).into()),
        })
    }

    fn skip_null(&mut self) -> bool {
        self.0.peek().is_ok_and(|byte| byte == Some(Marker::Null.to_u8())) && self.0.consume(1).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::Reader;
    use crate::codec::{self, DEPTH_LIMIT};
    use crate::typed::{decode, from_value};
    use k8s_openapi::api::core::v1::Pod;
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    fn values() -> impl Strategy<Value = Value> {
        let scalars = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            (any::<i64>(), 0..64).prop_map(|(number, shift): (i64, i32)| Value::from(number >> shift)),
            any::<u64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            prop::sample::select(vec![0, 15, 16, 128, 40_000]).prop_map(|length| Value::from("é".repeat(length))),
        ];
        scalars.prop_recursive(3, 40, 20, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..20).prop_map(Value::from),
                prop::collection::vec(("[a-z]{0,3}", inner), 0..20).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn values_round_trip_and_truncated_ones_are_refused(value in values(), cut: prop::sample::Index) {
            let bytes = codec::encode(&value).expect("encodable");
            let twice = bytes.repeat(2);
            let mut stream = Reader::from_stream(&twice[..]);
            for expected in [Some(&value), Some(&value), None] {
                prop_assert_eq!(stream.trailer::<Value>().expect("decodable"), expected.cloned());
            }
            prop_assert!(Reader::from_stream(&bytes[..cut.index(bytes.len())]).value::<Value>().is_err());
            prop_assert_eq!(decode::<Value>(&bytes).expect("decodable"), value);
            prop_assert!(decode::<Value>(&bytes[..cut.index(bytes.len())]).is_err());
        }
    }

    #[test]
    fn derived_types_decode_as_with_rmp_serde() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        enum Choice {
            Unit,
            Pair(u8, char),
            Empty((), Option<u8>, std::marker::PhantomData<u8>),
            Named { bytes: serde_bytes::ByteBuf, small: Option<f32> },
        }
        let named = Choice::Named { bytes: vec![1, 2].into(), small: Some(0.5) };
        let choices = vec![Choice::Unit, Choice::Pair(7, 'x'), named, Choice::Empty((), None, Default::default())];
        assert_eq!(decode::<Vec<Choice>>(&codec::encode(&choices).expect("encodable")).expect("decodable"), choices);
        let compact = rmp_serde::to_vec(&choices).expect("encodable");
        assert_eq!(Reader::from_stream(&compact[..]).value::<Vec<Choice>>().expect("decodable"), choices);
        assert!(from_value::<((u8, u8), u8)>(&json!([[1, 2, 3], 4])).is_err());
    }

    #[test]
    fn a_wrong_type_is_named_and_unknown_fields_are_skipped() {
        let pod = json!({"metadata": {"name": "p", "later": [{"a": 1}], "labels": null}, "spec": {"containers": []}});
        assert_eq!(from_value::<Pod>(&pod).expect("a pod").metadata.name.as_deref(), Some("p"));
        let error = from_value::<Pod>(&json!({"spec": 7})).expect_err("no spec").to_string();
        assert!(error.ends_with("invalid type: integer `7`, expected PodSpec"), "{error}");
    }

    #[test]
    fn deep_nesting_and_false_lengths_are_refused() {
        let nested = |depth: usize| [vec![0x91; depth], vec![0xc0]].concat();
        assert!(decode::<Value>(&nested(DEPTH_LIMIT - 2)).is_ok());
        assert!(decode::<Value>(&nested(1_000_000)).is_err());
        assert!(decode::<Vec<Pod>>(&[0xdd, 0xff, 0xff, 0xff, 0xff]).is_err());
    }
}
