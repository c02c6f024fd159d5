//! Publishes `acme-domain-owners` in the IngressClass `kubus`, so that every Ingress controller applies the same list.

use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::object::Key;
use crate::plan::{Action, Plan, Target};
use kubus_api::acme::OWNERS_ANNOTATION;
use kubus_proto::ingress::OWN_CLASS;
use kubus_proto::kinds::ingress_class;
use serde_json::json;

pub static CONTROLLER: Controller = Controller {
    name: "domain-owners",
    watches: &[Watch { row: Some(&ingress_class::ROW), keys: own_key }],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let class = o.caches.ingress_classes.get(key).filter(|class| class.metadata.name.as_deref() == Some(OWN_CLASS));
    let Some(class) = class else { return plan };
    let owners = o.settings.domain_owners.join(",");
    let published = class.metadata.annotations.as_ref().and_then(|all| all.get(OWNERS_ANNOTATION));
    if published.map_or("", String::as_str) != owners {
        // An empty list is an empty value. Without the annotation, Ingress controllers keep the last list.
        let patch = json!({"metadata": {"annotations": {OWNERS_ANNOTATION: owners}}});
        plan.act(Action::Patch { target: Target::exact(&ingress_class::ROW, &class.metadata), subresource: "", patch });
    }
    plan
}
