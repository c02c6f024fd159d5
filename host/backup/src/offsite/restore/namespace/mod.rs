//! `kubus backup restore-namespace`: creates a namespace's objects and claims again from the bucket. It is a command and
//! not a controller because it needs the recovery key. Each run plans from what exists, so it can be repeated.

mod claim_plan;
pub mod contents;
mod data;
mod grants;
pub mod marks;
pub mod objects;
pub mod placement;
pub mod plan;
mod preview;
pub mod step;
pub mod target;
#[cfg(test)]
mod tests;
mod unfinished;
pub mod volumes;

pub use data::RunOperations;
pub use marks::is_being_restored;
pub use target::Author;
pub use unfinished::Unfinished;

use super::source::{Source, Store};
use crate::offsite::{BucketArgs, relay};
use anyhow::ensure;
use jiff::Timestamp;
use kubus_host::{Admin, Home};
use kubus_proto::selector::is_dns_label;
use plan::Plan;
use std::path::PathBuf;
use target::Target;

/// These have the cluster's own keys, members and leases.
pub const SYSTEM_NAMESPACES: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];

#[derive(clap::Args, Clone, Debug, Default)]
pub struct NamespaceArgs {
    /// Name of the namespace in the backup
    #[arg(value_name = "NAMESPACE")]
    pub source: String,
    /// The recovery key, from `kubus backup key`
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// Name of the backup, from `kubus backup list` [default: the newest that has the namespace]
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// Make a copy under this name
    #[arg(long, value_name = "NAMESPACE")]
    pub into: Option<String>,
    /// Let a copy connect to the outside, take host names and addresses, and run its Jobs and CronJobs
    #[arg(long)]
    pub activate: bool,
    /// Also replace the objects that exist, and the data of claims, which is moved aside
    #[arg(long)]
    pub overwrite: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Restore only this claim
    #[arg(long, value_name = "NAME", conflicts_with_all = ["activate", "exclude", "regrant", "ingress_class", "empty_claim"])]
    pub claim: Option<String>,
    /// Leave these objects out; can be repeated
    #[arg(long, value_name = "KIND[/NAME]", value_delimiter = ',')]
    pub exclude: Vec<String>,
    /// Restore this role or binding as the backup has it, although it was revoked since; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    pub regrant: Vec<String>,
    /// Create this claim without data; can be repeated
    #[arg(long, value_name = "NAME")]
    pub empty_claim: Vec<String>,
    /// Replace a StorageClass; can be repeated
    #[arg(long, value_name = "OLD=NEW", value_parser = class_pair)]
    pub storage_class: Vec<(String, String)>,
    /// Replace an IngressClass; can be repeated
    #[arg(long, value_name = "OLD=NEW", value_parser = class_pair)]
    pub ingress_class: Vec<(String, String)>,
    /// Put new claims on this node [default: their earlier one, or else the one with the most room]
    #[arg(long, value_name = "NODE")]
    pub to_node: Option<String>,
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// The original cluster's ID, with which its backups' names end; required if --bucket has several clusters' backups
    #[arg(long, value_name = "ID")]
    pub from_cluster: Option<String>,
    /// Accept only backups with this signature, which `kubus status` shows; required for those of another cluster
    #[arg(long, value_name = "FINGERPRINT")]
    pub signer: Option<String>,
    /// The latest time that the data may be from.
    #[arg(skip)]
    pub at: Option<Timestamp>,
    /// For `kubus volume restore --into`: the name that `claim` gets.
    #[arg(skip)]
    pub new_claim: Option<String>,
}

pub fn class_pair(text: &str) -> anyhow::Result<(String, String)> {
    let (old, new) = text.split_once('=').unwrap_or_default();
    ensure!(!new.is_empty(), "expected OLD=NEW, such as fast=standard");
    Ok((old.to_owned(), new.to_owned()))
}

impl NamespaceArgs {
    fn target(&self) -> &str {
        self.into.as_deref().unwrap_or(&self.source)
    }

    fn names_backup(&self) -> bool {
        self.backup.is_some() || self.at.is_some()
    }
}

/// All objects are read and written as `author`. `home` is that of a control plane on this host, if `author` may patch
/// volumes. Only data that the cluster cannot read without the recovery key needs it.
pub async fn restore_namespace(
    args: NamespaceArgs,
    author: Author,
    run_operations: RunOperations,
    home: Option<Home>,
) -> anyhow::Result<()> {
    for name in [args.source.as_str(), args.target()] {
        ensure!(is_dns_label(name), "{name:?} is not a valid name for a namespace");
        ensure!(
            args.claim.is_some() || !SYSTEM_NAMESPACES.contains(&name),
            "{name} belongs to its cluster; restore one claim with --claim, or the whole cluster with: kubus backup restore"
        );
    }
    let admin = match home {
        Some(home) => Some(Admin::run(&home, |admin| Ok(admin.clone())).await?),
        None => None,
    };
    tokio::task::spawn_blocking(move || run(&author, &run_operations, admin.as_ref(), &args)).await?
}

fn run(
    author: &Author,
    run_operations: &RunOperations,
    admin: Option<&Admin>,
    args: &NamespaceArgs,
) -> anyhow::Result<()> {
    // 1. Choose the backup, which is decrypted on this machine.
    let mut target = Target { is_remote: admin.is_none(), ..Target::read(author, args)? };
    let store = match &args.bucket.bucket {
        Some(url) => Store::Direct(args.bucket.at(url)?.into()),
        None => Store::Relayed(author.clone(), relay::objects(author)?),
    };
    let source = Source::new(store, &args.key)?;
    let mut contents = contents::choose(&source, &target, args)?;
    eprintln!("Backup:  {}", contents.from.describe(Timestamp::now()));

    // 2. Plan, and refuse before the first change.
    target.read_related(author, &contents, args)?;
    contents.choose_data(&source.candidates, &target, args);
    let mut plan = Plan::new(&contents, &target, args);
    plan.refusals.extend(objects::check(author, &plan, &target, args)?);
    plan.preview.lines.iter().for_each(|line| eprintln!("{line}"));
    ensure!(plan.refusals.is_empty(), "nothing was changed:\n  {}", plan.refusals.join("\n  "));
    if args.dry_run {
        eprintln!("Nothing was changed (dry run)");
        return Ok(());
    }

    // 3. The data precedes everything that could use it.
    let execute = || {
        objects::begin(author, &plan, &target, args)?;
        data::Restorer { author, run_operations, admin, args }.run(&plan.claims)?;
        objects::restore(author, &plan, args)
    };
    execute()
        .map_err(|error| anyhow::anyhow!("{error:#}\nThe restore is unfinished; fix the cause and run this again"))?;
    plan.preview.closing_lines.iter().for_each(|line| eprintln!("{line}"));
    Ok(())
}
