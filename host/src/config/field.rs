//! What is known about each field of [`HostConfig`], and the operations that work on all fields alike.

use super::value::Syntax;
use super::{FIELDS, HostConfig};
use anyhow::{Context, anyhow, bail, ensure};
use kubus_proto::time_span::{TimeSpan, TimeSpanError};
use serde_json::Value;
use std::path::Path;

/// The hosts that share a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All control planes have the same value; see `cluster_settings`.
    Cluster,
    /// Each control plane has its own value.
    ControlPlane,
    /// Each host has its own value.
    Node,
}

impl Scope {
    /// The heading of its fields in the help and the reference.
    pub fn heading(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster settings",
            Self::ControlPlane => "Control plane settings",
            Self::Node => "Node settings",
        }
    }
}

/// What a worker does when it is given a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnWorker {
    Accept,
    /// It has no effect there, but release 0.3.0 accepted it.
    Warn,
    Refuse,
}

/// What a new cluster has without a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    Nothing,
    /// A value in the field's syntax.
    Value(&'static str),
    /// The description of a value that depends on something else.
    Derived(&'static str),
}

/// The properties that the table of fields spells out.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    pub scope: Scope,
    /// The placeholder of the value in the help.
    pub value_name: &'static str,
    pub default: Fallback,
    pub variable: Option<&'static str>,
    pub on_worker: OnWorker,
    /// Whether `kubus join` lacks it.
    pub is_of_first_host: bool,
    /// Whether its flag needs no value.
    pub is_switch: bool,
    /// What separates the items of a list in one word.
    pub separator: Option<char>,
    /// Whether a repeated flag adds to the list, instead of replacing it.
    pub is_repeatable: bool,
    /// Whether it is passed on as the node agent's flag of the same name.
    pub is_of_agent: bool,
}

impl Definition {
    pub fn new(scope: Scope, value_name: &'static str) -> Self {
        Self {
            scope,
            value_name,
            default: Fallback::Nothing,
            variable: None,
            on_worker: if scope == Scope::Node { OnWorker::Accept } else { OnWorker::Refuse },
            is_of_first_host: false,
            is_switch: false,
            separator: Some(','),
            is_repeatable: false,
            is_of_agent: false,
        }
    }

    pub fn default(self, value: &'static str) -> Self {
        Self { default: Fallback::Value(value), ..self }
    }

    pub fn derived(self, description: &'static str) -> Self {
        Self { default: Fallback::Derived(description), ..self }
    }

    pub fn variable(self, name: &'static str) -> Self {
        Self { variable: Some(name), ..self }
    }

    pub fn on_worker(self, on_worker: OnWorker) -> Self {
        Self { on_worker, ..self }
    }

    /// A worker's printed configuration has these too, so it accepts them.
    pub fn of_first_host(self) -> Self {
        Self { is_of_first_host: true, on_worker: OnWorker::Accept, ..self }
    }

    pub fn switch(self) -> Self {
        Self { is_switch: true, ..self }
    }

    pub fn separator(self, separator: Option<char>) -> Self {
        Self { separator, ..self }
    }

    pub fn repeatable(self) -> Self {
        Self { is_repeatable: true, ..self }
    }
}

/// One field of [`HostConfig`], with functions that hide its type.
pub struct Field {
    /// Its name in Rust, which is its flag's ID.
    pub id: &'static str,
    /// Its name in the file and as a flag.
    pub name: String,
    pub help: &'static str,
    pub definition: Definition,
    pub syntax: Syntax,
    pub is_list: bool,
    /// Parses and checks a value, and stores it.
    pub store: fn(&mut HostConfig, &[String]) -> anyhow::Result<()>,
    pub load: fn(&HostConfig) -> Option<Value>,
    /// Copies the field from the second argument to the first.
    pub copy: fn(&mut HostConfig, &HostConfig),
}

