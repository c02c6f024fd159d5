//! `kubus backup`. An upload or a check creates a ClusterBackup, and shows its progress.

use super::operation;
use super::restore_namespace::{self, RestoreNamespaceArgs};
use crate::connection::{self, Client};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::GlobalArgs;
use kubus_api::Phase;
use kubus_api::backups::{Action, BackupLedger, ClusterBackup, ListedBackup, UPLOADS_LEDGER};
use kubus_backup::{BucketArgs, RestoreArgs, create_key};
use kubus_client::Unless;
use kubus_host::{ClusterSpec, Home, Progress, local, step};
use kubus_proto::Reason;
use kubus_proto::duration::human;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// After this long without progress, the command looks at what the controller does.
const LOOK_INTERVAL: Duration = Duration::from_secs(90);

// Not a doc comment, which clap would print as the summary of `kubus backup`.
#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Command {
    /// Write a backup for `kubus up --restore FILE`; without a quorum it is read from this host's store
    Create {
        /// Path of the backup file to write
        file: PathBuf,
    },
    /// Check that a backup is intact and that this cluster's keys decrypt it
    Verify {
        /// Path of the backup file
        file: PathBuf,
    },
    /// Create a recovery key for off-site backups, and print its public key
    Key {
        /// Path of the key file to write
        file: PathBuf,
    },
    /// Upload a backup to the cluster's bucket now
    Upload,
    /// Restore each claim's newest backup as a test, read the backups of volumes and images back, and remove expired data
    Check,
    /// List the backups in a bucket
    List(BucketArgs),
    /// Start a cluster on this host from a bucket, or restore claims into the running cluster
    Restore(Box<RestoreArgs>),
    /// Restore a namespace's objects and data from a bucket, in place or as a copy
    RestoreNamespace(Box<RestoreNamespaceArgs>),
}

impl Command {
    /// Whether it uses no kubeconfig.
    pub(crate) fn manages_host(&self) -> bool {
        match self {
            Self::Create { .. } | Self::Verify { .. } | Self::Key { .. } => true,
            Self::Upload | Self::Check | Self::RestoreNamespace(_) => false,
            Self::List(bucket) => bucket.is_given(),
            Self::Restore(args) => !args.selects_claims(),
        }
    }
}

pub(crate) async fn run(command: Command, global: &GlobalArgs, context: &Context) -> Result<()> {
    let home = || global.home().map(Home::at);
    match command {
        Command::Create { file } => local::create(&home()?, &file).await.map_err(failure),
        Command::Verify { file } => {
            let summary = local::verify(&home()?, &file).map_err(failure)?;
            context.console.line(&format!("{}: {summary}", file.display()));
            Ok(())
        }
        Command::Key { file } => create_key(&file).map_err(failure),
        Command::Upload => request(Action::Upload, global, context).await,
        Command::Check => request(Action::Check, global, context).await,
        Command::List(bucket) => {
            let has_bucket = |home: Home| ClusterSpec::existing(&home).is_ok_and(|spec| spec.offsite.is_some());
            let backups = match bucket.is_given() || selected_home(global, context).is_some_and(has_bucket) {
                true => bucket.list(&home()?).map_err(failure)?,
                false => published_backups(context).await?,
            };
            context.console.line(&format!("{:<28} {:<11} {:>10}  VOLUMES OF", "NAME", "STATE", "SIZE"));
            for ListedBackup { name, state, bytes, nodes } in backups {
                let size = format!("{:.1} MB", bytes as f64 / 1e6);
                context.console.line(&format!("{name:<28} {state:<11} {size:>10}  {}", nodes.join(",")));
            }
            Ok(())
        }
        Command::RestoreNamespace(args) => restore_namespace::run(*args, global, context).await,
        Command::Restore(args) => super::volume::restore::from_backup(*args, global, context).await,
    }
}

pub(super) fn failure(error: anyhow::Error) -> CliError {
    CliError::message(format!("{error:#}"))
}

