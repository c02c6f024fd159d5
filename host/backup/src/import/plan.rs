//! Decides what an import writes, and describes that. A dry run prints the same plan. Pure.

use super::claims::{ClaimPlanner, ClaimStep, Data, uses};
use super::compatibility::{INGRESS_CLASSES, Verdict, replacement};
use super::locate::{Content, Directories};
use super::selection::{DEFINITION, Selection, defines, is_imported_subject, is_of_imported_release, pattern_matches};
use super::{IMPORTER, ImportArgs, completeness, exposure, full_name, namespace, stop, title};
use crate::mapping::selection::{Stage, stage};
use crate::mapping::{CLAIM, Mapped, Mapping, builtin_kind, differs, helm, hold, name, pod_spec};
use crate::offsite::restore::namespace::contents::Item;
use crate::offsite::restore::namespace::marks::{self, IMPORT, RESTORED_FROM, RESTORING};
use crate::offsite::restore::namespace::plan::{Action, Step, is_initial_account};
use crate::offsite::restore::namespace::target::{CLASSES, NAMESPACES, Target, claims_path};
use anyhow::ensure;
use kubus_api::recreate::{is_terminating, remove};
use kubus_proto::json::{entries, items, text};
use kubus_proto::{ingress, kinds};
use serde_json::Value;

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

pub fn phase(object: &Value) -> Phase {
    match builtin_kind(object) {
        "Namespace" | DEFINITION | "StorageClass" | "IngressClass" | "PriorityClass" | "RuntimeClass"
        | "ClusterRole" => Phase::Foundations,
        "APIService" => Phase::Webhooks,
        kind if kind.starts_with("Validating") || kind.starts_with("Mutating") => Phase::Webhooks,
        _ => Phase::Objects(stage(object)),
    }
}

/// The value of [`RESTORED_FROM`] for a namespace or a claim of the source.
pub fn origin(original: &Value) -> String {
    format!("{IMPORT}/{}", text(&original["metadata"]["uid"]))
}

pub fn is_imported_from(existing: &Value, original: &Value) -> bool {
    existing["metadata"]["annotations"][RESTORED_FROM] == origin(original)
}

pub struct Plan<'a> {
    selection: &'a Selection,
    target: &'a Target,
    args: &'a ImportArgs,
    /// In the order of their phases.
    pub steps: Vec<Step<'a>>,
    pub claims: Vec<ClaimStep<'a>>,
    /// The workloads to stop in the source, each with its patch.
    pub stops: Vec<(&'a Item, Value)>,
    /// If there is one, nothing may be changed.
    pub refusals: Vec<String>,
    changes: Vec<String>,
    replacements: Vec<String>,
    problems: Vec<String>,
    warnings: Vec<String>,
}

impl<'a> Plan<'a> {
    pub fn new(selection: &'a Selection, target: &'a Target, host: &dyn Directories, args: &'a ImportArgs) -> Self {
        let mut plan = Self {
            selection,
            target,
            args,
            steps: Vec::new(),
            claims: Vec::new(),
            stops: Vec::new(),
            refusals: Vec::new(),
            changes: Vec::new(),
            replacements: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
        };
        let mut mapping = Mapping {
            is_other_cluster: true,
            storage_classes: args.storage_class.iter().cloned().collect(),
            ingress_classes: args.ingress_class.iter().filter(|(old, new)| old != new).cloned().collect(),
            allocated: target.allocated.clone(),
            ..Mapping::default()
        };
        let mut planner = ClaimPlanner::new(selection, target, host, args);
        let mut ordered: Vec<&Item> = selection.items.iter().collect();
        ordered.sort_by_cached_key(|item| (namespace(&item.object).to_owned(), title(&item.object)));
        for item in ordered {
            namespace(&item.object).clone_into(&mut mapping.from);
            mapping.to.clone_from(&mapping.from);
            let result = plan.map(&item.object, &mapping).and_then(|mapped| match builtin_kind(&item.object) {
                CLAIM => planner.plan(item, mapped.object).map(|step| plan.add_claim(step, mapped.notes)),
                _ => plan.add_object(item, mapped),
            });
            plan.refusals.extend(result.err().map(|error| format!("{}: {error:#}", title(&item.object))));
        }
        // A Service without a node port could otherwise be given one that a later Service has.
        let lacks_ports = |object: &Value| items(&object["spec"]["ports"]).any(|port| port["nodePort"].is_null());
        plan.steps.sort_by_key(|step| (phase(&step.mapped), lacks_ports(&step.mapped)));
        selection.skipped.iter().for_each(|(object, reason)| plan.skip(object, reason));
        plan.check_completeness();
        plan.check_flags(&mapping, host);
        if !plan.problems.is_empty() && !args.allow_unsupported {
            plan.refusals
                .push("some objects cannot work here; fix or --exclude them, or pass --allow-unsupported".to_owned());
        }
        plan
    }

