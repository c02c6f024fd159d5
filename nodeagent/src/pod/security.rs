//! A container's capabilities, AppArmor profile and SELinux label, as Docker's options.

use super::state::spec;
use k8s_openapi::api::core::v1::{Capabilities, Container, Pod};

/// The prefix of the annotation that named a container's profile before the field existed.
const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
const UNCONFINED: &str = "unconfined";

/// The capabilities to add and to drop. Under containerd a drop wins, and dropping `ALL` undoes adding `ALL`; Docker
/// lets the addition win in both cases.
pub fn capabilities(wanted: Capabilities) -> (Vec<String>, Vec<String>) {
    let plain = |name: &str| name.to_uppercase().trim_start_matches("CAP_").to_owned();
    let (mut add, drop) = (wanted.add.unwrap_or_default(), wanted.drop.unwrap_or_default());
    add.retain(|added| !drop.iter().any(|dropped| plain(dropped) == plain(added)));
    (add, drop)
}

/// The name of the AppArmor profile that the container asks for; empty for Docker's default.
fn app_armor<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a str> {
    let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    let annotation =
        pod.metadata.annotations.as_ref().and_then(|all| all.get(&format!("{APP_ARMOR_ANNOTATION}{}", container.name)));
    if let (None, Some(value)) = (own, annotation.filter(|value| !value.is_empty())) {
        return Some(if value == "runtime/default" { "" } else { value.strip_prefix("localhost/").unwrap_or(value) });
    }
    let profile = own.or(spec(pod).security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref()))?;
    Some(match profile.type_.as_str() {
        "Unconfined" => UNCONFINED,
        _ => profile.localhost_profile.as_deref().unwrap_or_default(),
    })
}

/// Whether the container asks to be confined by AppArmor.
pub fn needs_app_armor(pod: &Pod, container: &Container) -> bool {
    app_armor(pod, container).is_some_and(|profile| profile != UNCONFINED)
}

/// The options for the container's SELinux label.
pub fn se_linux(pod: &Pod, container: &Container) -> Vec<String> {
    let own = container.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref());
    let shared = spec(pod).security_context.as_ref().and_then(|context| context.se_linux_options.as_ref());
    let Some(label) = own.or(shared) else { return Vec::new() };
    let parts = [("user", &label.user), ("role", &label.role), ("type", &label.type_), ("level", &label.level)];
    parts
        .into_iter()
        .filter_map(|(part, value)| Some(format!("label={part}:{}", value.as_ref().filter(|v| !v.is_empty())?)))
        .collect()
}

/// The options for both.
pub fn options(pod: &Pod, container: &Container) -> Vec<String> {
    let profile = app_armor(pod, container).filter(|name| !name.is_empty()).map(|name| format!("apparmor={name}"));
    profile.into_iter().chain(se_linux(pod, container)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_dropped_capability_is_not_added() {
        for (add, drop, added) in
            [("NET_ADMIN CHOWN", "cap_net_admin", "CHOWN"), ("ALL KILL", "all", "KILL"), ("ALL", "CHOWN", "ALL")]
        {
            let list = |text: &str| Some(text.split(' ').map(str::to_owned).collect());
            assert_eq!(capabilities(Capabilities { add: list(add), drop: list(drop) }).0, [added]);
        }
    }

    #[test]
    fn the_container_field_wins_over_the_annotation_and_that_over_the_pod_field() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"annotations": {format!("{APP_ARMOR_ANNOTATION}b"): "localhost/annotated"}},
            "spec": {
                "securityContext": {"appArmorProfile": {"type": "Unconfined"}, "seLinuxOptions": {"level": "s0:c1"}},
                "containers": [{"name": "a"}, {"name": "b"}, {"name": "c", "securityContext":
                    {"appArmorProfile": {"type": "RuntimeDefault"}, "seLinuxOptions": {"type": "spc_t"}}}],
            },
        }))
        .expect("a pod");
        let all: Vec<String> =
            spec(&pod).containers.iter().map(|container| options(&pod, container).join(" ")).collect();
        assert_eq!(
            all,
            ["apparmor=unconfined label=level:s0:c1", "apparmor=annotated label=level:s0:c1", "label=type:spc_t"]
        );
    }
}
