//! Off-site backups: the cluster's objects, keys, settings and volumes, encrypted, in an S3-compatible bucket.

mod application;
mod archives;
pub mod attempt;
pub mod catalog;
pub mod copies;
mod coverage;
mod hand_made;
mod health;
mod images;
pub mod index;
mod key;
mod known_signers;
pub mod local_volume;
mod manifest;
pub mod relay;
pub mod restic;
pub mod restore;
mod retained;
mod signing;
mod skipped;
pub mod survey;
pub mod upload;
pub mod volume_ledger;

pub use coverage::Coverage;
pub use health::status;
pub use key::create as create_key;
pub use restore::release_pods;

use anyhow::Context;
use kubus_api::backups::ListedBackup;
use kubus_host::bucket::{Bucket, Location};
use kubus_host::{ClusterSpec, DEFAULT_REGION, Home, Offsite};
use std::path::PathBuf;

#[derive(clap::Args, Clone, Debug, Default)]
pub struct BucketArgs {
    /// https://ENDPOINT/BUCKET[/PREFIX] [default: this host's --backup-bucket]
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// Region of that bucket
    #[arg(long, value_name = "NAME", requires = "bucket", default_value = DEFAULT_REGION)]
    region: String,
    /// File with AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=… for that bucket [default: those variables]
    #[arg(long, value_name = "FILE", requires = "bucket")]
    bucket_credentials: Option<PathBuf>,
    /// That bucket's URL is https://BUCKET.ENDPOINT[/PREFIX]
    #[arg(long, requires = "bucket")]
    bucket_virtual_hosted: bool,
    /// CA certificates of that bucket's server, in PEM format [default: the system's]
    #[arg(long, value_name = "FILE", requires = "bucket")]
    bucket_ca_file: Option<PathBuf>,
}

impl BucketArgs {
    pub fn is_given(&self) -> bool {
        self.bucket.is_some()
    }

    /// Reads the bucket itself, and so needs no running cluster.
    pub fn list(&self, home: &Home) -> anyhow::Result<Vec<ListedBackup>> {
        let bucket = self.open(home)?;
        let all = catalog::backups(&bucket.list()?);
        Ok(all.iter().map(|backup| index::listed(backup, restore::is_damaged(&bucket, backup))).collect())
    }

    fn open(&self, home: &Home) -> anyhow::Result<Bucket> {
        match &self.bucket {
            Some(url) => self.at(url),
            None => configured(&ClusterSpec::load(home)?.context("there is no cluster here; pass --bucket")?)?.bucket(),
        }
    }

    fn at(&self, url: &str) -> anyhow::Result<Bucket> {
        Bucket::new(Location {
            url,
            region: &self.region,
            is_virtual_hosted: self.bucket_virtual_hosted,
            credentials_file: self.bucket_credentials.as_deref(),
            ca_file: self.bucket_ca_file.as_deref(),
        })
    }
}

pub fn configured(spec: &ClusterSpec) -> anyhow::Result<&Offsite> {
    anyhow::ensure!(
        spec.offsite.is_some() || spec.paused_offsite.is_none(),
        "the off-site backups are paused; to resume them: kubus up --backup-bucket URL, as `kubus status` shows it"
    );
    spec.offsite.as_ref().context("this host has no bucket; set one with: kubus up --backup-bucket URL")
}

pub fn is_same_url(one: &str, other: &str) -> bool {
    let segments =
        |url: &str| url.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    segments(one) == segments(other)
}

pub fn run_file(home: &Home, extension: &str) -> PathBuf {
    home.run_directory().join(format!("offsite.{extension}"))
}
