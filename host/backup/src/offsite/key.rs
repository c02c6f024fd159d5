//! The recovery key: a post-quantum age identity. Hosts have only its public key, so they cannot read what they uploaded.

use age::pq::Identity;
use age::secrecy::ExposeSecret;
use anyhow::Context;
use kubus_host::print_line;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Writes a new key in the format of `age-keygen`, and prints its public key.
pub fn create(file: &Path) -> anyhow::Result<()> {
    let key = Identity::generate();
    let text = format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret());
    let created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(file);
    let written = created.and_then(|mut created| created.write_all(text.as_bytes()).and_then(|()| created.sync_all()));
    written.with_context(|| format!("cannot create {}", file.display()))?;
    print_line!("{}", key.to_public());
    eprintln!("Pass this public key to --backup-recipient. Keep {} away from the cluster's hosts:", file.display());
    eprintln!("no backup can be restored without it, and with it a backup reveals all of the cluster's keys.");
    Ok(())
}

pub fn read(file: &Path) -> anyhow::Result<Identity> {
    let text = kubus_host::bucket::read_small_file(file).context("--key")?;
    let key = text.split_whitespace().find_map(|word| word.parse().ok());
    key.with_context(|| format!("--key: {} has no intact line that starts with AGE-SECRET-KEY-PQ-1", file.display()))
}
