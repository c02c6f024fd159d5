//! Removes or kills all containers of a cluster or a node.

use super::{lifecycle, listing, network, volumes};
use crate::{Listed, RuntimeError, label};
use bollard::Docker;
use futures::stream::{
    StreamExt, {self},
};
use std::collections::HashMap;

/// Containers handled at the same time.
const IN_FLIGHT: usize = 8;

/// Kills and removes every container of `cluster`, or of one `node`. Returns their number.
pub async fn purge(docker: &Docker, cluster: &str, node: Option<&str>) -> Result<usize, RuntimeError> {
    let all = listed(docker, cluster, node).await?;
    let count = each(all, |container| async move { lifecycle::remove(docker, &container.id).await }).await?;
    volumes::remove(docker, labels(cluster, node)).await?;
    network::remove(docker, labels(cluster, node)).await?;
    Ok(count)
}

/// Kills every running container of `cluster`, or of one `node`, without removing it, like a power failure. Returns
/// their number.
pub async fn halt(docker: &Docker, cluster: &str, node: Option<&str>) -> Result<usize, RuntimeError> {
    let running: Vec<Listed> = listed(docker, cluster, node).await?.into_iter().filter(|l| l.running).collect();
    each(running, |container| async move { lifecycle::signal(docker, &container.id, "KILL").await }).await
}

async fn listed(docker: &Docker, cluster: &str, node: Option<&str>) -> Result<Vec<Listed>, RuntimeError> {
    listing::list_by(docker, HashMap::from([("label".to_owned(), labels(cluster, node))])).await
}

fn labels(cluster: &str, node: Option<&str>) -> Vec<String> {
    let mut labels = vec![format!("{}={cluster}", label::CLUSTER)];
    labels.extend(node.map(|node| format!("{}={node}", label::NODE)));
    labels
}

async fn each<F, O>(containers: Vec<Listed>, action: F) -> Result<usize, RuntimeError>
where
    F: Fn(Listed) -> O,
    O: Future<Output = Result<(), RuntimeError>>,
{
    let count = containers.len();
    let results: Vec<_> = stream::iter(containers.into_iter().map(action)).buffer_unordered(IN_FLIGHT).collect().await;
    results.into_iter().collect::<Result<Vec<()>, _>>()?;
    Ok(count)
}
