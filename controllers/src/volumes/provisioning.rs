//! Decides whether the local provisioner creates a volume for a claim now, and what the volume starts as a copy of.

use super::claims::{Observed, target, waiting_for_consumer};
use super::room::{capacity_for, quantity, shortage};
use super::{SELECTED_NODE, annotation, claim_event, clones, local_path};
use crate::object;
use crate::plan::{Action, EventDraft, Found, Lookup, Plan, Severity, Step};
use crate::snapshots::api::{GROUP, SNAPSHOT_KIND};
use crate::snapshots::restores::Source;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::kinds::{node, persistent_volume_claim};
use kubus_proto::local_snapshots::{DIRECTORY, SOURCE_NODE};
use kubus_proto::sized_volumes::{ENFORCE_SIZE, Format, format_for, gives_thin, supports_thin};
use kubus_proto::storage::{CLONE_SOURCE, LOCAL_DIRECTORY};
use serde_json::json;
use std::time::Duration;

/// How often a claim whose data source cannot be used is checked again.
const SOURCE_RECHECK: Duration = Duration::from_secs(15);
/// How soon a claim is checked again whose node has yet to report its formats.
const NODE_RECHECK: Duration = Duration::from_millis(200);

/// The data source of a claim.
pub(crate) struct DataSource<'a> {
    pub group: &'a str,
    pub kind: &'a str,
    pub name: &'a str,
    /// Whether it is in the claim's namespace.
    pub is_beside_claim: bool,
}

impl<'a> DataSource<'a> {
    pub(crate) fn from_claim(claim: &'a PersistentVolumeClaim) -> Option<Self> {
        let spec = claim.spec.as_ref()?;
        let (group, kind, name, namespace) = match (&spec.data_source_ref, &spec.data_source) {
            (Some(source), _) => (&source.api_group, &source.kind, &source.name, source.namespace.as_deref()),
            (None, Some(source)) => (&source.api_group, &source.kind, &source.name, None),
            (None, None) => return None,
        };
        let is_beside_claim = namespace.is_none() || namespace == claim.metadata.namespace.as_deref();
        Some(Self { group: group.as_deref().unwrap_or_default(), kind, name, is_beside_claim })
    }

    pub(crate) fn is_snapshot(&self) -> bool {
        self.group == GROUP && self.kind == SNAPSHOT_KIND
    }

    fn is_claim(&self) -> bool {
        self.group.is_empty() && self.kind == persistent_volume_claim::ROW.kind
    }
}

/// Plans for an unbound claim of a local class. `snapshot` is what it restores, or why it cannot do so yet.
pub(super) fn provision(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    snapshot: Result<Option<Source>, String>,
    observed: &Observed<'_>,
    plan: &mut Plan,
) {
    if let Err(why) = try_provision(claim, class, snapshot, observed, plan) {
        plan.events.push(failure(claim, why));
        if DataSource::from_claim(claim).is_some() {
            plan.again_after(SOURCE_RECHECK);
        }
    }
}

fn failure(claim: &PersistentVolumeClaim, message: impl Into<String>) -> EventDraft {
    claim_event(claim, Severity::Warning, "ProvisioningFailed", message)
}

