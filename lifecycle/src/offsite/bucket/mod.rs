//! A blocking client for the objects below one prefix of an S3 bucket.

use anyhow::{Context, anyhow, bail, ensure};
use http::{Method, Response};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// The longest silence of the server.
const TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPTS: u32 = 4;
const RETRY: Duration = Duration::from_millis(500);
/// Each thousand parts, they grow by this much. S3 allows 10,000, so an object can have 440 GB.
const PART_BYTES: usize = 8 << 20;
const PARTS_LIMIT: u16 = 10_000;
const OBJECTS_LIMIT: usize = 1_000_000;
const VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

pub struct Bucket {
    bucket: rusty_s3::Bucket,
    /// Empty, or ends with a slash.
    prefix: String,
    credentials: Credentials,
    agent: ureq::Agent,
}

/// From a file of variables, or else from the environment.
fn credentials(file: Option<&Path>) -> anyhow::Result<Credentials> {
    let Some(file) = file else {
        return Credentials::from_env()
            .context("pass --bucket-credentials, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    };
    let bytes =
        std::fs::read(file).with_context(|| format!("cannot read the bucket's credentials in {}", file.display()))?;
    // AWS's own file, with its lower-case names and spaces, works too.
    let text = String::from_utf8_lossy(&bytes).replace(['\0', '\u{feff}', '\u{fffd}'], "");
    let pairs = || text.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
    let values = |name: &str| {
        let own = pairs().filter(|(own, _)| own.trim().eq_ignore_ascii_case(name));
        own.map(|(_, value)| value.trim().trim_matches(['"', '\'']).to_owned()).collect::<Vec<_>>()
    };
    match VARIABLES.map(values).each_ref().map(Vec::as_slice) {
        [[key], [secret], []] => Ok(Credentials::new(key, secret)),
        [[key], [secret], [token]] => Ok(Credentials::new_with_token(key, secret, token)),
        _ => bail!("{} must have exactly one line {}=… and one {}=…", file.display(), VARIABLES[0], VARIABLES[1]),
    }
}

impl Bucket {
    pub fn new(url: &str, region: &str, credentials_file: Option<&Path>) -> anyhow::Result<Self> {
        let wrong = || anyhow!("the bucket's URL must be https://ENDPOINT/BUCKET[/PREFIX], without a user or a query");
        let (scheme, rest) = url.split_once("://").filter(|_| !url.contains(['@', '?', '#'])).ok_or_else(wrong)?;
        let mut parts = rest.split('/').filter(|part| !part.is_empty());
        let (host, name) = parts.next().zip(parts.next()).ok_or_else(wrong)?;
        let endpoint = format!("{scheme}://{host}").parse().map_err(|_| wrong())?;
        let bucket = rusty_s3::Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), region.to_owned());
        let config = ureq::Agent::config_builder().tls_config(kubus_client::internal::system_tls());
        let config = config.timeout_connect(Some(TIMEOUT / 4)).timeout_per_read(Some(TIMEOUT));
        Ok(Self {
            bucket: bucket.map_err(|_| wrong())?,
            prefix: parts.map(|part| format!("{part}/")).collect(),
            credentials: credentials(credentials_file)?,
            agent: config.timeout_per_write(Some(TIMEOUT)).http_status_as_error(false).max_redirects(0).build().into(),
        })
    }

    fn send(&self, method: Method, url: &str, body: &[u8]) -> anyhow::Result<Response<ureq::Body>> {
        let mut attempt = 1;
        loop {
            let request = http::Request::builder().method(&method).uri(url);
            let sent = match method {
                Method::GET | Method::DELETE => self.agent.run(request.body(())?),
                _ => self.agent.run(request.body(body)?),
            };
            let is_temporary = sent.as_ref().map_or(true, |response| response.status().is_server_error());
            if is_temporary && attempt < ATTEMPTS {
                std::thread::sleep(RETRY * attempt);
                attempt += 1;
                continue;
            }
            let mut response = sent.with_context(|| format!("cannot reach {}", self.bucket.base_url()))?;
            let status = response.status();
            if status.is_success() || (status == 404 && method == Method::DELETE) {
                return Ok(response);
            }
            let text = response.body_mut().read_to_string().unwrap_or_default();
            let advice = if status == 403 { "; check the credentials, the region and this host's clock" } else { "" };
            bail!(
                "{} responded with {status}: {}{advice}",
                self.bucket.base_url(),
                error_code(&text).unwrap_or("no reason")
            );
        }
    }

    /// The name and size of every object.
    pub fn list(&self) -> anyhow::Result<Vec<(String, u64)>> {
        let (mut all, mut next) = (Vec::new(), None::<String>);
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(self.prefix.as_str());
            next.iter().for_each(|token| action.with_continuation_token(token.clone()));
            let text =
                self.send(Method::GET, action.sign(SIGNATURE_LIFETIME).as_str(), &[])?.body_mut().read_to_string()?;
            let page = ListObjectsV2::parse_response(&text).context("the server's response is not an S3 listing")?;
            let own = |key: &str| key.strip_prefix(&self.prefix).map(str::to_owned);
            all.extend(page.contents.iter().filter_map(|object| Some((own(&object.key)?, object.size.unwrap_or(0)))));
            ensure!(all.len() <= OBJECTS_LIMIT, "there are over {OBJECTS_LIMIT} objects; use a prefix for the backups");
            next = page.next_continuation_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(all);
            }
        }
    }

    pub fn get(&self, name: &str) -> anyhow::Result<impl Read + use<>> {
        let key = format!("{}{name}", self.prefix);
        let url = self.bucket.get_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        Ok(self.send(Method::GET, url.as_str(), &[])?.into_body().into_reader())
    }

    pub fn delete(&self, name: &str) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let url = self.bucket.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        self.send(Method::DELETE, url.as_str(), &[]).map(drop)
    }

    /// Starts an upload. The object appears only when it is finished.
    pub fn upload(&self, name: &str) -> anyhow::Result<Upload<'_>> {
        let key = format!("{}{name}", self.prefix);
        let url = self.bucket.create_multipart_upload(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let text = self.send(Method::POST, url.as_str(), &[])?.body_mut().read_to_string()?;
        let id = CreateMultipartUpload::parse_response(&text)?.upload_id().to_owned();
        Ok(Upload { bucket: self, key, id, part: Vec::new(), tags: Vec::new() })
    }

    /// Deletes the parts of an upload.
    pub fn abort(&self, key: &str, id: &str) -> anyhow::Result<()> {
        let url = self.bucket.abort_multipart_upload(Some(&self.credentials), key, id).sign(SIGNATURE_LIFETIME);
        self.send(Method::DELETE, url.as_str(), &[]).map(drop)
    }
}