    pub fn preview(&self) -> Vec<String> {
        let stops = Vec::from_iter(self.stops.iter().map(|(item, _)| format!("stop      {}", title(&item.object))));
        let mut lines = Vec::new();
        for (heading, section) in [
            ("In this cluster:", &self.changes),
            ("In the source:", &stops),
            ("Replaced by Kubus:", &self.replacements),
            ("Cannot work here:", &self.problems),
            ("Warnings:", &self.warnings),
        ] {
            lines.extend((!section.is_empty()).then(|| heading.to_owned()));
            lines.extend(section.iter().map(|line| format!("  {line}")));
        }
        lines
    }

    fn describe(&mut self, verb: &str, object: &Value, notes: &[impl AsRef<str>]) {
        self.changes.push(format!("{verb:<9} {}", title(object)));
        self.changes.extend(notes.iter().map(|note| format!("            {}", note.as_ref())));
    }

    fn map(&self, original: &Value, mapping: &Mapping) -> anyhow::Result<Mapped> {
        helm::deployed_objects(original)?;
        let Mapped { mut object, mut notes } = mapping.map(original)?;
        for key in DEFAULT_CLASS_ANNOTATIONS.into_iter().chain([RESTORING, RESTORED_FROM]) {
            remove(&mut object, &["metadata", "annotations", key]);
        }
        let is_of_release = is_of_imported_release(original, self.args);
        if is_of_release && Mapping::classes(&object) != Mapping::classes(original) {
            notes.push("Warning: name the new class in the values of the next `helm upgrade`".to_owned());
        }
        match builtin_kind(original) {
            "CronJob" if self.args.source_keeps_running() && hold::restrict(&mut object).is_some() => {
                notes.push("it is suspended until you repeat this with --stop-source".to_owned());
            }
            "PriorityClass" => remove(&mut object, &["globalDefault"]),
            "ClusterRoleBinding" => {
                if let Some(Value::Array(subjects)) = object.get_mut("subjects").filter(|_| !is_of_release) {
                    let others = subjects.extract_if(.., |subject| !is_imported_subject(subject, self.args));
                    notes.extend(others.map(|subject| format!("without the subject {}", subject["name"])));
                }
                notes.push(format!("it grants {} in the whole cluster", text(&object["roleRef"]["name"])));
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
        if step.volume.is_some() && items(&step.mapped["spec"]["accessModes"]).any(|mode| text(mode).ends_with("Many"))
        {
            notes.push("Warning: all of its pods will run on that node".to_owned());
        }
        let claim = &step.item.object;
        let volume = self.selection.find("PersistentVolume", "", text(&claim["spec"]["volumeName"]));
        let has_group = |user: &Value| pod_spec(user)["securityContext"]["fsGroup"].is_number() && uses(user, claim);
        if volume.is_some_and(|volume| volume["spec"]["hostPath"].is_object())
            && self.selection.objects().any(has_group)
        {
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
        let existing = self.target.get(&item.collection(namespace(original)), name(original));
        if existing.is_none() {
            if builtin_kind(original) == "Job" && self.args.source_keeps_running() {
                self.skip(original, "it still runs in the source");
                return Ok(());
            }
            exposure::check(original, &mapped, self.selection, self.target, self.args)?;
            let mut verdict = Verdict::new(&mapped, self.selection, self.target, self.args);
            verdict.problems.extend(exposure::service_problem(original, self.target));
            let titled = |text: &String| format!("{}: {text}", title(original));
            self.problems.extend(verdict.problems.iter().map(titled));
            self.replacements.extend(replacement(&mapped, self.selection).iter().map(titled));
            notes.extend(verdict.notes);
        }
        ensure!(
            !item.plural.is_empty(),
            "this cluster does not serve that kind in {}, and the source has no CRD for it; export or install the CRD, or pass --exclude {}",
            text(&original["apiVersion"]),
            text(&original["kind"]).to_lowercase()
        );
        let (action, verb) = existing
            .map_or(Ok((Action::Create, "create")), |existing| self.for_existing(original, &mapped, existing))?;
        if let Some(existing) = existing.filter(|_| action == Action::Keep) {
            let lacks = |subject: &&Value| items(&existing["subjects"]).all(|other| other != *subject);
            notes = items(&mapped["subjects"])
                .filter(lacks)
                .map(|subject| format!("Warning: add the subject {subject}"))
                .collect();
            let labels = entries(&mapped["metadata"]["labels"]).filter(|_| original["kind"] == "Namespace");
            let lacking = labels.filter(|(key, value)| existing["metadata"]["labels"][key] != **value);
            notes.extend(lacking.map(|(key, value)| format!("Warning: it lacks the label {key}={}", text(value))));
        }
        self.describe(verb, original, &notes);
        self.stops.extend(stop::stopping_patch(original).filter(|_| self.args.stop_source).map(|patch| (item, patch)));
        self.steps.push(Step { item, mapped, existing, action });
        Ok(())
    }

    fn for_existing(
        &self,
        original: &Value,
        mapped: &Value,
        existing: &Value,
    ) -> anyhow::Result<(Action, &'static str)> {
        ensure!(!is_terminating(existing), "it is being deleted here; run this again when it is gone");
        if builtin_kind(original) == "Namespace" {
            ensure!(
                self.args.from.is_none() || existing["metadata"]["uid"] != original["metadata"]["uid"],
                "the source is this cluster; give --from the other cluster's kubeconfig"
            );
            ensure!(
                !marks::is_unfinished(existing) || is_imported_from(existing, original),
                "another restore or import of it is unfinished; finish that, or delete the namespace here"
            );
        }
        let scope = namespace(original);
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

    fn skip(&mut self, object: &Value, reason: &str) {
        self.describe("skip", object, &[reason]);
        if builtin_kind(object) == CLAIM
            && self.target.get(&claims_path(namespace(object)), name(object)).is_none()
            && let Some(user) = self.selection.objects().find(|workload| uses(workload, object))
        {
            let remedy = format!("create it here first, or pass --empty-claim {} instead", full_name(object));
            self.refusals.push(format!("{}: it is excluded, but {} uses it; {remedy}", title(object), title(user)));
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
        for pattern in unused.into_iter().filter(|pattern| !matches_anything(pattern, selection)) {
            self.refusals.push(format!("--exclude {pattern} matches nothing; spell it as the plan does"));
        }
        let lacks_managers = |object: &Value| object["metadata"]["managedFields"][0]["manager"] == IMPORTER;
        let mut released = selection.objects().filter(|object| is_of_imported_release(object, args));
        if args.from.is_none() && released.any(lacks_managers) {
            self.warnings.push(
                "the export lacks --show-managed-fields, so Helm 4's first upgrade will not remove fields that a chart drops".to_owned(),
            );
        }
    }

    /// Refuses the flags that name nothing, since they may be misspelled.
    fn check_flags(&mut self, mapping: &Mapping, host: &dyn Directories) {
        let Self { selection, target, args, .. } = *self;
        let mut claims = Vec::from_iter(args.empty_claim.iter().map(|claim| ("--empty-claim", claim)));
        claims.extend(args.copy_claim.iter().map(|claim| ("--copy-claim", claim)));
        for directory in &args.data_directory {
            if host.resolve(&directory.path).is_none() {
                self.refusals.push(format!("--data-directory {} is no directory here", directory.path.display()));
            }
            if let Content::Claim(claim) = &directory.content {
                claims.push(("--data-directory", claim));
            }
        }
        for (flag, claim) in claims {
            if claim.split_once('/').and_then(|(namespace, name)| selection.item(CLAIM, namespace, name)).is_none() {
                self.refusals.push(format!("{flag} {claim} matches no claim; write it as NAMESPACE/NAME"));
            }
        }
        for (class, _) in args.ingress_class.iter().filter(|(old, new)| old == new) {
            let has_it = |object: &Value| {
                exposure::gateway_class(object) == Some(class)
                    || (builtin_kind(object) == "Ingress" && Mapping::classes(object).contains(&class.as_str()))
            };
            if !selection.objects().any(has_it) {
                self.refusals.push(format!("the class {class:?} cannot be published, since no imported object has it"));
            }
        }
        for class in mapping.unused_classes(selection.objects()) {
            self.refusals.push(format!("the class {class:?} cannot be replaced, since no imported object has it"));
        }
        for (collection, pairs) in [(CLASSES, &mapping.storage_classes), (INGRESS_CLASSES, &mapping.ingress_classes)] {
            for class in
                pairs.values().filter(|class| *class != ingress::CLASS && target.get(collection, class).is_none())
            {
                self.refusals.push(format!("this cluster has no class {class:?}; create it first"));
            }
        }
    }
}

/// Whether `--exclude` names a skipped object, or a whole custom kind, which the source may be unable to list.
fn matches_anything(pattern: &str, selection: &Selection) -> bool {
    let is_skipped = selection.skipped.iter().any(|(object, _)| {
        let kind = text(&object["kind"]);
        let definition = selection.source.iter().find(|other| defines(other, object)).unwrap_or(&Value::Null);
        let row = kinds::by_kind(text(&object["apiVersion"]), kind);
        pattern_matches(
            pattern,
            kind,
            row.map_or(text(&definition["spec"]["names"]["plural"]), |row| row.plural),
            name(object),
        )
    });
    let mut names = selection.of_kind(DEFINITION).map(|definition| &definition["spec"]["names"]);
    is_skipped || names.any(|names| pattern_matches(pattern, text(&names["kind"]), text(&names["plural"]), ""))
}
