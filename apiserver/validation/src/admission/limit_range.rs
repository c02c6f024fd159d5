//! The LimitRanger admission plugin: defaults requests and limits, and enforces a namespace's LimitRanges.
//! <https://kubernetes.io/docs/concepts/policy/limit-range/>

use super::{Amounts, decoded_value};
use k8s_openapi::api::core::v1::{LimitRange, LimitRangeItem, PersistentVolumeClaim, Pod, PodSpec};
use kubus_proto::json::items;
use kubus_proto::pod::{containers, quantities};
use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;
use kubus_proto::request::OBJECT_LIMIT_BYTES;
use kubus_proto::status::CAUSES_LIMIT;
use kubus_proto::{ApiError, KindRow, Reason};
use serde_json::{Map, Value, json};

/// The pod annotation that records which values were defaulted.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";
/// The type of the limits for claims.
const CLAIM: &str = "PersistentVolumeClaim";

/// A container, pod or claim, with the `type` of the limits that apply to it.
struct Subject {
    kind: &'static str,
    requests: Amounts,
    limits: Amounts,
}

/// Defaults a pod's requests and limits from its namespace's LimitRanges.
///
/// Every container gets every default, so this stops with 413 as soon as the pod has become too large to store.
pub fn fill(row: &KindRow, object: &mut Value, ranges: &[Value]) -> Result<(), ApiError> {
    if (row.group, row.plural) != ("", "pods") {
        return Ok(());
    }
    let mut added_bytes = 0;
    for range in ranges {
        let mut notes = Vec::new();
        for limit in items(&range["spec"]["limits"]).filter(|limit| limit["type"] == "Container") {
            for (list, label) in [("containers", "container"), ("initContainers", "init container")] {
                let Some(containers) = object["spec"][list].as_array_mut() else { continue };
                for container in containers {
                    notes.extend(fill_container(container, label, limit, &mut added_bytes));
                    if added_bytes > OBJECT_LIMIT_BYTES {
                        let message = "Request entity too large: the pod cannot be stored with the defaults of its \
                                       namespace's LimitRanges";
                        return Err(ApiError::new(Reason::RequestEntityTooLarge, message.to_owned()));
                    }
                }
            }
        }
        if !notes.is_empty() {
            let name = range["metadata"]["name"].as_str().unwrap_or_default();
            let text = format!("LimitRanger plugin set: {}", notes.join("; "));
            tracing::debug!(range = name, text, "applied LimitRange defaults");
            object["metadata"]["annotations"][ANNOTATION] = json!(text);
        }
    }
    Ok(())
}

fn fill_container(container: &mut Value, label: &str, limit: &Value, added_bytes: &mut usize) -> Vec<String> {
    let name = container["name"].as_str().unwrap_or_default().to_owned();
    let mut notes = Vec::new();
    // A missing request defaults to the container's own limit first, and only then to `defaultRequest`.
    let own_limits = container["resources"]["limits"].clone();
    for (field, source) in [("requests", "defaultRequest"), ("limits", "default")] {
        let defaults = limit[source].as_object().cloned().unwrap_or_default();
        let mut added = Vec::new();
        for (resource, amount) in defaults {
            let Some(own) = own_amounts(container, field) else { continue };
            if own.contains_key(&resource) {
                continue;
            }
            let limited = own_limits.get(&resource).filter(|_| field == "requests");
            let value = limited.unwrap_or(&amount);
            *added_bytes += resource.len() + value.to_string().len();
            own.insert(resource.clone(), value.clone());
            added.push(resource);
        }
        if !added.is_empty() {
            let kind = if field == "requests" { "request" } else { "limit" };
            notes.push(format!("{} {kind} for {label} {name}", added.join(", ")));
        }
    }
    notes
}

fn own_amounts<'a>(container: &'a mut Value, field: &str) -> Option<&'a mut Map<String, Value>> {
    let resources = container.as_object_mut()?.entry("resources").or_insert_with(|| json!({})).as_object_mut()?;
    resources.entry(field).or_insert_with(|| json!({})).as_object_mut()
}

