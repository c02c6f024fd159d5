//! The saved settings of off-site backups.

use crate::bucket::{Bucket, Location};
use crate::config::HostConfig;
use crate::config::spec::ClusterSpec;
use crate::config::value::Clearable;
use crate::progress::step;
use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

pub const DEFAULT_REGION: &str = "us-east-1";
const DEFAULT_KEEP_DAILY: u16 = 7;
const DEFAULT_KEEP_WEEKLY: u16 = 4;

/// Where backups are uploaded. A joining host gets it from the cluster, not from its token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsite {
    pub url: String,
    region: String,
    credentials: PathBuf,
    recipient: String,
    /// Up to release 0.5.0, `false` was the default. See [`Self::has_volumes`].
    has_volumes: bool,
    /// Whether that `false` is the owner's choice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    declines_volumes: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_virtual_hosted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca_file: Option<PathBuf>,
    /// Whether the owner has asked for incremental backups. Without that, releases up to 0.5.0 wrote full ones.
    #[serde(default, rename = "is_incremental", skip_serializing_if = "std::ops::Not::not")]
    pub chose_incremental: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_daily: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_weekly: Option<u16>,
}

/// Parses the public key that uploads are encrypted to.
pub fn recipient(text: &str) -> anyhow::Result<age::pq::Recipient> {
    text.parse()
        .map_err(|_| anyhow!("expected a public key that starts with age1pq1; create one with: kubus backup key FILE"))
}

pub fn check_incremental(is_incremental: &bool) -> anyhow::Result<()> {
    ensure!(
        *is_incremental,
        "volumes are always backed up incrementally; remove this setting, or leave them out with backup-volumes=false"
    );
    Ok(())
}

/// Whether a setting of the bucket is given.
pub fn is_given(config: &HostConfig) -> bool {
    let is_of_schedule = |id| ["backup_interval", "backup_retention"].contains(&id);
    config.given().any(|field| field.id.starts_with("backup_") && !is_of_schedule(field.id))
}

pub fn turns_off(config: &HostConfig) -> bool {
    config.backup_bucket == Some(Clearable(None))
}

impl ClusterSpec {
    /// The bucket's settings, also while it is turned off.
    pub(crate) fn bucket_settings(&self) -> Option<&Offsite> {
        self.offsite.as_ref().or(self.paused_offsite.as_ref())
    }

    /// Applies the settings of the bucket. Turning it off keeps the others for its return.
    pub(super) fn change_offsite(&mut self, config: &HostConfig) -> anyhow::Result<()> {
        let details = HostConfig { backup_bucket: None, ..config.clone() };
        let has_nothing_to_keep = turns_off(config) && self.bucket_settings().is_none() && !is_given(&details);
        if !is_given(config) || has_nothing_to_keep {
            return Ok(());
        }
        let changed = Offsite::changed(self.bucket_settings().cloned(), config);
        if turns_off(config) || (changed.url.is_empty() && self.paused_offsite.is_some()) {
            self.offsite = None;
            self.paused_offsite = Some(changed);
            return Ok(());
        }
        let lacks_one =
            changed.url.is_empty() || changed.recipient.is_empty() || changed.credentials.as_os_str().is_empty();
        ensure!(!lacks_one, "off-site backups need --backup-bucket, --backup-credentials and --backup-recipient");
        self.offsite = Some(changed);
        self.paused_offsite = None;
        Ok(())
    }
}

impl Offsite {
    /// The `saved` settings with those that were given.
    fn changed(saved: Option<Self>, config: &HostConfig) -> Self {
        let saved = saved.unwrap_or(Self { region: DEFAULT_REGION.to_owned(), ..Self::default() });
        let has_volumes = config.backup_volumes.unwrap_or(saved.has_volumes());
        Self {
            url: config.backup_bucket.clone().map_or(saved.url, |url| url.0.unwrap_or_default()),
            region: config.backup_region.clone().unwrap_or(saved.region),
            credentials: config.backup_credentials.clone().unwrap_or(saved.credentials),
            recipient: config.backup_recipient.clone().unwrap_or(saved.recipient),
            has_volumes,
            declines_volumes: !has_volumes,
            is_virtual_hosted: config.backup_virtual_hosted.unwrap_or(saved.is_virtual_hosted),
            ca_file: config.backup_ca_file.clone().map_or(saved.ca_file, |file| file.0),
            chose_incremental: config.backup_incremental.unwrap_or(saved.chose_incremental),
            keep_daily: config.backup_keep_daily.or(saved.keep_daily),
            keep_weekly: config.backup_keep_weekly.or(saved.keep_weekly),
        }
    }

