//! Traces a refused request to the quota, policy or webhook that refused it, and diagnoses the API server's extensions.

use super::{conditions, follow, service};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::object::Object;
use crate::phrase::{Name, Phrase, phrase};
use crate::report::ObjectRef;
use crate::text::{quoted, word_after};
use crate::typed::{Event, Quota};
use crate::view::*;
use k8s_openapi::api::core::v1::LimitRange;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubus_proto::json::{items, text};
use kubus_proto::quantity::Quantity;
use serde_json::Value;

/// The port of a webhook or aggregated API that names none.
const HTTPS_PORT: i32 = 443;

/// A controller's last attempt to create something for `owner`, if it failed.
pub fn last_refusal<'a>(view: &View<'a>, owner: &Object) -> Option<Event<'a>> {
    Event::last(&view.events(owner), &["FailedCreate", "SuccessfulCreate"]).filter(|e| e.reason == "FailedCreate")
}

/// Explains the message with which the API server refused an object of `owner`.
pub fn blame(view: &View, owner: &Object, message: &str, summary: &str) -> Finding {
    let own = owner.reference();
    let mut finding = cause(view, &own.namespace, message, summary)
        .unwrap_or_else(|| Finding::unhealthy("FailedCreate", format!("{summary}: creating more is refused")));
    finding.evidence.insert(0, message.to_owned());
    finding.evidence.extend(view.optional(|| defaults_behind(view, owner, message)));
    if finding.suspects.is_empty() {
        finding.suspects.push(own);
    }
    finding
}

/// The amounts that exceed a quota and come from a LimitRange, not from `owner`'s pod template.
fn defaults_behind(view: &View, owner: &Object, message: &str) -> Vec<String> {
    // "exceeded quota: q, requested: limits.memory=1Gi,requests.cpu=1, used: …"
    let requested = message.split_once(", requested: ").and_then(|(_, rest)| rest.split(' ').next());
    let Some(requested) = requested else { return Vec::new() };
    let template = owner.pod_template();
    let ranges = view.list(("v1", "LimitRange"), owner.namespace(), Filter::All).unwrap_or_default();
    let describe = |amount: &str| {
        let name = amount.split_once('=')?.0;
        let (field, default, resource) = match name.strip_prefix("limits.") {
            Some(resource) => ("limits", "default", resource),
            None => ("requests", "defaultRequest", name.trim_start_matches("requests.")),
        };
        // A container's own limit is also its default request.
        let is_unset = |own: &&Value| [field, "limits"].iter().all(|field| own["resources"][field][resource].is_null());
        let container = text(&items(&template["spec"]["containers"]).find(is_unset)?["name"]);
        ranges.iter().find_map(|range| {
            let value = items(&range.json["spec"]["limits"]).find_map(|limit| limit[default][resource].as_str())?;
            Some(format!("container {container} sets no {field}.{resource}, so {} gives it {value}", range.reference()))
        })
    };
    requested.split(',').filter_map(describe).collect()
}

