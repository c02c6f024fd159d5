//! Decides what a namespace's restore writes, and describes that. A dry run prints the same plan. Pure.

use super::NamespaceArgs;
use super::claim_plan::{ClaimAction, ClaimPlanner, ClaimStep};
use super::contents::{Contents, Item};
use super::grants::{self, Verdict};
use super::marks::{self, DATA_REPLACED, RESTORED_FROM, RESTORING, STARTED};
use super::target::{NODES, Target, pods_path};
use crate::mapping::selection::{Omission, Stage, omission, requirements, stage};
use crate::mapping::{Mapped, Mapping, builtin_kind, differs, hold, label, name};
use anyhow::ensure;
use kubus_api::recreate::{is_terminating, remove};
use kubus_host::summary;
use kubus_proto::json::{entries, items, text};
use kubus_proto::kinds::node::is_ready;
use kubus_proto::quantity::Quantity;
use serde_json::{Value, json};

pub const CLUSTER_BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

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
    pub mapped: Value,
    pub existing: Option<&'a Value>,
    pub action: Action,
}

impl Step<'_> {
    pub fn stage(&self) -> Stage {
        // The one that it replaces must not apply to the backup's pods.
        let replaces_range = self.action == Action::Replace && builtin_kind(&self.mapped) == "LimitRange";
        if replaces_range { Stage::Configuration } else { stage(&self.mapped) }
    }

    /// A merge patch that raises the limits of a replaced quota to the backup's. Lower limits wait for the quota's stage.
    pub fn raised_limits(&self) -> Option<Value> {
        let is_replaced_quota = self.action == Action::Replace && builtin_kind(&self.mapped) == "ResourceQuota";
        let existing = self.existing.filter(|_| is_replaced_quota)?;
        let amount = |limit: &Value| Quantity::parse(text(limit)).ok();
        let mut raised = serde_json::Map::new();
        for (resource, limit) in entries(&existing["spec"]["hard"]) {
            let wanted = &self.mapped["spec"]["hard"][resource];
            if wanted.is_null() || amount(wanted) > amount(limit) {
                raised.insert(resource.to_owned(), wanted.clone());
            }
        }
        (!raised.is_empty()).then(|| json!({"spec": {"hard": raised}}))
    }

    /// Whether it raises the quota that an API server's `refusal` names, in every resource that is exceeded.
    pub fn lifts(&self, refusal: &str) -> bool {
        let exceeded = refusal.split_once(&format!("exceeded quota: {}, ", name(&self.mapped)));
        let limits = exceeded.and_then(|(_, amounts)| amounts.split_once("limited: "));
        let (Some((_, limits)), Some(patch)) = (limits, self.raised_limits()) else { return false };
        let mut resources = limits.split(',').filter_map(|limit| limit.split_once('='));
        resources.all(|(resource, _)| patch["spec"]["hard"].get(resource).is_some())
    }
}

#[derive(Default)]
pub struct Plan<'a> {
    /// The Namespace to create, or the merge patch for the one that exists. Null if that stays as it is.
    pub namespace: Value,
    /// The annotations that record this restore on the namespace.
    pub marks: Value,
    /// The backup's Namespace.
    pub original: Value,
    pub claims: Vec<ClaimStep<'a>>,
    /// In the order of their stages.
    pub steps: Vec<Step<'a>>,
    /// If there is one, nothing may be changed.
    pub refusals: Vec<String>,
    /// What is printed before the restore, and after it.
    pub lines: Vec<String>,
    pub closing_lines: Vec<String>,
    /// The objects that stay although they differ from the backup.
    kept: Vec<String>,
    /// The roles and bindings that do not return as the backup has them.
    revoked: Vec<String>,
}

/// `pattern` is `KIND[/NAME]`.
fn matches(item: &Item, pattern: &str) -> bool {
    let (kind, wanted) = pattern.split_once('/').unwrap_or((pattern, name(&item.object)));
    (kind.eq_ignore_ascii_case(text(&item.object["kind"])) || kind == item.plural) && wanted == name(&item.object)
}

pub fn is_excluded(item: &Item, args: &NamespaceArgs) -> bool {
    args.exclude.iter().any(|pattern| matches(item, pattern))
}

/// Whether it is the ServiceAccount that every new namespace gets.
pub fn is_initial_account(object: &Value) -> bool {
    let initial = json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "default", "namespace": object["metadata"]["namespace"]}});
    builtin_kind(object) == "ServiceAccount" && !differs(&initial, object)
}

