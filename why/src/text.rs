//! Formats and searches untrusted text.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;

/// The longest line of a report, in characters.
const LINE_LIMIT: usize = 1_000;
/// The most names in one enumeration.
const NAMES_LIMIT: usize = 5;

/// A port's number or name.
pub fn port_text(port: &IntOrString) -> String {
    match port {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name.clone(),
    }
}

/// A map of labels as `a=1,b=2`.
pub fn labels_text(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// The message of a status, condition or event, or else its reason.
pub fn message<'a>(message: &'a str, reason: &'a str) -> &'a str {
    Some(message.trim()).filter(|message| !message.is_empty()).unwrap_or(reason)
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

/// A log line without its colour codes.
pub fn without_colours(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let first = parts.next().unwrap_or_default().to_owned();
    let is_parameter = |c: char| c.is_ascii_digit() || c == ';';
    parts.fold(first, |line, part| line + part.trim_start_matches(is_parameter).strip_prefix('m').unwrap_or(part))
}

/// Text as one line of limited length. Logs and messages come from workloads, and must not control a terminal.
pub fn one_line(text: &str) -> String {
    let mut characters = text.trim_end().chars().map(|c| if c.is_control() { ' ' } else { c });
    let line: String = characters.by_ref().take(LINE_LIMIT).collect();
    if characters.next().is_some() { line + "…" } else { line }
}

/// Whether `text` contains one of `signs`, in any case. They are in lower case, with `|` between them.
pub fn has_any(text: &str, signs: &str) -> bool {
    let text = text.to_ascii_lowercase();
    signs.split('|').any(|sign| text.contains(sign))
}

/// Whether `text` contains `word`, and not just as a part of a longer name or number.
pub fn has_word(text: &str, word: &str) -> bool {
    let continues = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    !word.is_empty()
        && text
            .match_indices(word)
            .any(|(at, _)| !text[..at].ends_with(continues) && !text[at + word.len()..].starts_with(continues))
}

/// Whether two names differ only by case, separators, a typing error, or a prefix or suffix.
pub fn is_similar(first: &str, second: &str) -> bool {
    let [first, second] = [first, second].map(|name| name.to_lowercase().replace(['_', '-', '.'], " "));
    let (short, long) = if first.len() < second.len() { (first, second) } else { (second, first) };
    let typing_errors = usize::from(long.len() > 3) + usize::from(long.len() > 15);
    let is_abbreviated = short.contains(' ') && long.starts_with(&short);
    has_word(&long, &short)
        || is_abbreviated
        || long.len() - short.len() <= typing_errors && strsim::osa_distance(&short, &long) <= typing_errors
}

/// A text with a URL's login, from the `@` after that on. A login may have any character, so it ends at the last `@`.
pub fn without_login(text: &str) -> &str {
    text.rfind('@').filter(|at| text[..*at].contains("://")).map_or(text, |at| &text[at..])
}
