//! Decides what a namespace's restore writes. A dry run prints the same plan. Pure.

use super::NamespaceArgs;
use super::claim_plan::{ClaimAction, ClaimPlanner, ClaimStep};
use super::contents::{Contents, Item};
use super::grants::{self, Verdict};
use super::marks::{DATA_REPLACED, Marks, RESTORED_FROM, RESTORING, STARTED};
use super::preview::Preview;
use super::step::{Action, Step};
use super::target::{NODES, Target, pods_path};
use crate::mapping::selection::{Omission, omission, requirements, stage};
use crate::mapping::{Mapped, Mapping, Object, differs, hold, label};
use anyhow::ensure;
use k8s_openapi::api::core::v1::Node;
use kubus_client::HasMetadata;
use kubus_proto::kinds::node::is_ready;
use serde_json::{Value, json};

pub const CLUSTER_BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

pub struct Plan<'a> {
    /// The Namespace to create, or the merge patch for the one that exists. `None` if that stays as it is.
    pub namespace: Option<Object>,
    /// The annotations that record this restore on the namespace.
    pub marks: Value,
    /// The backup's Namespace.
    pub original: &'a Object,
    pub claims: Vec<ClaimStep<'a>>,
    /// In the order of their stages.
    pub steps: Vec<Step<'a>>,
    /// If there is one, nothing may be changed.
    pub refusals: Vec<String>,
    pub preview: Preview,
}

/// `pattern` is `KIND[/NAME]`.
fn matches(item: &Item, pattern: &str) -> bool {
    let (kind, wanted) = pattern.split_once('/').unwrap_or((pattern, item.object.name()));
    (kind.eq_ignore_ascii_case(item.object.kind()) || kind == item.plural) && wanted == item.object.name()
}

pub fn is_excluded(item: &Item, args: &NamespaceArgs) -> bool {
    args.exclude.iter().any(|pattern| matches(item, pattern))
}

/// Whether it is the ServiceAccount that every new namespace gets.
pub fn is_initial_account(object: &Object) -> bool {
    let initial = json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "default", "namespace": object.namespace()}});
    object.builtin_kind() == "ServiceAccount" && !differs(&Object::from(initial), object)
}

fn mapping_for(contents: &Contents, target: &Target, args: &NamespaceArgs) -> Mapping {
    let identity = |item: &Item| (item.object.kind().to_owned(), item.object.name().to_owned());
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
    let is_activated = target.marks().is_activated();
    let is_held = if mapping.is_copy() {
        !is_activated || target.marks().origin.1 != args.source
    } else {
        // The backup of a held copy returns as one.
        !is_activated && (target.marks().is_held() || Marks::of(&contents.namespace).is_held())
    };
    Mapping { is_held: is_held && !args.activate, ..mapping }
}

fn lacks_metadata(existing: &Object, wanted: &Object) -> bool {
    wanted.labels().any(|(key, value)| existing.label_value(key) != Some(value.as_str()))
        || wanted.annotations().any(|(key, value)| existing.annotation(key) != Some(value.as_str()))
}

/// Refuses a hold that would not confine the copy, or that would cut off other workloads.
fn check_hold(target: &Target, namespace: &str) -> anyhow::Result<()> {
    ensure!(
        target.marks().is_held() || target.list(&pods_path(namespace)).next().is_none(),
        "a hold would cut its present pods off the network; choose another name with --into, or pass --activate"
    );
    for node in target.list(NODES).filter(|node| is_ready(node.json()) == Some(true)) {
        let info = node.typed::<Node>().and_then(|node| node.status.as_ref()?.node_info.as_ref());
        let version = info.map_or("", |info| info.kubelet_version.as_str());
        ensure!(
            version == kubus_proto::VERSION,
            "the node {} runs {version}, and may not confine a copy; first upgrade every host to this release",
            node.name()
        );
    }
    Ok(())
}

impl<'a> Plan<'a> {
    pub fn new(contents: &'a Contents, target: &'a Target, args: &'a NamespaceArgs) -> Self {
        let mapping = mapping_for(contents, target, args);
        let mut plan = Self {
            namespace: None,
            marks: Value::Null,
            original: &contents.namespace,
            claims: Vec::new(),
            steps: Vec::new(),
            refusals: Vec::new(),
            preview: Preview::default(),
        };
        let result = plan.add_namespace(contents, &mapping, target, args);
        plan.refuse(&contents.namespace, result);
        let mut planner = ClaimPlanner::new(contents, target, args);
        for claim in &contents.claims {
            let result = planner.plan(claim, &mapping).map(|step| {
                plan.preview.describe_claim(&step, contents, target.time);
                plan.claims.push(step);
            });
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
            plan.preview.conclude(&mapping);
        }
        plan
    }

    fn refuse(&mut self, object: &Object, result: anyhow::Result<()>) {
        self.refusals.extend(result.err().map(|error| format!("{}: {error:#}", label(object))));
    }