fn mapping_for(contents: &Contents, target: &Target, args: &NamespaceArgs) -> Mapping {
    let identity = |item: &Item| (text(&item.object["kind"]).to_owned(), name(&item.object).to_owned());
    let mapping = Mapping {
        from: args.source.clone(),
        to: args.target().to_owned(),
        is_other_cluster: contents.from.backup.cluster != target.cluster,
        is_held: false,
        storage_classes: args.storage_class.iter().cloned().collect(),
        ingress_classes: args.ingress_class.iter().cloned().collect(),
        contents: contents.items.iter().map(identity).collect(),
        allocated: target.allocated.clone(),
    };
    let is_activated = marks::is_activated(&target.namespace);
    let is_held = if mapping.is_copy() {
        !is_activated || marks::origin(&target.namespace).1 != args.source
    } else {
        // The backup of a held copy returns as one.
        !is_activated && (marks::is_held(&target.namespace) || marks::is_held(&contents.namespace))
    };
    Mapping { is_held: is_held && !args.activate, ..mapping }
}

/// Refuses a hold that would not confine the copy, or that would cut off other workloads.
fn check_hold(target: &Target, namespace: &str) -> anyhow::Result<()> {
    ensure!(
        marks::is_held(&target.namespace) || target.list(&pods_path(namespace)).next().is_none(),
        "a hold would cut its present pods off the network; choose another name with --into, or pass --activate"
    );
    for node in target.list(NODES).filter(|node| is_ready(node) == Some(true)) {
        let version = text(&node["status"]["nodeInfo"]["kubeletVersion"]);
        ensure!(
            version == kubus_proto::VERSION,
            "the node {} runs {version}, and may not confine a copy; first upgrade every host to this release",
            name(node)
        );
    }
    Ok(())
}

impl<'a> Plan<'a> {
    pub fn new(contents: &'a Contents, target: &'a Target, args: &'a NamespaceArgs) -> Self {
        let mapping = mapping_for(contents, target, args);
        let mut plan = Self { original: contents.namespace.clone(), ..Self::default() };
        let result = plan.add_namespace(contents, &mapping, target, args);
        plan.refuse(&contents.namespace, result);
        let mut planner = ClaimPlanner::new(contents, target, args);
        for claim in &contents.claims {
            let result = planner.plan(claim, &mapping).map(|step| plan.add_claim(step, contents));
            plan.refuse(claim, result);
        }
        let mut ordered: Vec<&Item> = contents.items.iter().collect();
        ordered.sort_by_cached_key(|item| (stage(&item.object), label(&item.object)));
        for item in ordered {
            let result = plan.add_object(item, &mapping, target, args);
            plan.refuse(&item.object, result);
        }
        plan.steps.sort_by_key(Step::stage);
        plan.report_bindings(contents, target, args);
        plan.check_flags(contents, &mapping, args);
        if args.claim.is_none() {
            plan.conclude(&mapping);
        }
        plan
    }

    fn refuse(&mut self, object: &Value, result: anyhow::Result<()>) {
        self.refusals.extend(result.err().map(|error| format!("{}: {error:#}", label(object))));
    }

    fn describe(&mut self, verb: &str, object: &Value, notes: &[impl AsRef<str>]) {
        self.lines.push(format!("  {verb:<9} {}", label(object)));
        self.lines.extend(notes.iter().map(|note| format!("              {}", note.as_ref())));
    }

    fn add_namespace(
        &mut self,
        contents: &Contents,
        mapping: &Mapping,
        target: &Target,
        args: &NamespaceArgs,
    ) -> anyhow::Result<()> {
        let existing = &target.namespace;
        let backup = contents.from.backup.name();
        let mut mapped = mapping.map(&contents.namespace)?.object;
        for key in [RESTORING, RESTORED_FROM, hold::HELD] {
            remove(&mut mapped, &["metadata", "annotations", key]);
        }
        let differs_in = |part: &str| {
            entries(&mapped["metadata"][part]).any(|(key, value)| existing["metadata"][part][key] != *value)
        };
        let is_different = args.claim.is_none() && ["labels", "annotations"].into_iter().any(differs_in);
        if existing.is_null() || (is_different && args.overwrite) {
            self.describe(if existing.is_null() { "create" } else { "update" }, &mapped, &[""; 0]);
            self.namespace = mapped;
        } else if is_different {
            self.describe("keep", &mapped, &["it lacks labels or annotations of the backup's"]);
            self.kept.push(label(&mapped));
        }
        if args.claim.is_some() {
            return Ok(());
        }
        let (earlier, source) = marks::origin(existing);
        let continues = earlier == backup && source == args.source;
        ensure!(
            continues || args.overwrite || !marks::is_unfinished(existing),
            "a restore of {source} is unfinished; continue it with --backup {earlier}, or pass --overwrite"
        );
        if mapping.is_held {
            check_hold(target, &mapping.to)?;
        }
        let annotations = &mut self.marks;
        annotations[RESTORED_FROM] = json!(format!("{backup}/{}", args.source));
        annotations[RESTORING] =
            json!(if continues && marks::stage(existing) == DATA_REPLACED { DATA_REPLACED } else { STARTED });
        if mapping.is_copy() || mapping.is_held || marks::is_held(existing) {
            annotations[hold::HELD] = json!(mapping.is_held.to_string());
        }
        Ok(())
    }

