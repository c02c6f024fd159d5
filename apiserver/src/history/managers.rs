//! Recognizes the tools and controllers that manage an object, and that may therefore overwrite an undo.

use kubus_api::recreate;
use serde_json::Value;

pub use recreate::controller;

/// How a deployment tool marks its objects.
struct Mark {
    /// `labels` or `annotations`.
    place: &'static str,
    /// The key whose value names the tool's unit of deployment.
    key: &'static str,
    unit: &'static str,
    advice: &'static str,
}

const IN_SOURCE: &str = "its next sync can overwrite the undo, so revert the change in its source too";
/// Flux installs charts with Helm, so its marks come first.
const MARKS: [Mark; 4] = [
    Mark { place: "labels", key: "helm.toolkit.fluxcd.io/name", unit: "Flux HelmRelease", advice: IN_SOURCE },
    Mark { place: "labels", key: "kustomize.toolkit.fluxcd.io/name", unit: "Flux Kustomization", advice: IN_SOURCE },
    Mark {
        place: "annotations",
        key: "argocd.argoproj.io/tracking-id",
        unit: "Argo CD application",
        advice: IN_SOURCE,
    },
    Mark {
        place: "annotations",
        key: "meta.helm.sh/release-name",
        unit: "Helm release",
        advice: "its next upgrade can overwrite the undo, so check that its chart and values agree",
    },
];

/// The default field manager of an undo.
pub const UNDO_MANAGER: &str = "kubus-undo";

/// A Helm release or the equivalent of a GitOps tool.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tool {
    name: String,
    advice: &'static str,
}

impl Tool {
    /// The tool that deployed `object`. Controllers copy these marks to the objects that they create.
    pub fn of(object: &Value) -> Option<Self> {
        let marked = |mark: &Mark| {
            // Argo CD appends the object's own name after a colon.
            let name = object["metadata"][mark.place][mark.key].as_str()?.split(':').next()?;
            Some(Self { name: format!("{} {name:?}", mark.unit), advice: mark.advice })
        };
        MARKS.iter().find_map(marked).filter(|_| controller(object).is_none())
    }

    /// The warning for an undo of `subject`.
    pub fn warning(&self, subject: &str) -> String {
        format!("{} manages {subject}; {}", self.name, self.advice)
    }
}

/// The warning for restoring an object whose controller still exists.
pub fn replaced_warning(object: &Value) -> Option<String> {
    let [kind, name] = controller(object).map(|owner| ["kind", "name"].map(|key| owner[key].as_str()))?;
    // A StatefulSet finds its claims by name, and so takes a restored one back.
    if kind == Some("StatefulSet") && object["kind"] == "PersistentVolumeClaim" {
        return None;
    }
    Some(format!(
        "{} {:?} controls this object and deletes it again if it has a replacement or no longer needs it; \
         to keep it, change the owner",
        kind?, name?
    ))
}

/// Whether an undo leaves the object to its controller.
pub fn is_derived(object: &Value) -> bool {
    recreate::is_derived(object) || crate::own_kinds::is_beyond_undo(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn deployment_tools_are_recognized_by_their_marks() {
        let helm = json!({"meta.helm.sh/release-name": "shop"});
        for (metadata, expected) in [
            (json!({"annotations": helm}), Some(r#"Helm release "shop""#)),
            (
                json!({"annotations": helm, "labels": {"helm.toolkit.fluxcd.io/name": "a"}}),
                Some(r#"Flux HelmRelease "a""#),
            ),
            (json!({"labels": {"kustomize.toolkit.fluxcd.io/name": "a"}}), Some(r#"Flux Kustomization "a""#)),
            (
                json!({"annotations": {"argocd.argoproj.io/tracking-id": "a:apps/Deployment:default/web"}}),
                Some(r#"Argo CD application "a""#),
            ),
            (json!({"annotations": helm, "ownerReferences": [{"controller": true}]}), None),
            (json!({"labels": {"app.kubernetes.io/managed-by": "Helm"}}), None),
        ] {
            assert_eq!(Tool::of(&json!({"metadata": metadata})).map(|tool| tool.name).as_deref(), expected);
        }
    }
}
