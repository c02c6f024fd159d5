//! The ResourceQuota admission plugin: computes the usage of objects and checks it against a quota.
//! <https://kubernetes.io/docs/concepts/policy/resource-quotas/>

use super::{Amounts, amounts, items, pod_amounts};
use kubus_proto::quantity::Quantity;
use kubus_proto::{ApiError, KindRow};
use serde_json::{Map, Value, json};

/// Core resources that are also counted without the `count/` prefix.
const PLAIN_COUNTS: [&str; 7] =
    ["configmaps", "persistentvolumeclaims", "pods", "replicationcontrollers", "resourcequotas", "secrets", "services"];
/// Resources whose bare name means `requests.<name>`.
const OLD_NAMES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// The quota usage of one object.
pub fn charge(row: &KindRow, object: &Value) -> Amounts {
    let mut charge = Amounts::new();
    let mut one = |name: String| charge.insert(name, whole(1));
    if (row.group, row.plural) == ("", "pods") && is_terminal(object) {
        return Amounts::new();
    }
    one(count_name(row));
    if row.group.is_empty() && PLAIN_COUNTS.contains(&row.plural) {
        one(row.plural.to_owned());
    }
    match (row.group, row.plural) {
        ("", "pods") => charge.extend(of_pod(&object["spec"])),
        ("", "services") => charge.extend(of_service(&object["spec"])),
        ("", "persistentvolumeclaims") => charge.extend(of_claim(&object["spec"])),
        _ => {}
    }
    charge
}

/// The object count name of any kind: `count/<resource>[.<group>]`.
fn count_name(row: &KindRow) -> String {
    if row.group.is_empty() { format!("count/{}", row.plural) } else { format!("count/{}.{}", row.plural, row.group) }
}

fn whole(count: i64) -> Quantity {
    Quantity::from_milli(count.saturating_mul(1000))
}

