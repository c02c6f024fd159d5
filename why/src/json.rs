//! Reads fields of objects of any kind, and formats untrusted text.

use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;

/// The longest line of a report, in characters.
const LINE_LIMIT: usize = 1_000;
/// The most names in one enumeration.
const NAMES_LIMIT: usize = 5;

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// A number or a string, such as a port, without quotes.
pub fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub fn string_map(value: &Value) -> BTreeMap<String, String> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), text(value).to_owned())).collect()
}

/// A map of labels as `a=1,b=2`.
pub fn labels_text(labels: &Value) -> String {
    string_map(labels).iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

pub fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

pub fn created(object: &Value) -> &Value {
    &object["metadata"]["creationTimestamp"]
}

pub fn is_deleting(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// The owner reference of an object's controller.
pub fn controller(object: &Value) -> Option<&Value> {
    list(&object["metadata"]["ownerReferences"]).iter().find(|owner| owner["controller"] == true)
}

/// The status condition of this type, if it has this status.
pub fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    list(&object["status"]["conditions"]).iter().find(|found| found["type"] == kind && found["status"] == status)
}

/// The message of a condition or event, or else its reason.
pub fn message(of: &Value) -> &str {
    Some(text(&of["message"]).trim()).filter(|message| !message.is_empty()).unwrap_or(text(&of["reason"]))
}

/// When an event was last seen.
pub fn last_seen(event: &Value) -> &Value {
    let times = [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
    times.into_iter().find(|time| time.is_string()).unwrap_or(created(event))
}

/// The last event with one of these reasons.
pub fn last_event<'a>(events: &[&'a Value], reasons: &[&str]) -> Option<&'a Value> {
    events.iter().rev().copied().find(|event| reasons.contains(&text(&event["reason"])))
}

/// The word after `marker` in a message, without quotes and punctuation.
pub fn word_after<'a>(message: &'a str, marker: &str) -> Option<&'a str> {
    let word = message.split_once(marker)?.1.split_whitespace().next()?;
    Some(word.trim_matches(['"', '\'', ',', ':', ';']))
}

/// `a, b, c and 4 more`.
pub fn enumerate<T: ToString>(items: &[T]) -> String {
    let first = items.iter().take(NAMES_LIMIT).map(T::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(NAMES_LIMIT) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// `1 pod`, `2 pods`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// One word for a POSIX shell.
pub fn quoted(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=,@".contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Text as one line of limited length. Logs and messages come from workloads, and must not control a terminal.
pub fn one_line(text: &str) -> String {
    let mut characters = text.trim_end().chars().map(|c| if c.is_control() { ' ' } else { c });
    let line: String = characters.by_ref().take(LINE_LIMIT).collect();
    if characters.next().is_some() { line + "…" } else { line }
}
