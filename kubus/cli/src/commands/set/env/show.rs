//! `kubus set env --list`: prints the environment, optionally resolving `valueFrom` references.

use super::{EnvArgs, containers, pod_spec, text};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::jsonpath::{Path, text_of};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_proto::KindRow;
use kubus_proto::kinds::{config_map, secret};
use serde_json::Value;

/// Prints the environment of the containers that are meant.
pub(super) async fn show(args: &EnvArgs, row: &KindRow, object: &mut Value, context: &Context) -> Result<()> {
    let owner = object.clone();
    let mut failed = false;
    for container in containers(pod_spec(row, object)?, &args.containers) {
        let (name, own) = (text(&owner["metadata"]["name"]), text(&container["name"]));
        context.console.line(&format!("# {} {name}, container {own}", row.kind));
        for variable in container["env"].as_array().into_iter().flatten() {
            let name = text(&variable["name"]);
            let source = &variable["valueFrom"];
            if source.is_null() {
                context.console.line(&format!("{name}={}", text(&variable["value"])));
                continue;
            }
            let resolved = if args.resolve { Some(value_of(source, &owner, context).await) } else { None };
            if let Some(Ok(value)) = &resolved {
                context.console.line(&format!("{name}={value}"));
                continue;
            }
            context.console.line(&format!("# {name} from {}", described(source)));
            if let Some(Err(error)) = resolved {
                failed = true;
                context.console.error_line(&format!("error retrieving reference for {name}: {error}"));
            }
        }
    }
    if failed { Err(CliError::message("failed to retrieve valueFrom references")) } else { Ok(()) }
}

/// Where a value comes from, in kubectl's words.
fn described(source: &Value) -> String {
    let key = |what: &str, from: &Value| format!("{what} {}, key {}", text(&from["name"]), text(&from["key"]));
    if source["configMapKeyRef"].is_object() {
        return key("configmap", &source["configMapKeyRef"]);
    }
    if source["secretKeyRef"].is_object() {
        return key("secret", &source["secretKeyRef"]);
    }
    if source["fieldRef"].is_object() {
        return format!("field path {}", text(&source["fieldRef"]["fieldPath"]));
    }
    let of = &source["resourceFieldRef"];
    match (text(&of["containerName"]), text(&of["resource"])) {
        ("", "") => "invalid valueFrom".to_owned(),
        ("", resource) => format!("resource field {resource}"),
        (container, resource) => format!("resource field {container}/{resource}"),
    }
}

async fn value_of(source: &Value, owner: &Value, context: &Context) -> Result<String> {
    if let Some(path) = source["fieldRef"]["fieldPath"].as_str() {
        let path = Path::parse_relaxed(path)?;
        return Ok(path.find(owner)?.into_iter().map(text_of).collect());
    }
    for (reference, row) in [("configMapKeyRef", &config_map::ROW), ("secretKeyRef", &secret::ROW)] {
        let Some(name) = source[reference]["name"].as_str() else { continue };
        let key = text(&source[reference]["key"]);
        let object = context.get(row, context.namespace(), name).await?;
        let Some(value) = object["data"][key].as_str() else { fail!("key {key} not found in {} {name}", row.singular) };
        if reference == "configMapKeyRef" {
            return Ok(value.to_owned());
        }
        let bytes = STANDARD.decode(value).map_err(|error| CliError::message(error.to_string()))?;
        return Ok(String::from_utf8_lossy(&bytes).into_owned());
    }
    fail!("{} is resolved on the node and cannot be listed", described(source))
}
