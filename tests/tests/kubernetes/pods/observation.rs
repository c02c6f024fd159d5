//! Turns responses and command output into keys and values that two clusters can be compared by.

use regex::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Characters of a value that a difference shows.
const SHOWN_CHARACTERS: usize = 400;
/// Members that identify an item of a list better than its index.
const LIST_KEYS: [&str; 3] = ["mountPath", "name", "type"];

/// What one step observed on one cluster.
pub struct Observation {
    /// The HTTP status or the exit code.
    pub code: i32,
    /// The response or the output.
    pub text: String,
    values: BTreeMap<String, String>,
}

impl Observation {
    /// Keeps an object's status, the reasons in a list of events, the message of an error, or the lines of a text.
    pub fn new(code: i32, text: String) -> Self {
        let mut values = BTreeMap::from([("code".to_owned(), code.to_string())]);
        let object: Value = serde_json::from_str(&text).unwrap_or_default();
        match object["kind"].as_str() {
            Some("EventList") => values.extend(object["items"].as_array().into_iter().flatten().map(|event| {
                let words = [&event["type"], &event["reason"], &event["involvedObject"]["fieldPath"]];
                (words.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" "), "present".to_owned())
            })),
            Some("Status") => flatten("message", &object["message"], &mut values),
            Some(_) => flatten("", &object["status"], &mut values),
            None => values.extend(text.split('\n').enumerate().map(|(index, line)| match line.split_once(": ") {
                Some((key, value)) => (key.to_owned(), value.to_owned()),
                None if line.is_empty() => ("empty line".to_owned(), String::new()),
                None => (format!("line {}", index + 1), line.to_owned()),
            })),
        }
        Self { code, text, values }
    }

    /// Whether a pattern occurs in the sorted `key: value` lines or in the text.
    pub fn matches(&self, pattern: &Regex) -> bool {
        let lines: Vec<String> = self.values.iter().map(|(key, value)| format!("{key}: {value}")).collect();
        pattern.is_match(&lines.join("\n")) || pattern.is_match(&self.text)
    }

    /// A line for each key whose value differs.
    pub fn differences(&self, expected: &Self) -> Vec<String> {
        let show = |value: Option<&String>| match value {
            Some(value) => Value::from(value.chars().take(SHOWN_CHARACTERS).collect::<String>()).to_string(),
            None => "nothing".to_owned(),
        };
        let keys: BTreeSet<&String> = self.values.keys().chain(expected.values.keys()).collect();
        let pairs = keys.into_iter().map(|key| (key, self.values.get(key), expected.values.get(key)));
        let differing = pairs.filter(|(_, ours, theirs)| ours != theirs);
        differing.map(|(key, ours, theirs)| format!("{key}: {}, expected {}", show(ours), show(theirs))).collect()
    }
}

fn flatten(path: &str, value: &Value, values: &mut BTreeMap<String, String>) {
    let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    match value {
        Value::Null => {}
        Value::Object(members) => members.iter().for_each(|(key, member)| flatten(&below(key), member, values)),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let key = LIST_KEYS.iter().find_map(|key| item[*key].as_str());
                flatten(&below(key.unwrap_or(&index.to_string())), item, values);
            }
        }
        Value::String(text) => _ = values.insert(path.to_owned(), text.clone()),
        other => _ = values.insert(path.to_owned(), other.to_string()),
    }
}
