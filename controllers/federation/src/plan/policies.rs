//! Reads the placement policies, checks their authors' rights, and writes their statuses.

use super::{Blocked, Cluster, Operation, Plan, Progress, View};
use crate::api::{CopyProblem, HUB, Labels, POLICY, PolicySpec, PolicyStatus, Replicas, ResourceSelector};
use crate::kinds::{Kind, Resource};
use crate::objects::{Key, Object, Objects, decode, in_namespace, of_kind};
use crate::reviews::{Check, Review, Verdict};
use crate::views::Definition;
use kubus_proto::KIND_TABLE;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// What placing an object amounts to.
pub const CHANGE: &[&str] = &["get", "create", "update", "delete"];
/// For what a pod can read anyway.
pub const READ: &[&str] = &["get"];
/// How many problems, and how many notes, a policy's status lists.
const LINES_LIMIT: usize = 100;
/// In bytes. An API server's message may quote a whole object.
const LINE_LENGTH_LIMIT: usize = 1_000;
const NO_AUTHOR: &str = "it has no author, so no rights are checked, and claims and RBAC objects do not follow; \
    whoever next changes its spec becomes its author";

pub struct Policy<'a> {
    pub key: &'a Key,
    object: &'a Object,
    pub spec: PolicySpec,
    /// In the order of a rollout.
    pub clusters: Vec<&'a Cluster<'a>>,
    /// The kinds of `spec.resources` and `spec.overrides`.
    resource_kinds: Vec<Result<Kind, String>>,
    override_kinds: Vec<Result<Kind, String>>,
}

#[derive(Default)]
pub struct Policies<'a> {
    by_namespace: BTreeMap<&'a str, Vec<Policy<'a>>>,
    /// The namespaces with a later release's policy, which must not look deleted.
    unreadable: BTreeSet<&'a str>,
}

#[derive(Default)]
pub struct Report {
    pub objects: usize,
    pub problems: BTreeSet<String>,
    /// Each also has a line in `problems`.
    copy_problems: BTreeSet<CopyProblem>,
    pub notes: BTreeSet<String>,
    /// A review or a list is under way, so the report is not complete.
    pub is_pending: bool,
}

impl Report {
    /// Reports the problem of an object in one cluster, unless it is only pending.
    pub fn add_copy_problem(&mut self, key: &Key, cluster: &str, blocked: Blocked) {
        let reason = blocked.reason();
        let Some(message) = blocked.problem() else { return };
        let kind = key.kind.name().to_owned();
        let problem = CopyProblem { kind, name: key.name.clone(), cluster: cluster.to_owned(), reason, message };
        self.problems.insert(problem.to_string());
        self.copy_problems.insert(CopyProblem { message: shortened(&problem.message), ..problem });
    }
}

/// Whether the hub is one of the sites, and so can take over from its only member.
pub fn selects_hub(hub: &Objects) -> bool {
    let mut specs = of_kind(hub, Kind::PlacementPolicy).map(|(_, policy)| decode::<PolicySpec>(&policy.json["spec"]));
    specs.any(|spec| spec.clusters.names.iter().any(|name| name == HUB))
}

/// The kind that the hub serves under a name. Without a group, it is a built-in one.
pub fn resolve(hub: &Objects, group: Option<&str>, name: &str) -> Option<Kind> {
    let is_meant =
        |other_group: &str, other_name: &str| other_name == name && group.is_none_or(|group| group == other_group);
    if let Some(kind) = Kind::placeable().find(|kind| is_meant(kind.group(), kind.name())) {
        return Some(kind);
    }
    if let Some(row) = KIND_TABLE.iter().find(|row| is_meant(row.group, row.kind)) {
        return Kind::OTHER_BUILT_IN.contains(&name).then(|| Kind::from_row(row))?;
    }
    let own_groups = [Kind::PlacementPolicy.group(), Kind::ServiceImport.group(), kubus_api::GROUP];
    let group = group.filter(|group| !own_groups.contains(group))?;
    let in_group = of_kind(hub, Kind::CustomResourceDefinition).filter(|(key, _)| key.name.ends_with(group));
    let mut specs = in_group.map(|(_, definition)| definition.view::<Definition>().spec);
    let spec = specs.find(|spec| is_meant(&spec.group, &spec.names.kind))?;
    let version = spec.versions.iter().filter(|version| version.served).max_by_key(|version| version.storage)?;
    Kind::from_resource(&Resource {
        version: version.name.clone(),
        namespaced: spec.scope == "Namespaced",
        group: spec.group,
        plural: spec.names.plural,
        kind: spec.names.kind,
    })
}

