//! Reads release 0.4.0's ConfigMaps, and keeps them current until every host is upgraded.

use super::saved::Statuses;
use super::{Api, delete, get};
use kubus_api::host::FailedCheck;
use kubus_api::problems::{Problem, legacy};
use kubus_client::BusError;
use kubus_proto::json::{items, text};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const MANAGER: &str = "kubus-problems";

pub async fn failed_checks(api: &dyn Api) -> Result<Vec<FailedCheck>, BusError> {
    let stored = get(api, &legacy::path(legacy::CHECKS_NAME)).await?;
    Ok(legacy::entries::<Vec<FailedCheck>>(&stored).flat_map(|(_, checks)| checks).collect())
}

/// The entries of each by its name; null after a write that may or may not have been committed.
pub struct ConfigMaps(BTreeMap<String, Value>);

impl ConfigMaps {
    pub async fn load(api: &dyn Api) -> Result<Self, BusError> {
        let histories = api.send(legacy::histories_request()).await?;
        let statuses = get(api, &legacy::path(legacy::STATUS_NAME)).await?;
        let stored = items(&histories["items"]).chain([&statuses]).filter(|object| !object.is_null());
        let named = stored.map(|object| (text(&object["metadata"]["name"]), object));
        let known = named.filter(|(name, _)| *name == legacy::STATUS_NAME || legacy::history_namespace(name).is_some());
        Ok(Self(known.map(|(name, object)| (name.to_owned(), legacy::entries::<Value>(object).collect())).collect()))
    }

    pub fn problems(&self) -> Vec<Problem> {
        let histories = self.0.iter().filter(|(name, _)| *name != legacy::STATUS_NAME);
        let entries = histories.filter_map(|(_, entries)| entries.as_object()).flatten();
        entries.filter_map(|(_, problem)| serde_json::from_value(problem.clone()).ok()).collect()
    }

    pub fn statuses(&self) -> Statuses {
        let entries = self.0.get(legacy::STATUS_NAME).cloned();
        entries.and_then(|entries| serde_json::from_value(entries).ok()).unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_certain(&self) -> bool {
        !self.0.values().any(Value::is_null)
    }

    /// Deletes the ConfigMaps that would be empty.
    pub async fn save(&mut self, api: &dyn Api, problems: &[Problem], statuses: &Statuses) -> Result<(), BusError> {
        let mut wanted: BTreeMap<String, Value> = BTreeMap::new();
        for problem in problems {
            wanted.entry(legacy::history_name(&problem.object.namespace)).or_default()[&problem.id] = json!(problem);
        }
        if !statuses.is_empty() {
            wanted.insert(legacy::STATUS_NAME.to_owned(), json!(statuses));
        }
        let changed = self.0.keys().chain(wanted.keys()).filter(|name| self.0.get(*name) != wanted.get(*name));
        let changed: BTreeSet<String> = changed.cloned().collect();
        let mut result = Ok(());
        for name in changed {
            self.0.insert(name.clone(), Value::Null);
            let written = match wanted.get(&name) {
                Some(entries) => api.send(legacy::apply_request(&name, MANAGER, entries)?).await.map(drop),
                None => delete(api, &legacy::path(&name)).await,
            };
            match (written, wanted.remove(&name)) {
                // The refusal of one namespace's problems must not hold up the others'.
                (Err(error @ BusError::Api(_)), _) => result = Err(error),
                (Err(error), _) => return Err(error),
                (Ok(()), Some(entries)) => _ = self.0.insert(name, entries),
                (Ok(()), None) => _ = self.0.remove(&name),
            }
        }
        result
    }
}
