//! `kubus set image`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_set/kubectl_set_image/>.

use super::{TargetArgs, containers, pod_spec};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use clap::Args;
use serde_json::json;

/// Change the container images of a workload
#[derive(Args, Clone, Debug)]
pub(super) struct ImageArgs {
    /// TYPE NAME or TYPE/NAME, then CONTAINER=IMAGE (* for every container)
    #[arg(value_name = "RESOURCE | CONTAINER=IMAGE")]
    words: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command.
pub(super) async fn run(args: &ImageArgs, context: &Context) -> Result<()> {
    let (images, resources): (Vec<String>, Vec<String>) = args.words.iter().cloned().partition(|w| w.contains('='));
    let images: Vec<(&str, &str)> = images.iter().filter_map(|w| w.split_once('=')).collect();
    if images.is_empty() {
        fail!("at least one image update is required");
    }
    if images.iter().any(|(container, image)| container.is_empty() || image.is_empty()) {
        fail!("all images must be of the form CONTAINER=IMAGE");
    }
    let change = |row: &_, object: &mut _| {
        let spec = pod_spec(row, object)?;
        let mut missing = Vec::new();
        for (name, image) in &images {
            let mut found = containers(spec, name);
            found.iter_mut().for_each(|container| container["image"] = json!(image));
            if found.is_empty() {
                missing.push(CliError::Verbatim(format!("error: unable to find container named {name:?}")));
            }
        }
        CliError::all(missing)
    };
    args.target.change(&resources, "image updated", context, change).await
}
