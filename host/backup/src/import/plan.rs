//! Decides what an import writes, and describes that. A dry run prints the same plan. Pure.

use super::claims::{ClaimPlanner, ClaimStep, Data, uses};
use super::compatibility::{Verdict, replacement};
use super::host_paths::{PathCopy, PathPlanner};
use super::locate::Directories;
use super::nodes::{NodeLabel, Nodes};
use super::objection::Objection;
use super::selection::{
    DEFINITION, DEFINITIONS, Selection, is_imported_subject, is_of_imported_release, pattern_matches,
};
use super::sharing::is_for_many;
use super::{IMPORTER, ImportArgs, completeness, exposure, flags, full_name, stop, title};
use crate::mapping::selection::{Stage, stage};
use crate::mapping::{CLAIM, HOST_PATH_NOTE, Mapped, Mapping, Object, differs, helm, hold};
use crate::offsite::restore::namespace::contents::Item;
use crate::offsite::restore::namespace::marks::{IMPORT, Marks, RESTORED_FROM, RESTORING};
use crate::offsite::restore::namespace::plan::is_initial_account;
use crate::offsite::restore::namespace::step::{Action, Step};
use crate::offsite::restore::namespace::target::{NAMESPACES, Target, claims_path};
use anyhow::ensure;
use kubus_client::HasMetadata;
use kubus_proto::ingress;
use serde_json::{Value, json};

/// An import does not change this cluster's defaults.
const DEFAULT_CLASS_ANNOTATIONS: [&str; 3] = [
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
    ingress::DEFAULT_ANNOTATION,
];

/// The order of creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Claims and their data follow this.
    Foundations,
    Objects(Stage),
    /// Their servers do not run yet, so they would refuse the other objects.
    Webhooks,
}

pub fn phase(object: &Object) -> Phase {
    match object.builtin_kind() {
        "Namespace" | DEFINITION | "StorageClass" | "IngressClass" | "PriorityClass" | "RuntimeClass"
        | "ClusterRole" => Phase::Foundations,
        "APIService" => Phase::Webhooks,
        kind if kind.starts_with("Validating") || kind.starts_with("Mutating") => Phase::Webhooks,
        _ => Phase::Objects(stage(object)),
    }
}

/// The value of [`RESTORED_FROM`] for a namespace or a claim of the source.
pub fn origin(original: &Object) -> String {
    format!("{IMPORT}/{}", original.uid())
}

pub fn is_imported_from(existing: &Object, original: &Object) -> bool {
    existing.annotation(RESTORED_FROM) == Some(origin(original).as_str())
}

pub struct Plan<'a> {
    selection: &'a Selection,
    target: &'a Target,
    nodes: &'a Nodes,
    args: &'a ImportArgs,
    /// In the order of their phases.
    pub steps: Vec<Step<'a>>,
    pub claims: Vec<ClaimStep<'a>>,
    pub paths: Vec<PathCopy>,
    /// The workloads to stop in the source, each with its patch.
    pub stops: Vec<(&'a Item, Value)>,
    /// If there is one, nothing may be changed.
    pub refusals: Vec<String>,
    changes: Vec<String>,
    replacements: Vec<String>,
    /// The objections that stop the import.
    problems: Vec<String>,
    waived: Vec<String>,
    warnings: Vec<String>,
}

