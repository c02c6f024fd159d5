//! Differential tests of `kubus` against kubectl: the files that it reads, and its commands.

mod commands;
mod files;

use kubus_tests::isolated::{kubectl, kubus, stdout};
use serde_json::Value;
use std::process::Output;

/// The JSON documents that a command printed.
fn documents(output: &Output) -> Vec<Value> {
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(|value| value.expect("JSON")).collect()
}
