//! The running source cluster: reads its objects, and stops and restarts its workloads.

use super::claims::{Data, is_active_user};
use super::plan::Plan;
use super::selection::{DEFINITIONS, pattern_matches};
use super::{IMPORTER, ImportArgs, namespace, reader, stop, title};
use crate::mapping::{builtin_kind, current_group, name};
use crate::offsite::restore::namespace::Author;
use crate::offsite::restore::namespace::target::pods_path;
use anyhow::{Context, ensure};
use kubus_host::{step, summary};
use kubus_proto::ApiRequest;
use kubus_proto::json::{items, text};
use kubus_proto::path::encode;
use kubus_proto::request::Method;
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
    let groups = api.get("/apis")?;
    // Metrics are not stored, and their servers are often down.
    let stored = items(&groups["groups"]).filter(|group| !text(&group["name"]).ends_with("metrics.k8s.io"));
    let versions = stored.flat_map(|group| items(&group["versions"])).map(|version| text(&version["groupVersion"]));
    let mut served = Vec::new();
    for version in ["v1"].into_iter().chain(versions) {
        let list =
            api.get(&root(version)).with_context(|| format!("{version} is unavailable; check its APIService"))?;
        let has_verbs = |resource: &&Value| {
            ["list", "create"].into_iter().all(|wanted| items(&resource["verbs"]).any(|verb| verb == wanted))
        };
        served.extend(items(&list["resources"]).filter(has_verbs).map(|resource| ServedKind {
            api_version: version.to_owned(),
            kind: text(&resource["kind"]).to_owned(),
            plural: text(&resource["name"]).to_owned(),
            is_namespaced: resource["namespaced"] == true,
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
    pub(super) fn list(&self, collection: &str) -> anyhow::Result<Vec<Value>> {
        let mut objects = Vec::new();
        let mut token = String::new();
        loop {
            let mut request = ApiRequest::new(Method::Get, collection);
            request.query = format!("limit={PAGE_ITEMS}&continue={}", encode(&token));
            let page = (self.api.0)(request).with_context(|| format!("cannot list {collection}"))?;
            text(&page["metadata"]["continue"]).clone_into(&mut token);
            objects.extend(kubus_manifest::objects(page));
            if token.is_empty() {
                return Ok(objects);
            }
        }
    }

    pub(super) fn write(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.api.send(method, path, format!("fieldManager={IMPORTER}"), body)
    }

    /// The namespaces' objects, and all cluster-scoped ones.
    pub(super) fn read(&self, args: &ImportArgs) -> anyhow::Result<Vec<Value>> {
        let progress = step("Reading the source");
        let definitions = self.list(DEFINITIONS)?;
        let mut seen = BTreeSet::from(["customresourcedefinitions.apiextensions.k8s.io".to_owned()]);
        let mut objects = Vec::new();
        for ServedKind { api_version, kind, plural, is_namespaced } in without_aliases(discover(&self.api)?) {
            let (group, version) = api_version.split_once('/').unwrap_or_default();
            let resource = format!("{plural}.{group}");
            let definition = definitions.iter().find(|definition| name(definition) == resource);
            // Any other version may need a conversion webhook, which does not run here yet.
            let is_converted = definition
                .into_iter()
                .flat_map(|found| items(&found["spec"]["versions"]))
                .any(|stored| stored["storage"] == true && stored["served"] == true && stored["name"] != version);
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
                    listed => objects.extend(listed?),
                }
            }
        }
        objects.retain(|object| builtin_kind(object) != "Pod" || !reader::is_reader(object));
        objects.extend(definitions);
        Ok(objects)
    }

    /// The pods that may write to a claim.
    pub(super) fn users(&self, claim: &Value) -> anyhow::Result<Vec<Value>> {
        let mut pods = self.list(&pods_path(namespace(claim)))?;
        pods.retain(|pod| is_active_user(pod, claim));
        Ok(pods)
    }

    pub(super) fn stop(&self, plan: &Plan<'_>) -> anyhow::Result<()> {
        if plan.stops.is_empty() {
            return Ok(());
        }
        let progress = step("Stopping the source's workloads");
        for (item, patch) in &plan.stops {
            self.write(Method::Patch, &item.path(namespace(&item.object)), patch)
                .with_context(|| format!("cannot stop {} in the source", title(&item.object)))?;
        }
        for claim in plan.claims.iter().filter(|claim| matches!(claim.data, Data::Pod(_) | Data::Shared(_))) {
            let began = Instant::now();
            loop {
                let pods = self.users(&claim.item.object)?;
                let grace = |pod: &Value| pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or_default();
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
                    let Some(patch) = stop::restarting_patch(&workload) else { continue };
                    if !args.dry_run {
                        self.write(Method::Patch, &format!("{collection}/{}", name(&workload)), &patch)?;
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