/// A terminal pod uses no quota.
fn is_terminal(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

fn of_pod(spec: &Value) -> Amounts {
    let mut charge = Amounts::new();
    for (name, amount) in pod_amounts::of_pod(spec, "requests") {
        if OLD_NAMES.contains(&name.as_str()) {
            charge.insert(name.clone(), amount);
        }
        charge.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in pod_amounts::of_pod(spec, "limits") {
        charge.insert(format!("limits.{name}"), amount);
    }
    charge
}

fn of_service(spec: &Value) -> Amounts {
    let kind = spec["type"].as_str().unwrap_or_default();
    let ports = i64::try_from(items(spec, "ports").count()).unwrap_or(i64::MAX);
    let balanced = kind == "LoadBalancer";
    let on_nodes = kind == "NodePort" || balanced && spec["allocateLoadBalancerNodePorts"] != json!(false);
    let mut charge = Amounts::from([
        ("services.loadbalancers".to_owned(), whole(balanced.into())),
        ("services.nodeports".to_owned(), whole(if on_nodes { ports } else { 0 })),
    ]);
    charge.retain(|_, amount| *amount > Quantity::ZERO);
    charge
}

fn of_claim(spec: &Value) -> Amounts {
    let mut charge = Amounts::new();
    let storage = amounts(&spec["resources"]["requests"]).get("storage").copied();
    let class = spec["storageClassName"].as_str().filter(|class| !class.is_empty());
    for prefix in std::iter::once(String::new()).chain(class.map(|c| format!("{c}.storageclass.storage.k8s.io/"))) {
        if !prefix.is_empty() {
            charge.insert(format!("{prefix}persistentvolumeclaims"), whole(1));
        }
        if let Some(storage) = storage {
            charge.insert(format!("{prefix}requests.storage"), storage);
        }
    }
    charge
}

/// Whether an object matches a quota's scopes. `VolumeAttributesClass` applies to claims, and the others to pods.
pub fn covers(quota: &Value, row: &KindRow, object: &Value) -> bool {
    let spec = &quota["spec"];
    let selected = items(&spec["scopeSelector"], "matchExpressions");
    let scopes: Vec<(&str, &str, Vec<&str>)> = items(spec, "scopes")
        .filter_map(|scope| Some((scope.as_str()?, "Exists", Vec::new())))
        .chain(selected.filter_map(|expression| {
            let values = items(expression, "values").filter_map(Value::as_str).collect();
            Some((expression["scopeName"].as_str()?, expression["operator"].as_str()?, values))
        }))
        .collect();
    if scopes.is_empty() {
        return true;
    }
    match (row.group, row.plural) {
        ("", "pods") => {
            scopes.iter().all(|(scope, operator, values)| in_scope(&object["spec"], scope, operator, values))
        }
        ("", "persistentvolumeclaims") => scopes.iter().all(|(scope, operator, values)| {
            *scope == "VolumeAttributesClass" && selects(&classes_of(object), operator, values)
        }),
        _ => false,
    }
}

/// A claim's desired, current and target VolumeAttributesClass.
fn classes_of(claim: &Value) -> Vec<&str> {
    let status = &claim["status"];
    let names = [
        &claim["spec"]["volumeAttributesClassName"],
        &status["currentVolumeAttributesClassName"],
        &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
    ];
    names.into_iter().filter_map(Value::as_str).filter(|name| !name.is_empty()).collect()
}

/// Whether a scope selector matches an object with these classes.
fn selects(classes: &[&str], operator: &str, values: &[&str]) -> bool {
    let any = || classes.iter().any(|class| values.contains(class));
    match operator {
        "In" => any(),
        "NotIn" => !any(),
        "Exists" => !classes.is_empty(),
        "DoesNotExist" => classes.is_empty(),
        _ => false,
    }
}

fn in_scope(spec: &Value, scope: &str, operator: &str, values: &[&str]) -> bool {
    let best_effort = || {
        let names = ["cpu", "memory"];
        let none = |which| pod_amounts::of_containers(spec, which).keys().all(|name| !names.contains(&name.as_str()));
        none("requests") && none("limits")
    };
    match scope {
        "BestEffort" => best_effort(),
        "NotBestEffort" => !best_effort(),
        "Terminating" => spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0),
        "NotTerminating" => spec["activeDeadlineSeconds"].is_null(),
        "PriorityClass" => {
            let class = spec["priorityClassName"].as_str().filter(|class| !class.is_empty());
            selects(class.as_slice(), operator, values)
        }
        "CrossNamespacePodAffinity" => ["podAffinity", "podAntiAffinity"].iter().any(|kind| {
            let affinity = &spec["affinity"][*kind];
            let required = items(affinity, "requiredDuringSchedulingIgnoredDuringExecution");
            let preferred = items(affinity, "preferredDuringSchedulingIgnoredDuringExecution");
            required
                .chain(preferred.map(|term| &term["podAffinityTerm"]))
                .any(|term| items(term, "namespaces").next().is_some() || !term["namespaceSelector"].is_null())
        }),
        _ => false,
    }
}

/// The total usage of the matching objects, for the resources that the quota limits.
pub fn usage<'a>(quota: &Value, objects: impl Iterator<Item = (&'a KindRow, Value)>) -> Amounts {
    let mut used: Amounts = amounts(&quota["spec"]["hard"]).into_keys().map(|name| (name, Quantity::ZERO)).collect();
    for (row, object) in objects.filter(|(row, object)| covers(quota, row, object)) {
        for (name, amount) in charge(row, &object) {
            used.entry(name).and_modify(|sum| *sum = *sum + amount);
        }
    }
    used
}

/// Whether a quota limits any resource that this kind uses.
pub fn is_about(quota: &Value, row: &KindRow) -> bool {
    let count = count_name(row);
    amounts(&quota["spec"]["hard"]).keys().any(|name| match (row.group, row.plural) {
        ("", "pods") => {
            name == "pods"
                || *name == count
                || OLD_NAMES.contains(&name.as_str())
                || (name.starts_with("requests.") && name != "requests.storage")
                || name.starts_with("limits.")
        }
        ("", "services") => name.starts_with("services") || *name == count,
        ("", "persistentvolumeclaims") => {
            name.ends_with("persistentvolumeclaims") || name.ends_with("requests.storage") || *name == count
        }
        ("", plural) => name == plural || *name == count,
        _ => *name == count,
    })
}

