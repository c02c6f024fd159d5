//! Policy bindings: the scope of a policy, its parameters, and the actions on failure.

use crate::admission::dynamic::matching::Matcher;
use kubus_proto::KindRow;
use kubus_storage::state::State;
use serde_json::Value;

/// One binding.
#[derive(Debug)]
pub(super) struct Binding {
    /// Its name.
    pub(super) name: String,
    /// Name of the policy.
    pub(super) policy: String,
    /// Further restricts the requests that the policy matches.
    pub(super) matcher: Option<Matcher>,
    /// `validationActions`: Deny, Warn or Audit.
    pub(super) actions: Vec<String>,
    /// `paramRef`; null if there is none.
    pub(super) param_ref: Value,
}

/// All bindings of the kind `row`, ordered by name.
pub(super) fn bindings(row: &KindRow, state: &State) -> Vec<Binding> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let read = |name: &str, binding: &Value| {
        let spec = &binding["spec"];
        Binding {
            name: name.to_owned(),
            policy: text(&spec["policyName"]),
            matcher: spec["matchResources"].is_object().then(|| Matcher::read(&spec["matchResources"])),
            actions: spec["validationActions"].as_array().into_iter().flatten().map(text).collect(),
            param_ref: spec["paramRef"].clone(),
        }
    };
    let all = state.list(&row.resource_key(), None, None);
    all.filter_map(|(name, object)| Some(read(&name.name, &object.decode().ok()?))).collect()
}
