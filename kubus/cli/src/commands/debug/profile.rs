//! Security profiles of debug containers:
//! <https://kubernetes.io/docs/tasks/debug/debug-application/debug-running-pod/>.

use super::Work;
use crate::error::{CliError, Result};
use crate::fail;
use kubus_formats::yaml::parse_documents;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use serde_json::{Value, json};

/// One of kubectl's profiles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Profile {
    General,
    Baseline,
    Restricted,
    Netadmin,
    Sysadmin,
}

/// Container fields that `--custom` may not change.
const FIXED: [&str; 5] = ["name", "command", "image", "lifecycle", "volumeDevices"];
/// Container lists and their merge keys.
const KEYED: [(&str, &str); 3] = [("env", "name"), ("ports", "containerPort"), ("volumeMounts", "mountPath")];

impl Profile {
    /// Reads `--profile`.
    pub fn parse(text: &str) -> Result<Self> {
        Ok(match text {
            "" | "general" => Profile::General,
            "baseline" => Profile::Baseline,
            "restricted" => Profile::Restricted,
            "netadmin" => Profile::Netadmin,
            "sysadmin" => Profile::Sysadmin,
            other => fail!("unknown profile: {other}"),
        })
    }

    /// The security context in a pod that runs, or a copy of one.
    fn security_context(self) -> Option<Value> {
        match self {
            Profile::General => Some(json!({"capabilities": {"add": ["SYS_PTRACE"]}})),
            Profile::Baseline => None,
            Profile::Restricted => Some(json!({
                "runAsNonRoot": true, "capabilities": {"drop": ["ALL"]}, "allowPrivilegeEscalation": false,
                "seccompProfile": {"type": "RuntimeDefault"},
            })),
            Profile::Netadmin => Some(json!({"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}})),
            Profile::Sysadmin => Some(json!({"privileged": true})),
        }
    }

    /// Changes an ephemeral container.
    pub fn in_pod(self, container: &mut Value) {
        if let Some(security_context) = self.security_context() {
            container["securityContext"] = security_context;
        }
    }

    /// Applies the profile to a container of a copy, which may already have a security context.
    pub fn in_copy(self, container: &mut Value) {
        let Some(security_context) = self.security_context() else {
            if let Some(container) = container.as_object_mut() {
                container.remove("securityContext");
            }
            return;
        };
        if self == Profile::Restricted || !container["securityContext"].is_object() {
            container["securityContext"] = security_context;
            return;
        }
        let mut added = container["securityContext"]["capabilities"]["add"].as_array().cloned().unwrap_or_default();
        added.extend(security_context["capabilities"]["add"].as_array().cloned().unwrap_or_default());
        if !added.is_empty() {
            container["securityContext"]["capabilities"]["add"] = json!(added);
        }
        if security_context["privileged"] == true {
            container["securityContext"]["privileged"] = json!(true);
        }
    }

    /// Applies the profile to a node debugging pod, whose first container is the debug container.
    pub fn on_node(self, spec: &mut Value) {
        if matches!(self, Profile::Restricted | Profile::Netadmin | Profile::Sysadmin) {
            self.in_pod(&mut spec["containers"][0]);
        }
        if matches!(self, Profile::General | Profile::Netadmin | Profile::Sysadmin) {
            for namespace in ["hostIPC", "hostNetwork", "hostPID"] {
                spec[namespace] = json!(true);
            }
        }
        if matches!(self, Profile::General | Profile::Sysadmin) {
            spec["volumes"] = json!([{"name": "host-root", "hostPath": {"path": "/"}}]);
            spec["containers"][0]["volumeMounts"] = json!([{"name": "host-root", "mountPath": "/host"}]);
        }
    }
}

/// Reads the partial container spec of `--custom`.
pub(super) fn read_custom(path: &str) -> Result<Value> {
    let wrong = |why: &dyn std::fmt::Display| {
        CliError::message(format!("{path} does not contain a valid container spec: {why}"))
    };
    let text = kubus_manifest::read_text(path, SMALL_FILE_LIMIT_BYTES).map_err(|error| {
        let why = crate::error::go_error_text(&error);
        CliError::message(format!("must pass a container spec json file for custom profile: open {path}: {why}"))
    })?;
    let documents = parse_documents(&text).map_err(|error| wrong(&error))?;
    let Some(container) = documents.into_iter().next().filter(Value::is_object) else {
        return Err(wrong(&"expected a map"));
    };
    if FIXED.iter().any(|key| !container[*key].is_null()) {
        fail!("name, command, image, lifecycle and volume devices are not modifiable via custom profile");
    }
    Ok(container)
}

impl Work<'_> {
    /// Merges `--custom` into a container.
    pub(super) fn overlay(&self, container: &mut Value) {
        if let Some(custom) = self.custom {
            put_over(container, custom);
        }
    }
}

fn put_over(target: &mut Value, part: &Value) {
    let Some(part) = part.as_object() else {
        *target = part.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in part {
        let keyed = KEYED.iter().find(|(list, _)| list == key);
        match (keyed, value.as_array()) {
            (Some((_, field)), Some(items)) => {
                let mut all = target[key].as_array().cloned().unwrap_or_default();
                for item in items {
                    match all.iter_mut().find(|known| known[*field] == item[*field]) {
                        Some(known) => *known = item.clone(),
                        None => all.push(item.clone()),
                    }
                }
                target[key] = json!(all);
            }
            _ => put_over(&mut target[key], value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_put_over_the_profile() {
        let mut container = json!({"env": [{"name": "A", "value": "1"}], "securityContext": {"privileged": true}});
        let custom = json!({"env": [{"name": "A", "value": "2"}, {"name": "B"}], "securityContext": {"runAsUser": 0}});
        put_over(&mut container, &custom);
        let expected = json!({
            "env": [{"name": "A", "value": "2"}, {"name": "B"}], "securityContext": {"privileged": true, "runAsUser": 0},
        });
        assert_eq!(container, expected);
    }
}
