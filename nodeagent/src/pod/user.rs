//! The user and groups of a container's process.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/security-context/>

use super::accounts::Account;
use super::state::spec;
use crate::runtime::{ContainerSpec, ImageInfo};
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, ContainerUser, LinuxContainerUser, Pod, PodSecurityContext, PodStatus, SecurityContext,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, Mutex, PoisonError};

static SHARED: LazyLock<PodSecurityContext> = LazyLock::new(PodSecurityContext::default);
static OWN: LazyLock<SecurityContext> = LazyLock::new(SecurityContext::default);

fn contexts<'a>(pod: &'a Pod, container: &'a Container) -> (&'a PodSecurityContext, &'a SecurityContext) {
    let shared = spec(pod).security_context.as_ref().unwrap_or(&SHARED);
    (shared, container.security_context.as_ref().unwrap_or(&OWN))
}

/// The user that an image names, without its group; root where it names none.
fn image_user(image: &ImageInfo) -> &str {
    let user = image.user.split(':').next().unwrap_or_default();
    if user.is_empty() { "0" } else { user }
}

/// `uid[:gid]` of a container; empty for what the image says.
pub(super) fn user(pod: &Pod, container: &Container, image: &ImageInfo) -> String {
    let (shared, own) = contexts(pod, container);
    let (user, group) = (own.run_as_user.or(shared.run_as_user), own.run_as_group.or(shared.run_as_group));
    match (user, group) {
        (Some(user), Some(group)) => format!("{user}:{group}"),
        (Some(user), None) => user.to_string(),
        (None, Some(group)) => format!("{}:{group}", image_user(image)),
        (None, None) => String::new(),
    }
}

fn pod_groups(pod: &Pod) -> impl Iterator<Item = i64> {
    let shared = spec(pod).security_context.iter();
    shared.flat_map(|s| s.supplemental_groups.iter().flatten().chain(s.fs_group.iter())).copied()
}

/// Groups it has beside its own.
pub(super) fn groups(pod: &Pod) -> Vec<String> {
    pod_groups(pod).map(|group| group.to_string()).collect()
}

/// The name or uid to look up in the image. As in the kubelet, a group in the image's `USER` does not count.
pub(super) fn account_name(pod: &Pod, container: &Container, image: &ImageInfo) -> String {
    let (shared, own) = contexts(pod, container);
    own.run_as_user.or(shared.run_as_user).map_or_else(|| image_user(image).to_owned(), |uid| uid.to_string())
}

/// The ids of a container's process, as containerd chooses them.
pub(super) fn identity(pod: &Pod, container: &Container, account: Account) -> LinuxContainerUser {
    let (shared, own) = contexts(pod, container);
    let gid = own.run_as_group.or(shared.run_as_group).unwrap_or(account.gid);
    let merges = shared.supplemental_groups_policy.as_deref() != Some("Strict");
    let of_image = account.groups.into_iter().filter(|_| merges);
    let groups: BTreeSet<i64> = of_image.chain(pod_groups(pod)).chain([gid]).collect();
    LinuxContainerUser { uid: account.uid, gid, supplemental_groups: Some(groups.into_iter().collect()) }
}

/// Gives a container exactly these ids. With an explicit group, Docker adds none of the image's.
pub(super) fn assign(identity: &LinuxContainerUser, spec: &mut ContainerSpec) {
    spec.user = format!("{}:{}", identity.uid, identity.gid);
    let others = identity.supplemental_groups.iter().flatten().filter(|group| **group != identity.gid);
    spec.groups = others.map(ToString::to_string).collect();
}

/// The ids that a pod's containers were last started with, by container name.
#[derive(Default)]
pub(crate) struct Identities(Mutex<BTreeMap<String, LinuxContainerUser>>);

impl Identities {
    pub fn set(&self, container: &str, identity: LinuxContainerUser) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(container.to_owned(), identity);
    }

    /// Sets `user` in the container statuses. A container that `before` has keeps its own, also across agent restarts.
    pub fn report(&self, status: &mut PodStatus, before: &PodStatus) {
        let started = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let old = [&before.init_container_statuses, &before.container_statuses, &before.ephemeral_container_statuses];
        let new = [
            &mut status.init_container_statuses,
            &mut status.container_statuses,
            &mut status.ephemeral_container_statuses,
        ];
        for container in new.into_iter().flatten().flatten().filter(|container| container.container_id.is_some()) {
            let is_same = |old: &&ContainerStatus| old.container_id == container.container_id;
            container.user = match old.into_iter().flatten().flatten().find(is_same) {
                Some(same) => same.user.clone(),
                None => started.get(&container.name).map(|linux| ContainerUser { linux: Some(linux.clone()) }),
            };
        }
    }
}

