//! The contents of an nftables table as data, and the script that turns one state into the next. Pure.

use super::family::Family;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// Makes text safe for an nftables identifier: every other character becomes `-`, so that it cannot end the name early.
pub fn name(text: &str) -> String {
    let can_be = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-' | '_' | '/');
    text.chars().map(|letter| if can_be(letter) { letter } else { '-' }).collect()
}

/// A part of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// Rules of each chain.
    pub chains: BTreeMap<String, Vec<String>>,
    /// Session affinity sets, with their timeouts in seconds.
    pub clients: BTreeMap<String, u32>,
    /// Elements of the sets and maps that every table has; in a map, `key : verdict`.
    pub sets: BTreeMap<&'static str, BTreeSet<String>>,
}

impl Content {
    /// The script that turns `before` into `self` and touches nothing else. Empty if they are equal.
    pub fn after(&self, before: &Content, family: Family, name: &str) -> String {
        let table = format!("{family} {name}");
        let mut script = String::new();
        let mut say = |line: String| writeln!(script, "{line}").unwrap_or_default();
        for (clients, seconds) in self.clients.iter().filter(|(name, _)| !before.clients.contains_key(*name)) {
            let about =
                format!("type {}; flags dynamic,timeout; timeout {seconds}s; size 65536;", family.address_type());
            say(format!("add set {table} {clients} {{ {about} }}"));
        }
        let changed: Vec<_> =
            self.chains.iter().filter(|(name, rules)| before.chains.get(*name) != Some(rules)).collect();
        for (chain, _) in changed.iter().filter(|(name, _)| !before.chains.contains_key(*name)) {
            say(format!("add chain {table} {chain}"));
        }
        for (chain, rules) in changed {
            say(format!("flush chain {table} {chain}"));
            rules.iter().for_each(|rule| say(format!("add rule {table} {chain} {rule}")));
        }
        let none = BTreeSet::new();
        let names: BTreeSet<&str> = before.sets.keys().chain(self.sets.keys()).copied().collect();
        for set in names {
            let [old, new] = [before, self].map(|content| content.sets.get(set).unwrap_or(&none));
            let list = |items: Vec<&str>| items.join(", ");
            // An element is removed by its key alone.
            let gone: Vec<&str> =
                old.difference(new).map(|element| element.split(" : ").next().unwrap_or_default()).collect();
            if !gone.is_empty() {
                say(format!("delete element {table} {set} {{ {} }}", list(gone)));
            }
            let added: Vec<&str> = new.difference(old).map(String::as_str).collect();
            if !added.is_empty() {
                say(format!("add element {table} {set} {{ {} }}", list(added)));
            }
        }
        let gone: Vec<_> = before.chains.keys().filter(|chain| !self.chains.contains_key(*chain)).collect();
        gone.iter().for_each(|chain| say(format!("flush chain {table} {chain}")));
        gone.iter().for_each(|chain| say(format!("delete chain {table} {chain}")));
        let gone = before.clients.keys().filter(|clients| !self.clients.contains_key(*clients));
        gone.for_each(|clients| say(format!("delete set {table} {clients}")));
        script
    }

    /// Adds elements to a set or map.
    pub fn put(&mut self, set: &'static str, elements: impl IntoIterator<Item = String>) {
        self.sets.entry(set).or_default().extend(elements);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_only_what_names_can_have() {
        for (text, expected) in [
            ("default/web.a_b/tcp-80", "default/web.a_b/tcp-80"),
            ("ingress-fd00::1", "ingress-fd00--1"),
            ("u1 accept; add table ip x\n# {", "u1-accept--add-table-ip-x----"),
        ] {
            assert_eq!(name(text), expected);
        }
    }
}
