//! `kubus backup`: writes all stored API objects to one file, and verifies such files.

use super::progress::step;
use super::spec::ClusterSpec;
use super::{BackupArgs, BackupCommand, Home, encryption, home, members, process};
use anyhow::Context;
use kubus_proto::ApiRequest;
use kubus_proto::join::BACKUP_PATH;
use kubus_proto::request::Method;
use std::path::Path;
use std::process::Command;

/// Runs the subcommand.
pub async fn run(args: &BackupArgs, home: &Home) -> anyhow::Result<()> {
    match &args.command {
        BackupCommand::Create { file } => create(home, file).await,
        BackupCommand::Verify { file } => verify(home, file).map(|summary| println!("{}: {summary}", file.display())),
    }
}

async fn create(home: &Home, file: &Path) -> anyhow::Result<()> {
    let progress = step("Reading the cluster's objects");
    match members::connect_to_quorum(home).await {
        Ok(bus) => {
            let backup = bus.request_ok(ApiRequest::new(Method::Get, BACKUP_PATH)).await?;
            home::write_private(file, &backup).with_context(|| format!("cannot write {}", file.display()))?;
            progress.done(format!("{} ({} kB)", file.display(), backup.len() / 1_000));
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
    eprintln!("To restore it:  kubus up --restore {}", file.display());
    Ok(())
}

/// Backs up the most advanced intact store of this host, and describes the result.
pub fn from_store(spec: &ClusterSpec, home: &Home, file: &Path) -> anyhow::Result<String> {
    anyhow::ensure!(spec.is_control_plane(), "this host has no store; run this on a control plane");
    let mut command = offline(home, file)?;
    for id in spec.local().map(|one| one.id) {
        command.arg("--store").arg(home.data(&format!("apiserver-{id}"))).arg(home.watermark(id));
    }
    process::output(&mut command)
}

/// Checks that a backup is intact and that this home's keys decrypt it, and describes it.
pub fn verify(home: &Home, file: &Path) -> anyhow::Result<String> {
    let (verified, keys) = (process::output(&mut offline(home, file)?), encryption::file(home));
    if keys.exists() {
        verified
    } else {
        verified.with_context(|| format!("copy the cluster's pki/encryption.yaml to {} first", keys.display()))
    }
}

fn offline(home: &Home, file: &Path) -> anyhow::Result<Command> {
    let mut command = process::command(&process::binary_path("kubus-apiserver"));
    command.arg("backup").arg(std::path::absolute(file)?);
    if encryption::file(home).exists() {
        command.arg("--encryption-provider-config").arg(encryption::file(home));
    }
    Ok(command)
}
