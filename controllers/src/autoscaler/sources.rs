//! The API path and display name of each metric.

use crate::plan::Lookup;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use kubus_proto::selector::Selector;

/// One metric of an autoscaler.
pub struct Source {
    /// What is asked of the API.
    pub lookup: Lookup,
    /// What it is called in conditions and events.
    pub name: String,
    /// The reason of conditions and events when it cannot be read.
    pub failure: &'static str,
}

/// The source of a metric; an error if its spec is incomplete.
pub fn of(
    metric: &MetricSpec,
    namespace: &str,
    selector: &str,
    row: impl Fn(&CrossVersionObjectReference) -> Option<String>,
) -> Result<Source, String> {
    let served = |path: String, query: Vec<(&'static str, String)>| Lookup::Served { path, query };
    let pods = || {
        let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods");
        served(path, vec![("labelSelector", selector.to_owned())])
    };
    let resource = |name: &str, suffix: &str, is_part: bool| {
        let part = if is_part { " (percentage of request)" } else { "" };
        format!("{name} {suffix}{}{part}", if is_part { " utilization" } else { "" })
    };
    let custom = |place: &str, metric: &MetricIdentifier, mut query: Vec<(&'static str, String)>| {
        if let Some(selector) = selector_text(metric) {
            query.push(("metricLabelSelector", selector));
        }
        served(format!("/apis/custom.metrics.k8s.io/v1beta1/namespaces/{namespace}/{place}/{}", metric.name), query)
    };
    let missing = || format!("metric of type {} does not specify its source", metric.type_);
    Ok(match metric.type_.as_str() {
        "Resource" => {
            let source = metric.resource.as_ref().ok_or_else(missing)?;
            let name = resource(&source.name, "resource", source.target.average_utilization.is_some());
            Source { lookup: pods(), name, failure: "FailedGetResourceMetric" }
        }
        "ContainerResource" => {
            let source = metric.container_resource.as_ref().ok_or_else(missing)?;
            let name = resource(&source.name, "container resource", source.target.average_utilization.is_some());
            Source { lookup: pods(), name, failure: "FailedGetContainerResourceMetric" }
        }
        "Pods" => {
            let source = metric.pods.as_ref().ok_or_else(missing)?;
            let lookup = custom("pods/*", &source.metric, vec![("labelSelector", selector.to_owned())]);
            Source { lookup, name: format!("pods metric {}", source.metric.name), failure: "FailedGetPodsMetric" }
        }
        "Object" => {
            let source = metric.object.as_ref().ok_or_else(missing)?;
            let object = &source.described_object;
            let plural = row(object).ok_or_else(|| format!("no matches for kind {:?}", object.kind))?;
            let lookup = custom(&format!("{plural}/{}", object.name), &source.metric, Vec::new());
            let name = format!("{} metric {}", object.kind, source.metric.name);
            Source { lookup, name, failure: "FailedGetObjectMetric" }
        }
        "External" => {
            let source = metric.external.as_ref().ok_or_else(missing)?;
            let path = format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{}", source.metric.name);
            let query = selector_text(&source.metric).map(|selector| ("labelSelector", selector)).into_iter().collect();
            let name = format!("external metric {}", source.metric.name);
            Source { lookup: served(path, query), name, failure: "FailedGetExternalMetric" }
        }
        other => return Err(format!("unknown metric source type {other:?}")),
    })
}

fn selector_text(metric: &MetricIdentifier) -> Option<String> {
    Selector::from_label_selector(metric.selector.as_ref()?).ok().map(|selector| selector.to_string())
}
