//! What a restore or an import does with one object. Pure.

use super::contents::Item;
use crate::mapping::Object;
use crate::mapping::selection::{Stage, stage};
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Limit;
use kubus_client::HasMetadata;
use kubus_proto::quantity::Quantity;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Replace,
    /// End its hold.
    Activate,
    Keep,
}

pub struct Step<'a> {
    pub item: &'a Item,
    pub mapped: Object,
    pub existing: Option<&'a Object>,
    pub action: Action,
}

impl Step<'_> {
    pub fn stage(&self) -> Stage {
        // The one that it replaces must not apply to the backup's pods.
        let replaces_range = self.action == Action::Replace && self.mapped.builtin_kind() == "LimitRange";
        if replaces_range { Stage::Configuration } else { stage(&self.mapped) }
    }

    /// A merge patch that raises the limits of a replaced quota to the backup's. Lower limits wait for the quota's stage.
    pub fn raised_limits(&self) -> Option<Value> {
        let raised = self.raised();
        (!raised.is_empty()).then(|| json!({"spec": {"hard": raised}}))
    }

    /// The new limit of each resource that a replaced quota allows more of. `None` removes the limit.
    fn raised(&self) -> BTreeMap<&str, Option<&Limit>> {
        let mut raised = BTreeMap::new();
        if self.action != Action::Replace {
            return raised;
        }
        let amount = |limit: &Limit| Quantity::parse(&limit.0).ok();
        for (resource, limit) in self.existing.and_then(hard_limits).into_iter().flatten() {
            let wanted = hard_limits(&self.mapped).and_then(|limits| limits.get(resource));
            if wanted.is_none_or(|wanted| amount(wanted) > amount(limit)) {
                raised.insert(resource.as_str(), wanted);
            }
        }
        raised
    }

    /// Whether it raises the quota that an API server's `refusal` names, in every resource that is exceeded.
    /// Kubernetes fixes this wording, and its Status has no field for the quota or the resources.
    pub fn lifts(&self, refusal: &str) -> bool {
        let exceeded = refusal.split_once(&format!("exceeded quota: {}, ", self.mapped.name()));
        let limits = exceeded.and_then(|(_, amounts)| amounts.split_once("limited: "));
        let Some((_, limits)) = limits else { return false };
        let raised = self.raised();
        let mut resources = limits.split(',').filter_map(|limit| limit.split_once('='));
        !raised.is_empty() && resources.all(|(resource, _)| raised.contains_key(resource))
    }
}

fn hard_limits(quota: &Object) -> Option<&BTreeMap<String, Limit>> {
    quota.typed::<ResourceQuota>()?.spec.as_ref()?.hard.as_ref()
}
