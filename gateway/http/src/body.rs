//! The response body type.

use bytes::Bytes;
use http::Response;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};

/// An error of a body that is sent while it is made.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// Body of every answer.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// A body that is there already.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// The same answer, which keeps `counted` until its body has been sent or given up.
pub fn with_guard<T: Send + 'static>(response: Response<Body>, guard: T) -> Response<Body> {
    response.map(|body| {
        body.map_frame(move |frame| {
            let _kept = &guard;
            frame
        })
        .boxed_unsync()
    })
}
