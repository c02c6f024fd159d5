//! Reads an object, and requests the rest of it when a connection is cut.

use super::retry::{Failure, TRANSFER_TIMEOUT, retry};
use super::{Bucket, SIGNATURE_LIFETIME};
use http::{Method, StatusCode};
use rusty_s3::S3Action;
use std::io::{self, Read};

pub struct Download<'a> {
    bucket: &'a Bucket,
    key: String,
    /// The bytes that have been returned. `body` continues there.
    offset: u64,
    body: Option<ureq::BodyReader<'static>>,
}

impl<'a> Download<'a> {
    pub fn new(bucket: &'a Bucket, key: String) -> Self {
        Self { bucket, key, offset: 0, body: None }
    }

    fn request_rest(&self) -> Result<ureq::BodyReader<'static>, Failure> {
        let url = self.bucket.bucket.get_object(Some(&self.bucket.credentials), &self.key).sign(SIGNATURE_LIFETIME);
        let range = format!("bytes={}-", self.offset);
        let header = (self.offset > 0).then_some(("range", range.as_str()));
        let response = self.bucket.send(&Method::GET, url.as_str(), header, &[])?;
        // A server may ignore the range.
        let repeated = if response.status() == StatusCode::PARTIAL_CONTENT { 0 } else { self.offset };
        let mut body = response.into_body().into_reader();
        io::copy(&mut body.by_ref().take(repeated), &mut io::sink()).map_err(Failure::temporary)?;
        Ok(body)
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = retry(TRANSFER_TIMEOUT, || {
            let mut body = self.body.take().map_or_else(|| self.request_rest(), Ok)?;
            let count = body.read(buffer).map_err(Failure::temporary)?;
            self.body = Some(body);
            Ok(count)
        });
        let count =
            read.map_err(|error| io::Error::other(format!("the download of {} failed: {error:#}", self.key)))?;
        self.offset += count as u64;
        Ok(count)
    }
}