fn cause(view: &View, namespace: &str, message: &str, summary: &str) -> Option<Finding> {
    let refused_by = |reason: &str, object: ObjectRef, predicate: Phrase| {
        let next = object.command("describe");
        Some(Finding::unhealthy(reason, summary).caused_by(object, predicate).next(next))
    };
    if let Some(quota) = word_after(message, "exceeded quota: ") {
        return refused_by("QuotaExceeded", ObjectRef::new(QUOTA, namespace, quota), phrase!("is exceeded"));
    }
    if let Some(quota) = word_after(message, "failed quota: ") {
        let predicate = phrase!("requires requests or limits that the pod does not set");
        return refused_by("QuotaRequiresResources", ObjectRef::new(QUOTA, namespace, quota), predicate);
    }
    if let Some(level) = word_after(message, "violates PodSecurity ") {
        let predicate = phrase!("enforces the Pod Security level {}", Name(level));
        return refused_by("PodSecurity", ObjectRef::new(NAMESPACE, "", namespace), predicate);
    }
    if let Some(policy) = word_after(message, "ValidatingAdmissionPolicy ") {
        let kind = (VALIDATING_WEBHOOKS.0, "ValidatingAdmissionPolicy");
        return refused_by("PolicyDenied", ObjectRef::new(kind, "", policy), phrase!("denies the request"));
    }
    for (marker, kind, namespace) in [
        ("serviceaccount \"", SERVICE_ACCOUNT, namespace),
        ("no PriorityClass with name ", ("scheduling.k8s.io/v1", "PriorityClass"), ""),
        ("RuntimeClass \"", ("node.k8s.io/v1", "RuntimeClass"), ""),
    ] {
        if let Some(name) = word_after(message, marker).filter(|_| message.ends_with("found")) {
            let missing = ObjectRef::new(kind, namespace, name);
            let create = missing.command_in_namespace(&format!("create serviceaccount {}", quoted(name)));
            let finding = Finding::missing(summary, missing);
            return Some(if kind == SERVICE_ACCOUNT { finding.next(create) } else { finding });
        }
    }
    if message.contains(" usage per ") || message.contains(" ratio per ") {
        let ranges = view.list(("v1", "LimitRange"), namespace, Filter::All)?;
        let mentions = |range: &&&Object| {
            let limits =
                range.decoded::<LimitRange>().into_iter().flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
            let bounds = limits.flat_map(|limit| [&limit.min, &limit.max, &limit.max_limit_request_ratio]);
            bounds.flatten().flatten().any(|(_, amount)| message.contains(&format!(" is {}", amount.0)))
        };
        let range = ranges.iter().find(mentions).or(ranges.first())?;
        return refused_by("LimitRangeViolated", range.reference(), phrase!("does not allow these requests or limits"));
    }
    let failed = word_after(message, "failed calling webhook ");
    let hook = failed.or(word_after(message, "admission webhook "))?;
    let all = [MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS].map(|kind| view.list(kind, "", Filter::All));
    let mut all = all.into_iter().flatten().flatten();
    let configuration = all.find(|found| items(&found.json["webhooks"]).any(|own| own["name"] == hook))?;
    let object = configuration.reference();
    match failed {
        Some(_) => follow(view, Lookup::Found(configuration), summary).or_else(|| {
            refused_by("WebhookFailed", object, phrase!("has the webhook {}, which cannot be called", Name(hook)))
        }),
        None => {
            refused_by("WebhookDenied", object, phrase!("has the webhook {}, which denies the request", Name(hook)))
        }
    }
}

/// The problem of the Service that the API server calls, given as a ServiceReference.
fn callee(view: &View, reference: &Value, summary: &str) -> Option<Finding> {
    let port = service::port_in(reference).unwrap_or(IntOrString::Int(HTTPS_PORT));
    service::backend(view, reference["namespace"].as_str()?, text(&reference["name"]), Some(port), summary)
}

pub fn webhooks(view: &View, configuration: &Object) -> Finding {
    let mut problems = Vec::new();
    for hook in items(&configuration.json["webhooks"]) {
        let (name, client) = (text(&hook["name"]), &hook["clientConfig"]);
        if let Some(url) = client["url"].as_str() {
            view.skip(format!("whether webhook {name} responds at {url}"));
        }
        let effect = if hook["failurePolicy"] == "Ignore" { "skip it" } else { "fail" };
        let summary = format!("has the webhook {name}, which cannot be called, so matching requests {effect}");
        problems.extend(callee(view, &client["service"], &summary));
    }
    Finding::worst(problems).unwrap_or_else(|| Finding::healthy("has no webhook whose Service is down"))
}

/// Diagnoses an APIService or a CRD.
pub fn extension(view: &View, object: &Object) -> Finding {
    let spec = &object.json["spec"];
    let conversion = &spec["conversion"]["webhook"]["clientConfig"]["service"];
    callee(view, &spec["service"], "is unavailable")
        .or_else(|| callee(view, conversion, "cannot convert between its versions"))
        .unwrap_or_else(|| conditions::diagnose(view, object))
}

/// A quota that is used up is a problem only while it refuses something.
pub fn quota(view: &View, quota: Quota) -> Finding {
    let amount = |text: &str| Quantity::parse(text).ok().map(Quantity::milli_value);
    let full = quota.status.hard.iter().flatten().filter_map(|(resource, hard)| {
        let used = &quota.status.used.as_ref()?.get(resource)?.0;
        (amount(used) >= amount(&hard.0)).then(|| format!("{resource} is used up: {used} of {}", hard.0))
    });
    let sets = view.list(REPLICA_SET, quota.namespace(), Filter::All).unwrap_or_default();
    let mut refusals = sets.iter().filter_map(|set| set.condition("ReplicaFailure", "True")).map(|found| found.message);
    match refusals.find(|refusal| word_after(refusal, "exceeded quota: ") == Some(quota.name())) {
        Some(refusal) => Finding::unhealthy("QuotaExceeded", phrase!("is exceeded")).evidence([refusal]).evidence(full),
        None => Finding::healthy("is not holding back any ReplicaSet").evidence(full),
    }
}
