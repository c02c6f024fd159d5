//! Keeps the labels of the namespaces that the hub created equal to those of its own.

use super::{Cluster, Operation, Plan};
use crate::api::{Change, Difference, HUB_LABEL};
use crate::kinds::Kind;
use crate::objects::{Object, of_kind};
use crate::stamp::Stamp;
use serde_json::{Map, Value, json};

/// The keys of the labels that follow. Pod Security levels do not, since a member may have raised its own.
pub fn followed_labels(source: &Object) -> Vec<String> {
    let follows = |key: &&String| *key != HUB_LABEL && !key.starts_with("pod-security.kubernetes.io/");
    source.meta.labels.keys().filter(follows).cloned().collect()
}

/// Whether it is the member's own, which was shared by `join` or by hand.
fn is_members_own(cluster: &Cluster<'_>, namespace: &Object) -> bool {
    let name = &namespace.meta.name;
    let mut labels = namespace.meta.managed_fields.iter().map(|entry| &entry.fields_v1["f:metadata"]["f:labels"]);
    name == "default"
        || cluster.spec.shared_namespaces.iter().flatten().any(|shared| shared == name)
        || labels.any(|owned| owned.get(format!("f:{HUB_LABEL}")).is_some())
}

/// The names of the member's own namespaces that it shares with the hub.
pub fn shares(cluster: &Cluster<'_>, hub_id: &str) -> Vec<String> {
    let all = of_kind(&cluster.mirror.objects, Kind::Namespace).map(|(_, namespace)| namespace);
    let shared = all.filter(|namespace| namespace.is_of_hub(hub_id) && is_members_own(cluster, namespace));
    shared.map(|namespace| namespace.meta.name.clone()).collect()
}

pub fn update_labels<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>) {
    let view = plan.view;
    for (key, old) in of_kind(&cluster.mirror.objects, Kind::Namespace) {
        let Some(source) = view.hub.get(key).filter(|_| old.is_of_hub(view.id) && !old.is_deleting()) else { continue };
        if is_members_own(cluster, old) {
            continue;
        }
        let labels = followed_labels(source);
        let changed = labels.iter().chain(&old.stamp.labels).filter(|name| old.label(name) != source.label(name));
        let changes: Map<String, Value> = changed.map(|name| (name.clone(), json!(source.label(name)))).collect();
        let is_held = old.stamp.epoch != plan.epoch && old.stamp != Stamp::default();
        match changes.keys().next() {
            None if !is_held => {}
            Some(label) if is_held && !plan.may_overwrite(cluster, key) => {
                let difference = Difference {
                    obstacle: "give the hub's namespace the same labels".to_owned(),
                    ..Difference::new(key, Change::Revert, &format!("the label {label} differs"))
                };
                plan.comparison(cluster).differences.insert(key.clone(), difference);
            }
            _ => {
                let patch = json!({"metadata": {"uid": old.meta.uid, "labels": changes}});
                let patch = plan.stamp(Stamp { labels, ..Stamp::default() }).added_to(patch);
                if let Some(why) = plan.request(cluster.name, key, Operation::Patch(patch)).problem() {
                    let next =
                        format!("if it joined with an earlier release, run: kubus federation join {}", cluster.name);
                    let problem = format!("cannot update the labels of {key}: {why}; {next}");
                    plan.member_problems.entry(cluster.name).or_default().insert(problem);
                }
            }
        }
    }
}
