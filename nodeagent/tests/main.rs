//! The crate's integration tests, linked as one binary.

mod docker;
mod health;
mod images;
mod isolation;
mod pressure;
mod registry;
mod sim;
mod static_pods;
mod streams;
mod support;
