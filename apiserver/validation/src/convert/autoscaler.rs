//! The schema of `autoscaling/v1` HorizontalPodAutoscaler.

use super::VersionRules;
use crate::strategy::schema_of;
use k8s_openapi::api::autoscaling::v1::HorizontalPodAutoscaler;

pub(super) static RULES: VersionRules = VersionRules {
    group: "autoscaling",
    version: "v1",
    kind: "HorizontalPodAutoscaler",
    schema: schema_of!(HorizontalPodAutoscaler),
    create_rules: |_, _| {},
};
