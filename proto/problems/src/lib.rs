//! The stored problems and the notification settings, for the crates that read or write them. No I/O.

mod problem;
mod settings;
mod stored;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::problem::{Delivery, Finding, PROBLEMS_PATH, Problem, ProblemList, Severity, Subject};
    pub use crate::settings::{Format, Receiver, ReceiverStatus, SETTINGS_NAME, Settings, SettingsError, Silence};
    pub use crate::stored::{
        CHECKS_NAME, CONFIG_MAPS_PATH, FailedCheck, HISTORY_LABEL, NAMESPACE, STATUS_NAME, apply_request, entries,
        history_name, history_namespace,
    };
}
