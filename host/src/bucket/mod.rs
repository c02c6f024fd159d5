//! A blocking client for the objects below one prefix of an S3 bucket.

mod download;
mod response;
mod retry;
#[cfg(test)]
mod tests;
mod upload;

pub use upload::Upload;

use anyhow::{Context, anyhow, bail, ensure};
use http::{Method, Response, StatusCode};
use kubus_http::client::{ClientBuilder, Redirects, Timeout};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use response::{Refusal, with_s3_namespace};
use retry::{Failure, QUERY_TIMEOUT, TRANSFER_TIMEOUT, retry};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::io::Read;
use std::path::Path;
use std::time::Duration;

/// Longer than a request is retried.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// The longest silence of the server.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const OBJECTS_LIMIT: usize = 1_000_000;
pub const VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// Where a bucket is, and how to connect to it.
#[derive(Clone, Copy, Default)]
pub struct Location<'a> {
    pub url: &'a str,
    pub region: &'a str,
    /// Whether the bucket's name is the first label of the URL's host, and not the first segment of its path.
    pub is_virtual_hosted: bool,
    /// `None` takes the credentials from the environment.
    pub credentials_file: Option<&'a Path>,
    /// `None` trusts the system's CAs.
    pub ca_file: Option<&'a Path>,
}

pub struct Bucket {
    bucket: rusty_s3::Bucket,
    /// Empty, or ends with a slash.
    prefix: String,
    credentials: Credentials,
    agent: ureq::Agent,
}

