//! The crate's integration tests, linked as one binary.

mod election;
mod kube;
mod refresh;
mod requests;
mod streams;
mod support;
mod watch;
