//! Collects the licence texts of the crates that are linked into `kubus`.

use crate::build::root;
use anyhow::Context;
use kubus_testbed::command::output;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

const FILE_PREFIXES: [&str; 4] = ["LICENSE", "LICENCE", "COPYING", "NOTICE"];

/// Each distinct text once, under the names of the crates that carry it.
pub fn of_dependencies() -> anyhow::Result<String> {
    let cargo = |line: &str| output(Command::new("cargo").args(line.split(' ')).current_dir(root()));
    let linked = cargo("tree --package kubus --edges normal,no-proc-macro --prefix none")?;
    let metadata: Value = serde_json::from_str(&cargo("metadata --format-version 1")?)?;
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in metadata["packages"].as_array().context("cargo metadata lists no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} v{}", field("name"), field("version"));
        if !linked.lines().any(|line| line == name) {
            continue;
        }
        texts.entry(format!("SPDX-License-Identifier: {}", field("license"))).or_default().push(name.clone());
        for file in std::fs::read_dir(Path::new(field("manifest_path")).with_file_name(""))?.flatten() {
            let file_name = file.file_name().to_string_lossy().to_uppercase();
            if FILE_PREFIXES.iter().any(|prefix| file_name.starts_with(prefix)) && file.path().is_file() {
                texts
                    .entry(String::from_utf8_lossy(&std::fs::read(file.path())?).into_owned())
                    .or_default()
                    .push(name.clone());
            }
        }
    }
    Ok(texts.iter().map(|(text, crates)| format!("==== {}\n\n{text}\n\n", crates.join(", "))).collect())
}
