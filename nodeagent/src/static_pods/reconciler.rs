//! Merges static pods with the API's pods, and decides which mirror pods to create and delete. Pure.

use super::mirror;
use crate::api::Change;
use crate::pod::state::uid;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kubus_proto::pod::is_terminal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Namespace and name.
type Name = (String, String);

/// A write to the API.
#[derive(Clone, Debug, PartialEq)]
pub enum MirrorAction {
    /// Create the mirror of this pod.
    Create(Arc<Pod>),
    /// Delete a stale mirror.
    Delete {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its uid.
        uid: String,
    },
}

/// The desired and actual static pods, and their mirrors.
#[derive(Debug, Default)]
pub struct Reconciler {
    wanted: BTreeMap<Name, Arc<Pod>>,
    /// Pods that were passed to the agent.
    running: BTreeMap<Name, Arc<Pod>>,
    /// uids of terminating pods. A replacement waits for its predecessor.
    ending: BTreeMap<Name, String>,
    mirrors: BTreeMap<Name, Pod>,
    /// Whether the API's mirror pods have been listed.
    is_synced: bool,
}

fn name(pod: &Pod) -> Name {
    (pod.metadata.namespace.clone().unwrap_or_default(), pod.metadata.name.clone().unwrap_or_default())
}

impl Reconciler {
    /// Sets the pods that the manifests define. Of two with the same name, the first wins.
    pub fn want(&mut self, pods: &[Pod]) {
        self.wanted = pods.iter().rev().map(|pod| (name(pod), Arc::new(pod.clone()))).collect();
    }

