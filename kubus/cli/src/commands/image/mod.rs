//! `kubus image`: puts images on the cluster's nodes without a registry.

mod plan;
mod source;
mod transfer;

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use clap::builder::NonEmptyStringValueParser;
use futures::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::Node;
use kubus_api::image::{ClusterImage, ClusterImageSpec, ImageNode, canonical_name};
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, Patch, Unless};
use kubus_host::step;
use kubus_proto::Reason;
use plan::{object_name, plan};
use serde_json::json;
use std::collections::BTreeSet;

const ROLE: &str = "system:kubus:image-loader";
/// Nodes that copy from the upload's node at the same time.
const NODES_IN_FLIGHT: usize = 8;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Copy images from this machine to every node, also to those that join later
    Load {
        /// An image of this machine's Docker daemon, a file that `docker save` wrote, or - for standard input
        #[arg(value_name = "IMAGE|FILE", required = true, value_parser = NonEmptyStringValueParser::new())]
        images: Vec<String>,
        /// Also give nodes an image for another platform, because they have an emulator or a CPU that runs it
        #[arg(long)]
        any_platform: bool,
    },
    /// Stop providing loaded images, so that pulls of their names go to the registry again
    Remove {
        /// An image that `kubus get clusterimages` lists
        #[arg(value_name = "IMAGE", required = true, value_parser = NonEmptyStringValueParser::new())]
        images: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, context: &Context) -> Result<()> {
    let result = match command {
        Command::Load { images, any_platform } => Box::pin(load(images, any_platform, context)).await,
        Command::Remove { images } => remove(&images, context).await,
    };
    match result {
        Err(error) if error.is(Reason::Forbidden) => {
            fail!("{}\nThis command needs a ClusterRoleBinding to the role {ROLE}.", transfer::cause(error))
        }
        result => result,
    }
}

async fn load(arguments: Vec<String>, any_platform: bool, context: &Context) -> Result<()> {
    let nodes = ImageNode::select(context.api::<Node>("").list().await?);
    let Some(first) = nodes.first() else { fail!("no node of this cluster runs containers") };
    transfer::check_permission(first, context).await?;

    let architectures: BTreeSet<String> = nodes.iter().map(|node| node.architecture.clone()).collect();
    let wanted = architectures.clone();
    let read = tokio::task::spawn_blocking(move || source::read_all(&arguments, &wanted)).await;
    let (archives, spool) =
        read.unwrap_or_else(|error| Err(error.into())).map_err(|error| CliError::message(error.to_string()))?;
    let plan = plan(archives, &architectures, any_platform)?;
    for (image, platforms) in &plan.images {
        plan::check_replacement(image, platforms, &loaded_architectures(image, context).await?, &architectures)?;
    }
    let loaded_at = context.now().to_string();
    let spec =
        |(image, platforms)| ClusterImageSpec { image, platforms, loaded_at: loaded_at.clone(), node: String::new() };
    let mut specs: Vec<ClusterImageSpec> = plan.images.into_iter().map(spec).collect();
    let images = context.api::<ClusterImage>("");
    for spec in &specs {
        apply(spec, &images.clone().parameter("dryRun", "All")).await?;
    }

    // No name changes before a node has all of the data.
    let receiver = transfer::upload(&nodes, &Vec::from_iter(plan.chunks), &spool, context).await?;
    for spec in &mut specs {
        spec.node.clone_from(&receiver);
        apply(spec, &images).await?;
    }
    let mut failures = Vec::new();
    for spec in &specs {
        failures.extend(distribute(spec, &nodes, context).await);
    }
    if !failures.is_empty() {
        fail!("some nodes lack an image; each tries again once a minute:\n  {}", failures.join("\n  "));
    }
    Ok(())
}

/// The architectures for which a name is loaded now.
async fn loaded_architectures(image: &str, context: &Context) -> Result<BTreeSet<String>> {
    let loaded = context.api::<ClusterImage>("").get_opt(&object_name(image)).await?;
    Ok(loaded.unwrap_or_default().spec.platforms.into_keys().collect())
}

async fn apply(spec: &ClusterImageSpec, images: &Api<ClusterImage>) -> Result<()> {
    let name = object_name(&spec.image);
    let object = json!(ClusterImage::new("", &name, spec.clone()));
    images.patch(&name, Patch::Apply { manager: "kubus-image", force: true, object: &object }).await?;
    Ok(())
}

/// Returns a line for each node that has not loaded the image.
async fn distribute(spec: &ClusterImageSpec, nodes: &[ImageNode], context: &Context) -> Vec<String> {
    let image = &spec.image;
    let progress = step(format!("Loading {image}"));
    let load = |node: ImageNode| async move { (transfer::load_on(&node, spec, context).await, node.name) };
    let mut results = stream::iter(nodes.to_vec()).map(load).buffer_unordered(NODES_IN_FLIGHT);
    let mut loaded = 0;
    let mut failures = Vec::new();
    while let Some((result, node)) = results.next().await {
        match result {
            Ok(()) => loaded += 1,
            Err(error) => failures.push(format!("{node}: {image}: {}", transfer::cause(error))),
        }
        progress.update(&format!("{loaded} of {} nodes", nodes.len()));
    }
    progress.done(format!("Loaded {image} on {loaded} of {} nodes", nodes.len()));
    failures.sort();
    failures
}

async fn remove(images: &[String], context: &Context) -> Result<()> {
    let mut errors = Vec::new();
    for image in images.iter().map(|image| canonical_name(image)) {
        let deleted = context.api::<ClusterImage>("").delete(&object_name(&image), &DeleteOptions::default()).await;
        match deleted.unless(Reason::NotFound) {
            Ok(Some(())) => {
                context.console.line(&format!("Removed {image}; nodes keep their copy as if they had pulled it"))
            }
            Ok(None) => errors.push(CliError::message(format!("{image} is not loaded; see: kubus get clusterimages"))),
            Err(error) => errors.push(error.into()),
        }
    }
    CliError::all(errors)
}