impl Field {
    pub fn find(name: &str) -> Option<&'static Self> {
        FIELDS.iter().find(|field| field.name == name)
    }

    pub fn is_set(&self, config: &HostConfig) -> bool {
        (self.load)(config).is_some()
    }

    /// Refuses a duration that a user gives without a unit. The parsers accept one, because releases have saved such.
    pub fn require_unit(&self, text: &str) -> anyhow::Result<()> {
        match text.parse::<TimeSpan>() {
            Err(error @ TimeSpanError::NoUnit(_)) if self.definition.value_name == "DURATION" => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Its default, for people.
    pub fn default_text(&self) -> Option<&'static str> {
        match self.definition.default {
            Fallback::Nothing => None,
            Fallback::Value(text) | Fallback::Derived(text) => Some(text),
        }
    }

    /// Sets it from the values of its flag or variable.
    pub fn set(&self, config: &mut HostConfig, words: &[String]) -> anyhow::Result<()> {
        if !self.is_list {
            return (self.store)(config, words);
        }
        let separator = self.definition.separator;
        let is_separator =
            |letter: char| Some(letter) == separator || (separator == Some(' ') && letter.is_whitespace());
        let items = words.iter().flat_map(|word| word.split(is_separator)).filter(|item| !item.is_empty());
        (self.store)(config, &items.map(str::to_owned).collect::<Vec<_>>())
    }

    /// Sets it from its value in a configuration file in `directory`.
    pub fn set_from_file(&self, config: &mut HostConfig, value: &Value, directory: &Path) -> anyhow::Result<()> {
        let name = &self.name;
        let word = |value: &Value| scalar_text(name, value, self.syntax, directory);
        let words = match value {
            Value::Array(items) if self.is_list => items.iter().map(word).collect::<anyhow::Result<Vec<_>>>()?,
            _ => vec![word(value)?],
        };
        // It would become two arguments.
        let has_space = value.is_array() && words.iter().any(|word| word.contains(char::is_whitespace));
        ensure!(!has_space || self.definition.separator != Some(' '), "{name}: an item contains a space");
        self.set(config, &words).map_err(|cause| anyhow!("{name}: invalid value {:?}: {cause}", words.join(",")))
    }

    /// Its value as `--print-config` shows it. A list whose flag is not repeatable is one word.
    pub fn value(&self, config: &HostConfig) -> Option<Value> {
        let value = (self.load)(config)?;
        Some(if self.is_list && !self.definition.is_repeatable { self.word(&value).into() } else { value })
    }

    /// A value of it as one word of a command line.
    pub fn word(&self, value: &Value) -> String {
        match value {
            Value::String(text) => text.clone(),
            Value::Array(items) => {
                let words: Vec<String> = items.iter().map(|item| self.word(item)).collect();
                words.join(&self.definition.separator.unwrap_or(',').to_string())
            }
            other => other.to_string(),
        }
    }
}

/// The text of a single value in a configuration file in `directory`.
pub fn scalar_text(name: &str, value: &Value, syntax: Syntax, directory: &Path) -> anyhow::Result<String> {
    match value {
        Value::String(path) if syntax == Syntax::Path && !path.is_empty() => {
            Ok(directory.join(path).display().to_string())
        }
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) if syntax == Syntax::Literal => Ok(value.to_string()),
        Value::Bool(_) | Value::Number(_) => bail!("{name}: YAML reads this as {value}; put it in quotes"),
        Value::Null => bail!("{name} has no value; remove it, or write \"\" to clear the setting"),
        Value::Array(_) | Value::Object(_) => bail!("{name}: expected a single value"),
    }
}

impl HostConfig {
    /// The settings in this process's environment.
    pub fn from_environment() -> anyhow::Result<Self> {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Self> {
        let mut config = Self::default();
        for field in FIELDS.iter() {
            let Some(name) = field.definition.variable else { continue };
            let Some(text) = variable(name) else { continue };
            field.set(&mut config, std::slice::from_ref(&text)).with_context(|| format!("{name}={text}"))?;
        }
        Ok(config)
    }

    /// The environment variables that set fields.
    pub fn variables() -> impl Iterator<Item = &'static str> {
        FIELDS.iter().filter_map(|field| field.definition.variable)
    }

    /// The fields that are set.
    pub fn given(&self) -> impl Iterator<Item = &'static Field> {
        FIELDS.iter().filter(|field| field.is_set(self))
    }

    /// Takes the fields that it lacks from `fallback`.
    pub fn or(mut self, fallback: &Self) -> Self {
        for field in fallback.given() {
            if !field.is_set(&self) {
                (field.copy)(&mut self, fallback);
            }
        }
        self
    }

    /// The defaults that depend on nothing else.
    pub fn defaults() -> Self {
        let mut config = Self::default();
        for field in FIELDS.iter() {
            if let Fallback::Value(text) = field.definition.default {
                field.set(&mut config, &[text.to_owned()]).expect("a default passes its field's check");
            }
        }
        config
    }
}

/// Defines `HostConfig` and `FIELDS`. A row is `name: Type = definition`, with an optional check of the parsed value.
macro_rules! host_config {
    ($($(#[doc = $help:literal])+ $name:ident: $type:ty = $definition:expr $(, check $check:path)?;)+) => {
        /// The settings that one command gives to a host. A field that is `None` keeps its saved value.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct HostConfig {
            $($(#[doc = $help])+ pub $name: Option<$type>,)+
        }

        /// The fields of [`HostConfig`].
        pub static FIELDS: std::sync::LazyLock<Vec<Field>> = std::sync::LazyLock::new(|| {
            vec![$(Field {
                id: stringify!($name),
                name: stringify!($name).replace('_', "-"),
                help: concat!($($help),+).trim_start(),
                definition: $definition,
                syntax: <$type as Setting>::SYNTAX,
                is_list: <$type as Setting>::IS_LIST,
                store: |config, items| {
                    let value = <$type as Setting>::from_items(items)?;
                    $($check(&value)?;)?
                    config.$name = Some(value);
                    Ok(())
                },
                load: |config| config.$name.as_ref().map(Setting::to_json),
                copy: |config, source| config.$name.clone_from(&source.$name),
            }),+]
        });
    };
}
pub(super) use host_config;
