//! Finds out why the pods of copies fail, which their status does not say. The rules are those of `kubus why`.

use crate::api::HASH;
use crate::body::digest;
use crate::cache::Cache;
use crate::client::{Client, Propagation};
use crate::kinds::Kind;
use crate::mirror::{Failing, Mirror};
use crate::objects::{Key, Object};
use crate::plan::named;
use futures::future::BoxFuture;
use kubus_client::BusError;
use kubus_proto::{ApiRequest, ApiResponse, Reason};
use kubus_why::Source;
use kubus_why::rollout::{PodFailure, Stage, Standing, assess};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);
/// The most copies that are examined in one round. Each takes two requests.
const COPIES_LIMIT: usize = 8;
/// For this long after its last change, a copy that is not done is examined in every round.
const RECENT: Duration = Duration::from_secs(120);
/// After that, this often.
const SLOW_INTERVAL: Duration = Duration::from_secs(30);

/// The last examination of a copy.
struct Examined {
    resource_version: String,
    /// When that version was first examined.
    since: Instant,
    at: Instant,
    is_done: bool,
    templates: Templates,
}

/// The digests of the last three templates that a copy was seen with, the current one first.
#[derive(Clone, Default)]
struct Templates([String; 3]);

impl Templates {
    fn with_current(mut self, digest: &str) -> Self {
        if self.0[0] != digest {
            self.0.rotate_right(1);
            digest.clone_into(&mut self.0[0]);
        }
        self
    }

    fn is_reverted(&self) -> bool {
        self.0[0] == self.0[2]
    }
}

/// Keeps the mirror's failures current, until it is dropped.
pub async fn follow(cache: &Cache, client: &Client, hub_id: &str) {
    let mut examined = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let copies: Vec<Object> = {
            let mirror = &mut cache.lock().mirror;
            examined.retain(|key, _| mirror.objects.contains_key(key));
            mirror.failures.retain(|key, _| examined.contains_key(key));
            due(mirror, hub_id, &examined, Instant::now()).into_iter().cloned().collect()
        };
        let documents: Vec<Value> = copies.iter().map(document).collect();
        let standings = assess(&Pods(client), &Vec::from_iter(&documents)).await;
        for (copy, standing) in copies.iter().zip(standings) {
            let key = copy.key();
            let template = template_digest(copy);
            let templates = examined.get(&key).map(|last: &Examined| last.templates.clone()).unwrap_or_default();
            let templates = templates.with_current(&template);
            // A failed template that was ready for a moment has become the current revision.
            let status = &copy.workload.status;
            if templates.is_reverted() || status.current_revision == status.update_revision {
                delete_blocking_pods(client, copy, &standing).await;
            }
            let at = Instant::now();
            let resource_version = copy.meta.resource_version.clone();
            let earlier = examined.get(&key).filter(|earlier| earlier.resource_version == resource_version);
            let since = earlier.map_or(at, |earlier| earlier.since);
            let is_done = standing.stage == Stage::Done;
            examined.insert(key.clone(), Examined { resource_version, since, at, is_done, templates });
            let failure = PodFailure::from_standing(&standing, kubus_proto::clock::now());
            let failing = failure.map(|failure| Failing { template, failure });
            if cache.lock().mirror.failures.get(&key) != failing.as_ref() {
                cache.update(|state| {
                    state.mirror.failures.remove(&key);
                    state.mirror.failures.extend(failing.map(|failing| (key, failing)));
                });
            }
        }
    }
}

/// A StatefulSet that was reverted waits forever for an unready pod of the failed template. A guard would delete that pod,
/// but acts only on the hub.
async fn delete_blocking_pods(client: &Client, copy: &Object, standing: &Standing) {
    for pod in &standing.blocking_pods {
        let key = Key::new(Kind::Pod, &copy.meta.namespace, &pod.name);
        if let Err(error) = client.delete(&key, &pod.uid, Propagation::Background).await {
            tracing::debug!(%error, "cannot delete {key}, which has a failed template");
        }
    }
}

/// What was found about the pods of a copy's current template.
pub fn of_copy<'a>(mirror: &'a Mirror, copy: &Object) -> Option<&'a PodFailure> {
    let failing = mirror.failures.get(&copy.key())?;
    (failing.template == template_digest(copy)).then_some(&failing.failure)
}

pub fn template_digest(copy: &Object) -> String {
    digest(&format!("{} {}", copy.meta.uid, copy.body().json["spec"]["template"]))
}

