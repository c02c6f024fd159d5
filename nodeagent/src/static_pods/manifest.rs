//! Parses static pod manifests, applies the API's defaults and appends the node name.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_api::pod_references;
use kubus_manifest::{Dialect, Spelled, parse_spelled, parse_text};
use kubus_proto::pod_defaults::{default_pod_only, default_pod_spec};
use kubus_proto::static_pod;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Length of a pod's hash, which is its uid on the node, in letters.
const HASH_LENGTH: usize = 32;
/// Whose pods they are unless they say otherwise.
const DEFAULT_NAMESPACE: &str = "default";

/// Where a manifest is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A file in the manifest directory.
    File,
    /// The manifest URL.
    Http,
}

impl Origin {
    /// As annotations name it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Http => "http",
        }
    }
}

/// A manifest cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// It is neither YAML nor JSON.
    #[error("it is neither YAML nor JSON: {0}")]
    Syntax(String),
    /// It is something else than pods.
    #[error("kind {0:?} is neither Pod nor PodList")]
    Kind(String),
    /// A field that is needed is not there.
    #[error("{0}: Required value")]
    Missing(&'static str),
    /// A field holds what it cannot.
    #[error("pod {name:?} cannot be read: {reason}")]
    Field {
        /// Pod's name.
        name: String,
        /// Which value is wrong.
        reason: String,
    },
    /// It needs something that only pods of the API may have.
    #[error("pod {name:?}: static pods can not reference {what}")]
    Reference {
        /// Pod's name.
        name: String,
        /// Plural of the kind.
        what: &'static str,
    },
}

/// The pods that a manifest asks `node` to run; one that is empty asks for none.
pub fn read(text: &str, origin: Origin, node: &str, now: Timestamp) -> Result<Vec<Pod>, ManifestError> {
    let parsed = parse_text(text, Dialect::Kubernetes).map_err(|error| ManifestError::Syntax(error.to_string()))?;
    for warning in &parsed.warnings {
        tracing::warn!(line = warning.line(), %warning, "ambiguous YAML in a static pod manifest");
    }
    let spellings = parse_spelled(text).unwrap_or_default();
    let mut spellings = spellings.iter().filter(|spelled| matches!(spelled, Spelled::Map(_)));
    let mut pods = Vec::new();
    for mut document in parsed.documents {
        if let Some(spelled) = spellings.next() {
            restore_floats(&mut document, spelled);
        }
        match document["kind"].as_str().unwrap_or_default() {
            "Pod" => pods.push(pod(document, origin, node, now)?),
            "PodList" | "List" => {
                for item in document["items"].as_array_mut().into_iter().flatten() {
                    pods.push(pod(item.take(), origin, node, now)?);
                }
            }
            other => return Err(ManifestError::Kind(other.to_owned())),
        }
    }
    Ok(pods)
}

/// The reader turns `cpu: 1.0` into an integer. Release 0.2.0 hashed the float, and another hash would restart the pod.
fn restore_floats(value: &mut Value, spelled: &Spelled) {
    match (value, spelled) {
        (Value::Number(number), Spelled::Scalar { text, .. }) if text.contains(['.', 'e', 'E']) => {
            if let Some(float) = text.parse().ok().and_then(serde_json::Number::from_f64) {
                *number = float;
            }
        }
        (Value::Array(items), Spelled::List(spellings)) => {
            items.iter_mut().zip(spellings).for_each(|(item, spelled)| restore_floats(item, spelled));
        }
        (Value::Object(fields), Spelled::Map(spellings)) => {
            for (key, spelled) in spellings {
                if let Some(field) = fields.get_mut(key) {
                    restore_floats(field, spelled);
                }
            }
        }
        _ => {}
    }
}

fn pod(mut given: Value, origin: Origin, node: &str, now: Timestamp) -> Result<Pod, ManifestError> {
    let name = given["metadata"]["name"].as_str().filter(|name| !name.is_empty());
    let name = name.ok_or(ManifestError::Missing("metadata.name"))?.to_owned();
    if given["spec"]["containers"].as_array().is_none_or(Vec::is_empty) {
        return Err(ManifestError::Missing("spec.containers"));
    }
    if let Some(what) = pod_references::any(&given["spec"]) {
        return Err(ManifestError::Reference { name, what });
    }
    let hash = hash(&given, origin, node);
    let mut spec = given["spec"].take();
    default_pod_spec(&mut spec);
    default_pod_only(&mut spec);
    spec["nodeName"] = json!(node);
    // It tolerates every NoExecute taint, since no other node can run it.
    let tolerations = spec["tolerations"].as_array().cloned().unwrap_or_default();
    let all = json!({"operator": "Exists", "effect": "NoExecute"});
    spec["tolerations"] = tolerations.into_iter().filter(|known| *known != all).chain([all.clone()]).collect();
    let metadata = &given["metadata"];
    let mut annotations = metadata["annotations"].as_object().cloned().unwrap_or_default();
    annotations.insert(static_pod::HASH.to_owned(), json!(hash));
    annotations.insert(static_pod::SOURCE.to_owned(), json!(origin.as_str()));
    annotations.insert(static_pod::SEEN.to_owned(), json!(now.to_string()));
    let namespace = metadata["namespace"].as_str().filter(|n| !n.is_empty()).unwrap_or(DEFAULT_NAMESPACE);
    let complete = json!({
        "metadata": {"name": format!("{name}-{}", node.to_lowercase()), "namespace": namespace, "uid": hash,
            "labels": metadata["labels"], "annotations": annotations},
        "spec": spec,
    });
    kubus_proto::typed::from_value(&complete).map_err(|error| ManifestError::Field { name, reason: error.to_string() })
}

