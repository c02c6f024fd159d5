//! Reads and writes the saved state. Only differences are written, so an idle cluster writes nothing.

use kubus_client::{Bus, BusError};
use kubus_problems_types::internal::*;
use kubus_proto::internal::json::items;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const MANAGER: &str = "kubus-problems";

/// Null if the object does not exist.
async fn request(bus: &Bus, request: ApiRequest) -> Result<Value, BusError> {
    match bus.request_ok(request).await {
        Err(BusError::Api(error)) if error.reason == Reason::NotFound => Ok(Value::Null),
        body => Ok(codec::decode(&body?)?),
    }
}

async fn config_map(bus: &Bus, method: Method, name: &str) -> Result<Value, BusError> {
    request(bus, ApiRequest::new(method, format!("{CONFIG_MAPS_PATH}/{name}"))).await
}

async fn write(bus: &Bus, name: &str, values: Value) -> Result<(), BusError> {
    if values == json!({}) {
        return config_map(bus, Method::Delete, name).await.map(drop);
    }
    bus.request_ok(apply_request(name, MANAGER, &values)?).await.map(drop)
}

pub async fn failed_checks(bus: &Bus) -> Result<Vec<FailedCheck>, BusError> {
    let stored = config_map(bus, Method::Get, CHECKS_NAME).await?;
    Ok(entries::<Vec<FailedCheck>>(&stored).flat_map(|(_, checks)| checks).collect())
}

/// Reads the settings, and makes this cluster the owner of the new receivers.
pub async fn claim_settings(bus: &Bus, cluster_id: &str) -> Result<Result<Settings, SettingsError>, BusError> {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/secrets/{SETTINGS_NAME}");
    let secret = request(bus, ApiRequest::new(Method::Get, &path)).await?;
    let mut result = Settings::from_secret(&secret);
    if let Ok(settings) = &mut result
        && settings.receivers.values().any(|receiver| receiver.owner.is_none())
    {
        for receiver in settings.receivers.values_mut() {
            receiver.owner.get_or_insert_with(|| cluster_id.to_owned());
        }
        let body = codec::encode(&settings.to_secret(&secret))?.into();
        bus.request_ok(ApiRequest { body, ..ApiRequest::new(Method::Put, path) }).await?;
    }
    Ok(result)
}

/// What the store has.
pub struct Saved {
    pub problems: Vec<Problem>,
    pub statuses: BTreeMap<String, ReceiverStatus>,
}

fn in_namespace<'a>(problems: &'a [Problem], namespace: &str) -> BTreeMap<&'a str, &'a Problem> {
    let matching = problems.iter().filter(|problem| problem.object.namespace == namespace);
    matching.map(|problem| (problem.id.as_str(), problem)).collect()
}

impl Saved {
    pub async fn load(bus: &Bus) -> Result<Self, BusError> {
        let query = format!("labelSelector={HISTORY_LABEL}");
        let list = request(bus, ApiRequest { query, ..ApiRequest::new(Method::Get, CONFIG_MAPS_PATH) }).await?;
        let statuses = config_map(bus, Method::Get, STATUS_NAME).await?;
        let problems = items(&list["items"]).flat_map(entries).map(|(_, problem)| problem).collect();
        Ok(Self { problems, statuses: entries(&statuses).collect() })
    }

    pub async fn save_problems(&mut self, bus: &Bus, problems: Vec<Problem>) -> Result<(), BusError> {
        let namespaces: BTreeSet<String> =
            self.problems.iter().chain(&problems).map(|problem| problem.object.namespace.clone()).collect();
        let mut result = Ok(());
        for namespace in namespaces {
            let wanted = in_namespace(&problems, &namespace);
            if wanted == in_namespace(&self.problems, &namespace) {
                continue;
            }
            match write(bus, &history_name(&namespace), json!(wanted)).await {
                // The refusal of one namespace's problems must not hold up the others'.
                Err(error @ BusError::Api(_)) => result = Err(error),
                Err(error) => return Err(error),
                Ok(()) => {
                    self.problems.retain(|problem| problem.object.namespace != namespace);
                    self.problems.extend(wanted.into_values().cloned());
                }
            }
        }
        result.map(|()| self.problems = problems)
    }

    pub async fn save_statuses(
        &mut self,
        bus: &Bus,
        statuses: &BTreeMap<String, ReceiverStatus>,
    ) -> Result<(), BusError> {
        if self.statuses != *statuses {
            write(bus, STATUS_NAME, json!(statuses)).await?;
            self.statuses.clone_from(statuses);
        }
        Ok(())
    }
}