    fn add_claim(&mut self, mut step: ClaimStep<'a>, contents: &Contents) {
        let time = step.data.map(|(volume, _)| contents.from.time_of(volume)).unwrap_or_default();
        let (verb, note) = match &step.action {
            ClaimAction::Done if step.data.is_none() => ("keep", "it gets no data from the backup".to_owned()),
            ClaimAction::Keep | ClaimAction::Done => ("keep", "it keeps its present data".to_owned()),
            ClaimAction::CreateEmpty => ("create", "without data".to_owned()),
            ClaimAction::Create(place) => ("create", format!("on {}, with its data from {time:.0}", place.node)),
            ClaimAction::Fill => ("fill", format!("with its data from {time:.0}")),
            ClaimAction::Replace => ("replace", format!("its data is moved aside for that from {time:.0}")),
        };
        if matches!(step.action, ClaimAction::Keep | ClaimAction::Done) {
            step.notes.clear();
        } else if step.data.is_some_and(|(volume, _)| contents.was_read_live(volume)) {
            step.notes.push("Warning: its data is not from one point in time".to_owned());
        }
        step.notes.insert(0, note);
        self.describe(verb, &step.mapped, &step.notes);
        self.kept.extend(matches!(step.action, ClaimAction::Keep).then(|| label(&step.mapped)));
        self.claims.push(step);
    }

    fn add_object(
        &mut self,
        item: &'a Item,
        mapping: &Mapping,
        target: &'a Target,
        args: &NamespaceArgs,
    ) -> anyhow::Result<()> {
        let original = &item.object;
        let left_out = match omission(original) {
            Some(Omission::Derived) => return Ok(()),
            Some(Omission::Because(reason)) => Some(("skip", reason)),
            None if is_excluded(item, args) => Some(("skip", "it is excluded")),
            None => hold::reason_to_withhold(original).filter(|_| mapping.is_held).map(|reason| ("hold", reason)),
        };
        if let Some((verb, reason)) = left_out {
            self.describe(verb, original, &[reason]);
            return Ok(());
        }
        let collection = item.collection(&mapping.to);
        ensure!(
            target.collections.contains_key(&collection),
            "the cluster does not serve {} of {}; install their CRD, or pass --exclude {0}",
            item.plural,
            text(&original["apiVersion"])
        );
        let existing = target.get(&collection, name(original));
        ensure!(!existing.is_some_and(is_terminating), "it is being deleted; run this again when it is gone");
        if existing.is_none() && builtin_kind(original) == "Job" && self.keeps_later_work(target, args) {
            let reason = "it may have finished after the backup; create it yourself, or add --overwrite";
            self.describe("skip", original, &[reason]);
            return Ok(());
        }
        let is_guarded = grants::is_grant(original) && !args.regrant.iter().any(|pattern| matches(item, pattern));
        let verdict = if is_guarded && existing.is_none() { target.later.judge(item) } else { Verdict::Restore };
        let Mapped { object: mapped, mut notes } = match verdict {
            Verdict::Restore => mapping.map(original)?,
            Verdict::Narrow(narrowed) => {
                self.revoked.push(label(original));
                let mut mapped = mapping.map(&narrowed)?;
                mapped.notes.push("it gets the rules or subjects that it had after the backup".to_owned());
                mapped
            }
            Verdict::Skip(reason) => {
                self.revoked.push(label(original));
                self.describe("skip", original, &[reason]);
                return Ok(());
            }
        };
        for (collection, name) in
            requirements(&mapped).into_iter().filter(|(collection, name)| target.get(collection, name).is_none())
        {
            let plural = collection.rsplit('/').next().unwrap_or_default();
            notes.push(format!("Warning: it needs {plural}/{name}, which this cluster lacks"));
        }
        let (action, verb) = match existing {
            None => (Action::Create, "create"),
            Some(existing) if !differs(&mapped, existing) => (Action::Keep, "unchanged"),
            Some(existing) if is_guarded && grants::exceeds(&mapped, existing) => {
                self.revoked.push(label(original));
                (Action::Keep, "keep")
            }
            Some(existing) if args.overwrite || is_initial_account(existing) => (Action::Replace, "replace"),
            Some(existing) if mapping.is_copy() && !mapping.is_held && hold::is_restricted(existing) => {
                (Action::Activate, "activate")
            }
            Some(_) => {
                self.kept.push(label(original));
                (Action::Keep, "keep")
            }
        };
        if action == Action::Keep {
            notes.clear();
        }
        self.describe(verb, original, &notes);
        self.steps.push(Step { item, mapped, existing, action });
        Ok(())
    }

