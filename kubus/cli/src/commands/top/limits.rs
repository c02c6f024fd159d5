//! The limits that have capped containers' usage, which the samples alone do not show.

use crate::context::Context;
use crate::selection::SelectorArgs;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::kinds::pod;
use kubus_proto::pod::{containers, statuses};
use kubus_proto::quantity::Quantity;
use kubus_telemetry::{PodInfo, SeriesKey};
use std::collections::BTreeMap;

/// The limits of one container of a workload.
#[derive(Clone, Copy, Default)]
pub(super) struct Limits {
    /// The highest memory limit at which it was OOM-killed; 0 if it had none.
    pub killed_at_bytes: Option<f32>,
    pub cpu_cores: Option<f32>,
}

/// Reads them from the pods that exist.
pub(super) async fn read(
    namespace: &str,
    selector: Option<String>,
    since_ms: i64,
    context: &Context,
) -> BTreeMap<SeriesKey, Limits> {
    let pods =
        super::found(&pod::ROW, None, namespace, &SelectorArgs { selector, field_selector: None }, context).await;
    let pods = pods
        .inspect_err(|error| context.console.warn(&format!("OOM kills and CPU limits are not considered: {error}")));
    let mut all: BTreeMap<SeriesKey, Limits> = BTreeMap::new();
    for pod in pods.iter().flatten().filter_map(|pod| kubus_proto::typed::from_value::<Pod>(pod).ok()) {
        let Some(spec) = &pod.spec else { continue };
        let info = PodInfo::of(&pod);
        for container in containers(spec) {
            let limit = |resource: &str| {
                let limit = container
                    .resources
                    .iter()
                    .chain(&spec.resources)
                    .find_map(|resources| resources.limits.as_ref()?.get(resource))?;
                Quantity::parse(&limit.0).ok()
            };
            let states = statuses(&pod)
                .filter(|status| status.name == container.name)
                .flat_map(|status| status.state.iter().chain(&status.last_state));
            let was_killed = states.flat_map(|state| &state.terminated).any(|run| {
                run.reason.as_deref() == Some("OOMKilled")
                    && run.finished_at.as_ref().is_none_or(|at| at.0.as_millisecond() >= since_ms)
            });
            let key = SeriesKey {
                namespace: info.namespace.clone(),
                workload: info.workload(),
                container: container.name.clone(),
                ..SeriesKey::default()
            };
            let limits = all.entry(key).or_default();
            let killed_at = was_killed.then(|| limit("memory").map_or(0.0, |bytes| bytes.value() as f32));
            limits.killed_at_bytes = limits.killed_at_bytes.into_iter().chain(killed_at).reduce(f32::max);
            let cores = limit("cpu").map(|cores| cores.milli_value() as f32 / 1e3);
            limits.cpu_cores = limits.cpu_cores.into_iter().chain(cores).reduce(f32::max);
        }
    }
    all
}
