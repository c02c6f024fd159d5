//! Prints the types, bounds and function signatures of rustdoc's JSON, without what callers cannot notice.

use super::index::{Index, list, tagged, text};
use serde_json::Value;

/// Stands for a workspace type without a public path, whose name no program can depend on.
pub const UNNAMEABLE: &str = "{private}";

#[derive(Clone, Copy)]
pub struct Printer<'a> {
    pub index: &'a Index<'a>,
    pub library: &'a Value,
    /// What `Self` stands for, inside an `impl`.
    pub self_type: Option<&'a Value>,
}

impl Printer<'_> {
    pub fn type_name(self, json: &Value) -> String {
        let (kind, inner) = tagged(json);
        let mutability = if inner["is_mutable"] == true { "mut " } else { "" };
        match (kind, self.self_type) {
            ("generic", Some(self_type)) if inner == "Self" => self.type_name(self_type),
            ("generic" | "primitive", _) => text(inner).to_owned(),
            ("resolved_path", _) => self.path(inner),
            ("tuple", _) => format!("({})", join(inner, ", ", |member| self.type_name(member))),
            ("slice", _) => format!("[{}]", self.type_name(inner)),
            ("array", _) => format!("[{}; {}]", self.type_name(&inner["type"]), text(&inner["len"])),
            ("raw_pointer", _) => format!("*{mutability}{}", self.type_name(&inner["type"])),
            ("borrowed_ref", _) => format!(
                "&{}{mutability}{}",
                wrap("", &lifetime(&inner["lifetime"]), " "),
                self.type_name(&inner["type"])
            ),
            ("impl_trait", _) => format!("impl {}", self.bounds(inner)),
            ("dyn_trait", _) => {
                let traits = join(&inner["traits"], " + ", |bound| self.path(&bound["trait"]));
                format!("dyn {traits}{}", wrap(" + ", &lifetime(&inner["lifetime"]), ""))
            }
            ("function_pointer", _) => self.function(inner),
            ("qualified_path", _) => format!("<{}>::{}", self.type_name(&inner["self_type"]), text(&inner["name"])),
            _ => json.to_string(),
        }
    }

    /// A type or a trait, with its arguments.
    pub fn path(self, path: &Value) -> String {
        let name = match self.index.resolve(self.library, &path["id"]) {
            Some(alias) if alias.kind() == "type_alias" && list(&alias.inner()["generics"]["params"]).is_empty() => {
                return Self { library: alias.library, ..self }.type_name(&alias.inner()["type"]);
            }
            Some(item) => self.index.shortest_path(item).unwrap_or(UNNAMEABLE).to_owned(),
            None => foreign_name(&self.library["paths"][path["id"].to_string()]["path"]),
        };
        name + &self.arguments(&path["args"])
    }

    fn arguments(self, json: &Value) -> String {
        let (kind, inner) = tagged(json);
        if kind == "parenthesized" {
            return format!("({}){}", join(&inner["inputs"], ", ", |input| self.type_name(input)), self.output(inner));
        }
        let argument = |argument: &Value| match tagged(argument) {
            ("type", json) => self.type_name(json),
            ("lifetime", name) => lifetime(name),
            (_, constant) => text(&constant["expr"]).to_owned(),
        };
        let constraint = |constraint: &Value| match tagged(&constraint["binding"]) {
            ("equality", term) => format!("{} = {}", text(&constraint["name"]), argument(term)),
            (_, bounds) => format!("{}: {}", text(&constraint["name"]), self.bounds(bounds)),
        };
        let all = list(&inner["args"]).iter().map(argument).chain(list(&inner["constraints"]).iter().map(constraint));
        wrap("<", &join_all(all, ", "), ">")
    }

    pub fn bounds(self, bounds: &Value) -> String {
        join(bounds, " + ", |bound| match tagged(bound) {
            ("trait_bound", inner) if inner["modifier"] == "maybe" => format!("?{}", self.path(&inner["trait"])),
            ("trait_bound", inner) => self.path(&inner["trait"]),
            ("use", captures) => format!("use<{}>", join(captures, ", ", |capture| text(tagged(capture).1).to_owned())),
            (_, name) => text(name).to_owned(),
        })
    }

    /// The generic parameters of an item, and then its `where` clauses.
    pub fn generics(self, item: &Value) -> String {
        let parameters = list(&item["generics"]["params"]).iter().map(|parameter| {
            let name = text(&parameter["name"]);
            match tagged(&parameter["kind"]) {
                // An `impl Trait` parameter, which the function's inputs show.
                (_, inner) if inner["is_synthetic"] == true => String::new(),
                ("type", inner) => {
                    let default =
                        if inner["default"].is_null() { String::new() } else { self.type_name(&inner["default"]) };
                    format!("{name}{}{}", wrap(": ", &self.bounds(&inner["bounds"]), ""), wrap(" = ", &default, ""))
                }
                ("const", inner) => format!("const {name}: {}", self.type_name(&inner["type"])),
                _ => name.to_owned(),
            }
        });
        let predicates = list(&item["generics"]["where_predicates"]).iter().map(|predicate| match tagged(predicate) {
            ("bound_predicate", inner) => {
                format!("{}: {}", self.type_name(&inner["type"]), self.bounds(&inner["bounds"]))
            }
            _ => predicate.to_string(),
        });
        wrap("<", &join_all(parameters.chain(predicates), ", "), ">")
    }

    pub fn function(self, function: &Value) -> String {
        let inputs = join(&function["sig"]["inputs"], ", ", |input| match text(&input[0]) {
            "self" => Self { self_type: None, ..self }.type_name(&input[1]).replace("Self", "self"),
            _ => self.type_name(&input[1]),
        });
        let keyword = if function["header"]["is_async"] == true { "async fn" } else { "fn" };
        format!("{keyword}{}({inputs}){}", self.generics(function), self.output(&function["sig"]))
    }

    fn output(self, signature: &Value) -> String {
        match &signature["output"] {
            Value::Null => String::new(),
            output => format!(" -> {}", self.type_name(output)),
        }
    }
}

/// rustdoc knows where a library defines an item, which is often a private module that an update may rename. So this
/// keeps only the modules that tell namesakes apart.
fn foreign_name(path: &Value) -> String {
    match list(path).iter().map(text).collect::<Vec<_>>()[..] {
        ["std" | "core" | "alloc", module @ ("io" | "fmt"), .., name] => format!("{module}::{name}"),
        ["std" | "core" | "alloc", .., name] => name.to_owned(),
        ["k8s_openapi", .., group, version, _, name] => format!("k8s_openapi::{group}::{version}::{name}"),
        ["tokio", "sync", module, .., name] => format!("tokio::{module}::{name}"),
        [library, .., name] if !library.starts_with("kubus") => format!("{library}::{name}"),
        _ => UNNAMEABLE.to_owned(),
    }
}

fn lifetime(name: &Value) -> String {
    if name == "'_" { String::new() } else { text(name).to_owned() }
}

fn join(values: &Value, separator: &str, print: impl Fn(&Value) -> String) -> String {
    join_all(list(values).iter().map(print), separator)
}

fn join_all(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(separator)
}

/// Nothing if `content` is empty.
pub fn wrap(before: &str, content: &str, after: &str) -> String {
    if content.is_empty() { String::new() } else { format!("{before}{content}{after}") }
}
