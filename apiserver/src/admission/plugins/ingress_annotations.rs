//! IngressAnnotations, a Kubus plugin: warns about annotations that the built-in Ingress controller will not honour.

use crate::admission::Request;
use crate::admission::plugin::{CREATE_OR_UPDATE, Hook, Output, Plugin, Step};
use crate::objects::list;
use crate::webhook::cache::Stop;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kubus_proto::ingress::is_served;
use kubus_proto::ingress_annotations::unsupported;
use kubus_proto::kinds::{ingress, ingress_class};
use kubus_proto::typed::from_value;
use serde_json::Value;

/// Most warnings in one response; each is an HTTP header.
const WARNING_LIMIT: usize = 32;

pub static INGRESS_ANNOTATIONS: Plugin =
    Plugin::new("IngressAnnotations", &[Hook::on(CREATE_OR_UPDATE, &[(&ingress::ROW, "")], Step::Validate(warn))]);

fn warn(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    let Ok(ingress) = from_value::<Ingress>(object) else { return Ok(()) };
    let classes = list(&ingress_class::ROW, "", request.state);
    let classes: Vec<_> = classes.iter().filter_map(|class| from_value::<IngressClass>(class).ok()).collect();
    if is_served(&ingress, &classes) {
        let mut found: Vec<_> = unsupported(&ingress).collect();
        found.sort_by_key(|annotation| std::cmp::Reverse(annotation.effect));
        output.outcome.warnings.extend(found.iter().take(WARNING_LIMIT).map(ToString::to_string));
    }
    Ok(())
}
