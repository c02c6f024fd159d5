//! How results are printed: `-o wide|yaml|json|name|jsonpath=…|custom-columns=…` and tables.

mod custom_columns;
mod output_args;
pub mod sort;
mod table;
pub mod tabwriter;

pub use output_args::OutputArgs;
pub use table::{TableOptions, TablePrinter, table_of};

use crate::error::{CliError, Result, go_error_text};
use crate::fail;
use crate::jsonpath::{self, Missing};
use custom_columns::CustomColumns;
use kubus_formats::go_template;
use kubus_formats::yaml::{to_kyaml, to_yaml};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use kubus_proto::go_format::{quoted, syntax};
use kubus_proto::{KindRow, kinds};
use serde_json::Value;

const FORMATS: &str = "custom-columns,custom-columns-file,go-template,go-template-file,json,jsonpath,jsonpath-as-json,\
                       jsonpath-file,kyaml,name,template,templatefile,wide,yaml";

/// What `-o` asks for.
#[derive(Clone, Debug)]
pub enum Output {
    /// The server's table, with all columns where `wide`.
    Table {
        /// `-o wide`
        wide: bool,
    },
    /// `-o yaml`
    Yaml,
    /// `-o kyaml`
    Kyaml,
    /// `-o json`
    Json,
    /// `-o name`
    Name,
    /// `-o jsonpath=…`, and how it is written
    JsonPath(Box<jsonpath::Template>, String),
    /// `-o jsonpath-as-json=…`
    JsonPathAsJson(Box<jsonpath::Template>, String),
    /// `-o go-template=…`
    GoTemplate(Box<go_template::Template>, String),
    /// `-o custom-columns=…`
    CustomColumns(Box<CustomColumns>),
}

impl Output {
    /// Reads the value of `-o`.
    pub fn parse(text: Option<&str>) -> Result<Self> {
        Self::with_template(text.unwrap_or_default(), "", Missing::Empty)
    }

    /// Reads the value of `-o`, which may leave its template to `--template`.
    fn with_template(text: &str, template: &str, missing: Missing) -> Result<Self> {
        let (format, argument) = match text.split_once('=') {
            Some((format, argument)) => (format, if argument.is_empty() { template } else { argument }),
            None if text.is_empty() && !template.is_empty() => ("go-template", template),
            None => (text, template),
        };
        let takes_template =
            matches!(format.trim_end_matches("-file"), "jsonpath" | "jsonpath-as-json" | "go-template")
                || matches!(format, "template" | "templatefile");
        if takes_template && argument.is_empty() {
            fail!("template format specified but no template given");
        }
        if format.starts_with("custom-columns") && argument.is_empty() {
            fail!("custom-columns format specified but no custom columns given");
        }
        let read = || {
            kubus_manifest::read_text(argument, SMALL_FILE_LIMIT_BYTES).map_err(|error| {
                CliError::message(format!(
                    "error reading --template {argument}, open {argument}: {}",
                    go_error_text(&error)
                ))
            })
        };
        let path = |text: String| -> Result<_> {
            let template = jsonpath::Template::parse(&text)
                .map_err(|error| CliError::message(format!("error parsing jsonpath {text}, {error}")))?;
            Ok((Box::new(template.with_missing(missing)), text))
        };
        let go = |text: String| -> Result<_> {
            let template = go_template::Template::parse(&text)
                .map_err(|error| CliError::message(format!("error parsing template {text}, {error}")))?;
            Ok(Output::GoTemplate(Box::new(template.strict(missing == Missing::Refused)), text))
        };
        Ok(match format {
            "" => Output::Table { wide: false },
            "wide" => Output::Table { wide: true },
            "yaml" => Output::Yaml,
            "kyaml" => Output::Kyaml,
            "json" => Output::Json,
            "name" => Output::Name,
            "jsonpath" => path(argument.to_owned()).map(|(template, text)| Output::JsonPath(template, text))?,
            "jsonpath-file" => path(read()?).map(|(template, text)| Output::JsonPath(template, text))?,
            "jsonpath-as-json" => {
                path(argument.to_owned()).map(|(template, text)| Output::JsonPathAsJson(template, text))?
            }
            "go-template" | "template" => go(argument.to_owned())?,
            "go-template-file" | "templatefile" => go(read()?)?,
            "custom-columns" => Output::CustomColumns(Box::new(CustomColumns::parse(argument)?)),
            "custom-columns-file" => Output::CustomColumns(Box::new(CustomColumns::parse_file(&read()?)?)),
            _ => fail!(
                "unable to match a printer suitable for the output format {text:?}, allowed formats are: {FORMATS}"
            ),
        })
    }

    /// Whether the server's table is printed.
    pub fn is_table(&self) -> bool {
        matches!(self, Output::Table { .. })
    }

