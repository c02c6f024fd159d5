//! Evaluates all metrics of an autoscaler. The highest proposed replica count wins.

use super::proposal::{self, Goal, Proposal, SharedGoal, Tolerance};
use super::{World, members, samples, sources};
use crate::plan::{Found, Plan};
use crate::{object, pods};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec, MetricStatus, MetricTarget};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource;
use kubus_proto::pod::running_containers;
use kubus_proto::quantity::Quantity;
use kubus_proto::selector::Selector;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The default tolerance.
const TOLERANCE: f64 = 0.1;

/// An autoscaler and the size of its target.
pub struct Evaluation<'a> {
    pub now: Timestamp,
    pub autoscaler: &'a HorizontalPodAutoscaler,
    /// How many pods the target is to have.
    pub current: i32,
    /// How many it has.
    pub running: i32,
    /// Which pods are its own.
    pub selector: &'a str,
    pub world: &'a World<'a>,
}

/// The result of an evaluation.
#[derive(Default)]
pub struct Evaluated {
    /// The replica count and the metric that proposed it; `None` if it cannot be computed.
    pub replicas: Option<(i32, String)>,
    /// One status entry per metric, because clients match them by position.
    pub metrics: Vec<MetricStatus>,
    /// The first failure.
    pub failure: Option<(&'static str, String)>,
    /// The number of metrics that could not be read.
    pub invalid: usize,
}

impl Evaluation<'_> {
    /// Evaluates every metric; `None` while lookups are pending.
    pub fn evaluate(&self, plan: &mut Plan) -> Option<Evaluated> {
        let mut evaluated = Evaluated::default();
        let selector = match Selector::parse(self.selector) {
            Ok(selector) if !selector.is_empty() => selector,
            _ => {
                evaluated.failure =
                    Some(("InvalidSelector", "the HPA target's scale is missing a selector".to_owned()));
                return Some(evaluated);
            }
        };
        let namespace = object::namespace(&self.autoscaler.metadata);
        let metrics = self.autoscaler.spec.metrics.as_deref().unwrap_or_default();
        let plural = |object: &k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference| {
            (self.world.plural)(&object.kind, object.api_version.as_deref().unwrap_or("v1"))
        };
        let sources: Vec<_> =
            metrics.iter().map(|metric| sources::of(metric, namespace, self.selector, plural)).collect();
        for source in sources.iter().flatten().filter(|source| self.world.live.get(&source.lookup).is_none()) {
            plan.lookups.push(source.lookup.clone());
        }
        if !plan.lookups.is_empty() {
            return None;
        }
        let pods = (self.world.pods)(&selector);
        for (metric, source) in metrics.iter().zip(sources) {
            let (name, failure, result) = match source {
                Err(message) => (String::new(), "InvalidMetricSourceType", Err(message)),
                Ok(source) => {
                    let found = self.world.live.get(&source.lookup);
                    let of_members = members::evaluate(self, metric);
                    (
                        source.name,
                        source.failure,
                        of_members.unwrap_or_else(|| self.evaluate_metric(metric, found, &pods)),
                    )
                }
            };
            match result {
                Ok((proposal, status)) => {
                    evaluated.metrics.push(status);
                    if evaluated.replicas.as_ref().is_none_or(|(most, _)| proposal.replicas > *most) {
                        evaluated.replicas = Some((proposal.replicas, name));
                    }
                }
                Err(message) => {
                    evaluated.invalid += 1;
                    evaluated.metrics.push(MetricStatus::default());
                    evaluated.failure.get_or_insert((failure, message));
                }
            }
        }
        // A missing metric might need more replicas, so do not scale down.
        if evaluated.invalid > 0 && evaluated.replicas.as_ref().is_some_and(|(replicas, _)| *replicas < self.current) {
            evaluated.replicas = None;
        }
        Some(evaluated)
    }

    pub(super) fn tolerance(&self) -> Tolerance {
        let behavior = self.autoscaler.spec.behavior.as_ref();
        let read = |quantity: Option<&resource::Quantity>| {
            let milli = quantity.and_then(|q| Quantity::parse(&q.0).ok()).map(Quantity::milli_value);
            milli.map_or(TOLERANCE, |milli| proposal::fraction(milli, 1_000))
        };
        Tolerance {
            up: read(behavior.and_then(|b| b.scale_up.as_ref()?.tolerance.as_ref())),
            down: read(behavior.and_then(|b| b.scale_down.as_ref()?.tolerance.as_ref())),
        }
    }

