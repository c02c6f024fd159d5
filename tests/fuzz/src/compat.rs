//! Paths of release 0.1.0 that were moved or renamed.
#![allow(missing_docs)]

pub mod corpus {
    pub use crate::corpus::directory as folder;
}