    /// Whether uploads include the volumes.
    pub fn has_volumes(&self) -> bool {
        self.has_volumes || self.may_lack_volumes_by_default()
    }

    /// Whether an earlier release has saved a `false` that the owner may never have chosen. Incremental backups could
    /// only be turned on with volumes, so beside them it is a choice.
    pub fn may_lack_volumes_by_default(&self) -> bool {
        !self.has_volumes && !self.declines_volumes && !self.chose_incremental
    }

    /// For how many days the last backup of each stays.
    pub fn days_kept(&self) -> u16 {
        self.keep_daily.unwrap_or(DEFAULT_KEEP_DAILY)
    }

    /// The same for weeks.
    pub fn weeks_kept(&self) -> u16 {
        self.keep_weekly.unwrap_or(DEFAULT_KEEP_WEEKLY)
    }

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

    pub fn config(&self) -> HostConfig {
        HostConfig {
            backup_bucket: Some(Clearable(Some(self.url.clone()).filter(|url| !url.is_empty()))),
            backup_region: Some(self.region.clone()),
            backup_credentials: Some(self.credentials.clone()).filter(|file| !file.as_os_str().is_empty()),
            backup_recipient: Some(self.recipient.clone()).filter(|key| !key.is_empty()),
            backup_volumes: Some(self.has_volumes()),
            backup_virtual_hosted: self.is_virtual_hosted.then_some(true),
            backup_ca_file: Clearable::from_saved(&self.ca_file),
            backup_incremental: (self.chose_incremental && self.has_volumes).then_some(true),
            backup_keep_daily: self.keep_daily,
            backup_keep_weekly: self.keep_weekly,
            ..HostConfig::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Home;
    use crate::config::effective;
    use crate::config::tests::{from_flags, spec_of};
    use serde_json::json;

    fn with_bucket(more: &str) -> ClusterSpec {
        let key = age::pq::Identity::generate().to_public();
        spec_of(&format!(
            "{{backup-bucket: 'https://s3.test/b', backup-credentials: c, backup-recipient: {key}, {more}}}"
        ))
        .expect("valid")
    }

    #[test]
    fn bucket_has_the_documented_defaults() {
        let offsite = with_bucket("").offsite.expect("a bucket");
        let defaults = HostConfig::defaults();
        assert!(offsite.has_volumes() && defaults.backup_volumes == Some(true));
        assert_eq!(Some(offsite.days_kept()), defaults.backup_keep_daily);
        assert_eq!(Some(offsite.weeks_kept()), defaults.backup_keep_weekly);
    }

    #[test]
    fn stored_false_excludes_volumes_only_if_it_was_chosen() {
        let mut released =
            json!({"url": "u", "region": "r", "credentials": "c", "recipient": "k", "has_volumes": false});
        let has_volumes = |stored: &serde_json::Value| Offsite::deserialize(stored).expect("opens").has_volumes();
        assert!(has_volumes(&released));
        released["is_incremental"] = json!(true);
        assert!(!has_volumes(&released));
        assert!(!has_volumes(&json!(with_bucket("backup-volumes: false").offsite)));
    }

    #[test]
    fn incremental_backups_cannot_be_turned_off() {
        assert!(with_bucket("backup-incremental: true").offsite.is_some_and(|offsite| offsite.has_volumes()));
        let errors = [from_flags("--backup-incremental=false").err(), spec_of("backup-incremental: false").err()];
        for error in errors.map(|error| format!("{:#}", error.expect("refused"))) {
            assert!(error.contains("always backed up incrementally"), "{error}");
        }
    }

    #[test]
    fn paused_bucket_keeps_its_settings() {
        let original = with_bucket("backup-volumes: false, backup-keep-daily: 30, backup-region: north");
        let mut spec = original.clone();
        spec.change(&from_flags("--backup-bucket=").expect("valid"), |port| port).expect("pauses");
        assert_eq!(spec.offsite, None);
        let printed = effective::file(&spec, &Home::at("/home".into()));
        assert_eq!(spec_of(&printed).expect(&printed).paused_offsite, spec.paused_offsite);
        spec.change(&from_flags("--backup-bucket=https://s3.test/b").expect("valid"), |port| port).expect("resumes");
        assert_eq!(spec, original);
    }
}