/// Returns the quota's usage including a new `object`. Fails with 403 if it exceeds the quota or omits a required
/// request or limit.
pub fn admit(quota: &Value, used: &Amounts, row: &KindRow, object: &Value) -> Result<Amounts, ApiError> {
    if (row.group, row.plural) == ("", "pods") {
        let missing = missing(&amounts(&quota["spec"]["hard"]), &object["spec"]);
        if !missing.is_empty() {
            return Err(refusal(quota, row, object, "failed", &format!(": must specify {}", missing.join("; "))));
        }
    }
    take(quota, used, row, object, &added(quota, row, &Value::Null, object))
}

/// The increase in limited usage from `old` to `new`. `old` is null on create.
pub fn added(quota: &Value, row: &KindRow, old: &Value, new: &Value) -> Amounts {
    let hard = amounts(&quota["spec"]["hard"]);
    let before = if old.is_null() || !covers(quota, row, old) { Amounts::new() } else { charge(row, old) };
    let limited = charge(row, new).into_iter().filter(|(name, _)| hard.contains_key(name));
    let more = limited.map(|(name, amount)| {
        let more = before.get(&name).map_or(amount, |before| amount - *before);
        (name, more)
    });
    more.filter(|(_, more)| *more > Quantity::ZERO).collect()
}

/// Returns the quota's usage plus `added`. Fails with 403 if that exceeds the quota.
pub fn take(
    quota: &Value,
    used: &Amounts,
    row: &KindRow,
    object: &Value,
    added: &Amounts,
) -> Result<Amounts, ApiError> {
    let hard = amounts(&quota["spec"]["hard"]);
    let zero = Quantity::ZERO;
    let is_over = |name: &String, amount: &Quantity| {
        *used.get(name).unwrap_or(&zero) + *amount > *hard.get(name).unwrap_or(&zero)
    };
    let over: Vec<&String> =
        added.iter().filter(|(name, amount)| is_over(name, amount)).map(|(name, _)| name).collect();
    if !over.is_empty() {
        let list = |of: &Amounts| {
            let each = over.iter().map(|name| format!("{name}={}", of.get(*name).unwrap_or(&zero)));
            each.collect::<Vec<_>>().join(",")
        };
        let (requested, used, limited) = (list(added), list(used), list(&hard));
        let why = format!(", requested: {requested}, used: {used}, limited: {limited}");
        return Err(refusal(quota, row, object, "exceeded", &why));
    }
    let mut after = used.clone();
    for (name, amount) in added {
        after.entry(name.clone()).and_modify(|sum| *sum = *sum + *amount).or_insert(*amount);
    }
    Ok(after)
}

/// 403 for an object that has `failed` or `exceeded` a quota.
fn refusal(quota: &Value, row: &KindRow, object: &Value, what: &str, why: &str) -> ApiError {
    let quota = quota["metadata"]["name"].as_str().unwrap_or_default();
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    ApiError::forbidden(row.group, row.plural, name, &format!("{what} quota: {quota}{why}"))
}

/// The limited resources that containers do not specify, as in `cpu for: a,b`.
fn missing(hard: &Amounts, spec: &Value) -> Vec<String> {
    let mut missing = Vec::new();
    for limited in hard.keys() {
        let (which, resource) = match limited.split_once('.') {
            Some(("requests", resource)) if OLD_NAMES.contains(&resource) => ("requests", resource),
            Some(("limits", resource)) if OLD_NAMES.contains(&resource) => ("limits", resource),
            _ if OLD_NAMES.contains(&limited.as_str()) => ("requests", limited.as_str()),
            _ => continue,
        };
        let of_pod = spec["resources"][which].get(resource).is_some();
        let without: Vec<&str> = items(spec, "containers")
            .chain(items(spec, "initContainers"))
            .filter(|container| !of_pod && container["resources"][which].get(resource).is_none())
            .filter_map(|container| container["name"].as_str())
            .collect();
        if !without.is_empty() {
            missing.push(format!("{limited} for: {}", without.join(",")));
        }
    }
    missing
}

/// Returns the quota with its status set to `used`.
pub fn with_status(quota: &Value, used: &Amounts) -> Value {
    let used: Map<String, Value> =
        used.iter().map(|(name, amount)| (name.clone(), json!(amount.to_string()))).collect();
    let mut quota = quota.clone();
    quota["status"] = json!({"hard": quota["spec"]["hard"], "used": used});
    quota
}

#[cfg(test)]
mod tests;
