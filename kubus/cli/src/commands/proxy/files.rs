//! Static files that `kubus proxy --www` serves next to the API. As in kubectl, the request filter does not apply to
//! them.

use super::filter::Prefix;
use super::text;
use bytes::Bytes;
use clap::Args;
use futures::StreamExt;
use http::{HeaderValue, Response, StatusCode, header};
use hyper::body::Frame;
use kubus_http::{Body, BoxError};
use kubus_proto::path::{decode, encode};
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::fs;
use tokio_util::io::ReaderStream;

const HTML: &str = "text/html; charset=utf-8";
/// Content types by file extension. Browsers sniff the others.
const TYPES: [(&str, &str); 13] = [
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("htm", HTML),
    ("html", HTML),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("mjs", "text/javascript; charset=utf-8"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
    ("wasm", "application/wasm"),
    ("xml", "text/xml; charset=utf-8"),
];

/// Flags for serving static files.
#[derive(Args, Clone, Debug)]
pub(super) struct FilesArgs {
    /// Also serve static files from this directory
    #[arg(short = 'w', long, value_name = "DIR")]
    www: Option<PathBuf>,
    /// URL prefix of the static files
    #[arg(short = 'P', long, value_name = "PATH", default_value = "/static/")]
    www_prefix: String,
}

/// The served directory and its URL prefix.
#[derive(Clone, Debug)]
pub(super) struct Files {
    directory: PathBuf,
    /// Path that it is served under.
    pub prefix: Prefix,
}

impl Files {
    /// Reads the flags; `None` without `--www`.
    pub fn new(args: &FilesArgs) -> Option<Self> {
        let directory = args.www.clone().filter(|directory| !directory.as_os_str().is_empty())?;
        Some(Self { directory, prefix: Prefix::new(&args.www_prefix) })
    }

    /// The response for a file or directory; `None` if the path is outside the prefix.
    pub async fn respond(&self, path: &str) -> Option<Response<Body>> {
        let rest = decode(self.prefix.rest(path)?);
        let found = self.find(path, &rest).await;
        Some(found.unwrap_or_else(|_| text(StatusCode::NOT_FOUND, "404 page not found\n")))
    }

    async fn find(&self, path: &str, rest: &str) -> io::Result<Response<Body>> {
        let mut place = self.directory.clone();
        for part in rest.split('/').filter(|part| !part.is_empty() && *part != ".") {
            if part == ".." {
                // Reject paths that escape the directory.
                return Err(io::ErrorKind::NotFound.into());
            }
            place.push(part);
        }
        if !fs::metadata(&place).await?.is_dir() {
            return file(&place).await;
        }
        if !rest.ends_with('/') {
            // Redirect to the trailing slash, so that relative links resolve inside the directory.
            return moved(path.rsplit('/').next().unwrap_or_default());
        }
        let index = place.join("index.html");
        if fs::try_exists(&index).await? { file(&index).await } else { listing(&place).await }
    }
}

/// Redirects to the same name with a trailing slash.
fn moved(name: &str) -> io::Result<Response<Body>> {
    let mut response = text(StatusCode::MOVED_PERMANENTLY, "");
    let place = HeaderValue::try_from(format!("./{name}/")).map_err(io::Error::other)?;
    response.headers_mut().insert(header::LOCATION, place);
    Ok(response)
}

async fn file(path: &Path) -> io::Result<Response<Body>> {
    let file = fs::File::open(path).await?;
    let size = file.metadata().await?.len();
    let mut response = Response::new(Body::new(Content(ReaderStream::new(file))));
    response.headers_mut().insert(header::CONTENT_LENGTH, size.into());
    let ending = path.extension().map(|ending| ending.to_string_lossy().to_lowercase()).unwrap_or_default();
    if let Some((_, kind)) = TYPES.iter().find(|(known, _)| *known == ending) {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    }
    Ok(response)
}

/// An HTML index of a directory.
async fn listing(directory: &Path) -> io::Result<Response<Body>> {
    let mut entries = fs::read_dir(directory).await?;
    let mut links = Vec::new();
    while let Some(entry) = entries.next_entry().await? {
        let slash = if entry.file_type().await?.is_dir() { "/" } else { "" };
        let name = entry.file_name().to_string_lossy().into_owned();
        let shown = name.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        links.push(format!("<a href=\"./{}{slash}\">{shown}{slash}</a>\n", encode(&name)));
    }
    links.sort();
    let page = format!("<!doctype html>\n<pre>\n{}</pre>\n", links.concat());
    let mut response = Response::new(kubus_http::full(page));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(HTML));
    Ok(response)
}

/// A response body that streams a file.
struct Content(ReaderStream<fs::File>);

impl hyper::body::Body for Content {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.0.poll_next_unpin(task).map(|next| next.map(|read| read.map(Frame::data).map_err(BoxError::from)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Body as _;
    use std::future::poll_fn;

    #[tokio::test]
    async fn files_are_found_below_the_prefix_only() {
        let directory = tempfile::tempdir().expect("a directory");
        let www = directory.path().join("www");
        std::fs::create_dir_all(www.join("with index")).expect("folders");
        for (name, text) in [("www/a.js", "1"), ("www/with index/index.html", "<p>"), ("secret", "no")] {
            std::fs::write(directory.path().join(name), text).expect("a file");
        }
        let files = Files { directory: www, prefix: Prefix::new("/static/") };
        let listing = "<!doctype html>\n<pre>\n<a href=\"./a.js\">a.js</a>\n\
                       <a href=\"./with%20index/\">with index/</a>\n</pre>\n";
        for (path, code, kind, expected) in [
            ("/static/a.js", 200, "text/javascript; charset=utf-8", "1"),
            ("/static/with%20index/", 200, HTML, "<p>"),
            ("/static/with%20index", 301, "", ""),
            ("/static", 301, "", ""),
            ("/static/", 200, HTML, listing),
            ("/static/nope", 404, "", "404 page not found\n"),
            ("/static/../secret", 404, "", "404 page not found\n"),
            ("/static/%2e%2e%2fsecret", 404, "", "404 page not found\n"),
        ] {
            let (head, mut body) = files.respond(path).await.expect(path).into_parts();
            let mut sent = Vec::new();
            while let Some(frame) = poll_fn(|task| Pin::new(&mut body).poll_frame(task)).await {
                sent.extend_from_slice(&frame.expect(path).into_data().expect(path));
            }
            let text = |name: header::HeaderName| {
                head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
            };
            let got = (head.status.as_u16(), text(header::CONTENT_TYPE), String::from_utf8_lossy(&sent).into_owned());
            assert_eq!(got, (code, kind, expected.to_owned()), "{path}");
            if code == 301 {
                assert!(["./static/", "./with%20index/"].contains(&text(header::LOCATION)), "{path}");
            }
        }
        assert!(files.respond("/api/v1").await.is_none());
    }
}
