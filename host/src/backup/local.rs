//! `kubus backup`: writes all stored API objects to one file, and verifies such files.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::membership::members;
use crate::processes::process;
use crate::progress::{Step, step};
use crate::security::encryption;
use anyhow::Context;
use kubus_client::{Bus, request_ok_in_parts};
use kubus_proto::ApiRequest;
use kubus_proto::join::BACKUP_PATH;
use kubus_proto::request::Method;
use std::io::Write;
use std::path::Path;
use std::process::Command;

/// `kubus backup create`
pub async fn create(home: &Home, file: &Path) -> anyhow::Result<()> {
    let progress = step("Reading the cluster's objects");
    match members::connect_to_quorum(home).await {
        Ok(bus) => {
            let bytes = tokio::select! {
                // Dropping the download removes its temporary file.
                Ok(()) = tokio::signal::ctrl_c() => anyhow::bail!("interrupted; {} was not written", file.display()),
                bytes = download(&bus, file, &progress) => bytes?,
            };
            progress.done(format!("{} ({} kB)", file.display(), bytes / 1_000));
        }
        Err(error) => {
            eprintln!("Warning: {error:#}. Using this host's store; other hosts may have newer writes.");
            let summary = from_store(&ClusterSpec::existing(home)?, home, file)?;
            progress.done(format!("{} ({summary})", file.display()));
        }
    }
    eprintln!("The contents of volumes are not included.");
    eprintln!(
        "Also back up the directory {}, separately: the backup cannot be decrypted without it.",
        home.pki("").display()
    );
    eprintln!("To restore it:  kubus up --restore {} --replace    # or --drill, for a copy", file.display());
    Ok(())
}

/// Writes the cluster's backup to a private temporary file, which replaces `file` once it is complete. Returns its size.
pub async fn download(bus: &Bus, file: &Path, progress: &Step) -> anyhow::Result<usize> {
    let unwritable = || format!("cannot write {}", file.display());
    let mut temporary = tempfile::NamedTempFile::new_in(file.with_file_name(".")).with_context(unwritable)?;
    let (first, mut rest) = request_ok_in_parts(bus, ApiRequest::new(Method::Get, BACKUP_PATH)).await?;
    let (mut next, mut bytes) = (Some(first), 0);
    while let Some(part) = next.take() {
        temporary.write_all(&part).with_context(unwritable)?;
        bytes += part.len();
        progress.update(&format!("{} MB", bytes / 1_000_000));
        if let Some(rest) = &mut rest {
            next = rest.next().await.context("the backup was cut off; run the command again")?;
        }
    }
    temporary.as_file().sync_all().with_context(unwritable)?;
    temporary.persist(file).with_context(unwritable)?;
    Ok(bytes)
}

/// Backs up the most advanced intact store of this host, and describes the result.
pub fn from_store(spec: &ClusterSpec, home: &Home, file: &Path) -> anyhow::Result<String> {
    anyhow::ensure!(spec.is_control_plane(), "this host has no store; run this on a control plane");
    let mut command = offline(home, "backup", file)?;
    for id in spec.local().map(|one| one.id) {
        command.arg("--store").arg(home.data(&format!("apiserver-{id}"))).arg(home.watermark(id));
    }
    process::output(command)
}

/// Checks that a backup is intact and that this home's keys decrypt it, and describes it.
pub fn verify(home: &Home, file: &Path) -> anyhow::Result<String> {
    let (verified, keys) = (process::output(offline(home, "backup", file)?), encryption::file(home));
    if keys.exists() {
        verified
    } else {
        verified.with_context(|| format!("copy the cluster's pki/encryption.yaml to {} first", keys.display()))
    }
}

/// A subcommand of the API server that reads the backup `file` with this home's keys.
pub fn offline(home: &Home, subcommand: &str, file: &Path) -> anyhow::Result<Command> {
    let mut command = process::command(&process::binary_path("kubus-apiserver"));
    command.arg(subcommand).arg(std::path::absolute(file)?);
    if encryption::file(home).exists() {
        command.arg("--encryption-provider-config").arg(encryption::file(home));
    }
    Ok(command)
}
