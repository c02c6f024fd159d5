//! The stored problems and the notification settings, for the crates that read or write them. No I/O.

mod checker;
mod legacy;
mod news;
mod objects;
mod problem;
mod settings;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::news::{AlertLabels, Receipt, Update, UpdateKind};
    pub use crate::objects::{ProblemObject, ProblemReceiver, ProblemReceiverSpec, ProblemSpec, ProblemStatus};
    pub use crate::problem::{Delivery, Finding, PROBLEMS_PATH, Problem, ProblemList, Severity, Subject};
    pub use crate::settings::{
        Format, NAMESPACE, Receiver, ReceiverStatus, SETTINGS_NAME, Settings, SettingsError, Silence,
    };

    pub mod checker {
        pub use crate::checker::*;
    }

    pub mod legacy {
        pub use crate::legacy::*;
    }
}
