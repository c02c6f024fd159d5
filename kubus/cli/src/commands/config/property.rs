//! `kubus config set` and `unset`: single fields by their path, e.g. `clusters.kubus.server`.

use super::entry;
use crate::error::{CliError, Result};
use crate::fail;
use crate::kubeconfig::{Kubeconfig, Section};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::{Value, json};

/// Set a single field in the kubeconfig
#[derive(Args, Clone, Debug)]
pub(super) struct SetArgs {
    /// Path of the field: current-context or SECTION.NAME.FIELD, e.g. clusters.kubus.server
    #[arg(value_name = "PROPERTY")]
    property: String,
    /// New value of the field
    #[arg(value_name = "VALUE")]
    value: String,
    /// For fields that end in -data: treat VALUE as raw bytes instead of base64
    #[arg(long)]
    set_raw_bytes: bool,
}

/// What a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Text,
    Bool,
    /// Bytes in base64.
    Bytes,
}

/// The fields that can be set.
const FIELDS: [(Section, &str, Form); 18] = [
    (Section::Clusters, "server", Form::Text),
    (Section::Clusters, "certificate-authority", Form::Text),
    (Section::Clusters, "certificate-authority-data", Form::Bytes),
    (Section::Clusters, "insecure-skip-tls-verify", Form::Bool),
    (Section::Clusters, "disable-compression", Form::Bool),
    (Section::Clusters, "proxy-url", Form::Text),
    (Section::Clusters, "tls-server-name", Form::Text),
    (Section::Contexts, "cluster", Form::Text),
    (Section::Contexts, "namespace", Form::Text),
    (Section::Contexts, "user", Form::Text),
    (Section::Users, "client-certificate", Form::Text),
    (Section::Users, "client-certificate-data", Form::Bytes),
    (Section::Users, "client-key", Form::Text),
    (Section::Users, "client-key-data", Form::Bytes),
    (Section::Users, "password", Form::Text),
    (Section::Users, "token", Form::Text),
    (Section::Users, "tokenFile", Form::Text),
    (Section::Users, "username", Form::Text),
];

/// What a path leads to.
enum Place<'a> {
    CurrentContext,
    Section(Section),
    Entry(Section, &'a str),
    Field(Section, &'a str, &'static str, Form),
}

impl<'a> Place<'a> {
    fn parse(property: &'a str) -> Result<Self> {
        let (first, rest) = property.split_once('.').map_or((property, None), |(first, rest)| (first, Some(rest)));
        let section = [Section::Clusters, Section::Contexts, Section::Users].into_iter().find(|s| s.keys().0 == first);
        Ok(match (section, rest) {
            (None, _) if property.is_empty() => fail!("you must specify a property"),
            (None, None) if first == "current-context" => Place::CurrentContext,
            (None, _) => fail!("unable to parse {first} after [] at api.Config"),
            (Some(section), None) => Place::Section(section),
            (Some(section), Some(rest)) => {
                // Entry names may contain dots, so the field name is split off from the end.
                let field = rest.rsplit_once('.').and_then(|(name, key)| {
                    let (_, key, form) = FIELDS.iter().find(|(of, known, _)| *of == section && *known == key)?;
                    Some(Place::Field(section, name, key, *form))
                });
                field.unwrap_or(Place::Entry(section, rest))
            }
        })
    }
}

/// Sets a field and returns the message to print.
pub(super) fn set(args: &SetArgs, config: &mut Kubeconfig) -> Result<String> {
    let (property, value) = (&args.property, &args.value);
    let place = Place::parse(property)?;
    if value.is_empty() {
        fail!("you cannot use set to unset a property");
    }
    match place {
        Place::CurrentContext => config.set_current(value),
        Place::Field(section, name, key, form) => {
            let mut fields = entry::read(config, section, name);
            fields.insert(key.to_owned(), form.read(value, args.set_raw_bytes)?);
            entry::write(config, section, name, fields);
        }
        Place::Section(_) | Place::Entry(..) => fail!("can't set a map to a value: {property} has fields of its own"),
    }
    Ok(format!("Property {property:?} set."))
}

/// Removes a field, an entry or a whole section, and returns the message to print.
pub(super) fn unset(property: &str, config: &mut Kubeconfig) -> Result<String> {
    match Place::parse(property)? {
        Place::CurrentContext => config.set_current(""),
        Place::Section(section) => {
            let names: Vec<String> = config.names(section).into_iter().map(str::to_owned).collect();
            for name in names {
                config.remove(section, &name);
            }
        }
        Place::Entry(section, name) => {
            config.remove(section, name);
        }
        Place::Field(section, name, key, _) => {
            if config.entry(section, name).is_none() {
                fail!("current map key `{name}` is invalid");
            }
            let mut fields = entry::read(config, section, name);
            fields.remove(key);
            entry::write(config, section, name, fields);
        }
    }
    Ok(format!("Property {property:?} unset."))
}

impl Form {
    fn read(self, text: &str, is_raw: bool) -> Result<Value> {
        Ok(match self {
            Form::Text => json!(text),
            Form::Bytes if is_raw => json!(STANDARD.encode(text)),
            Form::Bytes => {
                let wrong = |error: base64::DecodeError| {
                    CliError::message(format!("error decoding input value: illegal base64 data: {error}"))
                };
                STANDARD.decode(text).map_err(wrong)?;
                json!(text)
            }
            Form::Bool => match text {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => json!(true),
                "0" | "f" | "F" | "false" | "FALSE" | "False" => json!(false),
                _ => fail!("strconv.ParseBool: parsing {text:?}: invalid syntax"),
            },
        })
    }
}
