//! Resolves the pods and containers of `logs`, `exec` and similar commands: by name, by workload or by label.

use crate::context::{Context, Query};
use crate::describe::selector_text;
use crate::error::{CliError, Result};
use crate::selection::{CHUNK_SIZE, SelectorArgs, list_all};
use crate::watching::{parse_duration, wait_for_any};
use crate::{fail, resource_args};
use clap::Args;
use kubus_proto::kinds::pod;
use serde_json::Value;
use std::time::Duration;

/// Annotation that names a pod's default container.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The `--pod-running-timeout` flag.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct PodTimeoutArgs {
    /// Time to wait for a workload to have at least one pod, e.g. 30s
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pod_running_timeout: Option<Duration>,
}

/// The pod called `word`, or one of the pods of the workload it names (`deployment/web`).
pub(super) async fn one(word: &str, pod_timeout: PodTimeoutArgs, quiet: bool, context: &Context) -> Result<Value> {
    let mut pods = all(word, pod_timeout, context).await?;
    let pod = pods.swap_remove(0);
    if !pods.is_empty() && !quiet {
        context.console.error_line(&format!("Found {} pods, using pod/{}", pods.len() + 1, name_of(&pod)));
    }
    Ok(pod)
}

/// The pod called `word`, or every pod of the workload it names; there is at least one.
pub(super) async fn all(word: &str, pod_timeout: PodTimeoutArgs, context: &Context) -> Result<Vec<Value>> {
    let Some((kind, name)) = word.split_once('/') else {
        return Ok(vec![context.get(&pod::ROW, context.namespace(), word).await?]);
    };
    let row = resource_args::row(kind, context).await?;
    if row.kind == "Pod" {
        return Ok(vec![context.get(row, context.namespace(), name).await?]);
    }
    let workload = context.get(row, &context.namespace_of(row), name).await?;
    of_workload(&workload, word, pod_timeout, context).await
}

/// The pods that a workload or Service selects; fails if there are none. `word` is the user's argument, for errors.
pub(super) async fn of_workload(
    workload: &Value,
    word: &str,
    pod_timeout: PodTimeoutArgs,
    context: &Context,
) -> Result<Vec<Value>> {
    let Some(selector) = selector_text(workload) else {
        if workload["kind"] == "Service" {
            fail!("invalid service '{}': Service is defined without a selector", name_of(workload));
        }
        fail!("cannot find the pods of {word}: it has no selector");
    };
    let is_placed = workload["metadata"]["annotations"].get(kubus_proto::PLACEMENT).is_some();
    if let Some(limit) = pod_timeout.pod_running_timeout.filter(|_| !is_placed) {
        let query = Query::new().with("labelSelector", &selector);
        let waiting = wait_for_any(context, &pod::ROW, context.namespace(), query);
        // A timeout is reported below.
        if let Ok(ended) = tokio::time::timeout(limit, waiting).await {
            ended?;
        }
    }
    let mut pods = by_label(&selector, context).await?;
    if pods.is_empty() && is_placed {
        return Err(CliError::InMembers(word.to_owned()));
    }
    if pods.is_empty() {
        fail!("timed out waiting for the condition: {word} has no pods");
    }
    // Prefer running pods.
    pods.sort_by_key(|pod| (pod["status"]["phase"] != "Running", pod["metadata"]["name"].to_string()));
    Ok(pods)
}

/// Every pod with these labels.
pub(super) async fn by_label(selector: &str, context: &Context) -> Result<Vec<Value>> {
    let selectors = SelectorArgs { selector: Some(selector.to_owned()), field_selector: None };
    Ok(list_all(context, &pod::ROW, context.namespace(), selectors.query()?, CHUNK_SIZE).await?.items)
}

/// Its name.
pub(super) fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// The names of a pod's containers, with init containers first if `with_init`.
pub(super) fn containers(pod: &Value, with_init: bool) -> Vec<String> {
    let lists: &[&str] =
        if with_init { &["initContainers", "containers", "ephemeralContainers"] } else { &["containers"] };
    lists
        .iter()
        .flat_map(|list| pod["spec"][*list].as_array().into_iter().flatten())
        .filter_map(|container| container["name"].as_str().map(str::to_owned))
        .collect()
}

/// Chooses the named container, the annotated default, or the first one, which is reported if there are others.
pub(super) fn container(pod: &Value, named: Option<&str>, quiet: bool, context: &Context) -> Result<String> {
    let all = containers(pod, true);
    if let Some(named) = named {
        if !all.iter().any(|name| name == named) {
            fail!("container {named} is not valid for pod {} (it has {})", name_of(pod), all.join(", "));
        }
        return Ok(named.to_owned());
    }
    let annotated = pod["metadata"]["annotations"][DEFAULT_CONTAINER].as_str();
    if let Some(name) = annotated.filter(|name| all.iter().any(|other| other == name)) {
        return Ok(name.to_owned());
    }
    let main = containers(pod, false);
    let Some(first) = main.first() else { fail!("pod {} has no containers", name_of(pod)) };
    if all.len() > 1 && !quiet {
        let init = all.iter().filter(|name| !main.contains(name)).map(|name| format!("{name} (init)"));
        let listed: Vec<String> = main.iter().cloned().chain(init).collect();
        context.console.error_line(&format!("Defaulted container {first:?} out of: {}", listed.join(", ")));
    }
    Ok(first.clone())
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::{Value, json};

    #[tokio::test]
    async fn a_service_means_the_pods_it_selects() {
        let object = |kind: &str, name: &str, labels: Value, spec: Value| {
            json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "default", "labels": labels},
                "spec": spec, "status": {"phase": "Running"}})
        };
        let containers = json!({"containers": [{"name": "c"}, {"name": "d"}]});
        let server = FakeServer::with(&[
            object("Pod", "a", json!({"app": "other"}), containers.clone()),
            object("Pod", "b", json!({"app": "web"}), containers),
            object("Service", "web", json!({}), json!({"selector": {"app": "web"}})),
            object("Service", "alone", json!({}), json!({})),
        ]);
        let alone = "error: invalid service 'alone': Service is defined without a selector\n";
        for (line, expected) in [
            ("exec service/web -q --pod-running-timeout=1s -- true", ""),
            ("logs service/web -c c --pod-running-timeout=1s", ""),
            ("attach svc/web -c c -q", ""),
            ("exec service/alone -- true", alone),
            ("port-forward service/alone 80", alone),
        ] {
            assert_eq!(server.run(line).await.err, expected, "{line}");
        }
        let requests = server.requests();
        let reached = |pod: &str| requests.iter().filter(|request| request.contains(&format!("/pods/{pod}/"))).count();
        assert_eq!((reached("a"), reached("b")), (0, 3), "{requests:#?}");
    }
}
