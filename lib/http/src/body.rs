//! The response body type.

use bytes::Bytes;
use http::{Method, Request, Response, Version, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Body as _;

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

/// Returns what removes the body from the response to `request` if that is a HEAD. hyper does so only for HTTP/1.1, and
/// HTTP/2 clients reset a stream that has one.
pub fn head_filter<B>(request: &Request<B>) -> fn(Response<Body>) -> Response<Body> {
    if request.method() == Method::HEAD && request.version() == Version::HTTP_2 {
        without_body
    } else {
        std::convert::identity
    }
}

fn without_body(mut response: Response<Body>) -> Response<Body> {
    // A proxied response is empty already, which says nothing about the length that a GET would have.
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(length.into());
    }
    response.map(|_| full(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_over_http2_gets_the_length_without_the_body() {
        for (method, length) in [(Method::HEAD, Some(2.into())), (Method::GET, None)] {
            let request = Request::builder().method(&method).version(Version::HTTP_2).body(()).expect("a request");
            let response = head_filter(&request)(Response::new(full("ok")));
            assert_eq!(response.headers().get(header::CONTENT_LENGTH), length.as_ref());
            assert_eq!(response.body().is_end_stream(), method == Method::HEAD);
        }
    }
}