impl<'a> Plan<'a> {
    pub fn new(
        selection: &'a Selection,
        target: &'a Target,
        nodes: &'a Nodes,
        host: &dyn Directories,
        args: &'a ImportArgs,
    ) -> Self {
        let mut plan = Self {
            selection,
            target,
            nodes,
            args,
            steps: Vec::new(),
            claims: Vec::new(),
            paths: Vec::new(),
            stops: Vec::new(),
            refusals: Vec::new(),
            changes: Vec::new(),
            replacements: Vec::new(),
            problems: Vec::new(),
            waived: Vec::new(),
            warnings: Vec::new(),
        };
        let mut mapping = Mapping {
            is_other_cluster: true,
            storage_classes: args.storage_class.iter().cloned().collect(),
            ingress_classes: args.ingress_class.iter().filter(|(old, new)| old != new).cloned().collect(),
            allocated: target.allocated.clone(),
            ..Mapping::default()
        };
        for NodeLabel { node, key, value } in &nodes.labels {
            plan.changes.push(format!("label     node/{node} with {key}={value}, as in the source"));
        }
        let mut planner = ClaimPlanner::new(selection, target, host, args);
        let mut ordered: Vec<&Item> = selection.items.iter().collect();
        ordered.sort_by_cached_key(|item| (item.object.namespace().to_owned(), title(&item.object)));
        for item in ordered {
            item.object.namespace().clone_into(&mut mapping.from);
            mapping.to.clone_from(&mapping.from);
            let result = plan.map(&item.object, &mapping).and_then(|mapped| match item.object.builtin_kind() {
                CLAIM => planner.plan(item, mapped.object).map(|step| plan.add_claim(step, mapped.notes)),
                _ => plan.add_object(item, mapped),
            });
            plan.refusals.extend(result.err().map(|error| format!("{}: {error:#}", title(&item.object))));
        }
        // A Service without a node port could otherwise be given one that a later Service has.
        plan.steps.sort_by_key(|step| (phase(&step.mapped), lacks_node_port(&step.mapped)));
        plan.stops = stop::planned(&plan, args);
        selection.skipped.iter().for_each(|(object, reason)| plan.skip(object, reason));
        plan.check_decoding();
        plan.check_completeness();
        plan.refusals.extend(flags::unmatched(selection, target, &mapping, host, args));
        if !plan.problems.is_empty() {
            let remedy = "fix or --exclude them, or waive each with its --allow, or all with --allow-unsupported";
            plan.refusals.push(format!("some objects cannot work here; {remedy}"));
        }
        plan
    }

    /// The objects that the import has made or changed, as they are created.
    pub fn converted(&self) -> impl Iterator<Item = &Object> {
        self.steps.iter().map(|step| &step.mapped).filter(|object| self.selection.converted.contains(&title(object)))
    }

    pub fn preview(&self) -> Vec<String> {
        let stops = Vec::from_iter(self.stops.iter().map(|(item, _)| format!("stop      {}", title(&item.object))));
        let mut lines = Vec::new();
        for (heading, section) in [
            ("In this cluster:", &self.changes),
            ("In the source:", &stops),
            ("Replaced by Kubus:", &self.replacements),
            ("Cannot work here:", &self.problems),
            ("Allowed:", &self.waived),
            ("Warnings:", &self.warnings),
        ] {
            lines.extend((!section.is_empty()).then(|| heading.to_owned()));
            lines.extend(section.iter().map(|line| format!("  {line}")));
        }
        lines
    }

    fn describe(&mut self, verb: &str, object: &Object, notes: &[impl AsRef<str>]) {
        self.changes.push(format!("{verb:<9} {}", title(object)));
        self.changes.extend(notes.iter().map(|note| format!("            {}", note.as_ref())));
    }

    fn map(&self, original: &Object, mapping: &Mapping) -> anyhow::Result<Mapped> {
        original.check()?;
        helm::deployed_objects(original)?;
        let Mapped { mut object, mut notes } = mapping.map(original)?;
        // The plan says what becomes of each hostPath.
        notes.retain(|note| note != HOST_PATH_NOTE);
        object.remove(
            &["metadata", "annotations"],
            &[DEFAULT_CLASS_ANNOTATIONS.as_slice(), &[RESTORING, RESTORED_FROM]].concat(),
        );
        let is_of_release = is_of_imported_release(original, self.args);
        if is_of_release && Mapping::classes(&object) != Mapping::classes(original) {
            notes.push("Warning: name the new class in the values of the next `helm upgrade`".to_owned());
        }
        match original.builtin_kind() {
            "CronJob" if self.args.source_keeps_running() && hold::restrict(&mut object).is_some() => {
                notes.push("it is suspended until you repeat this with --stop-source".to_owned());
            }
            "PriorityClass" => object.remove(&[], &["globalDefault"]),
            "ClusterRoleBinding" => {
                if !is_of_release {
                    notes.extend(remove_other_subjects(&mut object, self.args));
                }
                notes.extend(object.role_ref().map(|role| format!("it grants {} in the whole cluster", role.name)));
            }
            _ => {}
        }
        Ok(Mapped { object, notes })
    }

