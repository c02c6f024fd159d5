//! The shared implementation of `label` and `annotate`.

use super::change::ChangeArgs;
use super::key_values::KeyValues;
use super::record::RecordArgs;
use crate::context::{Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::FileArgs;
use crate::selection::{Selected, Selection, SelectorArgs, from_files, select};
use clap::Args;
use serde_json::{Value, json};

/// Which texts are changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    /// `metadata.labels`
    Labels,
    /// `metadata.annotations`
    Annotations,
}

impl Field {
    fn key(self) -> &'static str {
        if self == Field::Labels { "labels" } else { "annotations" }
    }

    /// One of them.
    fn singular(self) -> &'static str {
        if self == Field::Labels { "label" } else { "annotation" }
    }

    fn manager(self) -> &'static str {
        if self == Field::Labels { "kubectl-label" } else { "kubectl-annotate" }
    }

    /// Fails if existing values would be replaced without `--overwrite`.
    fn refuse_conflicts(self, conflicts: &[(&str, &str)]) -> Result<()> {
        let texts: Vec<String> =
            conflicts.iter().map(|(key, old)| format!("'{key}' already has a value ({old})")).collect();
        match (self, texts.first()) {
            (_, None) => Ok(()),
            (Field::Labels, Some(first)) => fail!("{first}, and --overwrite is false"),
            (Field::Annotations, _) => {
                fail!("--overwrite is false but found the following declared annotation(s): {}", texts.join("; "))
            }
        }
    }

    /// The verb to report, as kubectl chooses it.
    fn done(self, before: &Value, after: &Value) -> &'static str {
        let is_removed = before.as_object().into_iter().flatten().any(|(key, _)| after[key].is_null());
        let is_set = after.as_object().into_iter().flatten().any(|(key, value)| before[key] != *value);
        match (self, is_set, is_removed) {
            (Field::Annotations, ..) => "annotated",
            (Field::Labels, true, true) => "modified",
            (Field::Labels, true, false) => "labeled",
            (Field::Labels, false, true) => "unlabeled",
            (Field::Labels, false, false) => "not labeled",
        }
    }
}

/// Flags of `label` and `annotate`.
#[derive(Args, Clone, Debug)]
pub(super) struct MetadataArgs {
    /// TYPE NAME... or TYPE/NAME..., then KEY=VALUE to set and KEY- to remove
    #[arg(value_name = "RESOURCE | KEY=VALUE | KEY-", required = true)]
    words: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    /// Select all objects of the given type in the namespace
    #[arg(long)]
    all: bool,
    /// Select objects from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Allow existing values to be replaced
    #[arg(long)]
    overwrite: bool,
    /// Print the resulting keys and values
    #[arg(long)]
    list: bool,
    /// Precondition: the object must have this resourceVersion
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    /// Change only the manifests, without contacting the API server
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    record: RecordArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

impl MetadataArgs {
    pub(super) async fn run(&self, field: Field, context: &Context) -> Result<()> {
        let (resources, changes) = KeyValues::split(&self.words);
        let changes = KeyValues::parse(&changes, field.singular())?;
        if changes.is_empty() && !self.list {
            fail!("at least one {} update is required", field.singular());
        }
        let selection = Selection {
            words: &resources,
            files: &self.files,
            selectors: &self.selectors,
            all: self.all,
            all_namespaces: self.all_namespaces,
        };
        let (objects, mut errors) =
            if self.local { from_files(&self.files, context).await? } else { select(context, &selection).await? };
        if self.resource_version.is_some() && objects.len() > 1 {
            fail!("--resource-version may only be used with a single resource");
        }
        let several = objects.len() > 1;
        for selected in objects {
            errors.extend(self.one(field, &changes, &selected, several, context).await.err());
        }
        CliError::all(errors)
    }

    async fn one(
        &self,
        field: Field,
        changes: &KeyValues,
        selected: &Selected,
        several: bool,
        context: &Context,
    ) -> Result<()> {
        let current = selected.object["metadata"][field.key()].clone();
        if !self.overwrite {
            field.refuse_conflicts(&changes.conflicts(&current))?;
        }
        let is_sent = !self.local && !self.change.dry_run.is_client();
        let is_missing = |key: &&String| field == Field::Labels && is_sent && current[key.as_str()].is_null();
        for key in changes.remove.iter().filter(is_missing) {
            context.console.line(&format!("label {key:?} not found."));
        }
        let mut patch = changes.patch(field.key(), &current);
        self.record.annotate(&mut patch);
        if let Some(version) = &self.resource_version {
            patch["metadata"]["resourceVersion"] = json!(version);
        }
        let mut object = selected.object.clone();
        if patch.as_object().is_some_and(|patch| !patch.is_empty()) {
            if !is_sent {
                json_patch::merge(&mut object, &patch);
            } else {
                let target = Target::object(selected.row, &selected.object);
                let query = self.change.query(field.manager());
                object = context.patch(&target, PatchKind::Merge, &patch, query).await?;
            }
        }
        let texts = &object["metadata"][field.key()];
        if self.list {
            let indent = if several { " " } else { "" };
            if several {
                let (kind, group, name) = (selected.row.kind, selected.row.group, selected.name());
                context.console.line(&format!("Listing {} for {kind}.{group}/{name}:", field.key()));
            }
            let pairs = texts.as_object().into_iter().flatten();
            let mut lines: Vec<String> =
                pairs.map(|(key, value)| format!("{indent}{key}={}", value.as_str().unwrap_or_default())).collect();
            lines.sort();
            lines.iter().for_each(|line| context.console.line(line));
            return Ok(());
        }
        self.change.report(selected.row, &object, field.done(&current, texts), context)
    }
}
