//! Checks that the compiler does not make: dependencies, paths and links in the manual, module headers, file sizes.

use super::build::root;
use super::layers;
use anyhow::bail;
use std::path::{Path, PathBuf};

/// The length up to which a source file is easy to read, without its unit tests.
const LONG_FILE_LINES: usize = 450;
/// How many source files may be longer than that.
const LONG_FILES: usize = 12;

/// Fails with every finding.
pub fn check() -> anyhow::Result<()> {
    let packages = layers::packages()?;
    let mut findings: Vec<String> = packages.iter().flat_map(|package| package.violations(&packages)).collect();
    findings.extend(super::module_layers::violations()?);
    findings.extend(super::features::uncovered(&packages));
    for document in documents() {
        let text = std::fs::read_to_string(&document)?;
        let name = document.strip_prefix(root()).unwrap_or(&document).display();
        let missing =
            [missing_paths(&text, &root()), broken_links(&text, document.parent().unwrap_or(&root()))].concat();
        findings.extend(missing.into_iter().map(|path| format!("{name} refers to {path}, which does not exist")));
    }
    findings.extend(packages.iter().flat_map(|package| undeclared_tests(&package.directory.join("tests"))));
    let mut long = Vec::new();
    for file in packages.iter().flat_map(|package| sources(&package.directory.join("src"))) {
        let text = std::fs::read_to_string(&file)?;
        let name = file.strip_prefix(root()).unwrap_or(&file).display().to_string();
        if !text.starts_with("//! ") {
            findings.push(format!("{name}: the first line must be a module comment (//! …)"));
        }
        let lines = text.lines().take_while(|line| *line != "#[cfg(test)]").count();
        if lines > LONG_FILE_LINES {
            long.push(format!("{name} ({lines})"));
        }
    }
    if long.len() > LONG_FILES {
        findings.push(format!("{} files are longer than {LONG_FILE_LINES} lines: {}", long.len(), long.join(", ")));
    }
    if findings.is_empty() {
        return Ok(());
    }
    bail!("the tree is not tidy:\n{}", findings.join("\n"));
}

/// Test files that `main.rs` does not declare. Cargo would silently ignore them.
fn undeclared_tests(directory: &Path) -> Vec<String> {
    let main = std::fs::read_to_string(directory.join("main.rs")).unwrap_or_default();
    let is_declared = |file: &PathBuf| {
        let module = file.file_stem().unwrap_or_default().to_string_lossy();
        module == "main" || main.contains(&format!("mod {module};"))
    };
    let files = sources(directory).into_iter().filter(|file| file.parent() == Some(directory) && !is_declared(file));
    files.map(|file| format!("{} never runs: declare it in main.rs beside it", file.display())).collect()
}

/// The Markdown files of the manual.
fn documents() -> Vec<PathBuf> {
    let parts = std::fs::read_dir(root().join("docs")).into_iter().flatten().flatten().map(|entry| entry.path());
    let directories = [".", "docs", "deploy"].into_iter().map(|directory| root().join(directory)).chain(parts);
    let entries = directories.flat_map(std::fs::read_dir);
    let files = entries.flatten().flatten().map(|entry| entry.path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Words in backquotes that start in a directory of the project and do not exist.
fn missing_paths(text: &str, root: &Path) -> Vec<String> {
    let is_ours = |top: &str| ["deploy", "docs", ".ci"].contains(&top) || root.join(top).join("Cargo.toml").exists();
    let words = text.split('`').skip(1).step_by(2).filter(|word| !word.contains([' ', '\n', '<', '*', '{']));
    let paths =
        words.filter(|word| word.split_once('/').is_some_and(|(top, _)| !matches!(top, "" | ".") && is_ours(top)));
    paths.filter(|path| !root.join(path.trim_end_matches('/')).exists()).map(str::to_owned).collect()
}

/// Relative Markdown links whose file does not exist.
fn broken_links(text: &str, directory: &Path) -> Vec<String> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
    targets.filter(|target| !target.contains(':') && !directory.join(target).exists()).map(str::to_owned).collect()
}

/// The Rust files below a directory.
pub fn sources(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_tidy() {
        check().expect("tidy");
    }

    #[test]
    fn only_paths_that_are_not_there_are_found() {
        let text = "see `xtask/src/tidy.rs`, `cargo xtask up`, `proto/src/nope.rs` and `proto/src/<kind>.rs`";
        assert_eq!(missing_paths(text, &root()), ["proto/src/nope.rs"]);
    }

    #[test]
    fn only_links_to_missing_files_are_found() {
        let text = "[a](README.md#limits), [b](#here), [c](https://kubernetes.io/), [d](docs/nope.md#x)";
        assert_eq!(broken_links(text, &root()), ["docs/nope.md"]);
    }
}
