//! Writes an object in parts, each of which is retried alone.

use super::response::Refusal;
use super::retry::{QUERY_TIMEOUT, TRANSFER_TIMEOUT, retry};
use super::{Bucket, SIGNATURE_LIFETIME};
use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use md5::{Digest, Md5};
use rusty_s3::S3Action;
use rusty_s3::actions::CreateMultipartUpload;
use std::io::{self, Write};
use std::time::Duration;

const PARTS_LIMIT: u16 = 10_000;
/// The name of the upload that tests the bucket. It never becomes an object.
const TEST_NAME: &str = "connection-test";

pub struct Upload<'a> {
    bucket: &'a Bucket,
    pub key: String,
    pub id: String,
    /// The size of all parts but the last. R2 refuses unequal ones.
    part_bytes: usize,
    timeout: Duration,
    part: Vec<u8>,
    sent_bytes: u64,
    tags: Vec<String>,
}

/// Object Lock requires a checksum, and this is the one that every provider knows.
fn checksum(bytes: &[u8]) -> String {
    STANDARD.encode(Md5::digest(bytes))
}

impl Bucket {
    /// Starts an upload. The object appears only when it is completed.
    pub fn upload(&self, name: &str, part_bytes: usize) -> anyhow::Result<Upload<'_>> {
        self.upload_within(name, part_bytes, TRANSFER_TIMEOUT)
    }

    fn upload_within(&self, name: &str, part_bytes: usize, timeout: Duration) -> anyhow::Result<Upload<'_>> {
        let key = self.key(name);
        let url = self.bucket.create_multipart_upload(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let text = self.exchange(&Method::POST, url.as_str(), &[], timeout)?;
        let created = CreateMultipartUpload::parse_response(&text).context("the server did not start an upload")?;
        let id = created.upload_id().to_owned();
        Ok(Upload { bucket: self, key, id, part_bytes, timeout, part: Vec::new(), sent_bytes: 0, tags: Vec::new() })
    }

    /// Writes a small object with one request.
    pub fn put(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let key = self.key(name);
        let checksum = checksum(bytes);
        let mut action = self.bucket.put_object(Some(&self.credentials), &key);
        action.headers_mut().insert("content-md5", checksum.as_str());
        let url = action.sign(SIGNATURE_LIFETIME);
        let header = Some(("content-md5", checksum.as_str()));
        retry(TRANSFER_TIMEOUT, || self.send(&Method::PUT, url.as_str(), header, bytes)).map(drop)
    }

    /// Deletes the parts of an upload.
    pub fn abort(&self, key: &str, id: &str) -> anyhow::Result<()> {
        let url = self.bucket.abort_multipart_upload(Some(&self.credentials), key, id).sign(SIGNATURE_LIFETIME);
        self.exchange(&Method::DELETE, url.as_str(), &[], QUERY_TIMEOUT).map(drop)
    }

    /// Lists the bucket and uploads one part. It leaves no object, which Object Lock would keep.
    pub fn test(&self) -> anyhow::Result<()> {
        self.list()?;
        let mut upload = self.upload_within(TEST_NAME, 1, QUERY_TIMEOUT)?;
        let sent = upload.write_all(b"0");
        if let Err(error) = self.abort(&upload.key, &upload.id) {
            eprintln!("Warning: the parts of interrupted uploads cannot be deleted: {error:#}");
        }
        Ok(sent?)
    }
}

impl Upload<'_> {
    fn send_part(&mut self) -> anyhow::Result<()> {
        let bucket = self.bucket;
        let number = u16::try_from(self.tags.len() + 1)?;
        ensure!(number <= PARTS_LIMIT, "{} is larger than {} GB", self.key, self.sent_bytes / 1_000_000_000);
        let checksum = checksum(&self.part);
        let mut action = bucket.bucket.upload_part(Some(&bucket.credentials), &self.key, number, &self.id);
        action.headers_mut().insert("content-md5", checksum.as_str());
        let url = action.sign(SIGNATURE_LIFETIME);
        let header = Some(("content-md5", checksum.as_str()));
        let response = retry(self.timeout, || bucket.send(&Method::PUT, url.as_str(), header, &self.part))?;
        self.tags.push(response.headers().get("etag").context("the server sent no ETag")?.to_str()?.to_owned());
        self.sent_bytes += self.part.len() as u64;
        self.part.clear();
        Ok(())
    }

    /// Sends the last part, and makes the object appear.
    pub fn complete(mut self) -> anyhow::Result<()> {
        if !self.part.is_empty() {
            self.send_part()?;
        }
        let bucket = self.bucket;
        let tags = self.tags.iter().map(String::as_str);
        let action = bucket.bucket.complete_multipart_upload(Some(&bucket.credentials), &self.key, &self.id, tags);
        let url = action.sign(SIGNATURE_LIFETIME);
        let body = action.body()?;
        let Err(error) = bucket.exchange(&Method::POST, url.as_str(), body.as_bytes(), self.timeout) else {
            return Ok(());
        };
        // An earlier attempt may have succeeded, and its response been lost.
        let is_gone = error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.code == "NoSuchUpload");
        let is_own = |(name, bytes): &(String, u64)| bucket.key(name) == self.key && *bytes == self.sent_bytes;
        if is_gone && bucket.list()?.iter().any(is_own) { Ok(()) } else { Err(error) }
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.part_bytes - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        if self.part.len() == self.part_bytes {
            self.send_part().map_err(|error| io::Error::other(format!("{error:#}")))?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
