//! Generates `docs/reference/cli-reference.md` from the grammar, and checks that it is current.

use super::sections;
use super::tests::commands;
use crate::grammar;
use clap::{Arg, Command};
use std::collections::BTreeMap;

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from the grammar and kubus/cli/src/help/examples.txt; see CONTRIBUTING.md. -->

Every command of `kubus`, as its `--help` describes it. [The CLI](cli.md) explains how it differs from kubectl.
";
const TABLE_HEADER: &str = "\n| Argument | Description |\n|---|---|\n";
/// A flag that this many commands share is described once, so that it does not bury their other flags.
const COMMON_FLAG_COMMANDS: usize = 10;

/// Text for one line of Markdown.
fn escape(text: &str) -> String {
    text.replace('\n', " ").replace('|', "\\|").replace('<', "&lt;")
}

fn row(argument: &Arg) -> String {
    let placeholder =
        argument.get_value_names().map_or(argument.get_id().as_str().to_uppercase(), |names| names.join(" "));
    let short = argument.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let syntax = match argument.get_long() {
        None if argument.is_positional() => placeholder,
        None => short.trim_end_matches(", ").to_owned(),
        Some(long) if !argument.get_action().takes_values() => format!("{short}--{long}"),
        Some(long) if argument.is_require_equals_set() => format!("{short}--{long}[={placeholder}]"),
        Some(long) => format!("{short}--{long} {placeholder}"),
    };
    let mut help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let choices = argument.get_possible_values();
    let choices: Vec<&str> =
        choices.iter().filter(|choice| !choice.is_hide_set()).map(|choice| choice.get_name()).collect();
    if argument.get_action().takes_values() && !choices.is_empty() && !argument.is_hide_possible_values_set() {
        help += &format!(" [values: {}]", choices.join(", "));
    }
    if let [default] = argument.get_default_values()
        && !default.is_empty()
        && !argument.is_hide_default_value_set()
    {
        help += &format!(" [default: {}]", default.to_string_lossy());
    }
    format!("| `{}` | {} |\n", syntax.replace('|', "\\|"), escape(&help))
}

/// The settings of `up` and `join` have a page of their own.
fn is_setting(argument: &Arg) -> bool {
    argument.get_help_heading().is_some_and(|heading| heading.ends_with(" settings"))
}

fn listed(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && !is_setting(argument))
}

/// The rows of the flags that many commands have with the same description.
fn common_rows(commands: &[(String, Command)]) -> Vec<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    let arguments = commands.iter().flat_map(|(_, command)| listed(command));
    for flag in arguments.filter(|argument| argument.get_long().is_some()) {
        *counts.entry(row(flag)).or_default() += 1;
    }
    counts.into_iter().filter(|(_, count)| *count >= COMMON_FLAG_COMMANDS).map(|(row, _)| row).collect()
}

fn arguments(command: &Command, common: &[String]) -> String {
    let (shared, specific): (Vec<&Arg>, Vec<&Arg>) =
        listed(command).partition(|argument| common.contains(&row(argument)));
    let rows: String = specific.into_iter().map(row).collect();
    let mut text = if rows.is_empty() { rows } else { format!("{TABLE_HEADER}{rows}") };
    let names: Vec<String> = shared.into_iter().filter_map(Arg::get_long).map(|long| format!("`--{long}`")).collect();
    if !names.is_empty() {
        text += &format!("\n[Common flags](#common-flags): {}.\n", names.join(", "));
    }
    if command.get_arguments().any(is_setting) {
        text += "\nIt also takes the [settings](configuration-reference.md) as flags.\n";
    }
    text
}

fn page() -> String {
    let root = grammar::unadapted();
    let examples = sections();
    let mut all = commands(&root, "");
    all.sort_by_key(|(path, _)| path.split(' ').map(str::to_owned).collect::<Vec<_>>());
    let mut page = format!("{INTRODUCTION}\n## Global flags\n{}", arguments(&root, &[]));
    let common = common_rows(&all);
    page += &format!("\n## Common flags\n\nEach command names those that it takes.\n{TABLE_HEADER}{}", common.concat());
    for (path, command) in all {
        let level = if path.contains(' ') { "###" } else { "##" };
        let summary = command.get_about().map(ToString::to_string).unwrap_or_default();
        page += &format!(
            "\n{level} kubus {path}\n\n{}.\n{}",
            escape(summary.trim_end_matches('.')),
            arguments(&command, &common)
        );
        page.extend(examples.get(path.as_str()).map(|text| format!("\n```sh\n{}\n```\n", text.trim())));
    }
    page
}

#[test]
fn the_cli_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli-reference.md");
    if std::env::var_os("KUBUS_REWRITE").is_some() {
        std::fs::write(path, page()).expect("written");
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|text| text == page());
    assert!(is_current, "run: KUBUS_REWRITE=1 cargo xtask test --quick reference_is_current");
}