fn kind_of(hub: &Objects, selector: &ResourceSelector) -> Result<Kind, String> {
    let name = &selector.kind;
    let kind = resolve(hub, selector.group.as_deref(), name);
    let kind = kind
        .ok_or_else(|| format!("the hub has no kind {name} that can be placed; check the group, or create its CRD"))?;
    if !kind.is_namespaced() && selector.name.is_none() && selector.match_labels.is_empty() {
        return Err(format!("{name} has no namespace, so select it by name or by labels"));
    }
    Ok(kind)
}

impl<'a> Policy<'a> {
    pub fn selects(&self, key: &Key, labels: &Labels) -> bool {
        let mut selectors = self.resource_kinds.iter().zip(&self.spec.resources);
        selectors.any(|(kind, selector)| kind.as_ref() == Ok(&key.kind) && selector.matches(&key.name, labels))
    }

    pub fn selects_cluster(&self, name: &str) -> bool {
        self.clusters.iter().any(|cluster| cluster.name == name)
    }

    pub fn weight(&self, cluster: &str) -> u64 {
        self.spec.weights.get(cluster).copied().unwrap_or(1)
    }

    pub fn has_failed_cluster(&self) -> bool {
        self.clusters.iter().any(|cluster| cluster.has_failed())
    }

    /// A generation that an earlier release has acted on keeps its placements.
    fn runs_jobs_once_from(&self) -> i64 {
        let status = &self.object.json["status"];
        status["runsJobsOnceFrom"].as_i64().unwrap_or_else(|| status["observedGeneration"].as_i64().unwrap_or(0) + 1)
    }

    pub fn runs_jobs_once(&self) -> bool {
        self.spec.replicas != Replicas::Duplicate && self.object.meta.generation >= self.runs_jobs_once_from()
    }

    /// These are no faults, since a policy is created before its objects.
    fn unused_overrides(&self, hub: &Objects) -> impl Iterator<Item = String> {
        self.override_kinds.iter().zip(&self.spec.overrides).filter_map(|(kind, item)| {
            let selector = &item.objects;
            let mut objects = in_namespace(hub, *kind.as_ref().ok()?, &self.key.namespace);
            let is_used = objects.any(|(key, object)| selector.matches(&key.name, &object.meta.labels));
            let name = selector.name.as_deref().unwrap_or("objects");
            (!is_used).then(|| format!("the override for {} {name} matches nothing on the hub", selector.kind))
        })
    }

    pub fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.resource_kinds.iter().flatten().copied()
    }

    /// The JSON patches for an object's copy in a cluster.
    pub fn patches(&self, cluster: &str, key: &Key, labels: &Labels) -> Vec<&Value> {
        let overrides = self.override_kinds.iter().zip(&self.spec.overrides);
        let matching = overrides.filter(|(kind, item)| {
            kind.as_ref() == Ok(&key.kind)
                && item.clusters.iter().any(|name| name == cluster)
                && item.objects.matches(&key.name, labels)
        });
        matching.map(|(_, item)| &item.patch).collect()
    }

    /// The value of a copy's annotation [`POLICY`].
    pub fn name_on(&self, copy: &Key) -> String {
        if copy.kind.is_namespaced() {
            self.key.name.clone()
        } else {
            format!("{}/{}", self.key.namespace, self.key.name)
        }
    }

    /// What is wrong with the spec itself.
    fn faults(&self, clusters: &[Cluster<'_>]) -> Vec<String> {
        let overridden = self.spec.overrides.iter().flat_map(|item| &item.clusters);
        let named = self.spec.clusters.names.iter().chain(self.spec.weights.keys()).chain(overridden);
        let unknown = named.filter(|name| clusters.iter().all(|cluster| cluster.name != *name));
        let mut faults: Vec<String> = unknown.map(|name| format!("there is no member {name}")).collect();
        faults.extend(self.clusters.is_empty().then(|| "it selects no cluster".to_owned()));
        faults.extend(self.resource_kinds.iter().chain(&self.override_kinds).filter_map(|kind| kind.clone().err()));
        for (kind, item) in self.override_kinds.iter().zip(&self.spec.overrides) {
            if kind.as_ref().is_ok_and(|kind| !kind.is_workload()) && item.clusters.iter().any(|name| name == HUB) {
                faults.push(format!("the hub uses its own {}, so no override applies to it there", item.objects.kind));
            }
        }
        faults
    }
}