/// Why a container may not start as its user.
pub(super) fn refusal(pod: &Pod, container: &Container, image: &ImageInfo) -> Option<String> {
    let (shared, own) = contexts(pod, container);
    if own.run_as_non_root.or(shared.run_as_non_root) != Some(true) {
        return None;
    }
    let name = image_user(image);
    let problem = match own.run_as_user.or(shared.run_as_user) {
        Some(0) => "container's runAsUser breaks non-root policy".to_owned(),
        Some(_) => return None,
        None => match name.parse::<i64>() {
            Ok(0) => "container has runAsNonRoot and image will run as root".to_owned(),
            Ok(_) => return None,
            Err(_) => {
                format!(
                    "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root"
                )
            }
        },
    };
    let meta = &pod.metadata;
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    let pod = format!("{}_{}({})", text(&meta.name), text(&meta.namespace), text(&meta.uid));
    Some(format!("{problem} (pod: {pod:?}, container: {})", container.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(shared: Value, own: Value) -> Pod {
        let container = json!({"name": "c", "securityContext": own});
        serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"securityContext": shared, "containers": [container]}}))
        .expect("a pod")
    }

    #[test]
    fn the_container_wins_over_the_pod_and_both_over_the_image() {
        for (shared, own, image, expected) in [
            (json!({}), json!({}), "nobody", ""),
            (json!({"runAsUser": 5}), json!({}), "", "5"),
            (json!({"runAsUser": 5, "runAsGroup": 6}), json!({"runAsUser": 7}), "", "7:6"),
            (json!({}), json!({"runAsGroup": 6}), "nobody:1", "nobody:6"),
            (json!({}), json!({"runAsGroup": 6}), "", "0:6"),
        ] {
            let pod = pod(shared, own);
            let image = ImageInfo { user: image.to_owned(), ..ImageInfo::default() };
            assert_eq!(user(&pod, &spec(&pod).containers[0], &image), expected);
        }
        assert_eq!(groups(&pod(json!({"supplementalGroups": [1, 2], "fsGroup": 3}), json!({}))), ["1", "2", "3"]);
    }

    #[test]
    fn groups_of_the_image_are_merged_unless_the_policy_is_strict() {
        for (shared, user, groups) in [
            (json!({}), "1000:1001", "50"),
            (json!({"runAsGroup": 9, "fsGroup": 9}), "1000:9", "50"),
            (json!({"fsGroup": 7, "supplementalGroups": [66, 50]}), "1000:1001", "7 50 66"),
            (json!({"supplementalGroups": [66], "supplementalGroupsPolicy": "Strict"}), "1000:1001", "66"),
        ] {
            let (pod, mut built) = (pod(shared, json!({})), ContainerSpec::default());
            let account = Account { uid: 1000, gid: 1001, groups: vec![50] };
            assign(&identity(&pod, &spec(&pod).containers[0], account), &mut built);
            assert_eq!((built.user.as_str(), built.groups.join(" ").as_str()), (user, groups));
        }
    }

    #[test]
    fn who_must_not_be_root_is_not() {
        let whole = |text: &str| Some(format!("{text} (pod: \"p_n(u)\", container: c)"));
        let strict = json!({"runAsNonRoot": true});
        for (own, image, expected) in [
            (json!({}), "", whole("container has runAsNonRoot and image will run as root")),
            (json!({}), "1000:0", None),
            (json!({"runAsUser": 1}), "", None),
            (json!({"runAsUser": 0}), "1000", whole("container's runAsUser breaks non-root policy")),
            (json!({"runAsNonRoot": false}), "", None),
            (
                json!({}),
                "node",
                whole(
                    "container has runAsNonRoot and image has non-numeric user (node), cannot verify user is non-root",
                ),
            ),
        ] {
            let pod = pod(strict.clone(), own);
            let image = ImageInfo { user: image.to_owned(), ..ImageInfo::default() };
            assert_eq!(refusal(&pod, &spec(&pod).containers[0], &image), expected);
        }
    }
}
