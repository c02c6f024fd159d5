//! The user and groups of a container's process.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/security-context/>

use super::state::spec;
use crate::runtime::ImageInfo;
use k8s_openapi::api::core::v1::{Container, Pod, PodSecurityContext, SecurityContext};
use std::sync::LazyLock;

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

/// Groups it has beside its own.
pub(super) fn groups(pod: &Pod) -> Vec<String> {
    let shared = spec(pod).security_context.as_ref();
    let groups = shared.into_iter().flat_map(|s| s.supplemental_groups.iter().flatten().chain(s.fs_group.iter()));
    groups.map(ToString::to_string).collect()
}

/// Why a container may not start as its user.
pub(super) fn refusal(pod: &Pod, container: &Container, image: &ImageInfo) -> Option<String> {
    let (shared, own) = contexts(pod, container);
    // Docker leaves out the image's supplementary groups only when it is given the primary group.
    let effective = Some(user(pod, container, image)).filter(|user| !user.is_empty()).unwrap_or(image.user.clone());
    if shared.supplemental_groups_policy.as_deref() == Some("Strict") && !effective.contains(':') {
        return Some("supplementalGroupsPolicy Strict needs runAsGroup on this runtime".to_owned());
    }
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
