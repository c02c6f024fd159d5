//! Large responses, which a client pulls from one API server in parts.
//!
//! Instead of a large body, a client that can pull receives a [`Head`], gets each part with a GET and releases the
//! response with a DELETE. Other clients receive the [`Whole`] body. Between processes, a part travels in pieces like any
//! large response.

use crate::msgpack::Reader;
use crate::{ApiError, Reason, subject};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The content type of a response whose body is a [`Head`].
pub const CONTENT_TYPE: &str = "application/vnd.kubus.parts";
/// The status code for the part after the last.
pub const END: u16 = 204;
/// The size at which a part is complete, in bytes. Its last item may exceed that.
pub const PART_BYTES: usize = 1 << 20;

/// Where the parts of a response are, and how they fit together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Head {
    /// Names the API server process that has the parts.
    pub server: String,
    /// Names the response. It is secret, and the only authorization of a pull.
    pub token: uuid::Uuid,
    /// The content type of the whole response.
    pub content_type: String,
    /// If set, each part is a map like the whole response, with some of the elements of its array `field`. Otherwise
    /// the parts are consecutive bytes.
    pub field: Option<String>,
}

impl Head {
    /// The path of a request for part `index`, counted from 0.
    pub fn path(&self, index: u64) -> String {
        format!("/{}/{index}", self.token)
    }
}

/// Reverses [`Head::path`].
pub fn parse_path(path: &str) -> Option<(uuid::Uuid, u64)> {
    let (token, index) = path.strip_prefix('/')?.split_once('/')?;
    Some((token.parse().ok()?, index.parse().ok()?))
}

/// Where `identity` publishes its pulls from `server`.
pub fn subject(identity: &str, server: &str) -> String {
    format!("kubus.api.{}.part@{}", subject::token(identity), subject::token(server))
}

/// [`subject()`] for all identities.
pub fn subject_all(server: &str) -> String {
    format!("kubus.api.*.part@{}", subject::token(server))
}

/// A part, split around the elements of its array.
pub struct Split<'a> {
    /// Everything before the array.
    pub before: &'a [u8],
    /// The number of elements.
    pub count: u32,
    /// The encoded elements.
    pub elements: &'a [u8],
    /// Everything after the array.
    pub after: &'a [u8],
}

impl<'a> Split<'a> {
    /// Fails unless `part` is a map with the array `field`.
    pub fn of(part: &'a [u8], field: &str) -> Result<Self, ApiError> {
        let split = || {
            let mut reader = Reader::new(part).at(&[field])?;
            let before = &part[..part.len() - reader.rest().len()];
            let mut array = Reader::new(reader.value()?);
            Some(Self { before, count: array.array()?, elements: array.rest(), after: reader.rest() })
        };
        split().ok_or_else(|| ApiError::new(Reason::InternalError, format!("a part of the response has no {field}")))
    }
}

/// Joins parts into the body of the whole response.
pub struct Whole {
    field: Option<String>,
    limit_bytes: usize,
    body: Vec<u8>,
    /// The offset of the array's length in `body`, and what followed the array in the first part.
    frame: Option<(usize, Vec<u8>)>,
    count: u32,
}

impl Whole {
    /// An empty body for parts with this [`Head::field`].
    pub fn new(field: Option<String>, limit_bytes: usize) -> Self {
        Self { field, limit_bytes, body: Vec::new(), frame: None, count: 0 }
    }

    /// Appends the next part. Fails if the body would exceed its limit.
    pub fn push(&mut self, part: &[u8]) -> Result<(), ApiError> {
        if self.body.len() + part.len() > self.limit_bytes {
            let text = format!(
                "the response is larger than {} MiB; narrow the request with a namespace, a selector or a limit",
                self.limit_bytes >> 20
            );
            return Err(ApiError::new(Reason::RequestEntityTooLarge, text));
        }
        let Some(field) = &self.field else {
            self.body.extend_from_slice(part);
            return Ok(());
        };
        let split = Split::of(part, field)?;
        if self.frame.is_none() {
            self.body.extend_from_slice(split.before);
            self.body.push(rmp::Marker::Array32.to_u8());
            self.frame = Some((self.body.len(), split.after.to_vec()));
            self.body.extend_from_slice(&0_u32.to_be_bytes());
        }
        self.count = self.count.saturating_add(split.count);
        self.body.extend_from_slice(split.elements);
        Ok(())
    }

    /// The body.
    pub fn finish(mut self) -> Bytes {
        if let Some((offset, after)) = self.frame {
            self.body[offset..][..size_of::<u32>()].copy_from_slice(&self.count.to_be_bytes());
            self.body.extend_from_slice(&after);
        }
        self.body.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use serde_json::{Value, json};

    fn part(items: Value) -> Vec<u8> {
        codec::encode(&json!({"a": {"items": 1}, "items": items, "z": [2]})).expect("encodes")
    }

    #[test]
    fn parts_join_into_one_array_between_the_other_fields() {
        let mut whole = Whole::new(Some("items".to_owned()), usize::MAX);
        for items in [json!([]), json!([1, {"b": [2]}]), json!([]), json!(vec![3; 20])] {
            whole.push(&part(items)).expect("fits");
        }
        let all = [vec![json!(1), json!({"b": [2]})], vec![json!(3); 20]].concat();
        let joined: Value = codec::decode(&whole.finish()).expect("decodes");
        assert_eq!(joined, json!({"a": {"items": 1}, "items": all, "z": [2]}));
    }

    #[test]
    fn joining_stops_at_the_limit_and_at_a_part_without_the_array() {
        let mut bytes = Whole::new(None, 4);
        for part in [b"ab", b"cd"] {
            bytes.push(part).expect("fits");
        }
        assert_eq!(bytes.push(b"e").expect_err("too large").reason, Reason::RequestEntityTooLarge);
        assert_eq!(bytes.finish(), "abcd");
        let mut list = Whole::new(Some("items".to_owned()), usize::MAX);
        assert_eq!(list.push(&part(json!(1))).expect_err("no array").reason, Reason::InternalError);
    }
}
