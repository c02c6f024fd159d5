//! NetworkPolicyRules, a Kubus plugin: only the controller manager changes the annotation with a policy's resolved
//! rules. Nodes enforce it, so a replace must not remove it, and an exported manifest must not bring back old addresses.

use crate::admission::Request;
use crate::admission::plugin::{CREATE_OR_UPDATE, Hook, Output, Plugin, Step};
use crate::authorize::components::Role;
use crate::webhook::cache::Stop;
use kubus_proto::kinds::network_policy;
use kubus_proto::network_policy::ANNOTATION;
use serde_json::Value;

pub static NETWORK_POLICY_RULES: Plugin = Plugin::new(
    "NetworkPolicyRules",
    &[Hook::on(CREATE_OR_UPDATE, &[(&network_policy::ROW, "")], Step::Mutate(keep_rules))],
);

fn keep_rules(request: &Request<'_>, policy: &mut Value, output: &mut Output) -> Result<(), Stop> {
    let stored = &request.old["metadata"]["annotations"][ANNOTATION];
    let sent = &policy["metadata"]["annotations"][ANNOTATION];
    if sent == stored || request.caller.part == Some(Role::Controllers) {
        return Ok(());
    }
    if !sent.is_null() {
        let warning = format!("the annotation {ANNOTATION} is written by the cluster; remove it from the manifest");
        output.outcome.warnings.push(warning);
    }
    if !stored.is_null() {
        policy["metadata"]["annotations"][ANNOTATION] = stored.clone();
    } else if let Some(annotations) = policy["metadata"]["annotations"].as_object_mut() {
        annotations.remove(ANNOTATION);
    }
    Ok(())
}
