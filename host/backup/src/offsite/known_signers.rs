//! Decides whose signature a restore accepts. Anyone with the public recovery key and write access to the bucket can replace
//! all backups with their own, so the bucket cannot vouch for itself.
//!
//! A machine remembers the signer of what it has uploaded. The note is outside the cluster's home, so that it serves a
//! drill beside the cluster, and a restore after `kubus down --purge`.

use super::manifest::fingerprint;
use kubus_host::home;
use std::path::PathBuf;

fn file(url: &str, recipient: &str) -> Option<PathBuf> {
    let name = fingerprint(format!("{} {recipient}", url.trim_end_matches('/')));
    Some(home::state_directory()?.join("signers").join(name))
}

/// The ID and the signer of the cluster that has uploaded from this machine to `url`.
fn read(url: &str, recipient: &str) -> Option<(String, String)> {
    let text = std::fs::read_to_string(file(url, recipient)?).ok()?;
    text.split_once(' ').map(|(cluster, signer)| (cluster.to_owned(), signer.to_owned()))
}

pub fn recall(url: &str, recipient: &str) -> Option<String> {
    read(url, recipient).map(|(_, signer)| signer)
}

/// Another cluster does not take over the note. If it cannot be written, a restore asks for `--signer`.
pub fn remember(url: &str, recipient: &str, cluster: &str, signer: &str) {
    let is_due = read(url, recipient).is_none_or(|known| known.0 == cluster && known.1 != signer);
    if is_due && let Some(file) = file(url, recipient) {
        _ = file.parent().map(std::fs::create_dir_all);
        _ = home::write_private(&file, format!("{cluster} {signer}").as_bytes());
    }
}

/// Fails unless the `signer` of `backup` is among the `trusted`. An unsigned backup must have been named. Pure.
pub fn check(backup: &str, signer: Option<&str>, trusted: &[Option<&str>], is_named: bool) -> anyhow::Result<()> {
    match signer {
        Some(_) if trusted.contains(&signer) => Ok(()),
        Some(signer) => anyhow::bail!(
            "the backup {backup} is signed by {signer}, and this host cannot tell whether that is your cluster. \
             Pass --signer with the fingerprint that the original's `kubus status` showed. If you have no record of it, \
             use the one above only if you trust everyone who can write to the bucket"
        ),
        None if is_named => Ok(()),
        None => anyhow::bail!(
            "the backup {backup} is not signed; if you trust everyone who can write to the bucket, pass --backup {backup}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_needs_a_trusted_signer_or_if_unsigned_its_name() {
        for (signer, trusted, is_named, is_accepted) in [
            (Some("k"), [None, Some("k")], false, true),
            (Some("x"), [None, Some("k")], true, false),
            (Some("k"), [None, None], true, false),
            (None, [None, None], false, false),
            (None, [None, None], true, true),
        ] {
            assert_eq!(check("b", signer, &trusted, is_named).is_ok(), is_accepted, "{signer:?} {trusted:?}");
        }
    }
}
