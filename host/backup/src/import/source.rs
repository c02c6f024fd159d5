//! The running source cluster: reads its objects, and stops and restarts its workloads.

use super::claims::{Data, is_active_user};
use super::plan::Plan;
use super::selection::{DEFINITIONS, pattern_matches};
use super::{IMPORTER, ImportArgs, reader, stop, title};
use crate::mapping::{Object, current_group, warn_if_damaged};
use crate::offsite::restore::namespace::Author;
use crate::offsite::restore::namespace::target::{listed, pods_path};
use anyhow::{Context, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroupList, APIResource, APIResourceList, ListMeta};
use kubus_client::{HasMetadata, Patch, Unless};
use kubus_host::{Objects, step, summary};
use kubus_proto::{ApiRequest, Reason, typed};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::Read;
use std::time::{Duration, Instant};

const PAGE_ITEMS: usize = 200;
/// How long pods may take to stop, beyond their grace periods.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Kinds with many objects, none of which is imported.
const UNREAD: [&str; 4] = ["Event", "Lease", "ControllerRevision", "CertificateSigningRequest"];

/// Starts a request for `pods/exec` and returns its stdout. Its stdin stays open until that is dropped.
type Exec = dyn Fn(ApiRequest) -> anyhow::Result<Box<dyn Read>> + Send;

pub struct SourceCluster {
    pub api: Author,
    pub exec: Box<Exec>,
}

/// One version of a kind whose objects can be listed and created.
pub struct ServedKind {
    pub api_version: String,
    pub kind: String,
    pub plural: String,
    pub is_namespaced: bool,
}

