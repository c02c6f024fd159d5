//! `--overrides`: patches a generated object, for fields that have no flag.

use crate::error::{CliError, Result};
use crate::fail;
use crate::merge::{self, NewItems};
use clap::Args;
use kubus_proto::merge_keys;
use serde_json::Value;

/// Flags that patch a generated object before it is created.
#[derive(Args, Clone, Debug)]
pub(super) struct OverrideArgs {
    /// JSON patch to apply to the generated object
    #[arg(long, value_name = "JSON")]
    overrides: Option<String>,
    /// Patch type of --overrides: json, merge or strategic
    #[arg(long, value_name = "TYPE", default_value = "merge")]
    override_type: String,
}

impl OverrideArgs {
    /// The object with the patch in it.
    pub(super) fn apply(&self, mut object: Value) -> Result<Value> {
        let Some(text) = &self.overrides else { return Ok(object) };
        let wrong =
            |reason: String| CliError::message(format!("invalid --overrides, it must be a JSON object: {reason}"));
        let patch: Value = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
        match self.override_type.as_str() {
            "merge" => json_patch::merge(&mut object, &patch),
            "json" => {
                let operations: json_patch::Patch =
                    serde_json::from_value(patch).map_err(|error| wrong(error.to_string()))?;
                json_patch::patch(&mut object, &operations).map_err(|error| wrong(error.to_string()))?;
            }
            "strategic" => {
                let kind = merge_keys::of_kind("", object["kind"].as_str().unwrap_or_default());
                object =
                    merge::apply(kind, &object, &patch, NewItems::Last).map_err(|error| wrong(error.to_string()))?;
            }
            other => fail!("invalid override type: {other}"),
        }
        Ok(object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_are_patched_in_each_language() {
        let pod = json!({"kind": "Pod", "spec": {"containers": [{"name": "a", "image": "x"}]}});
        for (language, text, expected) in [
            ("merge", r#"{"spec": {"containers": [{"name": "b"}]}}"#, json!([{"name": "b"}])),
            (
                "strategic",
                r#"{"spec": {"containers": [{"name": "a", "tty": true}]}}"#,
                json!([{"name": "a", "image": "x", "tty": true}]),
            ),
            ("json", r#"[{"op": "remove", "path": "/spec/containers/0/image"}]"#, json!([{"name": "a"}])),
        ] {
            let args = OverrideArgs { overrides: Some(text.to_owned()), override_type: language.to_owned() };
            assert_eq!(args.apply(pod.clone()).expect(language)["spec"]["containers"], expected, "{language}");
        }
        let args = OverrideArgs { overrides: Some("{".to_owned()), override_type: "merge".to_owned() };
        assert!(args.apply(pod).is_err());
    }
}