fn try_provision(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    snapshot: Result<Option<Source>, String>,
    observed: &Observed<'_>,
    plan: &mut Plan,
) -> Result<(), String> {
    // 1. What holds on every node. The scheduler may select none until it does.
    let format = format_for(class, claim).map_err(|error| error.to_string())?;
    let bytes = capacity_for(claim, format);
    let snapshot = snapshot?;
    if let Some(snapshot) = &snapshot {
        check_restore(claim, bytes, snapshot)?;
        if annotation(&claim.metadata, SOURCE_NODE) != Some(&snapshot.handle.node) {
            let patch = json!({"metadata": {"annotations": {SOURCE_NODE: snapshot.handle.node}}});
            plan.act(Action::Patch { target: target(claim), subresource: "", patch });
            return Ok(());
        }
    }
    let selected = annotation(&claim.metadata, SELECTED_NODE);
    if selected.is_none() && class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer") {
        plan.events.push(waiting_for_consumer(claim));
        return Ok(());
    }
    match DataSource::from_claim(claim) {
        Some(source) if !source.is_claim() && !source.is_snapshot() => {
            // The populator fills the volume of a temporary claim, and then gives that volume to this one.
            let message = "Assuming an external populator will provision the volume";
            plan.events.push(claim_event(claim, Severity::Normal, "Provisioning", message));
            return Ok(());
        }
        Some(source) if !source.is_beside_claim => return Err("the data source must be in the same namespace".into()),
        _ => {}
    }
    if let Some(why) = claim.spec.as_ref().and_then(|spec| local_path::refusal(spec, format)) {
        return Err(why.to_owned());
    }

    // 2. The node.
    let selected = selected.ok_or(
        "volumes of this provisioner are on a node's own disk: the class needs volumeBindingMode WaitForFirstConsumer",
    )?;
    let Some(node) = observed.node.as_deref() else {
        // Only the API knows whether it is gone or the cache lags.
        let lookup = Lookup::Object { row: &node::ROW, namespace: String::new(), name: selected.to_owned() };
        match observed.live.get(&lookup) {
            None => plan.lookups.push(lookup),
            Some(Found::Missing) => return Err(reschedule(claim, "the selected node no longer exists".into(), plan)),
            Some(_) => {}
        }
        return Ok(());
    };
    if let Some(handle) = snapshot.as_ref().map(|snapshot| &snapshot.handle).filter(|handle| handle.node != selected) {
        let why = format!("the snapshot is on node {}, not on the selected node {selected}", handle.node);
        return Err(reschedule(claim, why, plan));
    }
    let format = match format {
        Some(thin) if gives_thin(class, thin) => match supports_thin(node) {
            Some(true) => format,
            // A directory has no standby, so the claim becomes one only if no node can do better.
            Some(false) if (observed.has_thin_node)() => {
                let why = format!("node {selected} lacks root, btrfs-progs or loop devices; run `kubus doctor` there");
                return Err(reschedule(claim, why, plan));
            }
            Some(false) => {
                plan.events.push(without_size(claim, selected));
                None
            }
            None => {
                plan.again_after(NODE_RECHECK);
                return Ok(());
            }
        },
        Some(reserved) if let Some(why) = shortage(node, &observed.volumes, reserved, bytes) => {
            return Err(reschedule(claim, why, plan));
        }
        _ => format,
    };

    // 3. The volume.
    let mut action = local_path::new_volume(claim, class, node, format)
        .ok_or("the selected node has no kubus.io/local-volumes annotation with its volume directory")?;
    let source = match &snapshot {
        Some(snapshot) => Some(snapshot_directory(node, snapshot)),
        None => clones::source_directory(claim, bytes, &observed.volumes, node)?,
    };
    if let (Some(source), Action::Create { object, .. }) = (source, &mut action) {
        object["metadata"]["annotations"][CLONE_SOURCE] = json!(source);
    }
    warn_of_parameters(claim, class, format, plan);
    let message = format!("Successfully provisioned volume pvc-{}", object::uid(&claim.metadata));
    plan.steps.push(Step {
        action,
        then: Some(claim_event(claim, Severity::Normal, "ProvisioningSucceeded", message)),
        otherwise: Some(failure(claim, "failed to provision volume: ")),
    });
    Ok(())
}

fn without_size(claim: &PersistentVolumeClaim, node: &str) -> EventDraft {
    let message = format!(
        "the claim is a directory without a size limit or a standby, since node {node} lacks root, btrfs-progs or \
         loop devices; add those, and run: kubus volume convert {} -n {}",
        object::name(&claim.metadata),
        object::namespace(&claim.metadata)
    );
    claim_event(claim, Severity::Warning, "SizeNotEnforced", message)
}

/// Has the scheduler select another node. Returns `why`.
fn reschedule(claim: &PersistentVolumeClaim, why: String, plan: &mut Plan) -> String {
    let patch = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
    plan.act(Action::Patch { target: target(claim), subresource: "", patch });
    why
}

/// Whether the snapshot fits into the claim's volume of `bytes`.
fn check_restore(claim: &PersistentVolumeClaim, bytes: u64, snapshot: &Source) -> Result<(), String> {
    let mode = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem");
    let snapshot_mode = if snapshot.is_block { "Block" } else { "Filesystem" };
    if mode != snapshot_mode {
        return Err(format!("a claim that restores this snapshot must have volumeMode {snapshot_mode}"));
    }
    match snapshot.restore_size {
        Some(size) if bytes < size => {
            Err(format!("a claim that restores this snapshot must request {}", quantity(size)))
        }
        _ => Ok(()),
    }
}

fn snapshot_directory(node: &Node, snapshot: &Source) -> String {
    let volumes = annotation(&node.metadata, LOCAL_DIRECTORY).unwrap_or_default().trim_end_matches('/');
    format!("{volumes}/{DIRECTORY}/{}", snapshot.handle.id)
}

fn warn_of_parameters(claim: &PersistentVolumeClaim, class: &StorageClass, format: Option<Format>, plan: &mut Plan) {
    if format.is_none() && class.parameters.iter().flatten().any(|(name, _)| name != ENFORCE_SIZE) {
        let message = format!("without {ENFORCE_SIZE}: \"true\", the parameters of the StorageClass have no effect");
        plan.events.push(claim_event(claim, Severity::Warning, "ParametersIgnored", message));
    }
}
