//! The crate's integration tests, linked as one binary.

mod election;
mod kube;
mod requests;
mod streams;
mod support;
mod watch;