/// The same for the same pod on the same node, whenever it is read.
fn hash(given: &Value, origin: Origin, node: &str) -> String {
    let digest = Sha256::digest(format!("{node}\n{}\n{given}", origin.as_str()));
    let letters = hex::encode(digest);
    letters[..HASH_LENGTH].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(text: &str, at: i64) -> Result<Pod, ManifestError> {
        let now = Timestamp::from_second(at).expect("in range");
        Ok(read(text, Origin::File, "N1", now)?.pop().expect("a pod"))
    }

    #[test]
    fn a_pod_is_named_after_its_node_and_known_by_its_hash() {
        let text = "kind: Pod\nmetadata: {name: web, labels: {a: b}}\nspec: {containers: [{name: c, image: nginx}]}\n";
        let pod = one(text, 1).expect("a pod");
        let (metadata, spec) = (&pod.metadata, pod.spec.clone().expect("a spec"));
        assert_eq!((metadata.name.as_deref(), metadata.namespace.as_deref()), (Some("web-n1"), Some("default")));
        assert_eq!(spec.node_name.as_deref(), Some("N1"));
        assert_eq!(spec.containers[0].termination_message_path.as_deref(), Some("/dev/termination-log"));
        let annotations = metadata.annotations.clone().expect("annotations");
        assert_eq!(annotations[static_pod::SOURCE], "file");
        assert_eq!(Some(&annotations[static_pod::HASH]), metadata.uid.as_ref());
        assert_eq!(one(text, 2).expect("a pod").metadata.uid, metadata.uid, "the time does not count");
        assert_ne!(one(&text.replace("nginx", "nginx:1"), 1).expect("a pod").metadata.uid, metadata.uid);
    }

    #[test]
    fn the_last_of_two_keys_wins_and_a_float_stays_in_the_hash() {
        let text = "kind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: c, resources: {limits: {cpu: 1.0}}}]}\n";
        let given = json!({"kind": "Pod", "metadata": {"name": "a"},
            "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": 1.0}}}]}});
        assert_eq!(one(text, 1).expect("a pod").metadata.uid, Some(hash(&given, Origin::File, "N1")));
        let repeated = one(&format!("{text}metadata: {{name: b}}\n"), 1).expect("a pod");
        assert_eq!(repeated.metadata.name.as_deref(), Some("b-n1"));
    }

    #[test]
    fn manifests_hold_pods_and_nothing_else() {
        let pod = r#"{"kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": [{"name": "c"}]}}"#;
        let count = |text: &str| read(text, Origin::Http, "n", Timestamp::UNIX_EPOCH).map(|pods| pods.len());
        for (text, expected) in [
            (pod.to_owned(), 1),
            (format!("{{\"kind\": \"PodList\", \"items\": [{pod}, {pod}]}}"), 2),
            (format!("{pod}\n---\n{pod}\n"), 2),
            ("kind: PodList\n".to_owned(), 0),
            (String::new(), 0),
        ] {
            assert_eq!(count(&text), Ok(expected), "{text}");
        }
        for (text, expected) in [
            ("kind: Service", "kind \"Service\" is neither Pod nor PodList"),
            ("kind: Pod", "metadata.name: Required value"),
            ("kind: Pod\nmetadata: {name: a}", "spec.containers: Required value"),
            (
                "kind: Pod\nmetadata: {name: a}\nspec: {serviceAccountName: x, containers: [{name: c}]}",
                "pod \"a\": static pods can not reference serviceaccounts",
            ),
        ] {
            assert_eq!(count(text).expect_err(text).to_string(), expected);
        }
        assert!(matches!(count("a: ["), Err(ManifestError::Syntax(_))));
        let wrong = "kind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: c, image: [1]}]}";
        assert!(matches!(count(wrong), Err(ManifestError::Field { .. })));
    }
}
