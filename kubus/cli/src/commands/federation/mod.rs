//! `kubus federation`, which runs on a control plane of the hub.

mod differences;
mod join;
mod leave;
mod shares;
mod status;

use anyhow::{Context, ensure};
use kubus_client::{Bus, Credentials, Unless};
use kubus_federation::client::Client;
use kubus_federation::kinds::Kind;
use kubus_federation::objects::Object;
use kubus_formats::parse_duration;
use kubus_host::Home;
use kubus_os::retry::{Backoff, Retryable};
use kubus_proto::Reason;
use std::path::PathBuf;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(200);

/// Place this cluster's workloads in other clusters
#[derive(clap::Subcommand, Clone, Debug)]
pub enum Command {
    /// Make a cluster a member, with this one as its hub; run it again to change settings, and omit those that stay
    Join(Box<join::JoinArgs>),
    /// Move a member's workloads to the other clusters that their policies select, and wait for that
    Drain {
        /// Name of the member
        member: String,
        /// Let policies select it again
        #[arg(long)]
        undo: bool,
        /// How long to wait; the drain goes on afterwards
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5m", conflicts_with = "undo")]
        timeout: Duration,
    },
    /// Remove a member and revoke the hub's access; its workloads keep running
    Leave {
        /// Name of the member
        member: String,
        /// Also delete what the hub placed there, except claims and CRDs
        #[arg(long)]
        remove_workloads: bool,
        /// Forget the member without contacting it
        #[arg(long, conflicts_with = "remove_workloads")]
        force: bool,
    },
    /// After a restore of the hub, take the members' versions of held objects into the hub
    Adopt(differences::Selection),
    /// After a restore of the hub, make held objects in the members what the hub has, or delete them if it has none
    Overwrite {
        /// The held objects
        #[command(flatten)]
        selection: differences::Selection,
        /// Go ahead even if that deletes claims, or a custom resource that may have data
        #[arg(long)]
        delete_data: bool,
    },
    /// Show the members and the placement policies; exits with 1 if any has a problem
    Status,
    /// Run the controller; the hub's control planes do that themselves
    #[command(hide = true)]
    Run,
}

impl Command {
    /// Runs it on the hub in `home`, passing each line of output to `print`.
    pub async fn run(self, home: PathBuf, print: impl Fn(&str)) -> anyhow::Result<()> {
        let home = Home::at(home);
        let file = home.credentials("admin");
        ensure!(file.exists(), "{} has no control plane; run this on one of the hub's", home.root().display());
        let credentials = Credentials::load(&file)?;
        let hub = async || anyhow::Ok(Client::for_command(&Bus::connect(&credentials).await?));
        match self {
            Self::Run => {
                kubus_federation::run(Bus::connect_renewing(&credentials, &file).await).await;
                Ok(())
            }
            Self::Join(args) => join::join(&hub().await?, &home, &args, print).await,
            Self::Drain { member, undo, timeout } => {
                leave::drain(&hub().await?, &member, !undo, timeout).await?;
                print(&format!("{member} {}", if undo { "takes workloads again" } else { "is drained" }));
                Ok(())
            }
            Self::Leave { member, remove_workloads, force } => {
                leave::leave(&hub().await?, &member, remove_workloads, force).await?;
                print(&format!("{member} has left the federation"));
                Ok(())
            }
            Self::Adopt(selection) => differences::adopt(&hub().await?, &selection, print).await,
            Self::Overwrite { selection, delete_data } => {
                differences::overwrite(&hub().await?, &selection, delete_data, print).await
            }
            Self::Status => status::status(&hub().await?, print).await,
        }
    }
}

async fn retry<T>(timeout: Duration, attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    (|| attempt()).retry(Backoff::constant(POLL).within(timeout)).await
}

/// None if the cluster is no hub yet.
async fn all(hub: &Client, kind: Kind) -> anyhow::Result<Vec<Object>> {
    let mut all = Vec::new();
    hub.api(kind, "").for_each(|json| all.push(Object::new(kind, json))).await.unless(Reason::NotFound)?;
    Ok(all)
}

async fn member(hub: &Client, name: &str) -> anyhow::Result<Object> {
    let found = all(hub, Kind::MemberCluster).await?.into_iter().find(|member| member.meta.name == name);
    found.with_context(|| format!("there is no member {name}; see: kubus federation status"))
}
