//! The RuntimeClass admission plugin: applies a class's pod overhead and scheduling constraints.
//! <https://kubernetes.io/docs/concepts/containers/runtime-class/>

use kubus_proto::ApiError;
use kubus_proto::json::{items, text};
use kubus_proto::pod_resources::amounts;
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::HashMap;

/// Name of the class that a pod has, if any.
pub fn named(pod: &Value) -> Option<&str> {
    pod["spec"]["runtimeClassName"].as_str().filter(|name| !name.is_empty())
}

/// Applies a RuntimeClass to a new pod, and rejects a pod that conflicts with it. `class` is null if there is none.
pub fn fill(pod: &mut Value, class: &Value) -> Result<(), ApiError> {
    if !pod["spec"].is_object() {
        return Ok(());
    }
    if let Some(name) = named(pod).filter(|_| class.is_null()) {
        return Err(forbidden_error(pod, &format!("pod rejected: RuntimeClass {name:?} not found")));
    }
    set_overhead(pod, class)?;
    set_scheduling(pod, class)
}

fn forbidden_error(pod: &Value, why: &str) -> ApiError {
    ApiError::forbidden("", "pods", pod["metadata"]["name"].as_str().unwrap_or_default(), why)
}

/// Only the RuntimeClass may set the overhead.
fn set_overhead(pod: &mut Value, class: &Value) -> Result<(), ApiError> {
    let own = amounts(&pod["spec"]["overhead"]);
    if class["overhead"].is_null() {
        let why = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
        return if own.is_empty() { Ok(()) } else { Err(forbidden_error(pod, why)) };
    }
    let fixed = &class["overhead"]["podFixed"];
    // Compare by value, because equal quantities can have different formats.
    if !own.is_empty() && own.partial_cmp(&amounts(fixed)) != Some(Ordering::Equal) {
        return Err(forbidden_error(pod, "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"));
    }
    if !fixed.is_null() {
        pod["spec"]["overhead"] = fixed.clone();
    }
    Ok(())
}

/// Merges the class's node selector and tolerations into the pod.
fn set_scheduling(pod: &mut Value, class: &Value) -> Result<(), ApiError> {
    let scheduling = &class["scheduling"];
    if scheduling.is_null() {
        return Ok(());
    }
    let mut selector = pod["spec"]["nodeSelector"].as_object().cloned().unwrap_or_default();
    for (key, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        if let Some(own) = selector.insert(key.clone(), value.clone()).filter(|own| own != value) {
            let why = format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {}; pod.spec.nodeSelector[{key}] = {}",
                value.as_str().unwrap_or_default(),
                own.as_str().unwrap_or_default()
            );
            return Err(forbidden_error(pod, &why));
        }
    }
    if !selector.is_empty() {
        pod["spec"]["nodeSelector"] = Value::Object(selector);
    }
    let all: Vec<&Value> = items(&pod["spec"]["tolerations"]).chain(items(&scheduling["tolerations"])).collect();
    let tolerations = merged(&all);
    if !tolerations.is_empty() {
        pod["spec"]["tolerations"] = json!(tolerations);
    }
    Ok(())
}

/// The values of a taint that a toleration accepts.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Values<'a> {
    All,
    One(&'a str),
    /// The whole toleration, for an operator that compares.
    Compared(String),
}

impl<'a> Values<'a> {
    fn from_toleration(toleration: &'a Value) -> Self {
        match text(&toleration["operator"]) {
            "Exists" => Self::All,
            "" | "Equal" => Self::One(text(&toleration["value"])),
            _ => Self::Compared(toleration.to_string()),
        }
    }
}

/// Drops tolerations that another one covers, keeping the first of any duplicates.
fn merged(all: &[&Value]) -> Vec<Value> {
    // Of the tolerations that differ only in their duration, the first of the longest covers all that the others do.
    let mut longest = HashMap::new();
    for (at, toleration) in all.iter().copied().enumerate() {
        let group = (text(&toleration["key"]), text(&toleration["effect"]), Values::from_toleration(toleration));
        let best = longest.entry(group).or_insert(at);
        if !covers(all[*best], toleration) {
            *best = at;
        }
    }
    let is_covered = |at: usize, narrow: &Value| {
        for key in [text(&narrow["key"]), ""] {
            for effect in [text(&narrow["effect"]), ""] {
                for values in [Values::from_toleration(narrow), Values::All] {
                    let Some(&other) = longest.get(&(key, effect, values)) else { continue };
                    if covers(all[other], narrow) && (other < at || !covers(narrow, all[other])) {
                        return true;
                    }
                }
            }
        }
        false
    };
    all.iter().enumerate().filter(|(at, one)| !is_covered(*at, one)).map(|(_, one)| (*one).clone()).collect()
}

