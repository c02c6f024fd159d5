//! Decides whether a released signature still holds, under whatever path its types have now.

use super::index::Index;
use super::signatures::{self, SAME_AS, TRAITS};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};

pub struct Api {
    lines: BTreeSet<String>,
    /// The shortest path of a type, by each of its other paths.
    aliases: HashMap<String, String>,
}

impl Api {
    /// Takes rustdoc's JSON of each library.
    pub fn new(libraries: &[Value]) -> Self {
        let lines = signatures::list_all(&Index::new(libraries));
        let alias = |line: &String| {
            let (path, fact) = line.split_once(": ")?;
            Some((path.to_owned(), fact.strip_prefix(SAME_AS)?.to_owned()))
        };
        Self { aliases: lines.iter().filter_map(alias).collect(), lines }
    }

    /// The signatures among the lines of `released` that no longer hold.
    pub fn missing(&self, released: &str) -> Vec<String> {
        let current = self.normalize_all(self.lines.iter().map(String::as_str));
        released.lines().flat_map(split_traits).filter(|line| !current.contains(&self.normalize(line))).collect()
    }

    /// The lines that `released` does not imply.
    pub fn added_since(&self, released: &str) -> String {
        let verbatim: HashSet<&str> = released.lines().collect();
        let known = self.normalize_all(released.lines());
        let is_new = |line: &&String| {
            // Normalized, all aliases of a type are one line.
            if line.contains(SAME_AS) {
                return !verbatim.contains(line.as_str());
            }
            split_traits(line).iter().any(|part| !known.contains(&self.normalize(part)))
        };
        self.lines.iter().filter(is_new).map(|line| format!("{line}\n")).collect()
    }

    /// Of the lines about the same path, the one that starts most like `released`.
    pub fn successor(&self, released: &str) -> Option<&str> {
        let released = self.normalize(released);
        let subject = released.split_inclusive(": ").next()?;
        let common_prefix =
            |line: &&String| line.bytes().zip(released.bytes()).take_while(|(now, was)| now == was).count();
        self.lines.iter().filter(|line| line.starts_with(subject)).max_by_key(common_prefix).map(String::as_str)
    }

    fn normalize_all<'a>(&self, lines: impl Iterator<Item = &'a str>) -> HashSet<String> {
        lines.flat_map(split_traits).map(|line| self.normalize(&line)).collect()
    }

    /// Replaces each path of a type, also in front of a member's name, with its shortest one.
    fn normalize(&self, line: &str) -> String {
        // rustdoc lists an `impl` with those of its types that are in its crate, which a move changes.
        let line = line.find(": impl ").or_else(|| line.find(": impl<")).map_or(line, |start| &line[start..]);
        let ends_path = |letter: char| !letter.is_alphanumeric() && !"_:".contains(letter);
        let replace = |word: &str| {
            let path = word.trim_end_matches(ends_path).trim_end_matches(':');
            let parent = path.rsplit_once("::").map_or(path, |(parent, _)| parent);
            match self.aliases.get_key_value(path).or_else(|| self.aliases.get_key_value(parent)) {
                Some((alias, shortest)) => word.replacen(alias, shortest, 1),
                None => word.to_owned(),
            }
        };
        line.split_inclusive(ends_path).map(replace).collect()
    }
}

/// One line for each trait of a list, and any other line as it is.
fn split_traits(line: &str) -> Vec<String> {
    match line.split_once(TRAITS) {
        Some((subject, traits)) => traits.split(", ").map(|name| format!("{subject}{TRAITS}{name}")).collect(),
        None => vec![line.to_owned()],
    }
}
