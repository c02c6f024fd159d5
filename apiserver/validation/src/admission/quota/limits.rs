//! What one ResourceQuota limits, and whether a write stays within it.

use super::super::{Amounts, decoded_value};
use super::item::{HUGE_PAGES, Item, OLD_NAMES, count_name};
use k8s_openapi::api::core::v1::{
    PodSpec, ResourceQuota, ResourceRequirements, ScopedResourceSelectorRequirement as Scope,
};
use kubus_proto::pod::quantities;
use kubus_proto::pod_resources::add;
use kubus_proto::quantity::Quantity;
use kubus_proto::{ApiError, KindRow};
use serde_json::Value;

/// A ResourceQuota.
pub struct Quota {
    name: String,
    hard: Amounts,
    scopes: Vec<Scope>,
}

impl Quota {
    /// From the stored object.
    pub fn of(quota: &Value) -> Self {
        let quota: ResourceQuota = decoded_value(quota);
        let spec = quota.spec.unwrap_or_default();
        let plain = |scope_name| Scope { scope_name, operator: "Exists".to_owned(), values: None };
        let selected = spec.scope_selector.and_then(|selector| selector.match_expressions);
        let scopes = spec.scopes.into_iter().flatten().map(plain).chain(selected.into_iter().flatten()).collect();
        Self { name: quota.metadata.name.unwrap_or_default(), hard: quantities(spec.hard.as_ref()), scopes }
    }

    /// Whether it limits any resource that this kind uses.
    pub fn is_about(&self, row: &KindRow) -> bool {
        self.hard.contains_key(&count_name(row))
            || self.hard.keys().any(|name| match (row.group, row.plural) {
                ("", "pods") => {
                    name == "pods"
                        || OLD_NAMES.contains(&name.as_str())
                        || (name.starts_with("requests.") && name != "requests.storage")
                        || name.starts_with("limits.")
                        || name.starts_with(HUGE_PAGES)
                }
                ("", "services") => name.starts_with("services"),
                ("", "persistentvolumeclaims") => {
                    name.ends_with("persistentvolumeclaims") || name.ends_with("requests.storage")
                }
                ("resource.k8s.io", "resourceclaims") => name.ends_with(super::item::DEVICES),
                (group, plural) => group.is_empty() && name == plural,
            })
    }

    /// Whether an object is in all of its scopes.
    pub fn covers(&self, item: &Item) -> bool {
        self.scopes.iter().all(|scope| item.is_in(scope))
    }

    /// What an object uses of the resources that it limits.
    fn share(&self, item: &Item) -> Amounts {
        let mut share = if self.covers(item) { item.usage() } else { Amounts::new() };
        share.retain(|name, _| self.hard.contains_key(name));
        share
    }

    /// What the objects use together of each resource that it limits.
    pub fn usage<'a>(&self, items: impl Iterator<Item = Item<'a>>) -> Amounts {
        let mut used = self.hard.keys().map(|name| (name.clone(), Quantity::ZERO)).collect();
        items.for_each(|item| add(&mut used, &self.share(&item)));
        used
    }

    /// What `new` uses more than `old`.
    pub fn added(&self, old: Option<&Item>, new: &Item) -> Amounts {
        let (before, mut more) = (old.map(|old| self.share(old)).unwrap_or_default(), self.share(new));
        more.retain(|name, amount| {
            *amount = before.get(name).map_or(*amount, |before| *amount - *before);
            *amount > Quantity::ZERO
        });
        more
    }

    /// Fails with 403 for a pod without a request or limit that the quota counts.
    pub fn require_resources(&self, item: &Item, name: &str) -> Result<(), ApiError> {
        let missing: Vec<String> = self.hard.keys().filter_map(|limited| missing(item.pod_spec()?, limited)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let why = format!("failed quota: {}: must specify {}", self.name, missing.join("; "));
        Err(ApiError::forbidden(item.row.group, item.row.plural, name, &why))
    }

    /// Returns `used` plus what the object `name` has `added`. Fails with 403 if that exceeds the quota.
    pub fn take(&self, used: &Amounts, added: &Amounts, row: &KindRow, name: &str) -> Result<Amounts, ApiError> {
        let mut after = used.clone();
        add(&mut after, added);
        let amount = |of: &Amounts, resource: &str| of.get(resource).copied().unwrap_or(Quantity::ZERO);
        let over: Vec<&String> = added.keys().filter(|own| amount(&after, own) > amount(&self.hard, own)).collect();
        if over.is_empty() {
            return Ok(after);
        }
        let [requested, used, limited] = [added, used, &self.hard]
            .map(|of| Vec::from_iter(over.iter().map(|own| format!("{own}={}", amount(of, own)))).join(","));
        let why = format!("exceeded quota: {}, requested: {requested}, used: {used}, limited: {limited}", self.name);
        Err(ApiError::forbidden(row.group, row.plural, name, &why))
    }
}

/// The containers that do not specify a limited resource, as in `limits.cpu for: a,b`.
fn missing(spec: &PodSpec, limited: &str) -> Option<String> {
    let (side, resource) = limited.split_once('.').unwrap_or(("requests", limited));
    let is_set = |own: &Option<ResourceRequirements>| {
        let list = own.as_ref().and_then(|own| if side == "limits" { &own.limits } else { &own.requests }.as_ref());
        list.is_some_and(|list| list.contains_key(resource))
    };
    // Any pod-level resource exempts the containers, even from specifying another.
    let mut pod_level = spec.resources.iter().flat_map(|resources| resources.requests.iter().chain(&resources.limits));
    if !matches!((side, resource), ("requests" | "limits", "cpu" | "memory")) || pod_level.any(|list| !list.is_empty())
    {
        return None;
    }
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut without: Vec<&str> =
        containers.filter(|own| !is_set(&own.resources)).map(|own| own.name.as_str()).collect();
    without.sort_unstable();
    (!without.is_empty()).then(|| format!("{limited} for: {}", without.join(",")))
}
