//! Executes the steps of a change set on a staging store, each as an ordinary write of the caller.

use super::select::{check_size, subject};
use super::undo::{self, Wanted};
use super::{missing, read_of};
use crate::history::data_loss::holds_data;
use crate::history::decode;
use crate::history::managers::Tool;
use crate::history::restore::Source;
use crate::history::set::Step;
use crate::history::volumes::stateful_set_warning;
use crate::pipeline::atomic::Item;
use crate::pipeline::call::{Call, PathCall};
use crate::pipeline::options::Query;
use crate::pipeline::{Api, response};
use kubus_proto::atomic::Write;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiResponse, Reason, codec};
use kubus_storage::state::Key;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// What staging has produced so far.
#[derive(Default)]
pub(super) struct Progress {
    /// Each write with its response, for the audit log.
    pub items: Vec<(Item, ApiResponse)>,
    pub warnings: Vec<String>,
    /// How many of the objects each tool manages.
    pub tools: BTreeMap<Tool, usize>,
}

/// The writes to one object.
struct Writer<'a> {
    api: &'a Api,
    path: &'a PathCall,
    query: &'a Query,
    /// The get of the object.
    read: Call,
    dry_run: bool,
    items: &'a mut Vec<(Item, ApiResponse)>,
}

impl Api {
    /// Executes the steps on this pipeline's staging store. The first failure fails the set.
    pub(super) async fn stage_undo(
        &self,
        path: &PathCall,
        query: &Query,
        steps: Vec<(Key, Step)>,
        dry_run: bool,
        progress: &mut Progress,
    ) -> Result<(), ApiError> {
        let mut bytes = 0;
        // The claims that a StatefulSet owns are restored after it, so its warning waits for the last step.
        let mut lacking_claims = Vec::new();
        let mut needed = Vec::new();
        for (index, (key, step)) in steps.into_iter().enumerate() {
            // The CRD of a custom resource may be restored by an earlier step.
            let state = self.current();
            let read = read_of(path, &key, &state).map_err(|error| {
                let why = format!("{} is no longer served; restore its CRD first", subject(&key));
                ApiError { message: format!("nothing was undone because {why}"), ..error }
            })?;
            let mut writer = Writer { api: self, path, query, read, dry_run, items: &mut progress.items };
            let mut warnings = match step {
                Step::Delete => writer.write(Method::Delete, None).await?,
                Step::Restore(source) => writer.put_back(Method::Post, source).await?,
                Step::Revert(source) => match writer.revert(source).await {
                    // Such as a claim that has grown. Only a new, empty one could have the earlier fields.
                    Err(error)
                        if error.reason == Reason::Invalid && holds_data(&key.resource) && query.flag("keepData") =>
                    {
                        progress
                            .warnings
                            .push(format!("{} stays as it is, because that change is final", subject(&key)));
                        continue;
                    }
                    result => result?,
                },
            };
            let (before, after) = (state.get(&key).cloned(), self.current().get(&key).cloned());
            if before.as_ref().map(|object| object.revision) != after.as_ref().map(|object| object.revision) {
                let object = before.as_ref().or(after.as_ref()).map(|object| decode(&object.bytes)).transpose()?;
                if let Some(set) = &object
                    && let Some(early) = stateful_set_warning(set, &state).filter(|early| warnings.contains(early))
                {
                    warnings.retain(|warning| *warning != early);
                    lacking_claims.push((subject(&key), set.clone()));
                }
                progress.warnings.extend(warnings.iter().map(|text| format!("{}: {text}", subject(&key))));
                if let Some(after) = &after {
                    let earlier = object.as_ref().filter(|_| before.is_some()).unwrap_or(&Value::Null);
                    needed.push((subject(&key), missing::new_references(earlier, &decode(&after.bytes)?)));
                }
                if let Some(tool) = object.as_ref().and_then(Tool::of) {
                    *progress.tools.entry(tool).or_default() += 1;
                }
            }
            bytes += after.map_or(0, |object| object.bytes.len());
            check_size(index + 1, bytes)?;
            // Staging never waits unless it calls a webhook, and a large set must not hold up other requests.
            tokio::task::yield_now().await;
        }
        for (subject, references) in needed {
            let warnings = missing::warnings(path, &references, &self.current());
            progress.warnings.extend(warnings.iter().map(|text| format!("{subject}: {text}")));
        }
        for (subject, set) in lacking_claims {
            progress
                .warnings
                .extend(stateful_set_warning(&set, &self.current()).map(|text| format!("{subject}: {text}")));
        }
        Ok(())
    }
}

