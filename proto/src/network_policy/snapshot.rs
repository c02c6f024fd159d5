//! Snapshots carry resolved rules from the controller manager to the nodes, outside the user's object.
//!
//! A snapshot is a NetworkPolicy in `kube-system` that selects no pod. It holds one version of a policy together with
//! that version's addresses, so a node never combines a new selector with old peers. It is of this kind because the
//! credentials of every release already let a node watch it, in order with the policies.

use super::ANNOTATION;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement, ObjectMeta};
use std::borrow::Cow;

/// The namespace of all snapshots.
pub const NAMESPACE: &str = "kube-system";
const NAME_PREFIX: &str = "resolved-";
/// The annotation with the namespace and name of the policy.
const SOURCE: &str = "network.kubus.io/snapshot-of";
/// The annotation with the policy's `podSelector`.
const SELECTOR: &str = "network.kubus.io/pod-selector";

/// The name of a policy's snapshot.
pub fn name(policy: &NetworkPolicy) -> String {
    format!("{NAME_PREFIX}{}", policy.metadata.uid.as_deref().unwrap_or_default())
}

/// The namespace and name of the policy that `object` is a snapshot of; `None` if it is not a snapshot.
pub fn source(object: &NetworkPolicy) -> Option<(&str, &str)> {
    let is_named =
        object.metadata.namespace.as_deref()? == NAMESPACE && object.metadata.name.as_deref()?.starts_with(NAME_PREFIX);
    annotation(object, SOURCE).filter(|_| is_named)?.split_once('/')
}

/// The snapshot of `policy`, with the text of its [`super::Rules`].
pub fn of(policy: &NetworkPolicy, rules: String) -> NetworkPolicy {
    let mut spec = policy.spec.clone().unwrap_or_default();
    let selector = spec.pod_selector.replace(no_pod()).unwrap_or_default();
    let [namespace, own] = [&policy.metadata.namespace, &policy.metadata.name].map(Option::as_deref);
    let annotations = [
        (SOURCE, format!("{}/{}", namespace.unwrap_or_default(), own.unwrap_or_default())),
        (SELECTOR, serde_json::json!(selector).to_string()),
        (ANNOTATION, rules),
    ];
    let metadata = ObjectMeta {
        namespace: Some(NAMESPACE.to_owned()),
        name: Some(name(policy)),
        annotations: Some(annotations.map(|(key, text)| (key.to_owned(), text)).into()),
        ..ObjectMeta::default()
    };
    NetworkPolicy { metadata, spec: Some(spec) }
}

/// The version of `policy` that a node enforces, in the form that [`super::Rules::of`] reads.
///
/// Rules on the policy itself do not count, since an exported manifest may have old addresses.
pub fn enforced<'a>(policy: &'a NetworkPolicy, snapshot: Option<&NetworkPolicy>) -> Cow<'a, NetworkPolicy> {
    let restore = |snapshot: &NetworkPolicy| {
        let pod_selector = Some(serde_json::from_str(annotation(snapshot, SELECTOR)?).ok()?);
        let ObjectMeta { namespace, name, uid, .. } = &policy.metadata;
        let metadata = ObjectMeta {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: uid.clone(),
            annotations: snapshot.metadata.annotations.clone(),
            ..ObjectMeta::default()
        };
        Some(NetworkPolicy { metadata, spec: Some(NetworkPolicySpec { pod_selector, ..snapshot.spec.clone()? }) })
    };
    match snapshot.and_then(restore) {
        Some(restored) => Cow::Owned(restored),
        None if rules(policy).is_none() => Cow::Borrowed(policy),
        None => {
            let metadata = ObjectMeta { annotations: None, ..policy.metadata.clone() };
            Cow::Owned(NetworkPolicy { metadata, spec: policy.spec.clone() })
        }
    }
}

/// The text of the [`super::Rules`] that are stored on `object`.
pub fn rules(object: &NetworkPolicy) -> Option<&str> {
    annotation(object, ANNOTATION)
}

fn annotation<'a>(object: &'a NetworkPolicy, key: &str) -> Option<&'a str> {
    object.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// A selector that contradicts itself.
fn no_pod() -> LabelSelector {
    let requirement =
        |operator: &str| LabelSelectorRequirement { key: SOURCE.into(), operator: operator.into(), values: None };
    LabelSelector { match_expressions: Some(["Exists", "DoesNotExist"].map(requirement).into()), match_labels: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network_policy::{Member, Namespaces, Rules};
    use serde_json::json;

    fn policy(app: &str) -> NetworkPolicy {
        let spec = json!({"podSelector": {"matchLabels": {"app": app}}, "ingress": [{"from": [{"podSelector": {}}]}]});
        let metadata = json!({"namespace": "x", "name": "p", "uid": "1"});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("a policy")
    }

    #[test]
    fn node_enforces_the_snapshot_and_ignores_rules_on_the_policy() {
        let (old, mut new) = (policy("old"), policy("new"));
        let peer = Member { namespace: "x".into(), address: "10.0.0.1".parse().ok(), ..Member::default() };
        let rules = Rules::new(&old, &[peer], &Namespaces::new());
        let snapshot = of(&old, rules.to_annotation());
        assert_eq!((source(&snapshot), source(&old)), (Some(("x", "p")), None));

        let version = enforced(&new, Some(&snapshot));
        assert_eq!((&version.spec, Rules::of(&version)), (&old.spec, rules));
        assert_eq!(*enforced(&new, None), new);
        new.metadata.annotations = Some([(ANNOTATION.to_owned(), "{}".to_owned())].into());
        assert_eq!(enforced(&new, Some(&snapshot)).spec, old.spec);
        assert_eq!(*enforced(&new, None), policy("new"));
    }
}
