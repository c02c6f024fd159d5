//! Request paths and queries. Two parsers must never interpret the same URI differently.

use crate::{Form, PLAIN, Target};
use http::{Method, Uri};
use kubus_gateway::response::Format;
use kubus_gateway::route::{self, Route};
use kubus_proto::path::{ResourcePath, decode, encode, query_pairs};
use kubus_proto::proxy::{ProxyPath, ProxyTarget};

pub static ADDRESSES: Target = Target {
    name: "addresses",
    form: Form::Bytes,
    parsers: &[
        ("apiserver/gateway/src/route.rs", "route"),
        ("proto/src/path.rs", "parse"),
        ("proto/src/path.rs", "parse_with"),
        ("proto/src/path.rs", "decode"),
        ("proto/src/path_segments.rs", "parse"),
        ("proto/src/path_segments.rs", "decoded"),
        ("proto/src/proxy.rs", "cut"),
        ("proto/src/proxy.rs", "parse"),
    ],
    words: &[
        "/api/v1/",
        "/apis/apps/v1/",
        "namespaces/",
        "pods/",
        "/watch/",
        "/proxy/",
        "/status",
        "%2f",
        "%2e%2e",
        "%00",
        "%25",
        "..",
        "//",
        "?watch=true",
        "&",
        "=",
        "+",
        "https:a:443",
        "deployments",
        "/log",
        "/exec",
    ],
    memory_multiple: 200,
    run: |input| {
        let Ok(text) = std::str::from_utf8(input) else { return };
        assert_eq!(decode(&encode(text)), text);
        let Ok(uri) = text.parse::<Uri>() else { return };
        // Also use the input as an `Accept` header.
        drop(Format::negotiate(text, uri.path()));
        query_pairs(uri.query().unwrap_or_default());
        let Ok(route) = route::route(&Method::GET, &uri) else { return };
        let path = match &route {
            Route::Watch { path, .. } => path.as_str(),
            Route::Request => uri.path(),
            Route::Upgrade => {
                if let Some(proxy) = ProxyPath::cut(uri.path()) {
                    assert_eq!(format!("{}{}", proxy.resource, proxy.rest), uri.path());
                    ProxyTarget::parse(&proxy.name);
                }
                return;
            }
        };
        let Some(read) = ResourcePath::parse(path) else { return };
        for part in [&read.namespace, &read.name, &read.subresource] {
            assert!(!part.contains('/') && part != ".." && part != ".", "{path:?} names {part:?}");
        }
        let written = ResourcePath::at(&read.api_version(), read.row, &read.namespace, &read.name, &read.subresource);
        let again =
            ResourcePath::parse(&written).unwrap_or_else(|| panic!("{written:?}, from {path:?}, names nothing"));
        assert_eq!(
            (again.row.kind, again.namespace, again.name, again.subresource),
            (read.row.kind, read.namespace, read.name, read.subresource),
            "{path:?} {written:?}"
        );
    },
    ..PLAIN
};
