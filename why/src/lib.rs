//! Finds the root cause of an unhealthy object, for `kubus why` and the dashboard.
//!
//! The rules are pure functions of a cache. A rule that reads something that is not cached gets "unknown" and leaves a
//! need behind; the fetcher satisfies all needs at once, and the rule runs again. So rules recurse along the object
//! graph without I/O, and many small reads become one list.

mod cache;
mod change;
mod evidence;
mod excerpt;
mod fetch;
mod finding;
mod flaw;
pub mod health;
mod logs;
mod object;
mod observed;
mod phrase;
mod plan;
mod pod_failure;
mod problems;
mod redaction;
mod report;
pub mod rollout;
mod rules;
mod secret;
mod source;
mod status;
mod text;
mod typed;
mod view;
mod workload;

// Where pods could run. This crate is the others' one way to the scheduler's filters.
pub use kubus_scheduler::forecast;

pub use report::{Cause, Health, Link, LinkResult, ObjectRef, Problems, Report};
pub use source::{Source, read_stream};
pub use status::endangered_claims;

pub use redaction::explain_redacted;
pub use rules::event_without_values;

use fetch::Fetcher;
use futures::future::BoxFuture;
use object::Object;
use serde_json::Value;

/// Explains one object, which must have its `apiVersion` and `kind`.
pub async fn explain(source: &dyn Source, object: &Value) -> Report {
    explain_all(source, &[object]).await.pop().unwrap_or_default()
}

/// Explains each object, in order. The objects share their requests.
// Boxed, so that the gateway and the CLI do not each compile it.
#[inline(never)]
pub fn explain_all<'a>(source: &'a dyn Source, objects: &'a [&'a Value]) -> BoxFuture<'a, Vec<Report>> {
    Box::pin(async move {
        let mut fetcher = Fetcher::new(source);
        let objects: Vec<Object> = objects.iter().map(|json| Object::new((*json).clone())).collect();
        let objects = Vec::from_iter(&objects);
        let mut findings = fetcher.diagnose(&objects).await;
        fetcher.add_links(&objects, &mut findings).await;
        fetcher.report(findings).await
    })
}

/// Lists what is not healthy in a namespace, or with `None` in the cluster, with one report for each root cause.
// Boxed, so that the gateway and the CLI do not each compile it.
#[inline(never)]
pub fn problems<'a>(source: &'a dyn Source, namespace: Option<&'a str>) -> BoxFuture<'a, Problems> {
    Box::pin(async move {
        let mut fetcher = Fetcher::new(source);
        fetcher.cache.is_cluster_wide = namespace.is_none_or(str::is_empty);
        fetcher.cache.is_routine |= fetcher.cache.is_cluster_wide;
        let listed = fetcher.settle(1, &|view, _| problems::subjects(view, namespace.unwrap_or_default())).await;
        let (subjects, unlisted) = listed.into_iter().next().unwrap_or_default();
        let subjects: Vec<&Object> = subjects.iter().map(AsRef::as_ref).collect();
        let (groups, unchecked) = problems::group(&subjects, fetcher.diagnose(&subjects).await, unlisted);
        let (severities, findings): (Vec<_>, Vec<_>) = groups.into_iter().unzip();
        let reports = fetcher.report(findings).await.into_iter().zip(severities);
        let items = reports.map(|(report, severity)| Report { severity: Some(severity), ..report }).collect();
        Problems { items, unchecked }
    })
}

#[cfg(test)]
mod tests;