/// From a file of variables, or else from the environment.
pub fn credentials(file: Option<&Path>) -> anyhow::Result<Credentials> {
    let Some(file) = file else {
        return Credentials::from_env()
            .context("pass --bucket-credentials, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    };
    // AWS's own file, with its lower-case names and spaces, works too.
    let text = read_small_file(file).context("cannot read the bucket's credentials")?;
    let pairs = || text.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
    let values = |name: &str| {
        let own = pairs().filter(|(own, _)| own.trim().eq_ignore_ascii_case(name));
        own.map(|(_, value)| credential(value).to_owned()).collect::<Vec<_>>()
    };
    match VARIABLES.map(values).each_ref().map(Vec::as_slice) {
        [[key], [secret], []] => Ok(Credentials::new(key, secret)),
        [[key], [secret], [token]] => Ok(Credentials::new_with_token(key, secret, token)),
        _ => bail!("{} must have exactly one line {}=… and one {}=…", file.display(), VARIABLES[0], VARIABLES[1]),
    }
}

/// A value without its quotes, and without a comment after it.
fn credential(value: &str) -> &str {
    let value = value.trim();
    let quoted = |quote: char| Some(value.strip_prefix(quote)?.split_once(quote)?.0);
    let bare = || [" #", "\t#"].iter().fold(value, |value, mark| value.split(mark).next().unwrap_or(value)).trim_end();
    quoted('"').or_else(|| quoted('\'')).unwrap_or_else(bare)
}

/// Makes a client trust only the certificates in a PEM file.
pub fn trusting(builder: ClientBuilder, ca_file: &Path) -> anyhow::Result<ClientBuilder> {
    let pem = read_small_file(ca_file)?;
    builder.trusting(pem.as_bytes()).map_err(|_| anyhow!("{} has no certificate in PEM format", ca_file.display()))
}

/// The bucket and the prefix that a URL names.
fn parse_url(location: &Location<'_>) -> Option<(rusty_s3::Bucket, String)> {
    let (scheme, rest) = location.url.split_once("://").filter(|_| !location.url.contains(['@', '?', '#']))?;
    let mut segments = rest.split('/').filter(|segment| !segment.is_empty());
    let host = segments.next()?;
    let (style, (name, endpoint)) = match location.is_virtual_hosted {
        true => (UrlStyle::VirtualHost, host.split_once('.')?),
        false => (UrlStyle::Path, (segments.next()?, host)),
    };
    let endpoint = format!("{scheme}://{endpoint}").parse().ok()?;
    let bucket = rusty_s3::Bucket::new(endpoint, style, name.to_owned(), location.region.to_owned()).ok()?;
    Some((bucket, segments.map(|segment| format!("{segment}/")).collect()))
}

impl Bucket {
    pub fn new(location: Location<'_>) -> anyhow::Result<Self> {
        let (bucket, prefix) = parse_url(&location).ok_or_else(|| {
            anyhow!(
                "the bucket's URL must be https://ENDPOINT/BUCKET[/PREFIX], or https://BUCKET.ENDPOINT[/PREFIX] if it is \
                 virtual-hosted, without a user or a query"
            )
        })?;
        let mut builder = ClientBuilder::external().connect_timeout(CONNECT_TIMEOUT);
        if let Some(file) = location.ca_file {
            builder = trusting(builder, file).context("cannot use the bucket's CA file")?;
        }
        let agent = builder.blocking(Timeout::Silence(SILENCE_TIMEOUT), Redirects::Never);
        Ok(Self { bucket, prefix, credentials: credentials(location.credentials_file)?, agent })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Sends a request once. The response has a status of success.
    fn send(
        &self,
        method: &Method,
        url: &str,
        header: Option<(&str, &str)>,
        body: &[u8],
    ) -> Result<Response<ureq::Body>, Failure> {
        // Offsets into a compressed response could not be resumed.
        let mut request = http::Request::builder().method(method).uri(url).header("accept-encoding", "identity");
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let sent = match *method {
            Method::GET | Method::DELETE => self.agent.run(request.body(()).map_err(Failure::permanent)?),
            _ => self.agent.run(request.body(body).map_err(Failure::permanent)?),
        };
        let mut response = sent.map_err(|error| Failure::of_connection(self.bucket.base_url().as_str(), error))?;
        if response.status().is_success() || (response.status() == 404 && method == Method::DELETE) {
            return Ok(response);
        }
        let text = response.body_mut().read_to_string().unwrap_or_default();
        Err(Refusal::new(self.bucket.base_url().as_str(), &response, &text).into())
    }

    /// Sends a request until it succeeds or `timeout` has passed, and returns the XML of its response.
    fn exchange(&self, method: &Method, url: &str, body: &[u8], timeout: Duration) -> anyhow::Result<String> {
        let server = self.bucket.base_url().as_str();
        retry(timeout, || {
            let mut response = self.send(method, url, None, body)?;
            let text = response.body_mut().read_to_string().map_err(|error| Failure::of_connection(server, error))?;
            // S3 sends its status before it has assembled an object, and reports a later failure in the body.
            if method == Method::POST && text.contains("<Code>") {
                return Err(Refusal::new(server, &response, &text).into());
            }
            Ok(with_s3_namespace(&text))
        })
    }

    /// The name and size of every object.
    pub fn list(&self) -> anyhow::Result<Vec<(String, u64)>> {
        self.list_below("")
    }

    /// The same for the objects whose names have this start.
    pub fn list_below(&self, start: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let mut all = Vec::new();
        let mut next = None::<String>;
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(self.key(start));
            next.iter().for_each(|token| action.with_continuation_token(token.clone()));
            let text = self.exchange(&Method::GET, action.sign(SIGNATURE_LIFETIME).as_str(), &[], QUERY_TIMEOUT)?;
            let page = ListObjectsV2::parse_response(&text).context("the server's response is not an S3 listing")?;
            let own =
                |key: &str| key.strip_prefix(&self.prefix).filter(|name| name.starts_with(start)).map(str::to_owned);
            all.extend(page.contents.iter().filter_map(|object| Some((own(&object.key)?, object.size.unwrap_or(0)))));
            ensure!(all.len() <= OBJECTS_LIMIT, "there are over {OBJECTS_LIMIT} objects; use a prefix for the backups");
            next = page.next_continuation_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(all);
            }
        }
    }

    /// Reads an object. The download continues where a connection was cut.
    pub fn get(&self, name: &str) -> impl Read + use<'_> {
        download::Download::new(self, self.key(name))
    }

    /// Reads a small object, or the range from its first to its last byte; `None` if there is no such object.
    /// It stops as soon as `check` fails.
    pub fn read(
        &self,
        name: &str,
        range: Option<(u64, Option<u64>)>,
        limit_bytes: u64,
        check: &dyn Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<Vec<u8>>> {
        let key = self.key(name);
        let url = self.bucket.get_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let (first, last) = range.unwrap_or_default();
        let header = format!("bytes={first}-{}", last.map(|last| last.to_string()).unwrap_or_default());
        let header = (first > 0 || last.is_some()).then_some(("range", header.as_str()));
        let wanted_bytes = last.map_or(u64::MAX, |last| last.saturating_sub(first).saturating_add(1));
        let read = retry(TRANSFER_TIMEOUT, || {
            check().map_err(Failure::permanent)?;
            let response = self.send(&Method::GET, url.as_str(), header, &[])?;
            // A server may ignore the range.
            let skipped = if response.status() == StatusCode::PARTIAL_CONTENT { 0 } else { first };
            let mut body = response.into_body().into_reader();
            std::io::copy(&mut body.by_ref().take(skipped), &mut std::io::sink()).map_err(Failure::temporary)?;
            let mut bytes = Vec::new();
            let mut body = body.take(wanted_bytes.min(limit_bytes + 1));
            while body.by_ref().take(CHECK_BYTES).read_to_end(&mut bytes).map_err(Failure::temporary)? > 0 {
                check().map_err(Failure::permanent)?;
            }
            Ok(bytes)
        });
        match read {
            Ok(bytes) if bytes.len() as u64 > limit_bytes => bail!("{name} has more than {limit_bytes} bytes"),
            Err(error) if error.downcast_ref::<Refusal>().is_some_and(Refusal::is_missing) => Ok(None),
            read => read.map(Some),
        }
    }

    pub fn delete(&self, name: &str) -> anyhow::Result<()> {
        let key = self.key(name);
        let url = self.bucket.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        self.exchange(&Method::DELETE, url.as_str(), &[], QUERY_TIMEOUT).map(drop)
    }
}

/// How much [`Bucket::read`] reads between two checks.
const CHECK_BYTES: u64 = 64 << 10;

/// Reads a file of keys, credentials or certificates.
pub fn read_small_file(path: &Path) -> anyhow::Result<String> {
    kubus_manifest::read_text(path, SMALL_FILE_LIMIT_BYTES).with_context(|| format!("cannot read {}", path.display()))
}