    /// The same with or without the headers of columns.
    pub fn with_headers(self, headers: bool) -> Self {
        match self {
            Output::CustomColumns(columns) => Output::CustomColumns(Box::new(columns.with_headers(headers))),
            other => other,
        }
    }

    /// One object, or a List, as text. Tables are not printed here.
    pub fn render(&self, object: &Value) -> Result<String> {
        Ok(match self {
            Output::Yaml => to_yaml(object),
            Output::Kyaml => to_kyaml(object),
            Output::Json => to_json(object),
            Output::Name | Output::Table { .. } => names(object),
            Output::JsonPath(template, text) => {
                template.render(object).map_err(|error| jsonpath_error(text, &error, object))?
            }
            Output::JsonPathAsJson(template, text) => {
                let found = template.results(object).map_err(|error| jsonpath_error(text, &error, object))?;
                let list = |found: Vec<&Value>| to_json(&Value::Array(found.into_iter().cloned().collect()));
                found.into_iter().map(list).collect()
            }
            Output::GoTemplate(template, text) => match template.render(object) {
                (printed, Ok(())) => printed,
                (_, Err(error)) => fail!("error executing template {}: {error}", quoted(text)),
            },
            Output::CustomColumns(columns) => columns.render(object)?,
        })
    }
}

fn jsonpath_error(text: &str, error: &jsonpath::JsonPathError, object: &Value) -> CliError {
    CliError::message(format!(
        "error executing jsonpath {}: Error executing template: {error}. Printing more information for debugging the \
         template:\n\ttemplate was:\n\t\t{text}\n\tobject given to jsonpath engine was:\n\t\t{}\n\n",
        quoted(text),
        syntax(object)
    ))
}

/// JSON as kubectl prints it: sorted keys, a four-space indent and a trailing newline.
pub fn to_json(value: &Value) -> String {
    let sorted = sorted(value);
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    // Writing a Value into memory cannot fail.
    let _ = serde::Serialize::serialize(&sorted, &mut serializer);
    out.push(b'\n');
    // These characters occur only inside strings, where Go escapes them for HTML.
    let text = String::from_utf8_lossy(&out);
    text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

/// The same value with the keys of every map in order.
pub fn sorted(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let mut entries: Vec<_> = map.iter().collect();
            entries.sort_by(|a, b| a.0.cmp(b.0));
            Value::Object(entries.into_iter().map(|(k, v)| (k.clone(), sorted(v))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(sorted).collect()),
        other => other.clone(),
    }
}

/// Removes `managedFields`, which are hidden unless requested.
pub fn without_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
}

/// `deployment.apps/web`, as commands name what they did.
pub fn full_name(row: &KindRow, name: &str) -> String {
    format!("{}/{name}", qualified_singular(row))
}

/// `deployment.apps "web"`, as `delete` names it.
pub fn quoted_name(row: &KindRow, name: &str) -> String {
    format!("{} {name:?}", qualified_singular(row))
}

fn qualified_singular(row: &KindRow) -> String {
    kubus_proto::status::qualified(row.singular, row.group)
}

fn names(object: &Value) -> String {
    let items: Vec<&Value> = match object["items"].as_array() {
        Some(items) => items.iter().collect(),
        None => vec![object],
    };
    items
        .into_iter()
        .map(|item| {
            let text = |v: &Value| v.as_str().unwrap_or_default().to_owned();
            let name = text(&item["metadata"]["name"]);
            match kinds::by_kind(&text(&item["apiVersion"]), &text(&item["kind"])) {
                Some(row) => format!("{}\n", full_name(row, &name)),
                None => {
                    let api_version = text(&item["apiVersion"]);
                    let group = api_version.split_once('/').map_or("", |(group, _)| group);
                    let kind = text(&item["kind"]).to_lowercase();
                    format!("{}/{name}\n", kubus_proto::status::qualified(&kind, group))
                }
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_are_printed_in_every_format() {
        let object = json!({"kind": "Deployment", "apiVersion": "apps/v1", "metadata": {"name": "web", "labels": {}}});
        for (format, expected) in [
            ("name", "deployment.apps/web\n"),
            ("yaml", "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  labels: {}\n  name: web\n"),
            (
                "json",
                "{\n    \"apiVersion\": \"apps/v1\",\n    \"kind\": \"Deployment\",\n    \"metadata\": {\n        \"labels\": {},\n        \"name\": \"web\"\n    }\n}\n",
            ),
            ("jsonpath={.metadata.name}", "web"),
            ("custom-columns=NAME:.metadata.name,X:.spec.x", "NAME   X\nweb    <none>\n"),
        ] {
            let output = Output::parse(Some(format)).expect(format);
            assert_eq!(output.render(&object).expect(format), expected, "{format}");
        }
        for format in ["xml", "jsonpath", "jsonpath={.a", "custom-columns=A"] {
            assert!(Output::parse(Some(format)).is_err(), "{format}");
        }
    }
}
