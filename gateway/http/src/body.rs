//! The response body type.

use bytes::Bytes;
use http::Response;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};

/// The error type of a streaming body.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// The body of every response.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Creates a body from bytes in memory.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Keeps `guard` alive until the response body has been sent or dropped.
pub fn with_guard<T: Send + 'static>(response: Response<Body>, guard: T) -> Response<Body> {
    response.map(|body| {
        body.map_frame(move |frame| {
            let _kept = &guard;
            frame
        })
        .boxed_unsync()
    })
}
