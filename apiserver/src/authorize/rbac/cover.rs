//! Checks that a user's permissions cover those that it grants.

use kubus_proto::policy_rule::{PolicyRule, quoted};
pub use kubus_proto::policy_rule::{compact, missing};
use kubus_proto::user::UserInfo;
use std::collections::BTreeSet;

/// Fails with Kubernetes' message unless `held` covers `granted`.
pub fn confirm(user: &UserInfo, held: &[&PolicyRule], granted: &[PolicyRule]) -> Result<(), String> {
    let missing = missing(held, granted);
    if missing.is_empty() {
        return Ok(());
    }
    let texts: BTreeSet<String> = compact(missing).iter().map(PolicyRule::to_string).collect();
    let texts: Vec<String> = texts.into_iter().collect();
    Err(format!(
        "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        user.name,
        quoted(&user.groups),
        texts.join("\n")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn rules(value: Value) -> Vec<PolicyRule> {
        serde_json::from_value(value).expect("rules")
    }

    #[test]
    fn the_refusal_names_what_is_missing() {
        let user = UserInfo { name: "jane".into(), groups: vec!["dev".into(), "b".into()], ..UserInfo::default() };
        let granted = rules(json!([
            {"verbs": ["get", "list"], "apiGroups": [""], "resources": ["secrets"]},
            {"verbs": ["get"], "nonResourceURLs": ["/metrics"]},
        ]));
        assert_eq!(
            confirm(&user, &[], &granted).expect_err("refused"),
            "user \"jane\" (groups=[\"dev\" \"b\"]) is attempting to grant RBAC permissions not currently held:\n\
             {APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\" \"list\"]}\n\
             {NonResourceURLs:[\"/metrics\"], Verbs:[\"get\"]}"
        );
    }
}
