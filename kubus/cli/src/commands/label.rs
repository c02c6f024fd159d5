//! `kubus label`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_label/>.

use super::metadata::{Field, MetadataArgs};
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Add, change or remove labels on resources
#[derive(Args, Clone, Debug)]
pub struct LabelArgs {
    #[command(flatten)]
    metadata: MetadataArgs,
}

/// Runs the command.
pub async fn run(args: LabelArgs, context: &Context) -> Result<()> {
    args.metadata.run(Field::Labels, context).await
}
