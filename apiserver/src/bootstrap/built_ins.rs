//! The classes of the built-in Ingress controller and volume provisioner, which exist unless those are turned off.

use super::default_roles::Step;
use kubus_proto::ingress;
use kubus_proto::kinds::{ingress_class, storage_class};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};

/// The flags that turn built-ins off.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Disabled {
    /// Delete the IngressClass of the built-in controller instead of creating it
    #[arg(long)]
    disable_ingress: bool,
    /// Delete the StorageClass of local volumes instead of creating it
    #[arg(long)]
    disable_local_storage: bool,
    /// Serve metrics.k8s.io only through an APIService
    #[arg(long)]
    pub(crate) disable_metrics: bool,
}

/// The requests that create or delete the classes. One of the same name for another implementation stays.
pub(super) fn steps(state: &State, disabled: Disabled) -> Vec<Step> {
    // A claim without a class gets a directory on the node that its pod is scheduled to.
    let standard = json!({
        "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": LOCAL_PROVISIONER, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    });
    let own = json!({"metadata": {"name": ingress::OWN_CLASS}, "spec": {"controller": ingress::CONTROLLER}});
    let classes = [
        (&storage_class::ROW, standard, "/provisioner", disabled.disable_local_storage),
        (&ingress_class::ROW, own, "/spec/controller", disabled.disable_ingress),
    ];
    let steps = classes.into_iter().filter_map(|(row, class, implementation, is_disabled)| {
        if !is_disabled {
            return super::create_if_missing(state, row, class);
        }
        let name = class["metadata"]["name"].as_str()?;
        let stored = state.get(&Key::new(row.resource_key(), "", name))?.decode().ok()?;
        let delete = Step { method: Method::Delete, path: ResourcePath::of(row, "", name, ""), body: Value::Null };
        (stored.pointer(implementation) == class.pointer(implementation)).then_some(delete)
    });
    steps.collect()
}