impl<'a> Policies<'a> {
    pub fn read(view: &'a View<'a>) -> Self {
        let hub = &view.hub.objects;
        let no_labels = Labels::new();
        let mut policies = Self::default();
        for (key, object) in of_kind(hub, Kind::PlacementPolicy) {
            let Ok(spec) = PolicySpec::deserialize(&object.json["spec"]) else {
                policies.unreadable.insert(&key.namespace);
                continue;
            };
            let is_selected = |cluster: &&Cluster<'_>| {
                let member = view.hub.get(&Key::new(Kind::MemberCluster, "", cluster.name));
                let labels = member.map_or(&no_labels, |member| &member.meta.labels);
                !cluster.spec.drained && spec.clusters.matches(cluster.name, labels)
            };
            let mut clusters: Vec<_> = view.clusters.iter().filter(is_selected).collect();
            clusters.sort_by_key(|cluster| spec.clusters.names.iter().position(|name| name == cluster.name));
            let resource_kinds = spec.resources.iter().map(|selector| kind_of(hub, selector)).collect();
            let override_kinds = spec.overrides.iter().map(|item| kind_of(hub, &item.objects)).collect();
            let policy = Policy { key, object, spec, clusters, resource_kinds, override_kinds };
            policies.by_namespace.entry(&key.namespace).or_default().push(policy);
        }
        policies
    }

    pub fn all(&self) -> impl Iterator<Item = &Policy<'a>> {
        self.by_namespace.values().flatten()
    }

    /// Those that can select an object in a namespace; all of them for an object without one.
    pub fn reaching(&self, namespace: &str) -> Vec<&Policy<'a>> {
        match self.by_namespace.get(namespace) {
            _ if namespace.is_empty() => self.all().collect(),
            policies => policies.into_iter().flatten().collect(),
        }
    }

    pub fn is_unreadable(&self, namespace: &str) -> bool {
        self.unreadable.contains(namespace) || (namespace.is_empty() && !self.unreadable.is_empty())
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&Policy<'a>> {
        self.by_namespace.get(namespace)?.iter().find(|policy| policy.key.name == name)
    }

    /// The policy that placed a copy, if it still exists.
    pub fn of_copy(&self, copy: &Object) -> Option<&Policy<'a>> {
        let name = copy.annotation(POLICY)?;
        let (namespace, name) = name.split_once('/').unwrap_or((&copy.meta.namespace, name));
        self.get(namespace, name)
    }
}

impl<'a> Plan<'a> {
    pub fn report(&mut self, policy: &Policy<'a>) -> &mut Report {
        self.reports.entry(policy.key).or_default()
    }

    /// The verdict, or `None` until the hub's API server has given one.
    pub fn review(&mut self, policy: &Policy<'a>, review: Review, object: Value) -> Option<&'a Verdict> {
        let verdict = self.view.reviews.verdict(&review);
        self.report(policy).is_pending |= verdict.is_none();
        self.reviews.insert(review, object);
        verdict
    }

    /// Whether the policy's author may use these verbs on an object of the hub.
    pub fn authorize(&mut self, policy: &Policy<'a>, key: &Key, verbs: &'static [&'static str]) -> Progress {
        let Some(author) = &policy.spec.author else { return Ok(()) };
        let mut denial = Blocked::Pending;
        // Most authors have their rights for the whole namespace, which takes one review for all objects.
        for name in ["", &key.name] {
            let key = Key::new(key.kind, &key.namespace, name);
            match self.review(policy, Review { author: author.clone(), key, check: Check::Verbs(verbs) }, Value::Null) {
                None => return Err(Blocked::Pending),
                Some(Verdict::Denied(why)) => denial = Blocked::Problem(why.clone()),
                Some(_) => return Ok(()),
            }
        }
        Err(denial)
    }
}

pub fn limited(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<String> = lines.into_iter().map(|line| shortened(&line)).collect();
    if lines.len() > LINES_LIMIT {
        let rest = lines.split_off(LINES_LIMIT).len();
        lines.push(format!("and {rest} more; each workload's condition Placed has its own"));
    }
    lines
}

/// Without its middle, since the cause and the next step are at the ends.
pub fn shortened(line: &str) -> String {
    if line.len() <= LINE_LENGTH_LIMIT {
        return line.to_owned();
    }
    let head = line.floor_char_boundary(LINE_LENGTH_LIMIT / 2);
    let tail = line.ceil_char_boundary(line.len() - LINE_LENGTH_LIMIT / 2);
    format!("{}…{}", &line[..head], &line[tail..])
}

pub fn write_statuses(plan: &mut Plan<'_>) {
    let policies = plan.policies;
    for policy in policies.all() {
        let mut report = plan.reports.remove(policy.key).unwrap_or_default();
        report.notes.extend(policy.unused_overrides(&plan.view.hub.objects));
        let status = PolicyStatus {
            observed_generation: policy.object.meta.generation,
            objects: report.objects,
            runs_jobs_once_from: policy.runs_jobs_once_from(),
            problems: limited(policy.faults(&plan.view.clusters).into_iter().chain(report.problems)),
            copy_problems: report.copy_problems.into_iter().take(LINES_LIMIT).collect(),
            notes: limited(policy.spec.author.is_none().then(|| NO_AUTHOR.to_owned()).into_iter().chain(report.notes)),
        };
        if !report.is_pending && decode::<PolicyStatus>(&policy.object.json["status"]) != status {
            plan.write(HUB, policy.key, Operation::PatchStatus(json!({"status": status})));
        }
    }
}
