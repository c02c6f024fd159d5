//! Static pods: run from manifests, with or without the API server, and shown there as mirror pods.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/static-pod/>

pub(crate) mod manifest;
pub(crate) mod mirror;
pub(crate) mod reconciler;
pub mod source;

use crate::api::{ApiFailure, Change, NodeApi};
use crate::pod::context::Context;
use crate::sync::Pods;
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use k8s_openapi::api::core::v1::Pod;
use reconciler::{MirrorAction, Reconciler};
use source::Sources;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

/// How often static pods and their mirrors are reconciled.
const INTERVAL: Duration = Duration::from_millis(500);
/// Delay before a rejected request is retried.
const RETRY: Duration = Duration::from_secs(10);
/// Pause before a mirror that could not be written is tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// Passes the API's pods on to `changes` together with those of `sources`, and keeps the mirrors of these in the API.
/// Returns with the API's watch or the agent.
pub async fn run(context: Arc<Context>, pods: Pods, sources: Sources, changes: mpsc::Sender<Change<Pod>>) {
    let (sender, mut wanted) = watch::channel(None);
    let following = source::follow(sources, context.node.name.clone(), context.node.data_dir.clone(), sender);
    tokio::pin!(following);
    // Read the manifests first, or the previous agent's static pods would be removed as orphans.
    tokio::select! {
        () = &mut following => return,
        read = wanted.wait_for(Option::is_some) => if read.is_err() { return },
    }
    let mut reconciler = Reconciler::default();
    reconciler.want(wanted.borrow_and_update().as_deref().unwrap_or_default());
    // Announce static pods before the API's first list, after which unknown pods are removed.
    let mut news = reconciler.settle(|_| false);
    let mut api = context.api.watch_pods();
    let mut interval = tokio::time::interval(INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut acting: Option<BoxFuture<'static, Duration>> = None;
    let mut act_after = Instant::now();
    loop {
        context.mirrors.set(reconciler.uids());
        for change in news {
            if changes.send(change).await.is_err() {
                return;
            }
        }
        let mirror_actions =
            if acting.is_none() && act_after <= Instant::now() { reconciler.mirror_actions() } else { Vec::new() };
        if !mirror_actions.is_empty() {
            acting = Some(act(context.api.clone(), context.node.name.clone(), mirror_actions).boxed());
        }
        news = tokio::select! {
            change = api.next() => match change {
                Some(change) => reconciler.observe(change).into_iter().collect(),
                None => return,
            },
            _ = interval.tick(), if !reconciler.is_empty() => reconciler.settle(|uid| pods.get(uid).is_some()),
            Ok(()) = wanted.changed() => {
                reconciler.want(wanted.borrow_and_update().as_deref().unwrap_or_default());
                reconciler.settle(|uid| pods.get(uid).is_some())
            }
            pause = pending(&mut acting) => {
                acting = None;
                act_after = Instant::now() + pause;
                Vec::new()
            }
            () = &mut following => return,
        };
    }
}

async fn pending(acting: &mut Option<BoxFuture<'static, Duration>>) -> Duration {
    match acting {
        Some(acting) => acting.await,
        None => std::future::pending().await,
    }
}

/// Executes the actions and returns the delay before the next ones. The watch reports their results.
async fn act(api: Arc<dyn NodeApi>, node: String, mirror_actions: Vec<MirrorAction>) -> Duration {
    let mut pause = PAUSE;
    for act in mirror_actions {
        let done = match act {
            MirrorAction::Create(pod) => create(api.as_ref(), &pod, &node).await,
            MirrorAction::Delete { namespace, name, uid } => api.delete_pod(&namespace, &name, &uid).await,
        };
        match done {
            Ok(()) | Err(ApiFailure::Gone | ApiFailure::Exists) => {}
            Err(ApiFailure::Unavailable(why)) => tracing::debug!(%why, "cannot write a mirror pod; retrying"),
            Err(ApiFailure::Refused(why)) => {
                tracing::warn!(%why, "the API server rejected a mirror pod; retrying");
                pause = RETRY;
            }
        }
    }
    pause
}

async fn create(api: &dyn NodeApi, pod: &Pod, node: &str) -> Result<(), ApiFailure> {
    let uid = api.node().await?.and_then(|node| node.metadata.uid).unwrap_or_default();
    api.create_pod(mirror::of(pod, node, &uid)).await
}
