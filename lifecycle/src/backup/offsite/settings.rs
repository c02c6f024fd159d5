//! The flags and saved settings of off-site backups.

use super::bucket::{Bucket, Location};
use crate::progress::step;
use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::PathBuf;

pub const DEFAULT_REGION: &str = "us-east-1";

#[derive(clap::Args, Clone, Debug, Default)]
pub struct OffsiteArgs {
    /// Also upload backups from this host to S3-compatible storage, at https://ENDPOINT/BUCKET[/PREFIX]; empty turns that off
    #[arg(long, value_name = "URL")]
    backup_bucket: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    backup_region: Option<String>,
    /// Whether the bucket's URL is https://BUCKET.ENDPOINT[/PREFIX] [default: false]
    #[arg(long, value_name = "BOOL")]
    backup_virtual_hosted: Option<bool>,
    /// CA certificates of the bucket's server, in PEM format; empty trusts the system's [default: the system's]
    #[arg(long, value_name = "FILE")]
    backup_ca_file: Option<String>,
    /// File with the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…; it is read for each upload
    #[arg(long, value_name = "FILE")]
    backup_credentials: Option<PathBuf>,
    /// Public key that uploads are encrypted to, from `kubus backup key`
    #[arg(long, value_name = "KEY", value_parser = |text: &str| recipient(text).map(|_| text.to_owned()))]
    backup_recipient: Option<String>,
    /// Whether uploads include the contents of all nodes' local volumes [default: false]
    #[arg(long, value_name = "BOOL")]
    backup_volumes: Option<bool>,
}

/// See [`OffsiteArgs`]. Join tokens do not carry it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsite {
    pub url: String,
    region: String,
    credentials: PathBuf,
    recipient: String,
    pub has_volumes: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_virtual_hosted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca_file: Option<PathBuf>,
}

fn recipient(text: &str) -> anyhow::Result<age::pq::Recipient> {
    text.parse()
        .map_err(|_| anyhow!("expected a public key that starts with age1pq1; create one with: kubus backup key FILE"))
}

impl OffsiteArgs {
    pub fn is_given(&self) -> bool {
        let texts = [&self.backup_bucket, &self.backup_region, &self.backup_recipient, &self.backup_ca_file];
        let has_switch = self.backup_volumes.or(self.backup_virtual_hosted).is_some();
        texts.iter().any(|text| text.is_some()) || self.backup_credentials.is_some() || has_switch
    }

    pub fn turns_off(&self) -> bool {
        self.backup_bucket.as_deref() == Some("")
    }

    /// The settings with the flags that were given.
    pub fn apply(&self, saved: Option<Offsite>, is_control_plane: bool) -> anyhow::Result<Option<Offsite>> {
        if !self.is_given() || self.turns_off() {
            return Ok(saved.filter(|_| !self.is_given()));
        }
        ensure!(is_control_plane, "--backup-bucket: this host is a worker; set it on the control planes");
        let saved = saved.unwrap_or(Offsite { region: DEFAULT_REGION.to_owned(), ..Offsite::default() });
        let own = Offsite {
            url: self.backup_bucket.clone().unwrap_or(saved.url),
            region: self.backup_region.clone().unwrap_or(saved.region),
            credentials: self.backup_credentials.as_ref().map_or(Ok(saved.credentials), std::path::absolute)?,
            recipient: self.backup_recipient.clone().unwrap_or(saved.recipient),
            has_volumes: self.backup_volumes.unwrap_or(saved.has_volumes),
            is_virtual_hosted: self.backup_virtual_hosted.unwrap_or(saved.is_virtual_hosted),
            ca_file: match self.backup_ca_file.as_deref() {
                None => saved.ca_file,
                Some("") => None,
                Some(file) => Some(std::path::absolute(file)?),
            },
        };
        let is_complete = !own.url.is_empty() && !own.recipient.is_empty() && !own.credentials.as_os_str().is_empty();
        ensure!(is_complete, "off-site backups need --backup-bucket, --backup-credentials and --backup-recipient");
        Ok(Some(own))
    }
}

impl Offsite {
    pub fn bucket(&self) -> anyhow::Result<Bucket> {
        Bucket::new(Location {
            url: &self.url,
            region: &self.region,
            is_virtual_hosted: self.is_virtual_hosted,
            credentials_file: Some(&self.credentials),
            ca_file: self.ca_file.as_deref(),
        })
    }

    /// Fails with the server's message unless this host can upload.
    pub fn test(&self) -> anyhow::Result<()> {
        let progress = step(format!("Testing the bucket {}", self.url));
        self.bucket()?.test().context("--backup-bucket: the test failed, and nothing was changed")?;
        progress.done(format!("The bucket {} accepts uploads", self.url));
        Ok(())
    }

    pub fn recipient(&self) -> anyhow::Result<age::pq::Recipient> {
        recipient(&self.recipient).context("--backup-recipient")
    }

    /// The values by their flags' names.
    pub fn fields(&self) -> Value {
        json!({"backup-bucket": self.url, "backup-region": self.region, "backup-credentials": self.credentials,
            "backup-recipient": self.recipient, "backup-volumes": self.has_volumes,
            "backup-virtual-hosted": self.is_virtual_hosted.then_some(true), "backup-ca-file": self.ca_file})
    }
}