/// Whether a toleration tolerates all that another one does.
fn covers(wide: &Value, narrow: &Value) -> bool {
    let is_same = |field: &str| text(&wide[field]) == text(&narrow[field]);
    let is_every_key = text(&wide["key"]).is_empty() && text(&wide["operator"]) == "Exists";
    let seconds = [wide, narrow].map(|toleration| toleration["tolerationSeconds"].as_i64());
    let lasts = match seconds {
        [None, _] => true,
        [Some(_), None] => false,
        [Some(wide), Some(narrow)] => narrow <= wide,
    };
    let is_every_value = match text(&wide["operator"]) {
        "Exists" => true,
        "" | "Equal" => matches!(text(&narrow["operator"]), "" | "Equal") && is_same("value"),
        _ => wide == narrow,
    };
    (is_same("key") || is_every_key)
        && (is_same("effect") || text(&wide["effect"]).is_empty())
        && lasts
        && is_every_value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_inherits_runtime_class_settings() {
        let (none, bare) = (json!(null), json!({"handler": "runc"}));
        let class = json!({"handler": "runsc", "overhead": {"podFixed": {"cpu": "250m", "memory": "1Gi"}},
            "scheduling": {"nodeSelector": {"sandbox": "yes"},
                "tolerations": [{"key": "sandbox", "operator": "Exists"}]}});
        let (overhead, tolerations) = (&class["overhead"]["podFixed"], &class["scheduling"]["tolerations"]);
        let full = json!({"runtimeClassName": "c", "overhead": overhead, "tolerations": tolerations,
            "nodeSelector": {"sandbox": "yes", "disk": "ssd"}});
        for (spec, class, expected) in [
            (json!({}), &none, Ok(json!({}))),
            (json!({"runtimeClassName": "c"}), &bare, Ok(json!({"runtimeClassName": "c"}))),
            (json!({"runtimeClassName": "c", "nodeSelector": {"disk": "ssd"}}), &class, Ok(full.clone())),
            (full.clone(), &class, Ok(full.clone())),
            (json!({"runtimeClassName": "c"}), &none, Err("pod rejected: RuntimeClass \"c\" not found")),
            (
                json!({"runtimeClassName": "c", "overhead": {"cpu": "1"}}),
                &bare,
                Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"),
            ),
            (
                json!({"runtimeClassName": "c", "overhead": {"cpu": "250m"}}),
                &class,
                Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"),
            ),
            (
                json!({"runtimeClassName": "c", "nodeSelector": {"sandbox": "no"}}),
                &class,
                Err("conflict: runtimeClass.scheduling.nodeSelector[sandbox] = yes; \
                     pod.spec.nodeSelector[sandbox] = no"),
            ),
        ] {
            let mut pod = json!({"metadata": {"name": "p"}, "spec": spec});
            let answer = fill(&mut pod, class);
            match expected {
                Ok(spec) => {
                    answer.expect("admitted");
                    assert_eq!(pod["spec"], spec);
                }
                Err(why) => {
                    assert_eq!(answer.expect_err(why).message, format!("pods \"p\" is forbidden: {why}"));
                }
            }
        }
        let mut pod = json!({"spec": {"runtimeClassName": "c", "overhead": {"cpu": "0.25", "memory": "1073741824"}}});
        fill(&mut pod, &class).expect("the same amounts");
    }

    #[test]
    fn of_tolerations_the_widest_stay() {
        let exists = |key: &str| json!({"key": key, "operator": "Exists"});
        let for_a_while = json!({"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300});
        let equal = json!({"key": "a", "operator": "Equal", "value": "b", "effect": "NoSchedule"});
        let everything = json!({"operator": "Exists"});
        for (all, expected) in [
            (vec![exists("a"), exists("b"), exists("a")], vec![exists("a"), exists("b")]),
            (vec![for_a_while.clone(), equal.clone()], vec![for_a_while.clone(), equal.clone()]),
            (vec![for_a_while.clone(), equal, exists("a")], vec![exists("a")]),
            (vec![for_a_while, exists("b"), everything.clone()], vec![everything]),
        ] {
            assert_eq!(merged(&all.iter().collect::<Vec<_>>()), expected);
        }
    }

    #[test]
    fn long_lists_of_tolerations_are_merged_in_linear_time() {
        let all: Vec<Value> = (0..60_000).map(|n| json!({"key": "a", "value": (n % 50_000).to_string()})).collect();
        assert_eq!(merged(&all.iter().collect::<Vec<_>>()).len(), 50_000);
    }
}
