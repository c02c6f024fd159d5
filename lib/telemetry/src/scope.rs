//! Selects pods by what a node has recorded about them, since they may no longer exist.

use crate::parameters::{InvalidParameter, Parameters, invalid};
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::selector::Selector;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The fewest digits of the scheduled time in the name of a CronJob's Job.
const SCHEDULE_DIGITS: usize = 8;

/// What a node records about a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodInfo {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid on the node.
    pub uid: String,
    /// Its latest labels.
    pub labels: BTreeMap<String, String>,
    /// Its controller and that one's controller, such as `ReplicaSet/web-5d9c` and `Deployment/web`.
    pub workloads: Vec<String>,
    /// When it was created, in Unix milliseconds; 0 if unknown.
    pub created_ms: i64,
    /// A resourceVersion that it had; 0 if unknown.
    pub revision: u64,
}

impl PodInfo {
    /// Whether an earlier pod may have had its name. Most controllers generate random ones.
    pub fn may_reuse_name(&self) -> bool {
        let kind = self.workloads.first().and_then(|workload| workload.split('/').next());
        !matches!(kind, Some("ReplicaSet" | "Job" | "DaemonSet"))
    }

    /// Describes `pod`.
    pub fn of(pod: &Pod) -> Self {
        let metadata = &pod.metadata;
        let labels = metadata.labels.clone().unwrap_or_default();
        let controller = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        let controller = controller.filter(|owner| owner.kind != "Node");
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            workloads: controller.map(|owner| workloads(&owner.kind, &owner.name, &labels)).unwrap_or_default(),
            labels,
            created_ms: metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_millisecond()),
            revision: metadata.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0),
        }
    }

    /// Its outermost controller, or else the pod itself, as `Kind/name`.
    pub fn workload(&self) -> String {
        self.workloads.last().cloned().unwrap_or_else(|| format!("Pod/{}", self.name))
    }
}

/// A node may not read ReplicaSets and Jobs, so their owners are derived from their generated names.
fn workloads(kind: &str, name: &str, labels: &BTreeMap<String, String>) -> Vec<String> {
    let is_schedule =
        |suffix: &str| suffix.len() >= SCHEDULE_DIGITS && suffix.bytes().all(|byte| byte.is_ascii_digit());
    let outer = name.rsplit_once('-').and_then(|(stem, suffix)| match kind {
        "ReplicaSet" if labels.get("pod-template-hash").is_some_and(|hash| hash == suffix) => {
            Some(format!("Deployment/{stem}"))
        }
        "Job" if is_schedule(suffix) => Some(format!("CronJob/{stem}")),
        _ => None,
    });
    std::iter::once(format!("{kind}/{name}")).chain(outer).collect()
}

/// When a namespace was created. Pods from before belong to an earlier namespace of that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceStart {
    /// Its creation time in Unix milliseconds, which has only whole seconds and may come from a wrong clock.
    pub at_ms: i64,
    /// Everything below this revision is older.
    pub revision: u64,
    /// Everything from this revision on is newer, whatever its date.
    pub certain_revision: u64,
}

impl NamespaceStart {
    /// Whether something with this revision and date belongs to the namespace.
    pub fn includes(&self, revision: u64, at_ms: i64) -> bool {
        revision >= self.certain_revision || revision >= self.revision && at_ms >= self.at_ms
    }
}

/// When the caller got the permission to read logs. Those of pods that were gone by then stay hidden.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessStart {
    revision: u64,
    at_ms: i64,
    /// The uids of the pods that the node still has, which it fills in itself.
    #[serde(skip)]
    pub existing: BTreeSet<String>,
}

impl AccessStart {
    /// At a revision of the store, and its date in Unix milliseconds.
    pub fn new(revision: u64, at_ms: i64) -> Self {
        Self { revision, at_ms, existing: BTreeSet::new() }
    }

    /// Whether `pod` is known to have existed since, if it wrote a line at `line_ns`.
    pub(crate) fn includes(&self, pod: &PodInfo, line_ns: i64) -> bool {
        self.existing.contains(&pod.uid) || pod.revision > self.revision || line_ns / 1_000_000 > self.at_ms
    }
}

/// The pods that a query is about. An empty field selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// Parameter `namespace`.
    pub namespace: String,
    /// Parameter `pod`.
    pub pod: String,
    /// Parameter `uid`, which tells pods of one name apart.
    pub uid: String,
    /// Parameter `container`.
    pub container: String,
    /// Parameter `labelSelector`.
    pub selector: String,
    /// Parameter `workload`, as `Kind/name`.
    pub workload: String,
    /// Parameter `node`.
    pub node: String,
    /// Set by the API server if the caller's permission comes from a RoleBinding in the namespace.
    pub namespace_start: Option<NamespaceStart>,
}

impl Scope {
    pub(crate) fn read(parameters: &mut Parameters) -> Result<Self, InvalidParameter> {
        let [namespace, pod, uid, container, selector, workload, node] =
            ["namespace", "pod", "uid", "container", "labelSelector", "workload", "node"]
                .map(|name| parameters.text(name));
        Selector::parse(&selector).map_err(|error| invalid("labelSelector", error))?;
        if !workload.is_empty() && !workload.contains('/') {
            return Err(invalid("workload", "expected Kind/name, such as Deployment/web"));
        }
        if !pod.is_empty() && namespace.is_empty() {
            return Err(invalid("namespace", "it is required with `pod`"));
        }
        Ok(Self { namespace, pod, uid, container, selector, workload, node, namespace_start: None })
    }

    /// Tests pods, whatever the container.
    pub fn matcher(&self) -> impl Fn(&PodInfo) -> bool {
        let selector = Selector::parse(&self.selector).ok();
        move |pod| {
            [(&self.namespace, &pod.namespace), (&self.pod, &pod.name), (&self.uid, &pod.uid)]
                .iter()
                .all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
                && (self.workload.is_empty()
                    || pod.workloads.contains(&self.workload)
                    || pod.workload() == self.workload)
                && selector.as_ref().is_some_and(|selector| selector.matches(&pod.labels))
                && self.namespace_start.is_none_or(|start| start.includes(pod.revision, pod.created_ms))
        }
    }

    /// Whether it selects the container of that name.
    pub fn has_container(&self, name: &str) -> bool {
        self.container.is_empty() || self.container == name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outer_workloads_are_derived_from_generated_names() {
        let labels = BTreeMap::from([("pod-template-hash".to_owned(), "5d9c".to_owned())]);
        for (kind, name, outermost) in [
            ("ReplicaSet", "my-web-5d9c", "Deployment/my-web"),
            ("ReplicaSet", "my-web", "ReplicaSet/my-web"),
            ("Job", "report-29000000", "CronJob/report"),
            ("Job", "report-2", "Job/report-2"),
            ("StatefulSet", "db-5d9c", "StatefulSet/db-5d9c"),
        ] {
            assert_eq!(workloads(kind, name, &labels).last().map(String::as_str), Some(outermost));
        }
    }

    #[test]
    fn pods_of_an_earlier_namespace_are_not_selected() {
        let start = NamespaceStart { at_ms: 5_000, revision: 40, certain_revision: 50 };
        let scope = Scope { namespace: "shop".into(), namespace_start: Some(start), ..Scope::default() };
        for (revision, created_ms, expected) in
            [(39, 5_000, false), (45, 4_000, false), (45, 5_000, true), (50, 1_000, true), (0, 0, false)]
        {
            let pod = PodInfo { namespace: "shop".into(), revision, created_ms, ..PodInfo::default() };
            assert_eq!(scope.matcher()(&pod), expected, "{revision} {created_ms}");
        }
    }
}
