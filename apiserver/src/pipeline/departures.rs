//! A change that takes an object out of a watch's selection is a deletion of its previous state, at the new revision.
//!
//! The bus carries only the new state. A watcher that needs the previous one requests the change, and names its selectors.

use super::Api;
use super::call::Call;
use kubus_proto::departures::{FIELDS_PARAMETER, LABELS_PARAMETER};
use kubus_proto::event::{Change, ChangeType, Changes, Selectable};
use kubus_proto::parts::PART_BYTES;
use kubus_proto::selector::{FieldSelector, Selector};
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::{Object, State};

struct Selection {
    labels: Selector,
    fields: FieldSelector,
}

impl Selection {
    /// `None` if the request names no selector.
    fn from_call(call: &Call) -> Result<Option<Self>, ApiError> {
        let bad = |message: String| ApiError::new(Reason::BadRequest, message);
        let labels = Selector::parse(call.query.text(LABELS_PARAMETER)).map_err(|error| bad(error.to_string()))?;
        let fields = FieldSelector::parse(call.query.text(FIELDS_PARAMETER)).map_err(|error| bad(error.to_string()))?;
        Ok((!labels.is_empty() || !fields.is_empty()).then_some(Self { labels, fields }))
    }

    fn contains(&self, object: &Selectable) -> bool {
        self.labels.matches(&object.labels) && self.fields.matches(&object.fields)
    }

    /// The stored object before `change`, if the change takes it out of the selection.
    fn departed<'a>(&self, call: &Call, state: &'a State, change: &Change) -> Result<Option<&'a Object>, ApiError> {
        let was_selected = change.before.as_ref().is_some_and(|before| self.contains(before));
        let Some(entry) = state.entry(change.revision).filter(|_| was_selected) else { return Ok(None) };
        let Some(stored) = &entry.after else { return Ok(None) };
        let after = if call.custom.is_some() { call.selectable(&change.object)? } else { stored.selectable() };
        Ok(entry.before.as_deref().filter(|_| !self.contains(&after)))
    }
}

impl Api {
    /// Turns departures into deletions. `changes` come from `state`, and are in the request's version.
    pub(super) async fn rewrite_departures(
        &self,
        call: &Call,
        state: &State,
        changes: &mut Changes,
    ) -> Result<(), ApiError> {
        let Some(selection) = Selection::from_call(call)? else { return Ok(()) };
        let mut positions = Vec::new();
        let mut objects = Vec::new();
        let mut bytes = 0;
        for (position, change) in changes.changes.iter().enumerate() {
            let departed = selection.departed(call, state, change)?;
            // A previous state can be much larger than the new one, by which the response was limited.
            bytes += departed.map_or(change.object.len(), |object| object.bytes.len());
            if bytes > PART_BYTES && position > 0 {
                changes.revision = change.revision - 1;
                changes.more = true;
                changes.changes.truncate(position);
                break;
            }
            if let Some(object) = departed {
                positions.push(position);
                objects.push(object.bytes_at(change.revision));
            }
        }
        for (position, object) in positions.into_iter().zip(self.convert_for_request(call, objects, 0).await?) {
            let change = &mut changes.changes[position];
            change.change = ChangeType::Deleted;
            change.object = object;
        }
        Ok(())
    }
}
