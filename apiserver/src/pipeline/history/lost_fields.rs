//! Refuses an undo that cannot bring back all fields of a custom resource, because its CRD no longer has them.

use crate::crd::convert;
use crate::history::restore::Source;
use crate::history::{decode, diff};
use crate::pipeline::Api;
use crate::pipeline::call::Call;
use crate::pipeline::options::Query;
use bytes::Bytes;
use kubus_proto::ApiError;
use kubus_proto::history::needs_force;
use kubus_validation::custom::Custom;
use serde_json::Value;

/// How many fields a message names.
const NAMED_LIMIT: usize = 20;

impl Api {
    /// The paths of the fields that taking back `source` would write to `current`, and that the CRD would prune.
    pub(super) async fn lost_fields(
        &self,
        read: &Call,
        source: &Source,
        current: &Value,
    ) -> Result<Vec<String>, ApiError> {
        let Some(custom) = &read.custom else { return Ok(Vec::new()) };
        let mut object = current.clone();
        match source {
            Source::Version(bytes, _) => object = self.unpruned(read, custom, bytes).await?,
            Source::Changes(changes) => {
                for (before, after) in changes {
                    let before = self.unpruned(read, custom, before).await?;
                    let after = self.unpruned(read, custom, after).await?;
                    object = diff::revert(&before, &after, &object);
                }
            }
        }
        // No undo brings that back.
        if read.row().subresource("status").is_some() {
            diff::remove(&mut object, &["status"]);
        }
        Ok(custom.version().prune(&mut object))
    }

    /// A stored version in the request's API version, with the fields that a read would hide.
    async fn unpruned(&self, read: &Call, custom: &Custom, stored: &Bytes) -> Result<Value, ApiError> {
        let stored = decode(stored)?;
        let version = custom.row().version;
        let converted = self.with_webhooks(|_| convert(&custom.kind, vec![stored.clone()], version, &read.memo));
        Ok(converted.await?.pop().unwrap_or_default())
    }
}

/// Fails with 409 if `subject` would lack `fields`, unless the request has `force`. Then it returns a warning.
pub(super) fn require_force(subject: &str, fields: &[String], query: &Query) -> Result<Option<String>, ApiError> {
    if fields.is_empty() {
        return Ok(None);
    }
    let mut names = fields[..fields.len().min(NAMED_LIMIT)].join(", ");
    if fields.len() > NAMED_LIMIT {
        names = format!("{names} and {} more", fields.len() - NAMED_LIMIT);
    }
    if query.flag("force") {
        return Ok(Some(format!("these fields are dropped, since the CRD no longer has them: {names}")));
    }
    let message = format!(
        "nothing was undone because the CRD no longer has these fields of {subject}: {names}; \
         put them back into the CRD, or add --force to undo without them"
    );
    Err(needs_force(message))
}
