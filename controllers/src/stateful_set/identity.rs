//! The stable identity of a StatefulSet's pod: ordinal, name, hostname and claims.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#pod-identity>

use crate::object;
use crate::pod_steps::PodOwner;
use crate::revisions::HASH_LABEL;
use k8s_openapi::api::apps::v1::StatefulSetSpec;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use serde_json::{Value, json};

/// The label with a pod's name, which lets a Service select one pod.
pub const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
/// Label with a pod's number.
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The number of the first pod.
pub fn start(spec: &StatefulSetSpec) -> i32 {
    spec.ordinals.as_ref().and_then(|o| o.start).unwrap_or(0)
}

/// Number of a pod of that name in the set `set`; `None` where it can be none of its pods.
pub fn ordinal(set: &str, pod: &str) -> Option<i32> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let ordinal: i32 = digits.parse().ok().filter(|_| digits.bytes().all(|b| b.is_ascii_digit()))?;
    (ordinal.to_string() == digits).then_some(ordinal)
}

/// Name of the claim that a template makes for a pod.
pub fn claim_name(template: &str, pod: &str) -> String {
    format!("{template}-{pod}")
}

/// Name of the revision a pod was made from.
pub fn revision(pod: &Pod) -> &str {
    pod.metadata.labels.as_ref().and_then(|l| l.get(HASH_LABEL)).map_or("", String::as_str)
}

/// The pod with that number, from the template of `revision`.
pub fn pod(
    owner: &PodOwner<'_>,
    spec: &StatefulSetSpec,
    ordinal: i32,
    (template, revision): (&PodTemplateSpec, &str),
) -> Value {
    let set = object::name(owner.metadata);
    let name = format!("{set}-{ordinal}");
    let mut pod = owner.pod(&name, template);
    let metadata = &mut pod["metadata"];
    metadata["generateName"] = json!(format!("{set}-"));
    let index = ordinal.to_string();
    for (label, value) in [(NAME_LABEL, name.as_str()), (INDEX_LABEL, &index), (HASH_LABEL, revision)] {
        metadata["labels"][label] = json!(value);
    }
    pod["spec"]["hostname"] = json!(name);
    if let Some(service) = spec.service_name.as_ref().filter(|s| !s.is_empty()) {
        pod["spec"]["subdomain"] = json!(service);
    }
    let claims = spec.volume_claim_templates.iter().flatten().map(|c| object::name(&c.metadata));
    let mut volumes: Vec<Value> = claims
        .map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim_name(claim, &name)}}))
        .collect();
    // A claim takes the place of the template's volume of that name.
    let own = template.spec.iter().flat_map(|s| s.volumes.iter().flatten()).map(|v| json!(v));
    let own: Vec<Value> = own.filter(|v| volumes.iter().all(|claim| claim["name"] != v["name"])).collect();
    volumes.extend(own);
    if !volumes.is_empty() {
        pod["spec"]["volumes"] = json!(volumes);
    }
    pod
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_from_names() {
        for (pod, expected) in [
            ("web-0", Some(0)),
            ("web-12", Some(12)),
            ("web-012", None),
            ("web-+1", None),
            ("web-", None),
            ("web-x", None),
            ("web-a-1", None),
            ("webs-1", None),
        ] {
            assert_eq!(ordinal("web", pod), expected, "{pod}");
        }
    }
}
