//! Flags and output shared by the commands that modify objects: field manager, dry run and output format.

use super::dry_run::DryRunArgs;
use crate::context::{Context, Query};
use crate::error::Result;
use crate::printer::{Output, OutputArgs, full_name};
use clap::Args;
use kubus_proto::KindRow;
use kubus_proto::status::qualified;
use serde_json::Value;

/// Flags shared by the commands that modify objects.
#[derive(Args, Clone, Debug, Default)]
pub struct ChangeArgs {
    #[command(flatten)]
    pub output: OutputArgs,
    /// Field manager name to record in managedFields
    #[arg(long, value_name = "NAME")]
    pub field_manager: Option<String>,
    #[command(flatten)]
    pub dry_run: DryRunArgs,
}

impl ChangeArgs {
    /// The query of a write request; `manager` is the default field manager.
    pub fn query(&self, manager: &str) -> Query {
        self.dry_run.query().with("fieldManager", self.field_manager.as_deref().unwrap_or(manager))
    }

    /// Whether whole objects are printed instead of what was done.
    pub fn prints_objects(&self) -> bool {
        !matches!(self.output.parse(), Ok(Output::Table { .. } | Output::Name))
    }

    /// Reports what was `done` to an object: `deployment.apps/web scaled`, or the object itself with `-o`.
    pub fn report(&self, row: &KindRow, object: &Value, done: &str, context: &Context) -> Result<()> {
        if self.prints_objects() {
            return self.print(object.clone(), context);
        }
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (kind, api_version) = (text(&object["kind"]), text(&object["apiVersion"]));
        let name = text(&object["metadata"]["name"]);
        let name = if kind.is_empty() || kind == row.kind {
            full_name(row, &name)
        } else {
            // A subresource's response may have its own kind: scale.autoscaling/web.
            let group = api_version.split_once('/').map_or("", |(group, _)| group);
            format!("{}/{name}", qualified(&kind.to_lowercase(), group))
        };
        let is_short = matches!(self.output.parse()?, Output::Name);
        context.console.line(&if is_short { name } else { self.dry_run.message(&format!("{name} {done}")) });
        Ok(())
    }

    /// Prints a whole object, or a List of them.
    pub fn print(&self, object: Value, context: &Context) -> Result<()> {
        let output = self.output.parse()?;
        let text = output.render(&self.output.shown(object))?;
        if matches!(output, Output::Yaml) {
            context.console.document(&text)
        } else {
            context.console.print(&text)
        }
        Ok(())
    }
}