/// This host's home, if the command's cluster is the one in it.
pub(super) fn selected_home(global: &GlobalArgs, context: &Context) -> Option<Home> {
    let is_on_bus = matches!(connection::client(context), Ok(Some(Client::Nats { .. })));
    global.home().ok().filter(|_| is_on_bus && global.credentials.is_none() && global.server.is_empty()).map(Home::at)
}

/// The list that a control plane has stored, for users without the bucket's credentials.
async fn published_backups(context: &Context) -> Result<Vec<ListedBackup>> {
    let status = match context.api::<BackupLedger>("").get_opt(UPLOADS_LEDGER).await.map_err(CliError::from) {
        Err(CliError::Connection(cause)) => {
            return Err(CliError::Connection(format!("{cause}\nTo list backups without a cluster, pass --bucket")));
        }
        ledger => ledger?.map(|ledger| ledger.status).unwrap_or_default(),
    };
    let Some(listing) = status.listing else {
        if let Some(url) = status.paused_bucket {
            fail!("the off-site backups are paused; pass --bucket, or resume them with: kubus up --backup-bucket {url}")
        }
        fail!("the cluster has listed no bucket; pass --bucket, or set one with: kubus up --backup-bucket URL")
    };
    let age = human(context.now().duration_since(listing.time).as_secs());
    let omitted =
        if listing.omitted > 0 { format!(", without {} older backups", listing.omitted) } else { String::new() };
    context.console.error_line(&format!("{}, as a control plane listed it {age} ago{omitted}", listing.bucket));
    Ok(listing.backups)
}

async fn request(action: Action, global: &GlobalArgs, context: &Context) -> Result<()> {
    if selected_home(global, context).is_some_and(|home| Progress::is_running(&home)) {
        fail!("the restore has not finished; first run `kubus backup restore` again");
    }
    let created = context.api::<ClusterBackup>("").create(&ClusterBackup::request(action, false)).await;
    let Some(created) = created.unless(Reason::NotFound)? else {
        fail!("the leading control plane's release is older than this command; finish the upgrade, or run this there")
    };
    wait_for_start(&created, context).await?;
    let title = format!("clusterbackup/{}, which continues if you interrupt this", created.name());
    let mut spinner = None;
    let mut printed_lines = 0_usize;
    let show = |backup: &ClusterBackup| {
        let status = &backup.status;
        for line in status.log.iter().skip(printed_lines.saturating_sub(status.omitted_lines)) {
            spinner.take().unwrap_or_else(|| step("")).done(line);
        }
        printed_lines = status.omitted_lines + status.log.len();
        spinner.get_or_insert_with(|| step(title.as_str())).update(&status.message);
        Ok(status.phase.is_finished())
    };
    let status = operation::follow(&created, context, show).await?.status;
    if status.phase == Phase::Succeeded { Ok(()) } else { Err(CliError::Message(status.message)) }
}

/// Waits behind other backups, but not for a controller that does nothing.
async fn wait_for_start(created: &ClusterBackup, context: &Context) -> Result<()> {
    let _spinner = step(format!("Waiting for a control plane to start clusterbackup/{}", created.name()));
    let has_started = |backup: &ClusterBackup| backup.status.phase != Phase::Pending;
    let mut was_idle = false;
    loop {
        let deadline = Instant::now() + LOOK_INTERVAL;
        let is_over = |backup: &ClusterBackup| Ok(has_started(backup) || Instant::now() >= deadline);
        if has_started(&operation::follow(created, context, is_over).await?) {
            return Ok(());
        }
        let all: Vec<ClusterBackup> = operation::list("", context).await?;
        let is_idle = all.iter().all(|backup| backup.status.phase != Phase::Running);
        if is_idle && was_idle {
            fail!(
                "no control plane has started clusterbackup/{}, which keeps waiting; see: kubus status",
                created.name()
            );
        }
        was_idle = is_idle;
    }
}