    fn add_namespace(
        &mut self,
        contents: &Contents,
        mapping: &Mapping,
        target: &Target,
        args: &NamespaceArgs,
    ) -> anyhow::Result<()> {
        let existing = target.namespace.as_ref();
        let marks = target.marks();
        let backup = contents.from.backup.name();
        let mut mapped = mapping.map(&contents.namespace)?.object;
        mapped.remove(&["metadata", "annotations"], &[RESTORING, RESTORED_FROM, hold::HELD]);
        let is_different = args.claim.is_none() && existing.is_some_and(|existing| lacks_metadata(existing, &mapped));
        if existing.is_none() || (is_different && args.overwrite) {
            self.preview.describe(if existing.is_none() { "create" } else { "update" }, &mapped, &[""; 0]);
            self.namespace = Some(mapped);
        } else if is_different {
            self.preview.describe("keep", &mapped, &["it lacks labels or annotations of the backup's"]);
            self.preview.kept.push(label(&mapped));
        }
        if args.claim.is_some() {
            return Ok(());
        }
        let (earlier, source) = marks.origin;
        let continues = earlier == backup && source == args.source;
        ensure!(
            continues || args.overwrite || !marks.is_unfinished(),
            "a restore of {source} is unfinished; continue it with --backup {earlier}, or pass --overwrite"
        );
        if mapping.is_held {
            check_hold(target, &mapping.to)?;
        }
        let annotations = &mut self.marks;
        annotations[RESTORED_FROM] = json!(format!("{backup}/{}", args.source));
        annotations[RESTORING] = json!(if continues && marks.stage == DATA_REPLACED { DATA_REPLACED } else { STARTED });
        if mapping.is_copy() || mapping.is_held || marks.is_held() {
            annotations[hold::HELD] = json!(mapping.is_held.to_string());
        }
        Ok(())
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
            self.preview.describe(verb, original, &[reason]);
            return Ok(());
        }
        let collection = item.collection(&mapping.to);
        ensure!(
            target.collections.contains_key(&collection),
            "the cluster does not serve {} of {}; install their CRD, or pass --exclude {0}",
            item.plural,
            original.api_version()
        );
        let existing = target.get(&collection, original.name());
        ensure!(!existing.is_some_and(Object::is_terminating), "it is being deleted; run this again when it is gone");
        if existing.is_none() && original.builtin_kind() == "Job" && self.keeps_later_work(target, args) {
            let reason = "it may have finished after the backup; create it yourself, or add --overwrite";
            self.preview.describe("skip", original, &[reason]);
            return Ok(());
        }
        let is_guarded = grants::is_grant(original) && !args.regrant.iter().any(|pattern| matches(item, pattern));
        let verdict = if is_guarded && existing.is_none() { target.later.judge(item) } else { Verdict::Restore };
        let Mapped { object: mapped, mut notes } = match verdict {
            Verdict::Restore => mapping.map(original)?,
            Verdict::Narrow(narrowed) => {
                self.preview.revoked.push(label(original));
                let mut mapped = mapping.map(&narrowed)?;
                mapped.notes.push("it gets the rules or subjects that it had after the backup".to_owned());
                mapped
            }
            Verdict::Skip(reason) => {
                self.preview.revoked.push(label(original));
                self.preview.describe("skip", original, &[reason]);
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
                self.preview.revoked.push(label(original));
                (Action::Keep, "keep")
            }
            Some(existing) if args.overwrite || is_initial_account(existing) => (Action::Replace, "replace"),
            Some(existing) if mapping.is_copy() && !mapping.is_held && hold::is_restricted(existing) => {
                (Action::Activate, "activate")
            }
            Some(_) => {
                self.preview.kept.push(label(original));
                (Action::Keep, "keep")
            }
        };
        if action == Action::Keep {
            notes.clear();
        }
        self.preview.describe(verb, original, &notes);
        self.steps.push(Step { item, mapped, existing, action });
        Ok(())
    }

    /// Whether the target still has what was done after the backup, so that a Job would do it twice.
    fn keeps_later_work(&self, target: &Target, args: &NamespaceArgs) -> bool {
        let uid = target.namespace.as_ref().and_then(|namespace| namespace.meta().uid.as_deref());
        let is_original = uid == Some(self.original.uid());
        let keeps_data = self.claims.iter().any(|step| matches!(step.action, ClaimAction::Keep));
        !args.overwrite && (is_original || keeps_data)
    }

    /// Names the rights outside the namespace that its ServiceAccounts lose.
    fn report_bindings(&mut self, contents: &Contents, target: &Target, args: &NamespaceArgs) {
        let binds = |binding: &Object, namespace: &str| {
            binding.subjects().iter().any(|subject| subject.namespace.as_deref() == Some(namespace))
        };
        for binding in contents.bindings.iter().filter(|binding| binds(binding, &args.source)) {
            if !target.get(CLUSTER_BINDINGS, binding.name()).is_some_and(|existing| binds(existing, args.target())) {
                self.preview.describe(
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
        for empty in args.empty_claim.iter().filter(|empty| contents.claims.iter().all(|claim| claim.name() != *empty))
        {
            self.refusals.push(format!("--empty-claim: the backup has no claim {empty:?}"));
        }
        let objects = contents.claims.iter().chain(contents.items.iter().map(|item| &item.object));
        for class in mapping.unused_classes(objects) {
            self.refusals.push(format!(
                "the class {class:?} cannot be replaced, since nothing in the backup's namespace has it"
            ));
        }
    }
}
