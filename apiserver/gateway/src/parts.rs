//! Streams a large response to an HTTP client. The next part is pulled only when the connection accepts more data.

use crate::gateway::bus_error;
use crate::response::{self, Format, YAML, encoding_error, run_encoder};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use kubus_client::Parts;
use kubus_client::transcode::append_json;
use kubus_formats::yaml::to_yaml;
use kubus_http::{Body, BoxError};
use kubus_proto::codec::{self, JSON};
use kubus_proto::msgpack::Reader;
use kubus_proto::parts::Split;
use kubus_proto::{ApiError, ApiResponse};
use serde_json::{Map, Value};
use std::io::Write;

/// The content type of consecutive bytes that name none.
const BYTES: &str = "application/octet-stream";

/// The response whose first part is the body of `first`. A failure after that aborts the body, so that the client does
/// not take it for complete.
pub(crate) fn respond(first: ApiResponse, rest: Parts, format: Format, headers: &HeaderMap) -> Response<Body> {
    let list = rest.field().map(|field| List::new(field, format));
    let content_type = match &list {
        Some(list) if list.is_yaml => YAML,
        Some(_) => JSON,
        None if first.content_type.is_empty() => BYTES,
        None => &first.content_type,
    };
    let is_gzip = response::accepts_gzip(headers);
    let encoder = Encoder { list, gzip: is_gzip.then(|| GzEncoder::new(Vec::new(), Compression::fast())) };
    let chunks = futures::stream::try_unfold(Some((encoder, Some(first.body), rest)), |state| async move {
        let Some((mut encoder, first, mut rest)) = state else { return Ok(None) };
        let part = if first.is_some() { first } else { rest.next().await.map_err(bus_error)? };
        let Some(part) = part else { return Ok(Some((encoder.finish()?, None))) };
        let (chunk, encoder) = run_encoder(part.len(), move || Ok((encoder.push(part)?, encoder))).await?;
        Ok::<_, ApiError>(Some((chunk, Some((encoder, None, rest)))))
    });
    let frames = chunks.inspect_err(|error| tracing::warn!(%error, "aborted a large response"));
    let frames = frames.map(|chunk| chunk.map(Frame::data).map_err(BoxError::from));
    let mut out = Response::new(StreamBody::new(frames).boxed_unsync());
    response::set_content_type(&mut out, content_type);
    if is_gzip {
        response::set_gzip(&mut out);
    }
    response::add_warnings(&mut out, &first.warnings);
    out
}

/// Turns parts into the chunks of one HTTP body.
struct Encoder {
    list: Option<List>,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

impl Encoder {
    fn push(&mut self, part: Bytes) -> Result<Bytes, ApiError> {
        let chunk = match &mut self.list {
            Some(list) => list.push(&part)?.into(),
            None => part,
        };
        let Some(gzip) = &mut self.gzip else { return Ok(chunk) };
        gzip.write_all(&chunk).map_err(|error| encoding_error(&error))?;
        Ok(std::mem::take(gzip.get_mut()).into())
    }

    fn finish(self) -> Result<Bytes, ApiError> {
        let end = self.list.map_or("", |list| list.end());
        let Some(mut gzip) = self.gzip else { return Ok(end.into()) };
        let rest = gzip.write_all(end.as_bytes()).and_then(|()| gzip.finish());
        Ok(rest.map_err(|error| encoding_error(&error))?.into())
    }
}

/// Writes one document: the other fields of the first part, and then the array with the elements of all parts.
struct List {
    field: String,
    is_yaml: bool,
    has_begun: bool,
    has_elements: bool,
}

impl List {
    fn new(field: &str, format: Format) -> Self {
        Self { field: field.to_owned(), is_yaml: format == Format::Yaml, has_begun: false, has_elements: false }
    }

    fn push(&mut self, part: &[u8]) -> Result<Vec<u8>, ApiError> {
        let split = Split::of(part, &self.field)?;
        let mut out = Vec::with_capacity(part.len() + part.len() / 4);
        if !std::mem::replace(&mut self.has_begun, true) {
            self.begin(&split, &mut out)?;
        }
        let mut elements = Reader::new(split.elements);
        while let Some(element) = elements.value() {
            let is_first = !std::mem::replace(&mut self.has_elements, true);
            if self.is_yaml {
                out.extend(is_first.then_some(b'\n'));
                let element = codec::decode(element).map_err(|error| encoding_error(&error))?;
                out.extend(to_yaml(&Value::Array(vec![element])).bytes());
            } else {
                out.extend((!is_first).then_some(b','));
                append_json(element, &mut out).map_err(|error| encoding_error(&error))?;
            }
        }
        Ok(out)
    }

    fn begin(&self, split: &Split<'_>, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let null = codec::encode(&()).map_err(|error| encoding_error(&error))?;
        let mut others: Map<String, Value> =
            codec::decode(&[split.before, &null, split.after].concat()).map_err(|error| encoding_error(&error))?;
        others.remove(&self.field);
        if self.is_yaml {
            out.extend(to_yaml(&others.into()).bytes());
            out.extend(format!("{}:", self.field).bytes());
        } else {
            let fields: String =
                others.iter().map(|(key, value)| format!("{}:{value},", Value::from(&**key))).collect();
            out.extend(format!("{{{fields}\"{}\":[", self.field).bytes());
        }
        Ok(())
    }

    fn end(&self) -> &'static str {
        match (self.is_yaml, self.has_elements) {
            (false, _) => "]}\n",
            (true, true) => "",
            (true, false) => " []\n",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parts_become_one_document_in_every_format() {
        let list = |rows: &[Value]| json!({"kind": "Table", "rows": rows, "z": {"continue": "a\"b"}});
        let rows = [json!({"a": "two\nlines\n\n", "b": [1, {}]}), json!({"a": "- c"}), json!({"z": "last\n"})];
        for parts in [vec![&rows[..0], &rows[..2], &rows[..0], &rows[2..]], vec![&rows[..0]]] {
            for (format, is_gzip) in [(Format::Json, false), (Format::Json, true), (Format::Yaml, false)] {
                let gzip = is_gzip.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
                let (mut encoder, mut body) = (Encoder { list: Some(List::new("rows", format)), gzip }, Vec::new());
                for part in &parts {
                    body.extend(encoder.push(codec::encode(&list(part)).expect("encodes").into()).expect("a chunk"));
                }
                body.extend(encoder.finish().expect("the end"));
                let text = match is_gzip {
                    true => std::io::read_to_string(flate2::read::GzDecoder::new(&body[..])).expect("gzip"),
                    false => String::from_utf8(body).expect("text"),
                };
                let read: Value = match format {
                    Format::Yaml => kubus_manifest::from_str(&text).expect("YAML"),
                    _ => serde_json::from_str(&text).expect("JSON"),
                };
                assert_eq!(read, list(&parts.concat()), "{text}");
            }
        }
    }
}
