//! The output format flags.

use super::{Output, without_managed_fields};
use crate::error::Result;
use crate::jsonpath::Missing;
use clap::{ArgAction, Args};
use serde_json::Value;

/// Flags that select the output format.
#[derive(Args, Clone, Debug)]
pub struct OutputArgs {
    /// Output format: json, yaml, kyaml, name, jsonpath=..., go-template=... and others
    #[arg(short = 'o', long, value_name = "FORMAT")]
    pub output: Option<String>,
    /// Template for -o, or its file for formats that end in -file
    #[arg(long, value_name = "TEMPLATE")]
    pub template: Option<String>,
    /// Ignore missing keys in templates instead of failing
    #[arg(
        long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_value_t = true, default_missing_value = "true"
    )]
    pub allow_missing_template_keys: bool,
    /// Include managedFields in JSON and YAML output
    #[arg(long)]
    pub show_managed_fields: bool,
}

impl Default for OutputArgs {
    fn default() -> Self {
        Self { output: None, template: None, allow_missing_template_keys: true, show_managed_fields: false }
    }
}

impl OutputArgs {
    /// What the flags ask for.
    pub fn parse(&self) -> Result<Output> {
        let missing = if self.allow_missing_template_keys { Missing::Empty } else { Missing::Refused };
        let template = self.template.as_deref().unwrap_or_default();
        Output::with_template(self.output.as_deref().unwrap_or_default(), template, missing)
    }

    /// The object or List without `managedFields`, unless they were requested. Templates always see them.
    pub fn shown(&self, mut object: Value) -> Value {
        let is_whole = matches!(self.output.as_deref(), Some("json" | "yaml" | "kyaml"));
        if is_whole && !self.show_managed_fields {
            without_managed_fields(&mut object);
            let items = object.get_mut("items").and_then(Value::as_array_mut);
            items.into_iter().flatten().for_each(without_managed_fields);
        }
        object
    }
}
