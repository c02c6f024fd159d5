//! `kubus annotate`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_annotate/>.

use super::metadata::{Field, MetadataArgs};
use crate::context::Context;
use crate::error::Result;
use clap::Args;

/// Add, change or remove annotations on resources
#[derive(Args, Clone, Debug)]
pub struct AnnotateArgs {
    #[command(flatten)]
    metadata: MetadataArgs,
}

/// Runs the command.
pub async fn run(args: AnnotateArgs, context: &Context) -> Result<()> {
    args.metadata.run(Field::Annotations, context).await
}