impl Writer<'_> {
    /// Updates the object. If its immutable fields differ, it is replaced where the set has created it again or has made
    /// it immutable.
    async fn revert(&mut self, source: Source) -> Result<Vec<String>, ApiError> {
        let key = self.read.key();
        let earlier = match &source {
            Source::Version(earlier, _) => earlier.clone(),
            Source::Changes(changes) => changes.last().map(|(before, _)| before.clone()).unwrap_or_default(),
        };
        let refusal = match self.put_back(Method::Put, source).await {
            Err(error) if error.reason == Reason::Invalid => error,
            result => return result,
        };
        let current = self.api.current().get(&key).map(|current| decode(&current.bytes)).transpose()?;
        if !is_replaceable(&key, &decode(&earlier)?, &current.unwrap_or_default()) {
            return Err(refusal);
        }
        let mut warnings = self.write(Method::Delete, None).await?;
        if self.api.current().get(&key).is_some() {
            let loss = if holds_data(&key.resource) { " with its present data" } else { "" };
            let message = format!(
                "nothing was undone because {} was created again with other immutable fields, and its deletion takes \
                 time; delete it{loss}, and repeat the undo once it is gone",
                subject(&key)
            );
            return Err(ApiError::new(Reason::Conflict, message));
        }
        warnings.extend(self.put_back(Method::Post, Source::Version(earlier, None)).await?);
        Ok(warnings)
    }

    async fn put_back(&mut self, method: Method, source: Source) -> Result<Vec<String>, ApiError> {
        let wanted = self.api.wanted(&self.read, source, self.query, &self.api.current()).await?;
        self.write(method, Some(wanted)).await
    }

    /// Stages one write, and returns its warnings.
    async fn write(&mut self, method: Method, wanted: Option<Wanted>) -> Result<Vec<String>, ApiError> {
        let api = self.api;
        let read = &self.read;
        let name = if method == Method::Post { "" } else { &read.path.name };
        let write = Write {
            method,
            path: ResourcePath::of(read.row(), &read.path.namespace, name, ""),
            query: undo::manager_parameter(self.query),
            content_type: codec::JSON.to_owned(),
            body: wanted.as_ref().map_or_else(|| json!({"propagationPolicy": "Background"}), |w| w.object.clone()),
        };
        let mut item = Item::new(api, self.path, self.items.len(), &write)?;
        let mut call = item.parse(api).map_err(|error| item.blame(error))?.call;
        call.is_staged_dry_run = self.dry_run;
        let written = match &wanted {
            Some(wanted) => api.write_wanted(read, &call, wanted).await.and_then(|r| r.ok_or_else(contended)),
            None => api.serve_call(&call).await,
        };
        let written = written.map_err(|error| item.blame(error));
        self.items.push((item, written.clone().unwrap_or_else(|error| response::error(&error))));
        Ok(written?.warnings)
    }
}

fn is_replaceable(key: &Key, earlier: &Value, current: &Value) -> bool {
    let is_recreated = !current.is_null() && earlier["metadata"]["uid"] != current["metadata"]["uid"];
    let has_become_immutable = current["immutable"] == true && earlier["immutable"] != true;
    is_recreated || has_become_immutable && matches!(key.resource.as_str(), "/configmaps" | "/secrets")
}

/// 409 for a set whose objects keep changing.
pub(super) fn contended() -> ApiError {
    ApiError::new(Reason::Conflict, "nothing was undone because the objects were changed meanwhile; try again")
}