/// The copies to examine now. A crash changes a copy's status, so one that is done needs no look until that changes.
fn due<'a>(mirror: &'a Mirror, hub_id: &str, examined: &BTreeMap<Key, Examined>, now: Instant) -> Vec<&'a Object> {
    let mut due = Vec::new();
    for (key, copy) in mirror.objects.iter().filter(|(key, _)| key.kind.has_rollouts()) {
        let last = examined.get(key);
        let is_due = last
            .filter(|last| last.resource_version == copy.meta.resource_version)
            .is_none_or(|last| !last.is_done && (now < last.since + RECENT || now >= last.at + SLOW_INTERVAL));
        let is_managed = copy.is_of_hub(hub_id) && copy.annotation(HASH).is_some();
        if is_due && is_managed && copy.is_observed() && !copy.is_deleting() {
            due.push((last.map(|last| last.at), &**copy));
        }
    }
    // A new leader has examined nothing, and a release must not wait until it has seen every idle copy.
    let version = |copy: &Object| copy.meta.resource_version.parse::<u64>().unwrap_or(0);
    let (mut unseen, mut seen): (Vec<_>, Vec<_>) = due.into_iter().partition(|(at, _)| at.is_none());
    unseen.sort_by_key(|(_, copy)| std::cmp::Reverse(version(copy)));
    seen.sort_by_key(|(at, _)| *at);
    unseen.truncate(COPIES_LIMIT - seen.len().min(COPIES_LIMIT / 2));
    unseen.into_iter().chain(seen).take(COPIES_LIMIT).map(|(_, copy)| copy).collect()
}

/// The copy with the metadata that the rules read.
fn document(copy: &Object) -> Value {
    let meta = &copy.meta;
    let mut object = copy.json.clone();
    object["metadata"] = json!({"uid": meta.uid, "generation": meta.generation, "labels": meta.labels,
        "annotations": meta.annotations, "creationTimestamp": meta.creation_timestamp});
    named(object, &copy.key())
}

/// Lets the rules list a cluster's pods and ReplicaSets. Their other requests would only add detail.
struct Pods<'a>(&'a Client);

impl Source for Pods<'_> {
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, BusError>> {
        Box::pin(async move {
            let is_namespaced = request.path.contains("/namespaces/");
            if !is_namespaced || !["/pods", "/replicasets"].iter().any(|list| request.path.ends_with(list)) {
                return Ok(ApiResponse { code: Reason::Forbidden.code(), ..ApiResponse::default() });
            }
            self.0.server.request(request).await
        })
    }

    fn is_unattended(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::HUB_LABEL;

    fn mirror(count: usize) -> Mirror {
        let copy = |index: usize| {
            let metadata = json!({"namespace": "shop", "name": format!("web{index}"), "generation": 1,
                "resourceVersion": index.to_string(), "labels": {HUB_LABEL: "hub"}, "annotations": {HASH: "1"}});
            Object::new(Kind::Deployment, json!({"metadata": metadata, "status": {"observedGeneration": 1}}))
        };
        let mut mirror = Mirror::default();
        mirror.set_listed(Kind::Deployment, "", (0..count).map(copy).collect());
        mirror
    }

    fn examined(version: &str, is_done: bool, since: Instant, at: Instant) -> BTreeMap<Key, Examined> {
        let last =
            Examined { resource_version: version.to_owned(), since, at, is_done, templates: Templates::default() };
        [(Key::new(Kind::Deployment, "shop", "web0"), last)].into()
    }

    #[test]
    fn copy_is_examined_after_a_change_and_until_it_is_done() {
        let start = Instant::now();
        let late = start + RECENT;
        for (last, now, expected) in [
            (examined("0", true, start, start), late, 0),
            (examined("earlier", true, start, start), start, 1),
            (examined("0", false, start, start), start + INTERVAL, 1),
            (examined("0", false, start, late), late + INTERVAL, 0),
            (examined("0", false, start, late), late + SLOW_INTERVAL, 1),
        ] {
            assert_eq!(due(&mirror(1), "hub", &last, now).len(), expected, "{:?}", now - start);
            assert!(due(&mirror(1), "another hub", &last, now).is_empty());
        }
    }

    #[test]
    fn only_a_return_to_the_previous_template_is_a_revert() {
        for (seen, expected) in
            [("a", false), ("a a a", false), ("a b c", false), ("a b b a a", true), ("a b a c", false)]
        {
            let templates = seen.split(' ').fold(Templates::default(), Templates::with_current);
            assert_eq!(templates.is_reverted(), expected, "{seen}");
        }
    }

    #[test]
    fn new_leader_examines_the_newest_copies_first_and_still_follows_a_rollout() {
        let now = Instant::now();
        let mirror = mirror(100);
        let due = due(&mirror, "hub", &examined("0", false, now, now), now);
        assert_eq!(due.len(), COPIES_LIMIT);
        assert_eq!([&due[0].meta.name, &due[COPIES_LIMIT - 1].meta.name], ["web99", "web0"]);
    }
}