    fn add_claim(&mut self, step: ClaimStep<'a>, mut notes: Vec<String>) {
        let verb = match (step.existing, &step.data) {
            (None, _) => "create",
            (Some(_), Data::None) => "keep",
            (Some(_), _) => "fill",
        };
        notes.insert(0, step.note.clone());
        match &step.volume {
            Some((place, _)) if place.is_thin => {
                notes.push("its size is enforced here, and is raised if its data takes more than half".to_owned());
            }
            Some((place, _)) if place.format.is_none() => notes.push(format!(
                "Warning: it becomes a directory without a standby, since {} or the class {:?} has no Btrfs volumes; see \
                 --to-node and --storage-class",
                place.node, place.class
            )),
            _ => {}
        }
        let modes = step.mapped.claim_spec().and_then(|spec| spec.access_modes.as_deref());
        if step.volume.is_some() && is_for_many(modes.unwrap_or_default()) {
            notes.push("Warning: all of its pods will run on that node".to_owned());
        }
        let claim = &step.item.object;
        let volume = self.selection.find("PersistentVolume", "", claim.volume_name());
        let is_host_path = volume.and_then(Object::volume_spec).is_some_and(|spec| spec.host_path.is_some());
        let has_group = |user: &Object| {
            let group = user.pod_spec().and_then(|pod| pod.security_context.as_ref()?.fs_group);
            group.is_some() && uses(user, claim)
        };
        if is_host_path && self.selection.objects().any(has_group) {
            notes.push(
                "Warning: unlike on a hostPath volume, its pod's fsGroup will make the files group-writable".to_owned(),
            );
        }
        self.describe(verb, &step.mapped, &notes);
        self.claims.push(step);
    }

    fn add_object(&mut self, item: &'a Item, mapped: Mapped) -> anyhow::Result<()> {
        let Mapped { object: mapped, mut notes } = mapped;
        let original = &item.object;
        let existing = self.target.get(&item.collection(original.namespace()), original.name());
        if existing.is_none() {
            if original.builtin_kind() == "Job" && self.args.source_keeps_running() {
                self.skip(original, "it still runs in the source");
                return Ok(());
            }
            exposure::check(original, &mapped, self.selection, self.target, self.args)?;
            let mut verdict = Verdict::new(&mapped, self.selection, self.target, self.args);
            verdict
                .objections
                .extend(exposure::service_problem(original, self.target).map(|text| Objection::new("address", text)));
            let Self { selection, target, nodes, args, .. } = *self;
            for copy in (PathPlanner { selection, target, nodes, args }).plan(&mapped, &mut verdict)? {
                if !self.paths.iter().any(|other| other.path == copy.path && other.node == copy.node) {
                    self.paths.push(copy);
                }
            }
            verdict.objections.iter().for_each(|objection| self.add_objection(original, objection));
            let titled = |text: &String| format!("{}: {text}", title(original));
            self.replacements.extend(replacement(&mapped, self.selection).iter().map(titled));
            notes.extend(verdict.notes);
        }
        ensure!(
            !item.plural.is_empty(),
            "this cluster does not serve that kind in {}, and the source has no CRD for it; export or install the CRD, or pass --exclude {}",
            original.api_version(),
            original.kind().to_lowercase()
        );
        let (action, verb) = existing
            .map_or(Ok((Action::Create, "create")), |existing| self.for_existing(original, &mapped, existing))?;
        if let Some(existing) = existing.filter(|_| action == Action::Keep) {
            notes = shortcomings(existing, &mapped);
        }
        self.describe(verb, original, &notes);
        self.steps.push(Step { item, mapped, existing, action });
        Ok(())
    }

