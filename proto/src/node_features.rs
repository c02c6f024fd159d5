//! The values of a Node's `status.declaredFeatures`.

/// The node's agent resizes pod-level resources.
pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
