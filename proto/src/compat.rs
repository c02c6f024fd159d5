//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

pub mod root {
    pub mod chance {
        pub use crate::clock::now;
        pub use crate::rng::{SeededState as Order, *};
    }
}

pub mod join {
    pub use crate::join::JoinResponse as JoinAnswer;
}

pub mod request {
    pub use crate::request::FencingToken as Holding;
}

pub mod storage {
    pub use crate::storage::LOCAL_DIRECTORY as LOCAL_FOLDER;
}

pub mod subject {
    pub use crate::subject::{
        DISCONNECTS as ENDED, metrics_request as metrics_question, metrics_response as metrics_answer,
    };
}

impl<Address: std::str::FromStr + Ord> crate::endpoints::Endpoints<Address> {
    #[doc(hidden)]
    pub fn answering(self) -> Vec<(Address, u16)> {
        self.serving()
    }
}