    fn add_objection(&mut self, object: &Object, objection: &Objection) {
        let line = format!("{}: {}", title(object), objection.text);
        let flag = format!("--allow {}", objection.id(object));
        if objection.is_waived(object, self.args) {
            self.waived.push(line);
        } else if objection.is_exposure {
            self.refusals.push(format!("{line}; to publish it anyway, pass {flag}, or else --exclude it"));
        } else {
            self.problems.extend([line, format!("  to import it anyway: {flag}")]);
        }
    }

    fn for_existing(
        &self,
        original: &Object,
        mapped: &Object,
        existing: &Object,
    ) -> anyhow::Result<(Action, &'static str)> {
        ensure!(!existing.is_terminating(), "it is being deleted here; run this again when it is gone");
        if original.builtin_kind() == "Namespace" {
            ensure!(
                self.args.from.is_none() || existing.uid() != original.uid(),
                "the source is this cluster; give --from the other cluster's kubeconfig"
            );
            ensure!(
                !Marks::of(existing).is_unfinished() || is_imported_from(existing, original),
                "another restore or import of it is unfinished; finish that, or delete the namespace here"
            );
        }
        let scope = original.namespace();
        let namespaces = self.target.get(NAMESPACES, scope).zip(self.selection.item("Namespace", "", scope));
        let is_repeated = namespaces.is_some_and(|(existing, original)| is_imported_from(existing, original));
        Ok(if !differs(mapped, existing) {
            (Action::Keep, "unchanged")
        } else if is_initial_account(existing) {
            (Action::Replace, "replace")
        } else if is_repeated && hold::is_restricted(existing) && !self.args.source_keeps_running() {
            (Action::Activate, "activate")
        } else {
            ensure!(
                is_repeated || scope.is_empty() || is_initial_account(mapped),
                "another object of this name exists here; delete it, or keep it with --exclude"
            );
            (Action::Keep, "keep")
        })
    }

    fn skip(&mut self, object: &Object, reason: &str) {
        self.describe("skip", object, &[reason]);
        if object.builtin_kind() == CLAIM
            && self.target.get(&claims_path(object.namespace()), object.name()).is_none()
            && let Some(user) = self.selection.objects().find(|workload| uses(workload, object))
        {
            let remedy = format!("create it here first, or pass --empty-claim {} instead", full_name(object));
            self.refusals.push(format!("{}: it is excluded, but {} uses it; {remedy}", title(object), title(user)));
        }
    }

    /// Objects that are not imported decide too: pods use claims, and volumes locate their data.
    fn check_decoding(&mut self) {
        let Self { selection, args, .. } = *self;
        for object in &selection.source {
            let Err(error) = object.check() else { continue };
            let is_same = |other: &Object| title(other) == title(object);
            // An imported one has its refusal already.
            if selection.objects().any(is_same) {
                continue;
            }
            let is_skipped = selection.skipped.iter().any(|(other, _)| is_same(other));
            let is_its_volume = |claim: &Object| claim.volume_name() == object.name();
            let is_used_volume = object.builtin_kind() == "PersistentVolume" && selection.objects().any(is_its_volume);
            let message = format!("{}: {error}", title(object));
            if is_used_volume || (args.includes(object.namespace()) && !is_skipped) {
                self.refusals.push(message);
            } else {
                self.warnings.push(message);
            }
        }
    }

