//! Removes, terminates or kills all containers of a cluster or a node.

use super::{failure, lifecycle, listing, network, volumes};
use crate::{Listed, RuntimeError, SANDBOX, label};
use bollard::Docker;
use bollard::query_parameters::ListContainersOptions;
use futures::stream::{self, StreamExt};
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Containers handled at the same time.
const IN_FLIGHT: usize = 8;
/// How often the containers that terminate are listed.
const EXIT_POLL: Duration = Duration::from_millis(200);

/// Kills and removes every container of `cluster`, or of one `node`. Returns their number.
pub async fn purge(docker: &Docker, cluster: &str, node: Option<&str>) -> Result<usize, RuntimeError> {
    let all = listed(docker, cluster, node).await?;
    let count = each(all, |container| async move { lifecycle::remove(docker, &container.id).await }).await?;
    volumes::remove(docker, labels(cluster, node)).await?;
    network::remove(docker, labels(cluster, node)).await?;
    Ok(count)
}

/// The data directories of the nodes of `cluster`, or of one `node`, as far as they have sandboxes.
pub async fn data_directories(
    docker: &Docker,
    cluster: &str,
    node: Option<&str>,
) -> Result<BTreeSet<PathBuf>, RuntimeError> {
    let filters = HashMap::from([("label".to_owned(), labels(cluster, node))]);
    let options = ListContainersOptions { all: true, filters: Some(filters), ..ListContainersOptions::default() };
    let all = docker.list_containers(Some(options)).await.map_err(|error| failure("containers", error))?;
    Ok(all
        .into_iter()
        .filter_map(|container| container.labels?.remove(label::DATA_DIRECTORY))
        .map(PathBuf::from)
        .collect())
}

/// Kills every running container of `cluster`, or of one `node`, without removing it, like a power failure. Returns
/// their number.
pub async fn halt(docker: &Docker, cluster: &str, node: Option<&str>) -> Result<usize, RuntimeError> {
    let running: Vec<Listed> = listed(docker, cluster, node).await?.into_iter().filter(|l| l.running).collect();
    each(running, |container| async move { lifecycle::signal(docker, &container.id, "KILL").await }).await
}

/// Sends the stop signal to the pods' containers, and waits until each has exited or used up its grace period, at most
/// for `limit`. Returns their number.
pub async fn terminate(
    docker: &Docker,
    cluster: &str,
    node: Option<&str>,
    limit: Option<Duration>,
) -> Result<usize, RuntimeError> {
    let mut running = listed(docker, cluster, node).await?;
    running.retain(is_running_workload);
    let count = each(running, |container| async move {
        // The container may be gone by now.
        let observed = listing::inspect(docker, &container.id).await.ok();
        let signal = observed.map(|observed| observed.image.stop_signal).filter(|signal| !signal.is_empty());
        lifecycle::signal(docker, &container.id, signal.as_deref().unwrap_or("SIGTERM")).await
    })
    .await?;
    let signaled_at = Instant::now();
    while listed(docker, cluster, node)
        .await?
        .iter()
        .any(|container| is_awaited(container, signaled_at.elapsed(), limit))
    {
        tokio::time::sleep(EXIT_POLL).await;
    }
    Ok(count)
}

/// A sandbox keeps the pod's network up until its containers have exited.
fn is_running_workload(container: &Listed) -> bool {
    container.running && container.name != SANDBOX && !container.owner.uid.is_empty()
}

fn is_awaited(container: &Listed, elapsed: Duration, limit: Option<Duration>) -> bool {
    let grace = Duration::from_secs(container.owner.grace_seconds.try_into().unwrap_or(0));
    is_running_workload(container) && elapsed < grace && limit.is_none_or(|limit| elapsed < limit)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Owner;

    #[test]
    fn running_container_is_awaited_for_its_grace_period() {
        for (name, running, elapsed_s, limit_s, expected) in [
            ("db", true, 299, None, true),
            ("db", true, 300, None, false),
            ("db", true, 60, Some(60), false),
            ("db", false, 0, None, false),
            (SANDBOX, true, 0, None, false),
        ] {
            let owner = Owner { uid: "uid".to_owned(), grace_seconds: 300, ..Owner::default() };
            let container = Listed { id: String::new(), owner, name: name.to_owned(), running };
            let awaited = is_awaited(&container, Duration::from_secs(elapsed_s), limit_s.map(Duration::from_secs));
            assert_eq!(awaited, expected, "{name} after {elapsed_s} s");
        }
    }
}
