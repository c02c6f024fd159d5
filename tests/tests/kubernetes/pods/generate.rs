//! Expands `template.yaml` into the case of a seed.

use super::case::{Case, Step};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// Pods listen on one of these ports, which lie below the ephemeral and the node ports.
const PORTS: std::ops::Range<u64> = 20_000..30_000;

/// The content of `template.yaml`.
#[derive(Deserialize)]
pub struct Template {
    /// Steps that run once, before all cases.
    pub setup: Vec<Step>,
    /// Regular expressions and their replacements.
    pub rewrites: Vec<(String, String)>,
    case: Value,
}

impl Template {
    pub fn case(&self, seed: u64) -> Case {
        let mut case = expand(&self.case, &mut StdRng::seed_from_u64(seed));
        case["pod"]["spec"]["containers"] = json!([case["main"].take()]);
        let port = (PORTS.start + seed % (PORTS.end - PORTS.start)).to_string();
        let replacements = [
            ("@URL@", "/api/v1/namespaces/default/pods/@POD@"),
            ("@POD@", &format!("pod-{seed}")),
            ("\"@PORT@\"", &port),
            ("@PORT@", &port),
        ];
        let case = replacements.iter().fold(case, |case, (from, to)| replace(&case, from, to));
        serde_json::from_value(case).expect("the template yields a case")
    }
}

/// Replaces text in the JSON form of a value.
pub fn replace(value: &Value, from: &str, to: &str) -> Value {
    serde_json::from_str(&value.to_string().replace(from, to)).expect("the replacement is valid in JSON")
}

/// Makes every choice in a template. Null means that the value is left out.
fn expand(template: &Value, random: &mut StdRng) -> Value {
    match template {
        Value::Array(items) => items.iter().map(|item| expand(item, random)).filter(|item| !item.is_null()).collect(),
        Value::Object(members) => expand_mapping(members, random),
        scalar => scalar.clone(),
    }
}

fn expand_mapping(members: &Map<String, Value>, random: &mut StdRng) -> Value {
    let number = |key: &str| members.get(key).and_then(Value::as_u64);
    let list = |key: &str| members.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    if let Some(percent) = number("percent") {
        return if random.random_range(0..100) < percent { expand(&members["then"], random) } else { Value::Null };
    }
    if let Some(times) = number("times") {
        let values = (0..times).map(|index| replace(&expand(&members["each"], random), "@I@", &index.to_string()));
        return values.fold(Value::Null, merge);
    }
    let mut plain: Map<String, Value> = members
        .iter()
        .filter(|(key, _)| !matches!(key.as_str(), "all_of" | "one_of"))
        .map(|(key, value)| (key.clone(), expand(value, random)))
        .collect();
    let is_only_choice = plain.is_empty() && !members.is_empty();
    plain.retain(|_, value| !value.is_null());
    let start = if is_only_choice { Value::Null } else { Value::Object(plain) };
    let chosen = list("one_of").choose(random);
    list("all_of").iter().chain(chosen).map(|part| expand(part, random)).fold(start, merge)
}

fn merge(first: Value, second: Value) -> Value {
    match (first, second) {
        (Value::Object(mut first), Value::Object(second)) => {
            for (key, value) in second {
                let member = first.entry(key).or_insert(Value::Null);
                *member = merge(member.take(), value);
            }
            Value::Object(first)
        }
        (Value::Array(first), Value::Array(second)) => first.into_iter().chain(second).collect(),
        (first, Value::Null) => first,
        (_, second) => second,
    }
}
