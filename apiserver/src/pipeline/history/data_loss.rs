//! Names the data that an undo would delete, and refuses the undo unless the request accepts that.

use super::UNREADABLE;
use super::select::subject;
use crate::authenticate::Caller;
use crate::authorize::{self, Access, Attributes};
use crate::history::data_loss::{self, Cause, Change};
use crate::pipeline::Api;
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::options::Query;
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::{Key, State};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many objects a message names. The preview of a set lists all.
const NAMED_LIMIT: usize = 20;

impl Api {
    /// One line for each object whose data goes if `changes` are made to `state`. Those that the caller may not get are
    /// only counted.
    pub(super) async fn data_losses(
        &self,
        caller: &Caller,
        access: &Access,
        changes: BTreeMap<Key, Change>,
        state: Arc<State>,
    ) -> Result<Vec<String>, ApiError> {
        let searched = state.clone();
        let losses = run_blocking(UNREADABLE, move || data_loss::find(&changes, &searched)).await??;
        let may_get = |key: &Key| {
            let (group, resource) = key.resource.split_once('/').unwrap_or_default();
            let namespace = &key.namespace;
            let get = Attributes { verb: "get", group, resource, namespace, name: &key.name, ..Attributes::default() };
            access.with_context(&state, |context| authorize::decide(caller.part, &caller.user, &get, context).allowed)
        };
        let mut lines: Vec<String> = losses.iter().filter(|(key, _)| may_get(key)).map(line).collect();
        let hidden = losses.len() - lines.len();
        if hidden > 0 {
            lines.push(format!("claims or volumes that you cannot get ({hidden})"));
        }
        Ok(lines)
    }
}

fn line((key, cause): (&Key, &Cause)) -> String {
    let place = if key.namespace.is_empty() { String::new() } else { format!(" in {}", key.namespace) };
    let why = match cause {
        Cause::Deleted(deleted) if deleted == key => String::new(),
        Cause::Deleted(owner) => format!(" (deleted with {})", subject(owner)),
        Cause::Abandoned => " (its owner or claim is gone)".to_owned(),
        Cause::ScaledDown(set) => format!(" ({} is scaled down)", subject(set)),
        Cause::Policy(holder) if holder == key => " (its policy no longer retains it)".to_owned(),
        Cause::Policy(set) => format!(" (the policy of {} no longer retains it)", subject(set)),
    };
    let claims = if key.resource == data_loss::STATEFUL_SETS { "the members' claims of " } else { "" };
    format!("{claims}{}{place}{why}", subject(key))
}

fn list(losses: &[String]) -> String {
    let named = losses[..losses.len().min(NAMED_LIMIT)].join(", ");
    if losses.len() > NAMED_LIMIT { format!("{named} and {} more", losses.len() - NAMED_LIMIT) } else { named }
}

/// Fails with 409 if data goes, unless the request is a preview or has `deleteData=true`.
pub(super) fn require_consent(losses: &[String], query: &Query) -> Result<(), ApiError> {
    // Unlike other flags it takes only this value, so that `deleteData=no` deletes nothing.
    if losses.is_empty() || query.text("deleteData") == "true" || query.dry_run("UpdateOptions")? {
        return Ok(());
    }
    let next = "undo other objects one by one, or add --delete-data to accept the loss";
    let message = format!("nothing was undone because it would delete the data of {}; {next}", list(losses));
    Err(ApiError::new(Reason::Conflict, message))
}

/// The warning of an undo that deletes data. The dashboard recognizes it by its first words.
pub(super) fn warning(losses: &[String]) -> Option<String> {
    (!losses.is_empty()).then(|| format!("this undo deletes the data of {}", list(losses)))
}
