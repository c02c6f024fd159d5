//! Downloads the cluster's archive of a backup, and that of the newest one, which knows of later revocations.

use super::choice::Candidate;
use super::source::Source;
use anyhow::Context;
use kubus_host::{home, step};
use std::path::Path;

/// The file of `pki/` that decrypts the objects of its own backup.
const ENCRYPTION_KEYS: &str = "encryption.yaml";

/// Unpacks the cluster's archive into `directory`, whose parent must be private.
pub fn download(source: &Source, from: &Candidate, directory: &Path) -> anyhow::Result<()> {
    let name = from.backup.name();
    let progress = step(format!("Downloading {name}"));
    let unreadable =
        || format!("cannot read {name}; try again, or choose another from `kubus backup list` with --backup NAME");
    let mut archive = source.archive(from, &from.backup.cluster_object(), &progress)?;
    tar::Archive::new(&mut archive).unpack(directory).with_context(unreadable)?;
    std::io::copy(&mut archive, &mut std::io::sink()).with_context(unreadable)?;
    drop(archive);
    progress.done(format!("Downloaded {name}"));
    Ok(())
}

/// Unpacks the newest readable backup that the signer of `chosen` made after it. Returns whether there is one.
pub fn download_newest(source: &Source, chosen: &Candidate, directory: &Path) -> anyhow::Result<bool> {
    let mut later: Vec<&Candidate> = source.candidates.iter().filter(|other| other.follows(chosen)).collect();
    later.sort_by_key(|candidate| candidate.rank());
    for candidate in later.into_iter().rev() {
        // Its damage may be the reason for restoring an older one.
        let Err(error) = download(source, candidate, directory) else { return Ok(true) };
        eprintln!("Warning: the revocations in {} are unknown: {}", candidate.backup.name(), error.root_cause());
        home::remove(directory)?;
    }
    Ok(false)
}

/// Replaces the keys in the directory `pki` with those in `newer`, so that the restore undoes no rotation.
pub fn take_newer_keys(pki: &Path, newer: &Path) -> anyhow::Result<()> {
    for name in home::names(newer)?.iter().filter(|name| *name != ENCRYPTION_KEYS) {
        std::fs::copy(newer.join(name), pki.join(name))?;
    }
    Ok(())
}
