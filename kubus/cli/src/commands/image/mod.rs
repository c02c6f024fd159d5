//! `kubus image`: puts images on the cluster's nodes without a registry.

mod plan;
mod source;
mod transfer;

use crate::context::{Context, PatchKind, Query};
use crate::error::{CliError, Result};
use crate::fail;
use clap::builder::NonEmptyStringValueParser;
use futures::stream::{self, StreamExt};
use kubus_api::image::{ClusterImage, ClusterImageSpec, ImageNode, canonical_name};
use kubus_host::step;
use kubus_proto::json::entries;
use kubus_proto::kinds::node;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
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
    let list = context.list(&node::ROW, "", Query::new()).await?["items"].take();
    let nodes = ImageNode::select(serde_json::from_value(list).map_err(|error| CliError::message(error.to_string()))?);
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
    for spec in &specs {
        apply(spec, Query::new().with("dryRun", "All"), context).await?;
    }

    // No name changes before a node has all of the data.
    let receiver = transfer::upload(&nodes, &Vec::from_iter(plan.chunks), &spool, context).await?;
    for spec in &mut specs {
        spec.node.clone_from(&receiver);
        apply(spec, Query::new(), context).await?;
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
    match context.get_path(&ClusterImage::path_of("", &object_name(image)), Query::new(), codec::JSON).await {
        Err(error) if error.is(Reason::NotFound) => Ok(BTreeSet::new()),
        object => Ok(entries(&object?["spec"]["platforms"]).map(|(name, _)| name.to_owned()).collect()),
    }
}

async fn apply(spec: &ClusterImageSpec, query: Query, context: &Context) -> Result<()> {
    let image = ClusterImage::new("", &object_name(&spec.image), spec.clone());
    let mut request = ApiRequest::new(Method::Patch, image.path());
    request.query = query.with("fieldManager", "kubus-image").with("force", "true").into_string();
    request.content_type = PatchKind::Apply.content_type().to_owned();
    request.body = codec::encode(&json!(image)).map_err(|error| CliError::message(error.to_string()))?.into();
    context.send(request).await.map(drop)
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
        match context.send(ApiRequest::new(Method::Delete, ClusterImage::path_of("", &object_name(&image)))).await {
            Ok(_) => context.console.line(&format!("Removed {image}; nodes keep their copy as if they had pulled it")),
            Err(error) if error.is(Reason::NotFound) => {
                errors.push(CliError::message(format!("{image} is not loaded; see: kubus get clusterimages")));
            }
            Err(error) => errors.push(error),
        }
    }
    CliError::all(errors)
}
