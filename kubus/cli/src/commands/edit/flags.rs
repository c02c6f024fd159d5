//! Flags shared by `edit` and `apply edit-last-applied`.

use super::{Edit, Format};
use crate::commands::apply::field_validation;
use crate::commands::change::ChangeArgs;
use crate::commands::record::RecordArgs;
use crate::context::{Context, Query};
use crate::error::Result;
use crate::fail;
use crate::printer::OutputArgs;
use clap::Args;
use kubus_proto::KindRow;
use serde_json::Value;

/// How objects are edited, saved and reported.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("output", |output| output.help("Edit in yaml, kyaml or json, and print the result in that format")))]
pub(in crate::commands) struct EditorArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// Write the file for the editor with CRLF line endings
    #[arg(long)]
    windows_line_endings: bool,
    /// Field manager name to record in managedFields
    #[arg(long, value_name = "NAME")]
    field_manager: Option<String>,
    /// Handling of unknown fields: strict, warn or ignore
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "strict", default_missing_value = "strict")]
    validate: String,
    #[command(flatten)]
    pub(in crate::commands) record: RecordArgs,
}

impl EditorArgs {
    /// The edit session that the flags ask for.
    pub(in crate::commands) fn session(&self, introduction: &'static str) -> Result<Edit> {
        let output = self.output.output.as_deref();
        let Some(format) = Format::named(output) else {
            fail!(
                "unable to match a printer suitable for the output format {:?}, allowed formats are: json,kyaml,yaml",
                output.unwrap_or_default()
            );
        };
        // An invalid template must fail before the user has edited anything.
        self.output.parse()?;
        Ok(Edit { introduction, format, uses_crlf: self.windows_line_endings })
    }

    /// The query of a write request; `manager` is the default field manager.
    pub(in crate::commands) fn query(&self, manager: &str) -> Result<Query> {
        let query = Query::new().with("fieldManager", self.field_manager.as_deref().unwrap_or(manager));
        Ok(query.with("fieldValidation", field_validation(&self.validate)?))
    }

    /// Reports what was `done` to an object, or prints the object with `-o`.
    pub(in crate::commands) fn report(
        &self,
        row: &KindRow,
        object: &Value,
        done: &str,
        context: &Context,
    ) -> Result<()> {
        ChangeArgs { output: self.output.clone(), ..ChangeArgs::default() }.report(row, object, done, context)
    }
}
