//! `kubus registry`: stores, shows and removes the cluster's registry settings.

use super::dry_run::DryRunArgs;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use k8s_openapi::api::core::v1::Secret;
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, Patch, Unless};
use kubus_images::{FILE_LIMIT_BYTES, Registries, SECRET_KEY, SECRET_NAME, SECRET_NAMESPACE, parse};
use kubus_proto::Reason;
use serde_json::json;
use std::path::{Path, PathBuf};

const NO_SETTINGS: &str = "The cluster has no registry settings";

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Replace the settings of all nodes with those of a file
    Set {
        /// A file in the format of k3s' registries.yaml, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        dry_run: DryRunArgs,
    },
    /// Print the settings, without passwords and keys
    Show,
    /// Remove the settings, so that only those of each Docker daemon apply
    Reset {
        #[command(flatten)]
        dry_run: DryRunArgs,
    },
}

pub(crate) async fn run(command: Command, context: &Context) -> Result<()> {
    match command {
        Command::Set { file, dry_run } => set(&file, &dry_run, context).await,
        Command::Show => show(context).await,
        Command::Reset { dry_run } => reset(&dry_run, context).await,
    }
}

fn secrets(context: &Context) -> Api<Secret> {
    context.api(SECRET_NAMESPACE)
}

async fn set(file: &Path, dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let invalid = |cause: String| CliError::message(format!("{}: {cause}; nothing was changed", file.display()));
    let bytes = if file == "-" {
        context.console.read_bytes(FILE_LIMIT_BYTES)
    } else {
        kubus_manifest::read_bytes(file, FILE_LIMIT_BYTES)
    };
    let bytes = bytes.map_err(|error| invalid(error.to_string()))?;
    let parsed = parse(&bytes, file.parent().unwrap_or(file)).map_err(|error| invalid(error.to_string()))?;
    parsed.warnings.iter().for_each(|warning| context.console.warn(warning));
    if !dry_run.is_client() {
        let object = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": SECRET_NAME, "namespace": SECRET_NAMESPACE},
            "data": {SECRET_KEY: STANDARD.encode(json!(parsed.registries).to_string())},
        });
        let patch = Patch::Apply { manager: "kubus-registry", force: true, object: &object };
        dry_run.applied_to(secrets(context)).patch(SECRET_NAME, patch).await?;
    }
    parsed.registries.describe().iter().for_each(|line| context.console.line(line));
    context.console.line(&dry_run.message("The next pull on each node uses these settings"));
    Ok(())
}

async fn show(context: &Context) -> Result<()> {
    let Some(secret) = secrets(context).get_opt(SECRET_NAME).await? else {
        context.console.error_line(NO_SETTINGS);
        return Ok(());
    };
    let stored = secret.data.unwrap_or_default().remove(SECRET_KEY).unwrap_or_default().0;
    let Ok(registries) = serde_json::from_slice::<Registries>(&stored) else {
        fail!("the Secret {SECRET_NAMESPACE}/{SECRET_NAME} is invalid, so pulls fail; run: kubus registry set FILE");
    };
    registries.describe().iter().for_each(|line| context.console.line(line));
    Ok(())
}

async fn reset(dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let secrets = dry_run.applied_to(secrets(context));
    let result = if dry_run.is_client() {
        secrets.get(SECRET_NAME).await.map(drop)
    } else {
        let options =
            DeleteOptions { dry_run: dry_run.is_dry().then(|| vec!["All".to_owned()]), ..DeleteOptions::default() };
        secrets.delete(SECRET_NAME, &options).await
    };
    match result.unless(Reason::NotFound)? {
        Some(()) => context.console.line(&dry_run.message("Removed the registry settings")),
        None => context.console.error_line(NO_SETTINGS),
    }
    Ok(())
}
