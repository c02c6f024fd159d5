//! Validation shared by PersistentVolumes and claims: access modes, volume mode, storage class and capacity.

use super::names::dns_subdomain;
use super::path::FieldPath;
use super::pod_spec::{one_of, problems, text};
use k8s_openapi::apimachinery::pkg::api::resource;
use kubus_proto::quantity::Quantity;
use kubus_schema::causes::{Causes, forbidden, invalid, not_supported, required, too_long};

const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
const DRIVER_LIMIT: usize = 63;
const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];

/// Validates `accessModes`. `detail` is the message for an empty list.
pub fn validate_access_modes(modes: &Option<Vec<String>>, detail: &str, path: &FieldPath<'_>, causes: &mut Causes) {
    let modes = modes.as_deref().unwrap_or_default();
    if modes.is_empty() {
        causes.push(required(path, detail));
    }
    let unknown = modes.iter().filter(|mode| !ACCESS_MODES.contains(&mode.as_str()));
    causes.extend(unknown.map(|mode| not_supported(path, mode.as_str(), ACCESS_MODES)));
    let alone = modes.iter().filter(|mode| *mode == "ReadWriteOncePod").count();
    if alone > 0 && alone < modes.len() {
        causes.push(forbidden(path, "may not use ReadWriteOncePod with other access modes"));
    }
}

/// `storageClassName` and `volumeMode` in the spec at `path`.
pub fn validate_class_and_mode(
    class: &Option<String>,
    attributes_class: &Option<String>,
    mode: &Option<String>,
    path: &FieldPath<'_>,
    causes: &mut Causes,
) {
    for (field, name) in [("storageClassName", text(class)), ("volumeAttributesClassName", text(attributes_class))] {
        if !name.is_empty() {
            problems(&path.field(field), name, dns_subdomain(name), causes);
        }
    }
    one_of(&path.field("volumeMode"), mode, VOLUME_MODES, causes);
}

/// The name of a CSI or device driver.
pub fn validate_driver(driver: &str, path: &FieldPath<'_>, causes: &mut Causes) {
    if driver.is_empty() {
        return causes.push(required(path, ""));
    }
    if driver.len() > DRIVER_LIMIT {
        causes.push(too_long(path, DRIVER_LIMIT));
    }
    problems(path, driver, dns_subdomain(&driver.to_lowercase()), causes);
}

/// An amount above zero.
pub fn validate_positive(amount: &resource::Quantity, path: &FieldPath<'_>, causes: &mut Causes) {
    let Ok(amount) = Quantity::parse(&amount.0) else { return };
    if amount.is_negative() {
        causes.push(invalid(path, amount.to_string(), "must be greater than or equal to 0"));
    }
    if amount <= Quantity::ZERO {
        causes.push(invalid(path, amount.to_string(), "must be greater than zero"));
    }
}