/// Rejects an object that violates a LimitRange, listing every violation.
pub fn check(row: &KindRow, object: &Value, ranges: &[Value]) -> Result<(), ApiError> {
    let specs = ranges.iter().filter_map(|range| decoded_value::<LimitRange>(range).spec);
    let limits: Vec<LimitRangeItem> = specs.flat_map(|spec| spec.limits).collect();
    let subjects = match (row.group, row.plural) {
        _ if limits.is_empty() => Vec::new(),
        ("", "pods") => decoded_value::<Pod>(object).spec.as_ref().map(pod_subjects).unwrap_or_default(),
        ("", "persistentvolumeclaims") => {
            let resources = decoded_value::<PersistentVolumeClaim>(object).spec.and_then(|spec| spec.resources);
            let requests = quantities(resources.unwrap_or_default().requests.as_ref());
            vec![Subject { kind: CLAIM, requests, limits: Amounts::new() }]
        }
        _ => Vec::new(),
    };
    let mut errors = Vec::new();
    for limit in &limits {
        for subject in subjects.iter().filter(|subject| subject.kind == limit.type_) {
            if errors.len() <= CAUSES_LIMIT {
                violations(subject, limit, &mut errors);
            }
        }
    }
    if errors.len() > CAUSES_LIMIT {
        errors.truncate(CAUSES_LIMIT);
        errors.push("further errors are not listed".to_owned());
    }
    if errors.is_empty() {
        return Ok(());
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let why = if errors.len() == 1 { errors.remove(0) } else { format!("[{}]", errors.join(", ")) };
    Err(ApiError::forbidden(row.group, row.plural, name, &why))
}

fn pod_subjects(spec: &PodSpec) -> Vec<Subject> {
    let each = containers(spec).map(|container| container.resources.as_ref()).map(|own| Subject {
        kind: "Container",
        requests: quantities(own.and_then(|own| own.requests.as_ref())),
        limits: quantities(own.and_then(|own| own.limits.as_ref())),
    });
    let total = PodResources::from_spec(spec);
    each.chain([Subject { kind: "Pod", requests: total.requests(), limits: total.limits() }]).collect()
}

fn violations(Subject { kind, requests, limits }: &Subject, limit: &LimitRangeItem, errors: &mut Vec<String>) {
    for (name, least) in quantities(limit.min.as_ref()) {
        match (requests.get(&name), limits.get(&name)) {
            (None, _) => {
                errors.push(format!("minimum {name} usage per {kind} is {least}.  No request is specified"));
            }
            (Some(request), _) if *request < least => {
                errors.push(format!("minimum {name} usage per {kind} is {least}, but request is {request}"));
            }
            (_, Some(limited)) if *limited < least => {
                errors.push(format!("minimum {name} usage per {kind} is {least}, but limit is {limited}"));
            }
            _ => {}
        }
    }
    for (name, most) in quantities(limit.max.as_ref()) {
        match (requests.get(&name), limits.get(&name)) {
            // A claim has only a request.
            (_, None) if *kind != CLAIM => {
                errors.push(format!("maximum {name} usage per {kind} is {most}.  No limit is specified"))
            }
            (_, Some(limited)) if *limited > most => {
                errors.push(format!("maximum {name} usage per {kind} is {most}, but limit is {limited}"));
            }
            (Some(request), _) if *request > most => {
                errors.push(format!("maximum {name} usage per {kind} is {most}, but request is {request}"));
            }
            _ => {}
        }
    }
    for (name, ratio) in quantities(limit.max_limit_request_ratio.as_ref()) {
        let positive = |list: &Amounts| list.get(&name).copied().filter(|amount| *amount > Quantity::ZERO);
        let but = match (positive(requests), positive(limits)) {
            _ if *kind == CLAIM => continue,
            (None, _) => "no request is specified or request is 0".to_owned(),
            (_, None) => "no limit is specified or limit is 0".to_owned(),
            (Some(request), Some(limited)) if exceeds(limited, request, ratio) => {
                format!("provided ratio is {:.6}", limited.milli_value() as f64 / request.milli_value().max(1) as f64)
            }
            _ => continue,
        };
        errors.push(format!("{name} max limit to request ratio per {kind} is {ratio}, but {but}"));
    }
}

fn exceeds(limit: Quantity, request: Quantity, ratio: Quantity) -> bool {
    i128::from(limit.milli_value()) * 1000 > i128::from(request.milli_value()) * i128::from(ratio.milli_value())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::pod;

    fn range(limit: Value) -> Vec<Value> {
        vec![json!({"metadata": {"name": "limits"}, "spec": {"limits": [limit]}})]
    }

    fn a_pod(resources: Value) -> Value {
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
    }

    #[test]
    fn missing_values_are_defaulted() {
        let ranges = range(json!({"type": "Container", "default": {"cpu": "500m", "memory": "1Gi"},
            "defaultRequest": {"cpu": "200m"}}));
        for (given, expected) in [
            (json!({}), json!({"limits": {"cpu": "500m", "memory": "1Gi"}, "requests": {"cpu": "200m"}})),
            (
                json!({"limits": {"cpu": "2"}}),
                json!({"limits": {"cpu": "2", "memory": "1Gi"}, "requests": {"cpu": "2"}}),
            ),
            (
                json!({"requests": {"cpu": "1"}}),
                json!({"limits": {"cpu": "500m", "memory": "1Gi"}, "requests": {"cpu": "1"}}),
            ),
        ] {
            let mut object = a_pod(given);
            fill(&pod::ROW, &mut object, &ranges).expect("a small pod");
            assert_eq!(object["spec"]["containers"][0]["resources"], expected);
        }
        let mut object = a_pod(json!({}));
        fill(&pod::ROW, &mut object, &ranges).expect("a small pod");
        assert_eq!(
            object["metadata"]["annotations"][ANNOTATION],
            "LimitRanger plugin set: cpu request for container c; cpu, memory limit for container c"
        );
    }

    #[test]
    fn limit_range_violations_are_rejected() {
        let limits = json!({"type": "Container", "min": {"cpu": "100m"}, "max": {"cpu": "1"},
            "maxLimitRequestRatio": {"cpu": "2"}});
        for (given, message) in [
            (json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "1"}}), ""),
            (
                json!({"requests": {"cpu": "50m"}, "limits": {"cpu": "100m"}}),
                "minimum cpu usage per Container is 100m, but request is 50m",
            ),
            (
                json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}),
                "maximum cpu usage per Container is 1, but limit is 2",
            ),
            (
                json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}}),
                "cpu max limit to request ratio per Container is 2, but provided ratio is 10.000000",
            ),
            (
                json!({"requests": {"cpu": "500m"}}),
                "[maximum cpu usage per Container is 1.  No limit is specified, cpu max limit to request ratio per \
                 Container is 2, but no limit is specified or limit is 0]",
            ),
        ] {
            let answer = check(&pod::ROW, &a_pod(given.clone()), &range(limits.clone()));
            let said = answer.err().map_or_else(String::new, |error| error.message);
            let expected =
                if message.is_empty() { String::new() } else { format!("pods \"p\" is forbidden: {message}") };
            assert_eq!(said, expected, "{given}");
        }
    }

    #[test]
    fn defaults_that_make_a_pod_too_large_stop_early() {
        let defaults: Map<String, Value> = (0..1_000).map(|n| (format!("example.com/r{n}"), json!("1"))).collect();
        let ranges = range(json!({"type": "Container", "default": defaults}));
        let mut object = json!({"spec": {"containers": vec![json!({"name": "c"}); 1_000]}});
        let error = fill(&pod::ROW, &mut object, &ranges).expect_err("too large");
        assert_eq!(error.reason, Reason::RequestEntityTooLarge);
        assert!(object["spec"]["containers"][200]["resources"].is_null());
    }
}