    fn check_completeness(&mut self) {
        let Self { selection, target, args, .. } = *self;
        let source = if args.from.is_some() { "source" } else { "export" };
        for wanted in args.namespaces.iter().filter(|wanted| selection.item("Namespace", "", wanted).is_none()) {
            let remedy = if args.from.is_some() {
                "check its name"
            } else {
                "add the output of `kubectl get namespaces -o yaml`"
            };
            self.refusals.push(format!("the {source} lacks namespace/{wanted}; {remedy}"));
        }
        let mut unused: Vec<&String> = args.exclude.iter().collect();
        for (missing, user) in completeness::missing(selection, args) {
            let label = format!("{}/{}", missing.kind.to_lowercase(), missing.name);
            let excludes = |pattern: &String| pattern_matches(pattern, &missing.kind, "", &missing.name);
            unused.retain(|pattern| !excludes(pattern));
            if missing.is_in(target) || args.exclude.iter().any(excludes) {
                continue;
            }
            if !missing.namespace.is_empty() && !args.includes(&missing.namespace) {
                self.warnings.push(format!("{user} needs {label} in {}, which is not imported", missing.namespace));
            } else if args.from.is_some() {
                self.warnings.push(format!("{user} needs {label}, which the source lacks too"));
            } else {
                self.refusals.push(format!(
                    "{user} needs {label}, which the export lacks; export it too, or pass --exclude {label}"
                ));
            }
        }
        for pattern in unused.into_iter().filter(|pattern| !flags::excludes_anything(pattern, selection)) {
            self.refusals.push(format!("--exclude {pattern} matches nothing; spell it as the plan does"));
        }
        let left = completeness::definitions_left_behind(selection).into_iter();
        let left = Vec::from_iter(left.filter(|name| target.get(DEFINITIONS, name).is_none()));
        if !left.is_empty() {
            self.warnings.push(format!(
                "these CRDs stay behind, and may be of a release's subchart: {}; to import one, pass --include customresourcedefinition/NAME",
                left.join(", ")
            ));
        }
        let lacks_managers = |object: &Object| object.has_manager(IMPORTER);
        let mut released = selection.objects().filter(|object| is_of_imported_release(object, args));
        if args.from.is_none() && released.any(lacks_managers) {
            self.warnings.push(
                "the export lacks --show-managed-fields, so Helm 4's first upgrade will not remove fields that a chart drops".to_owned(),
            );
        }
    }
}

fn lacks_node_port(object: &Object) -> bool {
    let ports = object.service_spec().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
    ports.iter().any(|port| port.node_port.is_none())
}

/// Leaves a binding only the ServiceAccounts of the imported namespaces. Returns notes.
fn remove_other_subjects(binding: &mut Object, args: &ImportArgs) -> Vec<String> {
    let others = binding.subjects().iter().filter(|subject| !is_imported_subject(subject, args));
    let notes = others.map(|subject| format!("without the subject {:?}", subject.name)).collect();
    let is_kept: Vec<bool> = binding.subjects().iter().map(|subject| is_imported_subject(subject, args)).collect();
    binding.edit(|json| {
        if let Some(Value::Array(subjects)) = json.get_mut("subjects") {
            let mut is_kept = is_kept.into_iter();
            subjects.retain(|_| is_kept.next() == Some(true));
        }
    });
    notes
}

/// Warnings for the subjects and the namespace labels that an object lacks because it is kept as it is.
fn shortcomings(existing: &Object, mapped: &Object) -> Vec<String> {
    let subjects = mapped.subjects().iter().filter(|subject| !existing.subjects().contains(subject));
    let mut notes: Vec<String> =
        subjects.map(|subject| format!("Warning: add the subject {}", json!(subject))).collect();
    if mapped.builtin_kind() == "Namespace" {
        let labels = mapped.labels().filter(|(key, value)| existing.label_value(key) != Some(value.as_str()));
        notes.extend(labels.map(|(key, value)| format!("Warning: it lacks the label {key}={value}")));
    }
    notes
}
