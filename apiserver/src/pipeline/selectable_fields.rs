//! Field selectors on the selectable fields of custom resources.
//!
//! The values stored beside an object are those of the version and the CRD that it was written with, so these selectors are
//! evaluated on the object as the request sees it.

use super::Api;
use super::call::{Call, decode};
use super::options::ListOptions;
use bytes::Bytes;
use kubus_proto::ApiError;
use kubus_proto::event::{Change, Selectable};
use kubus_proto::selector::FieldSelector;
use kubus_storage::state::{Key, State};

impl Call {
    /// Takes the field selector out of `options` if it must be evaluated after conversion.
    pub(super) fn take_late_selector(&self, options: &mut ListOptions) -> Option<FieldSelector> {
        let is_late = self.custom.is_some() && options.fields.paths().any(|path| !path.starts_with("metadata."));
        is_late.then(|| std::mem::take(&mut options.fields))
    }

    /// The labels and fields of an object in the request's version.
    pub(super) fn selectable(&self, shown: &[u8]) -> Result<Selectable, ApiError> {
        Ok(self.row().selectable(&decode(shown)?))
    }
}

impl Api {
    /// The labels and fields of stored objects in the request's version.
    pub(super) async fn selectables(&self, call: &Call, stored: Vec<Bytes>) -> Result<Vec<Selectable>, ApiError> {
        self.convert_for_request(call, stored, 0).await?.iter().map(|object| call.selectable(object)).collect()
    }

    /// Recomputes what each object was before its change. A watcher needs that to tell entering a selection from staying in it.
    pub(super) async fn reselect(&self, call: &Call, changes: &mut [Change]) -> Result<(), ApiError> {
        if kubus_proto::kinds::custom::of(call.row()).is_none_or(|row| row.definition.selectable_fields.is_empty()) {
            return Ok(());
        }
        let state = self.store.state();
        let with_previous = changes.iter_mut().filter_map(|change| Some((previous(&state, call, change)?, change)));
        let (objects, changes): (Vec<Bytes>, Vec<&mut Change>) = with_previous.unzip();
        changes
            .into_iter()
            .zip(self.selectables(call, objects).await?)
            .for_each(|(change, before)| change.before = Some(before));
        Ok(())
    }
}

fn previous(state: &State, call: &Call, change: &Change) -> Option<Bytes> {
    change.before.as_ref()?;
    let key = Key::new(call.row().resource_key(), change.namespace.as_str(), change.name.as_str());
    Some(state.object_at(&key, change.revision - 1).ok()??.bytes.clone())
}
