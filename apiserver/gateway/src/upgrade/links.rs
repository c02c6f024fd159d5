//! Rewrites absolute paths in proxied HTML, so that links go through the proxy again.

use crate::gateway::header_text;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::{Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use kubus_http::{Body, BoxError};
use regex::bytes::{Captures, Regex};
use std::sync::LazyLock;

/// How much of a page is buffered and rewritten. The rest passes unchanged.
const PAGE_LIMIT_BYTES: usize = 2 << 20;
const URL_ATTRIBUTES: [&str; 9] =
    ["action", "background", "cite", "data", "formaction", "href", "manifest", "poster", "src"];

/// A comment, a script with its start tag in group 1, or another start tag in group 2.
static TAG: LazyLock<Regex> = LazyLock::new(|| {
    let rest = r#"(?:"[^"]*"|'[^']*'|[^'">])*>"#;
    Regex::new(&format!("(?is-u)<!--.*?-->|(<script{rest}).*?</script|(<[a-z]{rest})")).expect("a valid pattern")
});
/// An attribute's name, and its value in one of the three quoting styles.
static ATTRIBUTE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?-u)([^\s=]+)\s*=\s*(?:"([^"]*)"|'([^']*)'|([^\s>]+))"#).expect("a valid pattern"));

/// Prefixes the links of an HTML response with the proxy's path.
pub(super) fn rewrite(mut response: Response<Body>, prefix: &str) -> Response<Body> {
    let is_html = header_text(response.headers(), header::CONTENT_TYPE).starts_with("text/html");
    if !is_html
        || response.headers().contains_key(header::CONTENT_ENCODING)
        || response.status() == StatusCode::PARTIAL_CONTENT
    {
        return response;
    }
    response.headers_mut().remove(header::CONTENT_LENGTH);
    let prefix = prefix.replace('"', "%22").replace('\'', "%27");
    response.map(|body| {
        let chunks = stream::once(async move {
            let (mut rest, mut page) = (body.into_data_stream().fuse(), Vec::new());
            while page.len() < PAGE_LIMIT_BYTES
                && let Some(chunk) = rest.try_next().await?
            {
                page.extend(chunk);
            }
            Ok::<_, BoxError>(stream::iter([Ok(Bytes::from(prefixed(&page, prefix.as_bytes())))]).chain(rest))
        });
        StreamBody::new(chunks.try_flatten().map_ok(Frame::data)).boxed_unsync()
    })
}

fn prefixed(page: &[u8], prefix: &[u8]) -> Vec<u8> {
    let link_start = |attribute: Captures<'_>| {
        let value = attribute.iter().skip(2).flatten().next()?;
        let is_url = URL_ATTRIBUTES.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(&attribute[1]));
        let path = value.as_bytes();
        (is_url && path.starts_with(b"/") && !path.starts_with(b"//") && !path.starts_with(prefix))
            .then_some(value.start())
    };
    let (mut out, mut copied) = (Vec::with_capacity(page.len()), 0);
    for tag in TAG.captures_iter(page).filter_map(|found| found.get(1).or(found.get(2))) {
        for start in ATTRIBUTE.captures_iter(tag.as_bytes()).filter_map(link_start) {
            out.extend(&page[copied..tag.start() + start]);
            out.extend(prefix);
            copied = tag.start() + start;
        }
    }
    out.extend(&page[copied..]);
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_absolute_paths_in_url_attributes_get_the_prefix() {
        // `@` marks where the prefix belongs.
        let page = r#"<a title="> href=/a" HREF="@/a">href="/a"</a><img src=@/b><a href='//host/c'><a href=d><a href="/proxy/e">
            <!-- <a href="/f"> --><script src='@/g'>"<a href='/h'>"</script>"#;
        let rewritten = super::prefixed(page.replace('@', "").as_bytes(), b"/proxy");
        assert_eq!(String::from_utf8_lossy(&rewritten), page.replace('@', "/proxy"));
    }
}
