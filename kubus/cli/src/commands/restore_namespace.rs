//! `kubus backup restore-namespace`. It moves data with this host's credentials, and writes objects as the selected user.

use super::backup::failure;
use super::volume::restore::{home_for_key, restore_time};
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use kubus_backup::{Author, NamespaceArgs, restore_namespace};
use kubus_host::Home;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct RestoreNamespaceArgs {
    /// Take the newest backup up to this time, or up to this long ago, such as 2h
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    at: Option<String>,
    #[command(flatten)]
    request: NamespaceArgs,
}

pub(super) async fn run(args: RestoreNamespaceArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    if global.namespace.is_some() {
        fail!("this command takes no --namespace; to restore under another name, pass --into NAME");
    }
    execute(NamespaceArgs { at: restore_time(args.at.as_deref(), context)?, ..args.request }, global, context).await
}

pub(super) async fn execute(request: NamespaceArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    let home = control_plane(global, context).await?;
    restore_namespace(request, author(context), &home).await.map_err(failure)
}

/// This host's home, if the user may move data with its credentials.
pub(super) async fn control_plane(global: &GlobalArgs, context: &Context) -> Result<Home> {
    let Some(home) = home_for_key(global, context).await? else {
        fail!("run this on a control plane, as a user who can patch persistentvolumes; see: kubus auth can-i patch pv")
    };
    Ok(home)
}

pub(super) fn author(context: &Context) -> Author {
    Author(context.api_server())
}
