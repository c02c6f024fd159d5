//! The classes of the built-in Ingress controller and volume provisioner, which exist unless those are turned off.

use super::object::{Policy, SystemObject};
use kubus_proto::ingress;
use kubus_proto::kinds::{ingress_class, storage_class};
use kubus_proto::sized_volumes::{AUTOMATIC, ENFORCE_SIZE};
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_storage::state::State;
use serde_json::{Value, json};

/// The flags that turn built-ins off.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Disabled {
    /// Delete the IngressClass of the built-in controller instead of creating it
    #[arg(long)]
    disable_ingress: bool,
    /// Delete the StorageClasses of local volumes instead of creating them
    #[arg(long)]
    disable_local_storage: bool,
    /// Serve metrics.k8s.io only through an APIService
    #[arg(long)]
    pub(crate) disable_metrics: bool,
}

fn local_class(name: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "provisioner": LOCAL_PROVISIONER, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    })
}

pub(super) fn objects(disabled: Disabled) -> [SystemObject; 3] {
    let mut standard = local_class("standard");
    standard["parameters"] = json!({ENFORCE_SIZE: AUTOMATIC});
    let kubus = json!({"metadata": {"name": ingress::OWN_CLASS}, "spec": {"controller": ingress::CONTROLLER}});
    let storage = |policy| if disabled.disable_local_storage { Policy::Disabled("/provisioner") } else { policy };
    let ingress = if disabled.disable_ingress { Policy::Disabled("/spec/controller") } else { Policy::Exists };
    [
        SystemObject::new(&storage_class::ROW, standard, storage(Policy::DefaultClass)),
        SystemObject::new(&storage_class::ROW, local_class("directory"), storage(Policy::Exists)),
        SystemObject::new(&ingress_class::ROW, kubus, ingress),
    ]
}

/// Marks `class` as the default unless another is. The newest default wins, so it would take the claims of the user's.
pub(super) fn default_unless_taken(mut class: Value, state: &State) -> Value {
    if !crate::objects::list(&storage_class::ROW, "", state).iter().any(storage_class::is_default) {
        class["metadata"]["annotations"] = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    }
    class
}