fn error_code(response: &str) -> Option<&str> {
    Some(response.split_once("<Code>")?.1.split_once("</Code>")?.0)
}

pub struct Upload<'a> {
    bucket: &'a Bucket,
    pub key: String,
    pub id: String,
    part: Vec<u8>,
    tags: Vec<String>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> anyhow::Result<()> {
        let (own, number) = (self.bucket, u16::try_from(self.tags.len() + 1)?);
        ensure!(number <= PARTS_LIMIT, "{} is too large for one object", self.key);
        let url = own.bucket.upload_part(Some(&own.credentials), &self.key, number, &self.id).sign(SIGNATURE_LIFETIME);
        let response = own.send(Method::PUT, url.as_str(), &self.part)?;
        self.tags.push(response.headers().get("etag").context("the server sent no ETag")?.to_str()?.to_owned());
        self.part.clear();
        Ok(())
    }

    pub fn finish(mut self) -> anyhow::Result<()> {
        if !self.part.is_empty() {
            self.send_part()?;
        }
        let (own, tags) = (self.bucket, self.tags.iter().map(String::as_str));
        let action = own.bucket.complete_multipart_upload(Some(&own.credentials), &self.key, &self.id, tags);
        let url = action.sign(SIGNATURE_LIFETIME);
        let text = own.send(Method::POST, url.as_str(), action.body().as_bytes())?.body_mut().read_to_string()?;
        // This request can fail after its status 200.
        error_code(&text).map_or(Ok(()), |code| Err(anyhow!("the server did not complete the upload: {code}")))
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART_BYTES * (1 + self.tags.len() / 1_000) {
            self.send_part().map_err(|error| io::Error::other(format!("{error:#}")))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
