//! Checks, before `--undo-on-failure` writes anything, that the user could take the writes back.

use crate::commands::auth::review;
use crate::context::{Context, Target};
use crate::error::Result;
use crate::fail;
use kubus_proto::kinds::review::SELF_ACCESS;
use serde_json::json;
use std::collections::BTreeSet;

/// `needs` has the verb that takes back the write to each object.
pub(super) async fn check(needs: &[(&'static str, Target<'_>)], context: &Context) -> Result<()> {
    // Most users have a verb for all objects of a kind, so one review covers them.
    let mut granted = BTreeSet::new();
    for (verb, target) in needs {
        let scope = (*verb, target.row.resource_key(), target.namespace);
        // The undo keeps new claims.
        let is_kept = *verb == "delete" && target.row.kind == "PersistentVolumeClaim";
        if is_kept || granted.contains(&scope) {
            continue;
        }
        if is_allowed(verb, target, "", context).await? {
            granted.insert(scope);
        } else if !is_allowed(verb, target, target.name, context).await? {
            fail!(
                "nothing was applied, because --undo-on-failure needs the permission to {verb} {} {:?}; use --wait instead",
                target.row.plural,
                target.name
            );
        }
    }
    Ok(())
}

async fn is_allowed(verb: &str, target: &Target<'_>, name: &str, context: &Context) -> Result<bool> {
    let attributes = json!({
        "verb": verb, "group": target.row.group, "resource": target.row.plural, "namespace": target.namespace, "name": name,
    });
    let response = review(&SELF_ACCESS, json!({"resourceAttributes": attributes}), context).await?;
    Ok(response["status"]["allowed"] == true)
}
