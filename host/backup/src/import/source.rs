//! The running source cluster: reads its objects, and stops and restarts its workloads.

use super::claims::{Data, is_active_user};
use super::plan::Plan;
use super::selection::{DEFINITIONS, pattern_matches};
use super::{IMPORTER, ImportArgs, host_paths, reader, stop, title, traefik};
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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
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

/// The titles of the workloads that this run has stopped in the source, or has asked it to.
#[derive(Clone, Default)]
pub struct Stopped(Arc<Mutex<Vec<String>>>);

impl Stopped {
    pub fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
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

/// Whether another server than the cluster's own serves this version, and stores its objects if it has any.
fn is_aggregated(api: &Author, api_version: &str) -> bool {
    let (group, version) = api_version.split_once('/').unwrap_or_default();
    let found = api.at::<Value>("/apis/apiregistration.k8s.io/v1/apiservices").get(&format!("{version}.{group}"));
    found.is_ok_and(|service| service["spec"]["service"].is_object())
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
        if list.is_err() && is_aggregated(api, version) {
            eprintln!("Warning: the aggregated API {version} is unavailable, so none of its objects is imported");
            continue;
        }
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
        let mut ingresses = None;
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
            if definition.is_none() && kind == "Ingress" {
                ingresses = Some(format!("{}/{plural}", root(&api_version)));
            }
            // A route may name a middleware of another namespace, or share its host with a route there.
            let is_of_traefik = traefik::GROUPS.contains(&group);
            let scopes: Vec<String> = match is_namespaced && !is_of_traefik {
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
        // Traefik may have neither CRDs nor a class of its own, if it serves the Ingresses of ingress-nginx or Gateways.
        let is_elsewhere = |object: &Object| !args.includes(object.namespace());
        for collection in ["/apis/apps/v1/deployments", "/apis/apps/v1/daemonsets"] {
            let workloads = self.list(collection)?.into_iter();
            objects.extend(workloads.filter(|workload| traefik::has_label(workload) && is_elsewhere(workload)));
        }
        if definitions.iter().filter_map(Object::definition).any(|spec| traefik::GROUPS.contains(&spec.group.as_str()))
            || objects.iter().any(|object| traefik::is_class(object) || traefik::has_label(object))
        {
            // A route may lead to a Service of any namespace, and an Ingress there may protect one of its paths.
            for collection in ["/api/v1/services"].into_iter().chain(ingresses.as_deref()) {
                objects.extend(self.list(collection)?.into_iter().filter(is_elsewhere));
            }
        }
        objects.extend(definitions);
        Ok(objects)
    }

    /// The pods that may write to a claim.
    pub(super) fn users(&self, claim: &Object) -> anyhow::Result<Vec<Object>> {
        self.pods(claim.namespace(), |pod| is_active_user(pod, claim))
    }

    /// The pods of the imported workloads' namespaces that may write to a hostPath.
    pub(super) fn writers(&self, plan: &Plan<'_>, path: &str) -> anyhow::Result<Vec<Object>> {
        let users = plan.steps.iter().map(|step| &step.mapped).filter(|object| host_paths::is_writer(object, path));
        let mut pods = Vec::new();
        for namespace in BTreeSet::from_iter(users.map(Object::namespace)) {
            pods.extend(self.pods(namespace, |pod| host_paths::is_writer(pod, path))?);
        }
        Ok(pods)
    }

    fn pods(&self, namespace: &str, is_wanted: impl Fn(&Object) -> bool) -> anyhow::Result<Vec<Object>> {
        let mut pods = self.list(&pods_path(namespace))?;
        for pod in &pods {
            pod.check().with_context(|| title(pod))?;
        }
        pods.retain(is_wanted);
        Ok(pods)
    }

    pub(super) fn stop(&self, plan: &Plan<'_>, stopped: &Stopped) -> anyhow::Result<()> {
        if plan.stops.is_empty() {
            return Ok(());
        }
        let progress = step("Stopping the source's workloads");
        for (item, patch) in &plan.stops {
            stopped.lock().push(title(&item.object));
            self.writer(&item.collection(item.object.namespace()))
                .patch(item.object.name(), Patch::Merge(patch))
                .with_context(|| format!("cannot stop {} in the source", title(&item.object)))?;
        }
        let wait = |users: &dyn Fn() -> anyhow::Result<Vec<Object>>| -> anyhow::Result<()> {
            let began = Instant::now();
            loop {
                let pods = users()?;
                let grace = |pod: &Object| {
                    let seconds = pod.pod_spec().and_then(|spec| spec.termination_grace_period_seconds);
                    seconds.unwrap_or_default().max(0).cast_unsigned()
                };
                let Some(seconds) = pods.iter().map(grace).max() else { return Ok(()) };
                let names = summary(&Vec::from_iter(pods.iter().map(title)));
                ensure!(
                    began.elapsed().saturating_sub(STOP_TIMEOUT).as_secs() <= seconds,
                    "the source still runs {names}; if an operator, Argo CD or Flux starts it again, suspend that first"
                );
                if progress.detail() != names {
                    progress.report(&names);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        };
        for claim in plan.claims.iter().filter(|claim| matches!(claim.data, Data::Pod(_) | Data::Shared(_))) {
            wait(&|| self.users(&claim.item.object))?;
        }
        for copy in &plan.paths {
            wait(&|| self.writers(plan, &copy.path))?;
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
