//! The crate's integration tests, linked as one binary.

mod columns;
mod fields;
