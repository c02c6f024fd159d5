//! Lists an API as lines of the form `PATH: FACT`, such that a compatible change only adds lines.
//!
//! Where an addition breaks programs, as a variant of an exhaustive enum does, one line names all members.

use super::index::{Index, Item, list, tagged};
use super::types::{Printer, UNNAMEABLE, wrap};
use serde_json::Value;
use std::collections::BTreeSet;

/// Starts the fact that lists a type's plain traits, which may grow.
pub const TRAITS: &str = "implements ";
/// Starts the fact that a path is another name of a type.
pub const SAME_AS: &str = "same as ";
/// Stable Rust cannot name these.
const UNSTABLE_TRAITS: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

pub fn list_all(index: &Index<'_>) -> BTreeSet<String> {
    let mut lister = Lister::default();
    for (path, item) in &index.paths {
        let is_type = matches!(item.kind(), "struct" | "enum" | "trait")
            || (item.kind() == "type_alias" && !list(&item.inner()["generics"]["params"]).is_empty());
        match index.shortest_path(*item) {
            Some(shortest) if is_type && shortest != path => lister.add(path, &format!("{SAME_AS}{shortest}")),
            _ => lister.item(path, *item, Printer { index, library: item.library, self_type: None }),
        }
    }
    lister.lines
}

#[derive(Default)]
struct Lister {
    lines: BTreeSet<String>,
}

impl Lister {
    fn add(&mut self, path: &str, fact: &str) {
        self.lines.insert(format!("{path}: {fact}"));
    }

    fn item<'a>(&mut self, path: &str, item: Item<'a>, printer: Printer<'a>) {
        let inner = item.inner();
        let generics = printer.generics(inner);
        let bounds = wrap(": ", &printer.bounds(&inner["bounds"]), "");
        let declaration = match item.kind() {
            "function" => printer.function(inner),
            "constant" | "assoc_const" => format!("const {}", printer.type_name(&inner["type"])),
            "static" => format!("static {}", printer.type_name(&inner["type"])),
            "type_alias" => format!("type{generics} = {}", printer.type_name(&inner["type"])),
            "use" => format!("type = {}", printer.path(inner)),
            kind => format!("{kind}{generics}{bounds}"),
        };
        self.add(path, &declaration);
        match item.kind() {
            "function" if inner["header"]["is_const"] == true => self.add(path, "callable in constants"),
            "struct" | "variant" => self.fields(path, item, printer),
            "enum" => self.variants(path, item, printer),
            "trait" => self.trait_members(path, item, printer),
            _ => {}
        }
        self.implementations(path, item, printer);
    }

    fn fields(&mut self, path: &str, item: Item<'_>, printer: Printer<'_>) {
        let (shape, content) = tagged(&item.inner()["kind"]);
        let ids = if shape == "tuple" { content } else { &content["fields"] };
        for field in item.members(ids) {
            self.add(&format!("{path}.{}", field.name()), &format!("field {}", printer.type_name(field.inner())));
        }
        let has_private_fields = content["has_stripped_fields"] == true || list(ids).iter().any(Value::is_null);
        if is_exhaustive(item) && !has_private_fields {
            let fields = if content.is_null() { "its name".to_owned() } else { names(item.members(ids)) };
            self.add(path, &format!("built from {fields}"));
        }
    }

    fn variants<'a>(&mut self, path: &str, item: Item<'a>, printer: Printer<'a>) {
        let variants = || item.members(&item.inner()["variants"]);
        for variant in variants() {
            self.item(&format!("{path}::{}", variant.name()), variant, printer);
        }
        if is_exhaustive(item) {
            self.add(path, &format!("one of {}", names(variants())));
        }
    }

    fn trait_members<'a>(&mut self, path: &str, item: Item<'a>, printer: Printer<'a>) {
        let members = || item.members(&item.inner()["items"]);
        for member in members() {
            self.item(&format!("{path}::{}", member.name()), member, printer);
        }
        let required =
            members().filter(|member| member.inner()["has_body"] != true && member.inner()["value"].is_null());
        self.add(path, &format!("requires {}", names(required)));
        if item.inner()["is_dyn_compatible"] == true {
            self.add(path, "dyn compatible");
        }
    }

    fn implementations<'a>(&mut self, path: &str, item: Item<'a>, printer: Printer<'a>) {
        let mut plain_traits = BTreeSet::new();
        let blocks = item.members(&item.inner()["impls"]).chain(item.members(&item.inner()["implementations"]));
        for block in blocks.filter(|block| block.inner()["is_negative"] != true) {
            let inner = block.inner();
            let printer = Printer { self_type: Some(&inner["for"]), ..printer };
            let generics = printer.generics(inner);
            let self_type = printer.type_name(&inner["for"]);
            let members = block.members(&inner["items"]);
            if inner["trait"].is_null() {
                for member in members {
                    let member_path = format!("{path}::{}", member.name());
                    self.item(&member_path, member, printer);
                    if list(&item.inner()["generics"]["params"])
                        .iter()
                        .any(|parameter| parameter["kind"]["type"].is_object())
                    {
                        self.add(&member_path, &format!("in impl{generics} {self_type}"));
                    }
                }
                continue;
            }
            let trait_name = printer.path(&inner["trait"]);
            let types: String = members
                .filter(|member| member.kind() == "assoc_type")
                .map(|member| format!(", {} = {}", member.name(), printer.type_name(&member.inner()["type"])))
                .collect();
            let fact = format!("impl{generics} {trait_name} for {self_type}{types}");
            if fact.contains(UNNAMEABLE) || UNSTABLE_TRAITS.contains(&trait_name.as_str()) {
                continue;
            }
            let is_foreign = printer.index.resolve(item.library, &inner["trait"]["id"]).is_none();
            let is_plain = is_foreign && self_type == path && types.is_empty() && !trait_name.contains('<');
            if is_plain || inner["is_synthetic"] == true {
                plain_traits.insert(trait_name);
            } else {
                self.add(path, &fact);
            }
        }
        if !plain_traits.is_empty() {
            self.add(path, &format!("{TRAITS}{}", Vec::from_iter(plain_traits).join(", ")));
        }
    }
}

fn is_exhaustive(item: Item<'_>) -> bool {
    !list(&item.json["attrs"]).iter().any(|attribute| attribute == "non_exhaustive")
}

fn names<'a>(items: impl Iterator<Item = Item<'a>>) -> String {
    let mut names: Vec<&str> = items.map(Item::name).collect();
    names.sort_unstable();
    format!("{{{}}}", names.join(", "))
}
