//! The ResourceClaimTemplate strategy.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/dynamic-resource-allocation/>

use super::at::At;
use super::devices::{default_claim, validate_claim};
use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::resource::v1::ResourceClaimTemplate;
use kubus_proto::defaulting::{object, object_or_new};

/// Strategy of ResourceClaimTemplate.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::resource_claim_template::ROW,
    schema: schema_of!(ResourceClaimTemplate),
    defaults: |template| {
        let spec = template.as_object_mut().and_then(|template| object_or_new(template, "spec"));
        if let Some(claim) = spec.and_then(|spec| object(spec, "spec")) {
            default_claim(claim);
        }
    },
    rules: |template, causes| {
        let spec = At::root(template, "spec");
        validate_claim(&spec.field("spec"), causes);
    },
    update_rules: |new, old, causes| {
        if new["spec"] != old["spec"] {
            At::root(new, "spec").invalid("field is immutable", causes);
        }
    },
    ..PLAIN
};