    /// Whether there are no static pods or mirrors, and so nothing to retry or wait for.
    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty() && self.running.is_empty() && self.ending.is_empty() && self.mirrors.is_empty()
    }

    /// The changes to pass to the agent. `lives` says whether it still has a task for a uid.
    pub fn settle(&mut self, lives: impl Fn(&str) -> bool) -> Vec<Change<Pod>> {
        let mut changes = Vec::new();
        let wanted = &self.wanted;
        let gone = self.running.extract_if(.., |name, pod| wanted.get(name).is_none_or(|new| uid(new) != uid(pod)));
        for (name, pod) in gone {
            self.ending.insert(name, uid(&pod).to_owned());
            changes.push(Change::Deleted(Pod::clone(&pod)));
        }
        // A pod that was deleted in this call still exists.
        if changes.is_empty() {
            self.ending.retain(|_, uid| lives(uid));
        }
        for (name, pod) in &self.wanted {
            if !self.running.contains_key(name) && !self.ending.contains_key(name) {
                self.running.insert(name.clone(), pod.clone());
                changes.push(Change::Applied(self.shown(name, pod)));
            }
        }
        changes
    }

    /// Applies a change from the API and returns what to pass to the agent.
    pub fn observe(&mut self, change: Change<Pod>) -> Option<Change<Pod>> {
        match change {
            Change::All(all) => {
                let (mirrors, mut pods): (Vec<Pod>, Vec<Pod>) = all.into_iter().partition(mirror::is_mirror);
                self.mirrors = mirrors.into_iter().map(|pod| (name(&pod), pod)).collect();
                self.is_synced = true;
                pods.extend(self.running.iter().map(|(name, pod)| self.shown(name, pod)));
                Some(Change::All(pods))
            }
            Change::Applied(pod) if mirror::is_mirror(&pod) => {
                let name = name(&pod);
                self.mirrors.insert(name.clone(), pod);
                let own = self.running.get(&name).filter(|own| self.mirror(&name, own).is_some())?;
                Some(Change::Applied(self.shown(&name, own)))
            }
            Change::Deleted(pod) if mirror::is_mirror(&pod) => {
                let name = name(&pod);
                if self.mirrors.get(&name).is_some_and(|known| uid(known) == uid(&pod)) {
                    self.mirrors.remove(&name);
                }
                None
            }
            other => Some(other),
        }
    }

    /// The live mirror of a pod.
    fn mirror(&self, name: &Name, pod: &Pod) -> Option<&Pod> {
        let mirror = self.mirrors.get(name).filter(|mirror| mirror.metadata.deletion_timestamp.is_none());
        mirror.filter(|mirror| mirror::hash(mirror) == Some(uid(pod)))
    }

    /// A pod with its mirror's status and version.
    fn shown(&self, name: &Name, pod: &Pod) -> Pod {
        let mut pod = pod.clone();
        if let Some(mirror) = self.mirror(name, &pod) {
            // Ignore a terminal status: the manifest still asks for the pod, also after a reboot.
            let ended = |status: &&PodStatus| status.phase.as_deref().is_some_and(is_terminal);
            pod.status = mirror.status.as_ref().filter(|status| !ended(status)).cloned();
            pod.metadata.resource_version = mirror.metadata.resource_version.clone();
            pod.metadata.generation = mirror.metadata.generation;
        }
        pod
    }

    /// uid of each pod on the node, with that of its mirror.
    pub fn uids(&self) -> BTreeMap<String, Option<String>> {
        let running = self.running.iter().map(|(name, pod)| {
            let mirror = self.mirror(name, pod).and_then(|mirror| mirror.metadata.uid.clone());
            (uid(pod).to_owned(), mirror)
        });
        let ending = self.ending.values().map(|uid| (uid.clone(), None));
        ending.chain(running).collect()
    }

    /// The mirrors to create and delete. A mirror stays until its pod has terminated.
    pub fn mirror_actions(&self) -> Vec<MirrorAction> {
        if !self.is_synced {
            return Vec::new();
        }
        let stale = self.mirrors.iter().filter(|(name, mirror)| {
            let shows = self.running.get(*name).is_some_and(|own| self.mirror(name, own).is_some());
            let ends = self.ending.get(*name).is_some_and(|uid| mirror::hash(mirror) == Some(uid));
            !(shows || ends && mirror.metadata.deletion_timestamp.is_none())
        });
        let stale = stale.map(|((namespace, name), mirror)| MirrorAction::Delete {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: uid(mirror).to_owned(),
        });
        let missing = self.running.iter().filter(|(name, _)| !self.mirrors.contains_key(*name));
        stale.chain(missing.map(|(_, pod)| MirrorAction::Create(pod.clone()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(name: &str, uid: &str) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": "default", "uid": uid}})).expect("a pod")
    }

    /// What the API makes of a mirror.
    fn stored(name: &str, uid: &str, shows: &str) -> Pod {
        let mut mirror = mirror::of(&pod(name, shows), "n", "node");
        mirror.metadata.uid = Some(uid.to_owned());
        mirror.status = serde_json::from_value(json!({"phase": "Running"})).expect("a status");
        mirror
    }

    fn text(changes: impl IntoIterator<Item = Change<Pod>>) -> Vec<String> {
        let text = |change| match change {
            Change::All(all) => format!("all {}", all.iter().map(uid).collect::<Vec<_>>().join(" ")),
            Change::Applied(pod) => format!("+{}{}", uid(&pod), if pod.status.is_some() { " shown" } else { "" }),
            Change::Deleted(pod) => format!("-{}", uid(&pod)),
        };
        changes.into_iter().map(text).collect()
    }

    fn mirror_actions(reconciler: &Reconciler) -> Vec<String> {
        let text = |act| match act {
            MirrorAction::Create(pod) => format!("create {}", uid(&pod)),
            MirrorAction::Delete { uid, .. } => format!("delete {uid}"),
        };
        reconciler.mirror_actions().into_iter().map(text).collect()
    }

    #[test]
    fn pods_of_files_run_before_the_api_is_heard_of_and_are_shown_then() {
        let mut reconciler = Reconciler::default();
        reconciler.want(&[pod("a", "1")]);
        assert_eq!(text(reconciler.settle(|_| false)), ["+1"]);
        assert_eq!(text(reconciler.settle(|_| true)), [""; 0]);
        assert_eq!(mirror_actions(&reconciler), [""; 0], "a mirror may be there");
        assert_eq!(text(reconciler.observe(Change::All(vec![pod("x", "9")]))), ["all 9 1"]);
        assert_eq!(mirror_actions(&reconciler), ["create 1"]);
        assert_eq!(text(reconciler.observe(Change::Applied(stored("a", "m1", "1")))), ["+1 shown"]);
        assert_eq!(
            (mirror_actions(&reconciler), reconciler.uids()),
            (vec![], [("1".into(), Some("m1".into()))].into())
        );
        // A user deletes the mirror: it gets a deletion timestamp, disappears, and is recreated.
        let mut going = stored("a", "m1", "1");
        going.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).expect("a time");
        assert_eq!(text(reconciler.observe(Change::Applied(going.clone()))), [""; 0]);
        assert_eq!(mirror_actions(&reconciler), ["delete m1"]);
        assert_eq!(text(reconciler.observe(Change::Deleted(going))), [""; 0]);
        assert_eq!(mirror_actions(&reconciler), ["create 1"]);
    }

    #[test]
    fn a_pod_that_changed_waits_for_the_end_of_the_one_before() {
        let mut reconciler = Reconciler::default();
        reconciler.want(&[pod("a", "1")]);
        reconciler.settle(|_| false);
        reconciler.observe(Change::All(vec![stored("a", "m1", "1")]));
        reconciler.want(&[pod("a", "2")]);
        assert_eq!(text(reconciler.settle(|_| true)), ["-1"]);
        assert_eq!(text(reconciler.settle(|uid| uid == "1")), [""; 0]);
        assert_eq!(mirror_actions(&reconciler), [""; 0], "it still runs");
        assert_eq!(text(reconciler.settle(|_| false)), ["+2"]);
        assert_eq!(mirror_actions(&reconciler), ["delete m1"]);
        reconciler.observe(Change::Deleted(stored("a", "m1", "1")));
        assert_eq!(mirror_actions(&reconciler), ["create 2"]);
        reconciler.want(&[]);
        assert_eq!(text(reconciler.settle(|_| true)), ["-2"]);
        reconciler.settle(|_| false);
        assert_eq!(mirror_actions(&reconciler), [""; 0]);
        // A mirror without a static pod is deleted.
        reconciler.observe(Change::Applied(stored("b", "m9", "9")));
        assert_eq!(mirror_actions(&reconciler), ["delete m9"]);
    }
}
