//! Validation of environment variables and where their values come from.

use super::volumes::Volumes;
use super::{mounts, problems, references, text};
use crate::strategy::names::environment_name;
use crate::strategy::path::FieldPath;
use k8s_openapi::api::core::v1::{EnvFromSource, EnvVar, FileKeySelector};
use kubus_schema::causes::{Causes, invalid, not_found, required};

/// `env` of a container.
pub fn validate_env(env: &[EnvVar], volumes: &Volumes<'_>, path: &FieldPath<'_>, causes: &mut Causes) {
    for (i, variable) in env.iter().enumerate() {
        let path = path.index(i);
        match variable.name.as_str() {
            "" => causes.push(required(path.field("name"), "")),
            name => problems(&path.field("name"), name, environment_name(name), causes),
        }
        validate_value_from(variable, volumes, &path.field("valueFrom"), causes);
    }
}

fn validate_value_from(variable: &EnvVar, volumes: &Volumes<'_>, path: &FieldPath<'_>, causes: &mut Causes) {
    let Some(source) = &variable.value_from else { return };
    let mut count = 0;
    if let Some(field) = &source.field_ref {
        count += 1;
        references::validate_field(field, references::Use::Environment, &path.field("fieldRef"), causes);
    }
    if let Some(resource) = &source.resource_field_ref {
        count += 1;
        let path = path.field("resourceFieldRef");
        references::validate_resource_field(resource, references::Use::Environment, &path, causes);
    }
    if let Some(key) = &source.config_map_key_ref {
        count += 1;
        references::validate_key(&key.name, &key.key, &path.field("configMapKeyRef"), causes);
    }
    if let Some(key) = &source.secret_key_ref {
        count += 1;
        references::validate_key(&key.name, &key.key, &path.field("secretKeyRef"), causes);
    }
    if let Some(file) = &source.file_key_ref {
        count += 1;
        validate_file_key(file, volumes, &path.field("fileKeyRef"), causes);
    }
    if count == 0 {
        let detail = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`";
        causes.push(invalid(path, "", detail));
    } else if !text(&variable.value).is_empty() {
        causes.push(invalid(path, "", "may not be specified when `value` is not empty"));
    } else if count > 1 {
        causes.push(invalid(path, "", "may not have more than one field specified at a time"));
    }
}

fn validate_file_key(file: &FileKeySelector, volumes: &Volumes<'_>, path: &FieldPath<'_>, causes: &mut Causes) {
    for (field, value) in [("key", &file.key), ("volumeName", &file.volume_name), ("path", &file.path)] {
        if value.is_empty() {
            causes.push(required(path.field(field), ""));
        }
    }
    if !file.key.is_empty() {
        problems(&path.field("key"), &file.key, environment_name(&file.key), causes);
    }
    mounts::validate_no_backsteps(&file.path, &path.field("path"), causes);
    let name = file.volume_name.as_str();
    match volumes.get(name) {
        None => causes.push(not_found(path.field("volumeName"), name)),
        Some(volume) if volume.empty_dir.is_none() => {
            causes.push(invalid(path.field("volumeName"), name, "referenced volume must be of type emptyDir"));
        }
        Some(_) => {}
    }
}

/// `envFrom` of a container.
pub fn validate_env_from(all: &[EnvFromSource], path: &FieldPath<'_>, causes: &mut Causes) {
    for (i, source) in all.iter().enumerate() {
        let item = path.index(i);
        if !text(&source.prefix).is_empty() {
            problems(&item.field("prefix"), text(&source.prefix), environment_name(text(&source.prefix)), causes);
        }
        let config_map = source.config_map_ref.as_ref().map(|s| ("configMapRef", &s.name));
        let secret = source.secret_ref.as_ref().map(|s| ("secretRef", &s.name));
        for (field, name) in config_map.into_iter().chain(secret) {
            references::validate_name(name, &item.field(field), causes);
        }
        match (config_map, secret) {
            (None, None) => causes.push(invalid(path, "", "must specify one of: `configMapRef` or `secretRef`")),
            (Some(_), Some(_)) => {
                causes.push(invalid(path, "", "may not have more than one field specified at a time"));
            }
            _ => {}
        }
    }
}
