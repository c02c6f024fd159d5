//! Descriptions of StorageClass and PriorityClass.

use super::writer::{Description, list, map, or_none, text};
use serde_json::Value;

/// `a=b,c=d`
fn pairs(value: &Value) -> String {
    or_none(map(value).iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","))
}

/// `true` as `True`; nothing is `<unset>`.
fn flag(value: &Value) -> &'static str {
    value.as_bool().map_or("<unset>", |set| if set { "True" } else { "False" })
}

/// Adds a StorageClass.
pub(super) fn describe_storage_class(class: &Value, out: &mut Description) {
    let annotations = &class["metadata"]["annotations"];
    out.field(0, "Name", &text(&class["metadata"]["name"]));
    let is_default = annotations["storageclass.kubernetes.io/is-default-class"] == "true";
    out.field(0, "IsDefaultClass", if is_default { "Yes" } else { "No" });
    out.field(0, "Annotations", &pairs(annotations));
    out.field(0, "Provisioner", &text(&class["provisioner"]));
    out.field(0, "Parameters", &pairs(&class["parameters"]));
    out.field(0, "AllowVolumeExpansion", flag(&class["allowVolumeExpansion"]));
    if list(&class["mountOptions"]).is_empty() {
        out.field(0, "MountOptions", "<none>");
    } else {
        out.line(0, "MountOptions:");
        list(&class["mountOptions"]).iter().for_each(|option| out.line(1, &text(option)));
    }
    out.field_if(0, "ReclaimPolicy", &class["reclaimPolicy"]);
    out.field_if(0, "VolumeBindingMode", &class["volumeBindingMode"]);
}

/// Adds a PriorityClass.
pub(super) fn describe_priority_class(class: &Value, out: &mut Description) {
    out.field(0, "Name", &text(&class["metadata"]["name"]));
    out.field(0, "Value", &text(&class["value"]));
    out.field(0, "GlobalDefault", if class["globalDefault"] == true { "true" } else { "false" });
    out.field(0, "PreemptionPolicy", &text(&class["preemptionPolicy"]));
    out.field(0, "Description", &text(&class["description"]));
    out.field(0, "Annotations", &pairs(&class["metadata"]["annotations"]));
}
