//! How far the restore of a home has got, so that the command can be repeated.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::home::{self, OFFSITE_DIRECTORY};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Purpose {
    Replacement,
    Drill,
    /// A drill that an earlier release chose, because nothing showed whether the original is gone.
    Undecided,
}

/// Release 0.3.0 wrote only the first three fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub backup: String,
    pub is_started: bool,
    /// The nodes whose volumes are back.
    pub nodes: Vec<String>,
    pub purpose: Option<Purpose>,
    /// The original's ID and bucket.
    pub cluster: String,
    pub bucket: String,
    /// The fingerprint of the backup's signature, which a repeated command accepts again.
    pub signer: Option<String>,
    /// Whether the command has yet to reach its end.
    pub is_running: bool,
    /// Whether the original uploaded backups, and its replacement cannot.
    pub lacks_bucket: bool,
    /// The absolute path of the backup, for a drill that is not from a bucket.
    pub local_file: Option<PathBuf>,
}

impl Progress {
    fn file(home: &Home) -> PathBuf {
        home.root().join(OFFSITE_DIRECTORY).join("restore.json")
    }

    pub fn load(home: &Home) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(Self::file(home)).ok()?).ok()
    }

    pub fn save(&self, home: &Home) -> anyhow::Result<()> {
        Ok(home::write_private(&Self::file(home), &serde_json::to_vec(self)?)?)
    }

    pub fn forget(home: &Home) -> anyhow::Result<()> {
        home::remove(&Self::file(home))
    }

    pub fn is_drill(&self) -> bool {
        matches!(self.purpose, Some(Purpose::Drill | Purpose::Undecided))
    }

    /// Whether a restore is under way, or was interrupted.
    pub fn is_running(home: &Home) -> bool {
        Self::load(home).is_some_and(|progress| progress.is_running)
    }

    /// What is left to do, for `kubus status`.
    pub fn problem(spec: &ClusterSpec, home: &Home) -> Option<String> {
        let Self { backup, purpose, is_running, lacks_bucket, .. } = Self::load(home)?;
        if is_running {
            Some(format!(
                "the restore of {backup} has not finished; if it has stopped, run `kubus backup restore` again"
            ))
        } else if purpose == Some(Purpose::Undecided) {
            Some(format!(
                "this cluster was restored from {backup} as a drill, and uploads no backups; run `kubus backup restore` \
                 again with --replace if the original is gone, or with --drill if it is not"
            ))
        } else if lacks_bucket && spec.offsite.is_none() {
            Some(format!(
                "the cluster of {backup} uploaded backups, and this one does not; run `kubus backup restore` again with \
                 --bucket-credentials FILE"
            ))
        } else {
            None
        }
    }
}
