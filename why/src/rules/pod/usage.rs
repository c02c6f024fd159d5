//! Describes the stored usage of a container or pod before it was killed.

use crate::typed::{OrEmpty, Pod, time};
use crate::view::View;
use k8s_openapi::api::core::v1::ContainerStateTerminated as Run;
use kubus_proto::duration::human;
use kubus_telemetry::Point;

const MIB: f32 = 1_048_576.0;
/// The factor by which usage must have grown to be called growth.
const GROWTH: f32 = 1.2;

/// The memory of a run that ran out of it. Steady growth suggests a leak, and a flat line one large allocation.
pub fn before_kill(view: &View, pod: Pod, container: &str, run: &Run) -> Option<String> {
    let points = view.usage(pod, container, time(&run.started_at)?, time(&run.finished_at)?);
    trend("memory", &points, |point| point.memory_peak)
}

/// The usage of the resource for which a pod was evicted.
pub fn before_eviction(view: &View, pod: Pod) -> Option<String> {
    let evicted = pod.conditions().filter_map(|condition| condition.since).max()?;
    let points = view.usage(pod, "", time(&pod.status.start_time)?, evicted);
    match pod.status.message.or_empty().contains("memory") {
        true => trend("memory", &points, |point| point.memory_peak),
        false => trend("volumes", &points, |point| point.volume),
    }
}

fn trend(what: &str, points: &[Point], bytes: fn(&Point) -> f32) -> Option<String> {
    let points: Vec<&Point> = points.iter().filter(|point| bytes(point) > 0.0).collect();
    let [first, .., last] = points[..] else { return None };
    let (from, to, span) = (bytes(first) / MIB, bytes(last) / MIB, human((last.at_ms - first.at_ms) / 1_000));
    let change = if to > from * GROWTH { "grew" } else { "went" };
    Some(format!("its {what} {change} from {from:.0}Mi to {to:.0}Mi in the {span} that were sampled before that"))
}