    fn evaluate_metric(
        &self,
        metric: &MetricSpec,
        found: Option<&Found>,
        pods: &[Arc<Pod>],
    ) -> Result<(Proposal, MetricStatus), String> {
        let response = match found {
            Some(Found::Object(response)) => Ok(response),
            Some(Found::Refused(message)) => Err(message.clone()),
            _ => Err("the metrics API returned no result".to_owned()),
        };
        let (kind, field, mut status, proposal) = if let Some(source) = &metric.resource {
            let proposal = self.resource(response, &source.name, None, &source.target, pods)?;
            ("Resource", "resource", json!({"name": source.name}), proposal)
        } else if let Some(source) = &metric.container_resource {
            let proposal = self.resource(response, &source.name, Some(&source.container), &source.target, pods)?;
            let status = json!({"name": source.name, "container": source.container});
            ("ContainerResource", "containerResource", status, proposal)
        } else if let Some(source) = &metric.pods {
            let why = |message| format!("unable to get metric {}: {message}", source.metric.name);
            let samples = samples::of_pods(response.map_err(why)?);
            let goal = Goal::Average(milli(source.target.average_value.as_ref()));
            let rules = (false, self.tolerance());
            let proposal = proposal::per_pod(self.now, self.current, pods, samples, goal, rules)?;
            ("Pods", "pods", json!({"metric": source.metric}), proposal)
        } else if let Some(source) = &metric.object {
            let proposal = self.shared(response, &source.metric.name, &source.target, pods)?;
            let status = json!({"metric": source.metric, "describedObject": source.described_object});
            ("Object", "object", status, proposal)
        } else if let Some(source) = &metric.external {
            let proposal = self.shared(response, &source.metric.name, &source.target, pods)?;
            ("External", "external", json!({"metric": source.metric}), proposal)
        } else {
            return Err(format!("unknown metric source type {:?}", metric.type_));
        };
        let average = Quantity::from_milli(proposal.average).to_string();
        status["current"] = json!({"averageValue": average});
        if let Some(percent) = proposal.percent {
            status["current"]["averageUtilization"] = json!(percent);
        }
        if let Some(value) = current_value(response_of(found), metric) {
            status["current"] = json!({"value": value});
        }
        let status = json!({"type": kind, field: status});
        Ok((proposal, serde_json::from_value(status).unwrap_or_default()))
    }

    fn resource(
        &self,
        response: Result<&Value, String>,
        name: &str,
        container: Option<&str>,
        target: &MetricTarget,
        pods: &[Arc<Pod>],
    ) -> Result<Proposal, String> {
        let what = if target.average_utilization.is_some() { "utilization" } else { "resource metric value" };
        let why = |message: String| format!("failed to get {name} {what}: {message}");
        let unknown = |message| why(format!("unable to get metrics for resource {name}: {message}"));
        let samples = samples::of_resource(response.map_err(unknown)?, name, container);
        if samples.is_empty() {
            return Err(unknown("no metrics returned from resource metrics API".to_owned()));
        }
        let rules = (name == "cpu", self.tolerance());
        let requests;
        let goal = match target.average_utilization {
            Some(percent) => {
                requests = requests_of(pods, name, container).map_err(why)?;
                Goal::Utilization { percent: i64::from(percent), requests: &requests }
            }
            None => Goal::Average(milli(target.average_value.as_ref())),
        };
        proposal::per_pod(self.now, self.current, pods, samples, goal, rules).map_err(why)
    }

    fn shared(
        &self,
        response: Result<&Value, String>,
        name: &str,
        target: &MetricTarget,
        pods: &[Arc<Pod>],
    ) -> Result<Proposal, String> {
        let why = |message: String| format!("unable to get metric {name}: {message}");
        let value = samples::total(response.map_err(why)?);
        let value = value.ok_or_else(|| why("no metrics returned from the metrics API".to_owned()))?;
        let ready = pods.iter().filter(|pod| pods::is_ready(pod)).count();
        let (goal, count) = match &target.average_value {
            Some(average) => (SharedGoal::Average(milli(Some(average))), self.running),
            None => (SharedGoal::Value(milli(target.value.as_ref())), self.current),
        };
        Ok(proposal::shared(value, (count, ready), goal, self.tolerance()))
    }
}

fn response_of(found: Option<&Found>) -> Option<&Value> {
    match found {
        Some(Found::Object(response)) => Some(response),
        _ => None,
    }
}

/// The current value of a metric whose target type is `Value`.
fn current_value(response: Option<&Value>, metric: &MetricSpec) -> Option<String> {
    let targets = [metric.object.as_ref().map(|o| &o.target), metric.external.as_ref().map(|e| &e.target)];
    targets.into_iter().flatten().find(|target| target.value.is_some())?;
    samples::total(response?).map(|milli| Quantity::from_milli(milli).to_string())
}

pub(super) fn milli(quantity: Option<&resource::Quantity>) -> i64 {
    quantity.and_then(|q| Quantity::parse(&q.0).ok()).map_or(0, Quantity::milli_value)
}

/// Each pod's request of a resource. Utilization is undefined if a container has no request.
fn requests_of(pods: &[Arc<Pod>], name: &str, container: Option<&str>) -> Result<BTreeMap<String, i64>, String> {
    let request = |pod: &Pod, c: &Container| {
        let requests = c.resources.as_ref().and_then(|r| r.requests.as_ref());
        requests.and_then(|r| r.get(name)).map(|q| milli(Some(q))).ok_or_else(|| {
            format!("missing request for {name} in container {} of Pod {}", c.name, object::name(&pod.metadata))
        })
    };
    let of_pod = |pod: &Arc<Pod>| {
        let all = pod.spec.iter().flat_map(running_containers);
        let meant = all.filter(|c| container.is_none_or(|name| c.name == name));
        let sum: i64 = meant.map(|c| request(pod, c)).sum::<Result<i64, String>>()?;
        Ok((object::name(&pod.metadata).to_owned(), sum))
    };
    pods.iter().map(of_pod).collect()
}
