//! Checks that the help of every command is complete and that its examples are valid.

use super::sections;
use crate::fake::FakeServer;
use crate::grammar;
use crate::invocation::Invocation;
use clap::Command;

/// Most examples in the help of one command.
const EXAMPLE_LIMIT: usize = 4;

/// Every visible command below `parent`, with its path.
pub(super) fn commands(parent: &Command, prefix: &str) -> Vec<(String, Command)> {
    let mut all = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{prefix}{}", command.get_name());
        all.extend(commands(command, &format!("{path} ")));
        all.push((path, command.clone()));
    }
    all
}

/// Splits a line as a shell would, up to the first pipe or redirection. Examples use only single quotes.
fn shell_words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), String::new(), false);
    for c in line.chars() {
        match c {
            '\'' => is_quoted = !is_quoted,
            '|' | '>' | '<' if !is_quoted => break,
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }
    assert!(!is_quoted, "unclosed quote: {line}");
    words.extend((!word.is_empty()).then_some(word));
    words
}

#[test]
fn every_command_and_argument_has_help() {
    let root = grammar::command();
    for (path, command) in commands(&root, "").into_iter().chain([("kubus".to_owned(), root.clone())]) {
        assert!(command.get_about().is_some(), "{path} has no description");
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            assert!(argument.get_help().is_some(), "{path}: {} has no help", argument.get_id());
        }
    }
}

#[test]
fn every_runnable_command_has_examples() {
    for (path, command) in commands(&grammar::command(), "") {
        let is_runnable = !command.is_subcommand_required_set();
        assert!(!is_runnable || command.get_after_help().is_some(), "add a [{path}] section to examples.txt");
    }
}

#[test]
fn every_example_is_commented_and_parses_as_its_command() {
    let mut grammar = grammar::command();
    for (path, text) in sections() {
        let lines: Vec<&str> = text.trim().lines().collect();
        assert!((1..=EXAMPLE_LIMIT).contains(&(lines.len() / 2)), "[{path}] needs 1 to {EXAMPLE_LIMIT} examples");
        for example in lines.chunks(2) {
            let [comment, line] = example else { panic!("[{path}] ends without a command line") };
            assert!(comment.starts_with("# ") && line.starts_with("kubus "), "[{path}]: {example:?}");
            let matches =
                grammar.try_get_matches_from_mut(shell_words(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
            Invocation::of(&matches).unwrap_or_else(|error| panic!("{line}: {error}"));
            let subcommands = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
            assert_eq!(subcommands.map(|(name, _)| name).collect::<Vec<_>>().join(" "), path, "{line}");
        }
    }
}

#[tokio::test]
async fn help_lists_every_command_and_shows_examples() {
    let server = FakeServer::with(&[]);
    let overview = server.run("--help").await.out;
    for command in grammar::command().get_subcommands() {
        assert!(overview.contains(&format!("\n  {} ", command.get_name())), "{} is not listed", command.get_name());
    }
    let help = server.run("create namespace --help").await.out;
    assert!(help.contains("\nExamples:\n  # Create the namespace dev\n  kubus create namespace dev\n"), "{help}");
}
