//! Remembers outside a home which disk it is on, so that a home whose disk is not mounted is not taken for a new one.

use crate::Home;
use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kubus_volumes::Disks;
use ring::digest::{SHA256, digest};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

fn record(home: &Home) -> Option<Disks> {
    // A trailing slash must not change the name.
    let root: PathBuf = home.root().components().collect();
    let name = URL_SAFE_NO_PAD.encode(digest(&SHA256, root.as_os_str().as_bytes()));
    Some(Disks::at(crate::home::state_directory()?.join("disks").join(name)))
}

/// A host must also start if its user's directory is read-only, so a failure is not an error.
pub fn remember(home: &Home) {
    if let Some(record) = record(home) {
        _ = record.remember(home.root());
    }
}

/// For a home that is deleted, or whose disk is given up.
pub fn forget(home: &Home) -> anyhow::Result<()> {
    record(home).map_or(Ok(()), |record| record.forget()).context("cannot remove the record of the home's disk")
}

/// Fails if the home was on a disk that is not mounted.
pub fn check(home: &Home) -> anyhow::Result<()> {
    let missing = record(home).map_or(Ok(None), |record| record.missing(home.root()));
    let Some(disk) = missing.context("cannot check that the home's disk is mounted")? else { return Ok(()) };
    let root = super::sudo::quoted(home.root());
    bail!(
        "the cluster in {root} is on the disk at {}, which is not mounted; mount it. If that disk is lost for good, run: \
         kubus down --purge --home {root}",
        disk.display()
    )
}
