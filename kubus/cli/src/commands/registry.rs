//! `kubus registry`: stores, shows and removes the cluster's registry settings.

use super::dry_run::DryRunArgs;
use crate::context::{Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::fail;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use kubus_images::{FILE_LIMIT_BYTES, Registries, SECRET_KEY, SECRET_NAME, SECRET_NAMESPACE, parse};
use kubus_proto::Reason;
use kubus_proto::json::text;
use kubus_proto::kinds::secret;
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

fn target() -> Target<'static> {
    Target::of(&secret::ROW, SECRET_NAMESPACE, SECRET_NAME)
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
        let query = dry_run.query().with("fieldManager", "kubus-registry").with("force", "true");
        context.patch(&target(), PatchKind::Apply, &object, query).await?;
    }
    parsed.registries.describe().iter().for_each(|line| context.console.line(line));
    context.console.line(&dry_run.message("The next pull on each node uses these settings"));
    Ok(())
}

async fn show(context: &Context) -> Result<()> {
    let secret = match context.get_as(&target()).await {
        Err(error) if error.is(Reason::NotFound) => {
            context.console.error_line(NO_SETTINGS);
            return Ok(());
        }
        secret => secret?,
    };
    let stored = STANDARD.decode(text(&secret["data"][SECRET_KEY])).unwrap_or_default();
    let Ok(registries) = serde_json::from_slice::<Registries>(&stored) else {
        fail!("the Secret {SECRET_NAMESPACE}/{SECRET_NAME} is invalid, so pulls fail; run: kubus registry set FILE");
    };
    registries.describe().iter().for_each(|line| context.console.line(line));
    Ok(())
}

async fn reset(dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let result = match dry_run.is_client() {
        true => context.get_as(&target()).await,
        false => {
            context.delete(&target(), &json!({"dryRun": dry_run.is_dry().then_some(["All"])}), dry_run.query()).await
        }
    };
    match result {
        Ok(_) => context.console.line(&dry_run.message("Removed the registry settings")),
        Err(error) if error.is(Reason::NotFound) => context.console.error_line(NO_SETTINGS),
        Err(error) => return Err(error),
    }
    Ok(())
}
