//! Plugins: `kubus foo bar` runs `kubus-foo-bar` or `kubectl-foo-bar` from `PATH`.
//! <https://kubernetes.io/docs/tasks/extend-kubectl/kubectl-plugins/>

use crate::connection::{ConnectionFlags, Environment, Selector};
use crate::context::Context;
use crate::error::{CliError, Result, go_error_text};
use crate::fail;
use crate::grammar::{self, GlobalArgs};
use clap::{Args, Subcommand};
use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

/// Name prefixes of plugins, in lookup order.
const PREFIXES: [&str; 2] = ["kubus-", "kubectl-"];

/// Inspect the plugins that add commands to kubus
#[derive(Args, Clone, Debug)]
pub struct PluginArgs {
    #[command(subcommand)]
    what: PluginCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum PluginCommand {
    /// List the kubus-* and kubectl-* executables in PATH
    List {
        /// Print only the file names, without their directories
        #[arg(long)]
        name_only: bool,
    },
}

/// Replaces this process with the plugin for `words`. Returns `None` if there is no such plugin, or the error if it
/// cannot start.
pub fn replace(words: &[OsString]) -> Option<CliError> {
    let path = std::env::var_os("PATH")?;
    let (program, taken) = find(words, |name| {
        let files = std::env::split_paths(&path).map(|directory| directory.join(name));
        files.into_iter().find(|file| is_executable(file))
    })?;
    let mut command = std::process::Command::new(&program);
    command.args(&words[taken..]);
    let global = GlobalArgs { home: std::env::var_os("KUBUS_HOME").map(PathBuf::from), ..GlobalArgs::default() };
    // Point the plugin's kubectl or client library at the same cluster.
    match Selector::new(&global, &ConnectionFlags::default(), &Environment::of_process()).for_plugin(&words[taken..]) {
        Ok(config) => command.envs(config.map(|config| ("KUBECONFIG", config))),
        Err(error) => return Some(error),
    };
    let error = command.exec();
    Some(CliError::message(format!("{}: {}", program.display(), go_error_text(&error))))
}

/// The plugin that matches the most words, and their count. A dash in a word is an underscore in the file name.
fn find(words: &[OsString], in_path: impl Fn(&str) -> Option<PathBuf>) -> Option<(PathBuf, usize)> {
    let parts: Vec<String> = words
        .iter()
        .map_while(|word| word.to_str().filter(|word| !word.starts_with('-')))
        .map(|word| word.replace('-', "_"))
        .collect();
    (1..=parts.len()).rev().find_map(|count| {
        let name = parts[..count].join("-");
        PREFIXES.iter().find_map(|prefix| in_path(&format!("{prefix}{name}"))).map(|program| (program, count))
    })
}

fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|data| data.is_file() && data.permissions().mode() & 0o111 != 0)
}

/// Runs the command.
pub fn run(args: PluginArgs, context: &Context) -> Result<()> {
    let PluginCommand::List { name_only } = args.what;
    list(&std::env::var_os("PATH").unwrap_or_default(), name_only, context)
}

fn list(path: &std::ffi::OsStr, name_only: bool, context: &Context) -> Result<()> {
    let mut seen: HashMap<String, PathBuf> = HashMap::new();
    let mut warnings = 0;
    let mut found = false;
    for directory in std::env::split_paths(path).filter(|directory| !directory.as_os_str().is_empty()) {
        let files = match std::fs::read_dir(&directory) {
            Ok(entries) => entries.flatten().map(|entry| entry.path()),
            Err(error) => {
                let (shown, why) = (directory.display(), go_error_text(&error));
                let text =
                    format!("Unable to read directory \"{shown}\" from your PATH: open {shown}: {why}. Skipping...");
                context.console.error_line(&text);
                continue;
            }
        };
        let mut files: Vec<PathBuf> = files.collect();
        files.sort();
        for file in files {
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if file.is_dir() || !PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            if !std::mem::replace(&mut found, true) {
                context.console.line("The following compatible plugins are available:\n");
            }
            context.console.line(&if name_only { name.clone() } else { file.display().to_string() });
            for warning in warnings_of(&name, &file, &mut seen) {
                context.console.error_line(&format!("  - warning: {warning}"));
                warnings += 1;
            }
        }
    }
    match (found, warnings) {
        (false, _) => fail!("unable to find any kubus or kubectl plugins in your PATH"),
        (true, 0) => Ok(()),
        (true, 1) => fail!("one plugin warning was found"),
        (true, count) => fail!("{count} plugin warnings were found"),
    }
}

fn warnings_of(name: &str, file: &Path, seen: &mut HashMap<String, PathBuf>) -> Vec<String> {
    let mut warnings = Vec::new();
    let shown = file.display();
    if !is_executable(file) {
        warnings.push(format!("{shown} identified as a kubectl plugin, but it is not executable"));
    }
    match seen.get(name) {
        Some(first) => {
            warnings.push(format!("{shown} is overshadowed by a similarly named plugin: {}", first.display()));
        }
        None => {
            seen.insert(name.to_owned(), file.to_owned());
        }
    }
    if let Some(command) = command_of(name) {
        warnings.push(format!("{name} overwrites existing command: {command:?}"));
    }
    warnings
}

/// The built-in command that shadows a plugin of this name.
fn command_of(name: &str) -> Option<String> {
    let grammar = grammar::command();
    let mut command = &grammar;
    let mut path = vec!["kubus"];
    for word in name.split('-').skip(1) {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
        path.push(inner.get_name());
    }
    (path.len() > 1).then(|| path.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_name_is_taken() {
        let there = ["kubectl-foo", "kubectl-foo-bar_baz", "kubus-foo-a"];
        let in_path = |name: &str| there.contains(&name).then(|| PathBuf::from(name));
        for (line, expected) in [
            ("foo a b -c", Some(("kubus-foo-a", 2))),
            ("foo b", Some(("kubectl-foo", 1))),
            ("foo bar-baz --x y", Some(("kubectl-foo-bar_baz", 2))),
            ("foo -x bar-baz", Some(("kubectl-foo", 1))),
            ("-n x foo", None),
            ("fo", None),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let expected = expected.map(|(name, count)| (PathBuf::from(name), count));
            assert_eq!(find(&words, in_path), expected, "{line}");
        }
    }

    #[test]
    fn the_list_warns_of_what_cannot_be_run() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        for (name, mode) in
            [("a/kubectl-foo", 0o755), ("b/kubectl-foo", 0o755), ("b/kubus-get", 0o644), ("b/other", 0o755)]
        {
            let file = path(name);
            std::fs::create_dir_all(file.parent().expect("a directory")).expect("folder");
            std::fs::write(&file, "").expect("file");
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).expect("mode");
        }
        let run = |directories: &[&str]| {
            let (context, printed) = crate::fake::FakeServer::with(&[]).recorded_context();
            let path = std::env::join_paths(directories.iter().map(|name| path(name))).expect("path");
            let result = list(&path, true, &context);
            (printed(), result.map_err(|error| error.to_string()))
        };
        let (text, result) = run(&["a"]);
        assert_eq!(
            (text.as_str(), result),
            ("The following compatible plugins are available:\n\nkubectl-foo\n", Ok(()))
        );
        let (text, result) = run(&["a", "b", "none"]);
        assert_eq!(result, Err("error: 3 plugin warnings were found".to_owned()));
        for part in
            ["is overshadowed by", "kubus-get overwrites existing command: \"kubus get\"", "not executable", "Skipping"]
        {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(run(&["none"]).1.is_err());
    }
}
