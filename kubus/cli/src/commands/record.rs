//! The deprecated `--record` flag, which stores the command line for `rollout history` to show.

use crate::context::{Context, PatchKind, Query, Target};
use crate::error::Result;
use clap::Args;
use kubus_proto::KindRow;
use serde_json::{Value, json};

/// The `--record` flag.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct RecordArgs {
    /// Store the command line in the annotation kubernetes.io/change-cause
    #[arg(long, hide = true)]
    record: bool,
    /// The text to store. `CommandLine` adds this flag, because only it knows the whole command line
    #[arg(long, hide = true, value_name = "TEXT", default_value = "")]
    record_as: String,
}

impl RecordArgs {
    fn patch(&self) -> Option<Value> {
        self.record.then(|| json!({"metadata": {"annotations": {"kubernetes.io/change-cause": self.record_as}}}))
    }

    /// Adds the annotation to an object or merge patch, if the flag is set.
    pub(super) fn annotate(&self, object: &mut Value) {
        if let Some(patch) = self.patch() {
            json_patch::merge(object, &patch);
        }
    }

    /// Annotates a stored object, for a change that cannot carry the annotation itself.
    pub(super) async fn store(&self, row: &KindRow, object: &Value, query: Query, context: &Context) -> Result<()> {
        if let Some(patch) = self.patch() {
            context.patch(&Target::object(row, object), PatchKind::Merge, &patch, query).await?;
        }
        Ok(())
    }
}
