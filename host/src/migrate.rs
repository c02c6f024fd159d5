//! Converts the settings that earlier releases saved to their present form. Pure.

use crate::config::field::Field;
use crate::config::node_arguments;
use serde_json::Value;
use std::collections::BTreeMap;

/// Converts the fields of a configuration file that release 0.5.0 or an earlier one has printed.
pub fn printed_settings(fields: &mut BTreeMap<String, Value>) {
    // `false` was printed as a default, and `true` is the default now.
    fields.remove("backup-volumes");
    for (name, value) in fields {
        if name == "node-arguments" {
            let words: Vec<String> = value.as_str().unwrap_or_default().split_whitespace().map(str::to_owned).collect();
            *value = node_arguments::with_units(&words).join(" ").into();
        } else if Field::find(name).is_some_and(|field| field.require_unit(&field.word(value)).is_err()) {
            *value = format!("{}s", value.to_string().trim_matches('"')).into();
        }
    }
}