    /// Whether the target still has what was done after the backup, so that a Job would do it twice.
    fn keeps_later_work(&self, target: &Target, args: &NamespaceArgs) -> bool {
        let uid = &target.namespace["metadata"]["uid"];
        let is_original = uid.is_string() && *uid == self.original["metadata"]["uid"];
        let keeps_data = self.claims.iter().any(|step| matches!(step.action, ClaimAction::Keep));
        !args.overwrite && (is_original || keeps_data)
    }

    /// Names the rights outside the namespace that its ServiceAccounts lose.
    fn report_bindings(&mut self, contents: &Contents, target: &Target, args: &NamespaceArgs) {
        let binds = |binding: &Value, namespace: &str| {
            items(&binding["subjects"]).any(|subject| subject["namespace"] == namespace)
        };
        for binding in contents.bindings.iter().filter(|binding| binds(binding, &args.source)) {
            if !target.get(CLUSTER_BINDINGS, name(binding)).is_some_and(|existing| binds(existing, args.target())) {
                self.describe(
                    "skip",
                    binding,
                    &["Warning: it is cluster-scoped, so a ServiceAccount lacks its rights"],
                );
            }
        }
    }

    /// Refuses the flags that name nothing, since they may be misspelled.
    fn check_flags(&mut self, contents: &Contents, mapping: &Mapping, args: &NamespaceArgs) {
        for pattern in args.exclude.iter().filter(|pattern| !contents.items.iter().any(|item| matches(item, pattern))) {
            // A list of all kinds of workloads fits any namespace.
            if !["deployment", "statefulset", "daemonset", "pod"].contains(&pattern.as_str()) {
                self.refusals.push(format!(
                    "--exclude {pattern} matches nothing; spell it as the plan does, or for a claim see --empty-claim"
                ));
            }
        }
        for pattern in &args.regrant {
            let is_named = |item: &Item| grants::is_grant(&item.object) && matches(item, pattern);
            if !pattern.contains('/') || !contents.items.iter().any(is_named) {
                self.refusals.push(format!("--regrant {pattern} names no role or binding; spell it as the plan does"));
            }
        }
        for empty in args.empty_claim.iter().filter(|empty| contents.claims.iter().all(|claim| name(claim) != *empty)) {
            self.refusals.push(format!("--empty-claim: the backup has no claim {empty:?}"));
        }
        let objects = contents.claims.iter().chain(contents.items.iter().map(|item| &item.object));
        for class in mapping.unused_classes(objects) {
            self.refusals.push(format!(
                "the class {class:?} cannot be replaced, since nothing in the backup's namespace has it"
            ));
        }
    }

    fn conclude(&mut self, mapping: &Mapping) {
        self.closing_lines.push(format!("Restored the namespace {}", mapping.to));
        if !self.kept.is_empty() {
            let kept = summary(&self.kept);
            self.closing_lines
                .push(format!("Warning: these exist, and were kept as they are: {kept}. --overwrite replaces them"));
        }
        if !self.revoked.is_empty() {
            self.closing_lines.push(format!(
                "Warning: these were not restored as the backup has them, so that revoked access stays revoked: {}. \
                 To grant it again, add --regrant KIND/NAME, and --overwrite if the object exists",
                summary(&self.revoked)
            ));
        }
        if mapping.is_held {
            self.closing_lines.push(
                "This copy reaches nothing outside itself, takes no host names and runs no CronJobs until you repeat \
                 the command with --activate"
                    .to_owned(),
            );
        }
    }
}