fn root(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

/// Each group's preferred version comes first.
pub fn discover(api: &Author) -> anyhow::Result<Vec<ServedKind>> {
    let groups = api.at::<APIGroupList>("/apis").document()?.groups;
    // Metrics are not stored, and their servers are often down.
    let stored = groups.iter().filter(|group| !group.name.ends_with("metrics.k8s.io"));
    let versions = stored.flat_map(|group| &group.versions).map(|version| version.group_version.as_str());
    let has_verbs = |resource: &APIResource| {
        ["list", "create"].into_iter().all(|wanted| resource.verbs.iter().any(|verb| verb == wanted))
    };
    let mut served = Vec::new();
    for version in ["v1"].into_iter().chain(versions) {
        let list = api.at::<APIResourceList>(&root(version)).document().unless(Reason::NotFound);
        let list = list.with_context(|| format!("{version} is unavailable; check its APIService"))?.unwrap_or_default();
        served.extend(list.resources.into_iter().filter(has_verbs).map(|resource| ServedKind {
            api_version: version.to_owned(),
            kind: resource.kind,
            plural: resource.name,
            is_namespaced: resource.namespaced,
        }));
    }
    Ok(served)
}

/// Removes the kinds that another group serves too, such as the Deployments of `extensions`.
pub(super) fn without_aliases(mut served: Vec<ServedKind>) -> Vec<ServedKind> {
    let group = |kind: &ServedKind| kind.api_version.split_once('/').unwrap_or_default().0.to_owned();
    let known: BTreeSet<_> = served.iter().map(|kind| (group(kind), kind.kind.clone())).collect();
    served.retain(|kind| {
        let current = current_group(&kind.api_version, &kind.kind);
        current.is_none_or(|group| !known.contains(&(group.to_owned(), kind.kind.clone())))
    });
    served
}

impl SourceCluster {
    pub(super) fn list(&self, collection: &str) -> anyhow::Result<Vec<Object>> {
        let mut objects = Vec::new();
        let mut token = String::new();
        loop {
            let request = self.api.at::<Value>(collection).parameter("limit", &PAGE_ITEMS.to_string());
            let page = request
                .parameter("continue", &token)
                .document()
                .with_context(|| format!("cannot list {collection}"))?;
            let metadata: Option<ListMeta> = typed::from_value(&page["metadata"])?;
            token = metadata.and_then(|metadata| metadata.continue_).unwrap_or_default();
            objects.extend(listed(page));
            if token.is_empty() {
                return Ok(objects);
            }
        }
    }

    pub(super) fn writer(&self, collection: &str) -> Objects<'static, Object> {
        self.api.at::<Object>(collection).parameter("fieldManager", IMPORTER)
    }

    /// The namespaces' objects, and all cluster-scoped ones.
    pub(super) fn read(&self, args: &ImportArgs) -> anyhow::Result<Vec<Object>> {
        let progress = step("Reading the source");
        let definitions = self.list(DEFINITIONS)?;
        let mut seen = BTreeSet::from(["customresourcedefinitions.apiextensions.k8s.io".to_owned()]);
        let mut objects = Vec::new();
        for ServedKind { api_version, kind, plural, is_namespaced } in without_aliases(discover(&self.api)?) {
            let (group, version) = api_version.split_once('/').unwrap_or_default();
            let resource = format!("{plural}.{group}");
            let definition = definitions.iter().find(|definition| definition.name() == resource);
            // Any other version may need a conversion webhook, which does not run here yet.
            let versions =
                definition.and_then(Object::definition).map(|spec| spec.versions.as_slice()).unwrap_or_default();
            let is_converted = versions.iter().any(|stored| stored.storage && stored.served && stored.name != version);
            if is_converted || (definition.is_none() && UNREAD.contains(&kind.as_str())) || !seen.insert(resource) {
                continue;
            }
            progress.update(&plural);
            let scopes: Vec<String> = match is_namespaced {
                true => args.namespaces.iter().map(|name| format!("/namespaces/{name}")).collect(),
                false => vec![String::new()],
            };
            for scope in scopes {
                let is_excluded = args.exclude.iter().any(|pattern| pattern_matches(pattern, &kind, &plural, ""));
                match self.list(&format!("{}{scope}/{plural}", root(&api_version))) {
                    Err(_) if is_excluded && definition.is_some() => {}
                    result => objects.extend(result?),
                }
            }
        }
        objects.retain(|object| object.builtin_kind() != "Pod" || !reader::is_reader(object));
        objects.extend(definitions);
        Ok(objects)
    }

    /// The pods that may write to a claim.
    pub(super) fn users(&self, claim: &Object) -> anyhow::Result<Vec<Object>> {
        let mut pods = self.list(&pods_path(claim.namespace()))?;
        for pod in &pods {
            pod.check().with_context(|| title(pod))?;
        }
        pods.retain(|pod| is_active_user(pod, claim));
        Ok(pods)
    }

    pub(super) fn stop(&self, plan: &Plan<'_>) -> anyhow::Result<()> {
        if plan.stops.is_empty() {
            return Ok(());
        }
        let progress = step("Stopping the source's workloads");
        for (item, patch) in &plan.stops {
            self.writer(&item.collection(item.object.namespace()))
                .patch(item.object.name(), Patch::Merge(patch))
                .with_context(|| format!("cannot stop {} in the source", title(&item.object)))?;
        }
        for claim in plan.claims.iter().filter(|claim| matches!(claim.data, Data::Pod(_) | Data::Shared(_))) {
            let began = Instant::now();
            loop {
                let pods = self.users(&claim.item.object)?;
                let grace = |pod: &Object| {
                    let seconds = pod.pod_spec().and_then(|spec| spec.termination_grace_period_seconds);
                    seconds.unwrap_or_default().max(0).cast_unsigned()
                };
                let Some(seconds) = pods.iter().map(grace).max() else { break };
                let names = summary(&Vec::from_iter(pods.iter().map(title)));
                ensure!(
                    began.elapsed().saturating_sub(STOP_TIMEOUT).as_secs() <= seconds,
                    "the source still runs {names}; if an operator, Argo CD or Flux starts it again, suspend that first"
                );
                progress.update(&names);
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        progress.done(format!("Stopped {} workload(s) in the source", plan.stops.len()));
        Ok(())
    }

    pub(super) fn restart(&self, args: &ImportArgs) -> anyhow::Result<()> {
        let mut count = 0;
        for namespace in &args.namespaces {
            if !args.dry_run {
                reader::remove_leftovers(self, namespace)?;
            }
            for (root, plural) in stop::COLLECTIONS {
                let collection = format!("{root}/namespaces/{namespace}/{plural}");
                for workload in self.list(&collection)? {
                    warn_if_damaged(&workload);
                    let Some(patch) = stop::restarting_patch(&workload) else { continue };
                    if !args.dry_run {
                        self.writer(&collection).patch(workload.name(), Patch::Merge(&patch))?;
                    }
                    eprintln!("  start     {}", title(&workload));
                    count += 1;
                }
            }
        }
        match args.dry_run {
            true => eprintln!("Nothing was changed (dry run)"),
            false => eprintln!("Started {count} workload(s) in the source, without what was written in Kubus since"),
        }
        Ok(())
    }
}
