//! The query parameters with a watch's selectors. The response has an object that leaves them in its previous state.

pub const LABELS_PARAMETER: &str = "departureLabels";
pub const FIELDS_PARAMETER: &str = "departureFields";
