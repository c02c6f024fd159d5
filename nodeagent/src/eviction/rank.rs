//! Ranks pods for eviction and builds the eviction message. Pure.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#pod-selection-for-kubelet-eviction>

use super::signal::{Amount, Signal};
use super::threshold::Threshold;
use crate::pod::qos::amount;
use crate::pod::state::containers;
use k8s_openapi::api::core::v1::{Container, Pod};
use kubus_proto::quantity::Quantity;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Pods of at least this priority are critical and never evicted.
const CRITICAL: i32 = 2_000_000_000;

/// A pod fills a disk if it exceeds its request by this part of the disk, or by this many bytes.
const FILLER_DIVISOR: u64 = 100;
const FILLER_BYTES: u64 = 256 << 20;

/// A pod that runs.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The pod.
    pub pod: Arc<Pod>,
    /// Bytes that each of its containers uses of what is short.
    pub containers: BTreeMap<String, u64>,
    /// Bytes that all of it uses, its volumes too; none where that was not measured.
    pub used_bytes: Option<u64>,
}

/// Whether a pod is critical.
pub fn is_critical(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.priority).is_some_and(|priority| priority >= CRITICAL)
}

fn request(container: &Container, resource: &str) -> Quantity {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    amount(requests, resource).unwrap_or(Quantity::from_bytes(0))
}

/// Bytes that the app containers of a pod ask for.
fn requested(pod: &Pod, resource: &str) -> i64 {
    let apps = pod.spec.iter().flat_map(|spec| &spec.containers);
    apps.map(|container| request(container, resource).value()).sum()
}

/// The pod to evict: first those that exceed their requests, then by priority, then by the excess.
pub fn first<'a>(candidates: impl IntoIterator<Item = &'a Candidate>, signal: Signal) -> Option<&'a Candidate> {
    let key = |candidate: &&Candidate| {
        let over = excess(candidate, signal);
        let priority = candidate.pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
        // Assume the worst of a pod that was not measured.
        (Reverse(over.is_none_or(|over| over > 0)), priority, Reverse(over.unwrap_or(i64::MAX)))
    };
    candidates.into_iter().filter(|candidate| !is_critical(&candidate.pod)).min_by_key(key)
}

/// The same among the pods that fill a disk. The node does not count their inodes.
pub fn first_filler(candidates: &[Candidate], signal: Signal, disk: Amount) -> Option<&Candidate> {
    if !matches!(signal, Signal::Disk | Signal::ImageDisk) {
        return None;
    }
    let tolerated = (disk.capacity / FILLER_DIVISOR).min(FILLER_BYTES).cast_signed();
    first(candidates.iter().filter(|candidate| excess(candidate, signal) > Some(tolerated)), signal)
}

/// The bytes that a pod uses beyond its request.
fn excess(candidate: &Candidate, signal: Signal) -> Option<i64> {
    let request = requested(&candidate.pod, signal.resource());
    candidate.used_bytes.map(|used| i64::try_from(used).unwrap_or(i64::MAX).saturating_sub(request))
}

/// Why a pod had to go, in kubelet's words.
pub fn message(candidate: &Candidate, threshold: &Threshold, measured: Amount) -> String {
    let resource = threshold.signal.resource();
    let binary = |bytes: u64| Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
    let mut text = format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
        threshold.least(measured),
        binary(measured.available / 1024 * 1024)
    );
    for (container, _) in containers(&candidate.pod) {
        let Some(used) = candidate.containers.get(&container.name) else { continue };
        let request = request(container, resource);
        if i128::from(*used) > i128::from(request.value()) {
            text += &format!(
                "Container {} was using {}, request is {request}, has larger consumption of {resource}. ",
                container.name,
                binary(used / 1024 * 1024)
            );
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::threshold::parse;
    use super::*;
    use serde_json::json;

    fn pod(name: &str, priority: i32, request: &str) -> Arc<Pod> {
        let resources = if request.is_empty() { json!({}) } else { json!({"requests": {"memory": request}}) };
        let pod = json!({"metadata": {"name": name},
            "spec": {"priority": priority, "containers": [{"name": "c", "resources": resources}]}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn who_uses_more_than_asked_for_goes_first() {
        let mib = |n: u64| Some(n << 20);
        for (pods, expected) in [
            (vec![("modest", 0, "100Mi", mib(90)), ("greedy", 9, "10Mi", mib(20))], Some("greedy")),
            (vec![("low", -1, "", mib(1)), ("high", 0, "", mib(500))], Some("low")),
            (vec![("a", 0, "100Mi", mib(150)), ("b", 0, "", mib(60))], Some("b")),
            (vec![("a", 0, "100Mi", mib(50)), ("b", 0, "100Mi", mib(60))], Some("b")),
            (vec![("known", 0, "", mib(900)), ("unknown", 0, "", None)], Some("unknown")),
            (vec![("system", CRITICAL, "", mib(900))], None),
            (vec![], None),
        ] {
            let candidate = |(name, priority, request, used_bytes): &(&str, i32, &str, Option<u64>)| Candidate {
                pod: pod(name, *priority, request),
                containers: BTreeMap::new(),
                used_bytes: *used_bytes,
            };
            let all: Vec<_> = pods.iter().map(candidate).collect();
            let found = first(&all, Signal::Memory).and_then(|found| found.pod.metadata.name.as_deref());
            assert_eq!(found, expected, "{pods:?}");
        }
    }

    #[test]
    fn only_a_pod_that_uses_much_of_a_disk_fills_it() {
        let disk = Amount { capacity: 100 << 30, available: 0 };
        for (signal, used, expected) in
            [(Signal::Disk, 256, None), (Signal::ImageDisk, 257, Some("writer")), (Signal::DiskFiles, 900, None)]
        {
            let all = [("low", -1, 1), ("writer", 0, used), ("system", CRITICAL, 900)].map(|(name, priority, used)| {
                let used_bytes: Option<u64> = Some(used << 20);
                Candidate { pod: pod(name, priority, ""), containers: BTreeMap::new(), used_bytes }
            });
            let found = first_filler(&all, signal, disk).and_then(|found| found.pod.metadata.name.as_deref());
            assert_eq!(found, expected, "{signal:?} {used}");
        }
    }

    #[test]
    fn the_message_says_what_was_short_and_who_used_it() {
        let threshold = parse("memory.available<100Mi", "", "").expect("one")[0];
        let measured = Amount { capacity: 1 << 30, available: 50 << 20 };
        let pod = pod("p", 0, "10Mi");
        let used = |bytes: u64| Candidate {
            pod: pod.clone(),
            containers: [("c".to_owned(), bytes)].into(),
            used_bytes: Some(bytes),
        };
        let short = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. ";
        assert_eq!(message(&used(5 << 20), &threshold, measured), short);
        assert_eq!(
            message(&used(20 << 20), &threshold, measured),
            format!("{short}Container c was using 20Mi, request is 10Mi, has larger consumption of memory. ")
        );
    }
}
