//! The HTTP responses that pods send to the Ingress controller.

use crate::{Form, PLAIN, Target};
use kubus_ingress::proxy::decode_response;

pub static RESPONSES: Target = Target {
    name: "backend-responses",
    form: Form::Bytes,
    parsers: &[("nodeagent/ingress/src/proxy/direct/response.rs", "decode_response")],
    words: &[
        "\r\n",
        "HTTP/1.1 100 Continue\r\n\r\n",
        "Content-Length: 1\r\n",
        "Transfer-Encoding: chunked\r\n",
        "0\r\n\r\n",
    ],
    memory_multiple: 400,
    run: |input| {
        let decode = |step| decode_response(input, step).ok().map(|response| (response.status(), response.into_body()));
        assert_eq!(decode(input.len() / 16 + 1), decode(usize::MAX), "the result depends on how the bytes arrive");
    },
    ..PLAIN
};
