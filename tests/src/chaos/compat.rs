//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

use super::workload::Record;
use std::time::Duration;

pub mod root {
    pub use crate::chaos::FaultResult as Seen;

    pub mod absences {
        pub use crate::chaos::outages::{Outage as Absence, Outages as Absences, check as judge};
    }
}

pub mod pods {
    pub use crate::chaos::pods::check as judge;
}

impl Record {
    #[doc(hidden)]
    pub fn standstill(&self, start: Duration, end: Duration) -> Duration {
        self.write_unavailability(start, end)
    }

    #[doc(hidden)]
    pub fn silence(&self, start: Duration, end: Duration) -> Duration {
        self.client_unavailability(start, end)
    }
}
