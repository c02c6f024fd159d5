//! Checks that every `kubus` command in the manual's code blocks parses.

use crate::arguments::CommandLine;
use crate::grammar;
use clap::error::ErrorKind;
use std::ffi::OsString;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The commands of a page: the lines of its shell blocks, and those after a prompt in its other blocks.
fn commands(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut language = None;
    let joined = page.replace("\\\n", " ");
    for line in joined.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix("```") {
            language = if language.is_none() { Some(name) } else { None };
            continue;
        }
        let typed = match language {
            Some("sh") => line,
            Some(_) => line.strip_prefix("$ ").unwrap_or_default(),
            None => continue,
        };
        let command = typed.trim_start_matches("sudo ").trim_start_matches("./");
        if command.starts_with("kubus ") {
            found.push(command.to_owned());
        }
    }
    found
}

/// Splits a line as a shell would, up to the first comment, operator or redirection.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for character in line.chars() {
        match (quote, character) {
            (Some(open), _) if character == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, '|' | '<' | '>' | '&' | ';') => {
                // The descriptor of a redirection.
                word.take_if(|word| word.as_str() == "2");
                break;
            }
            (None, ' ') => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}

/// Whether the reader must put a value in its place, as for `IP`.
fn is_placeholder(word: &str) -> bool {
    word.contains(['…', '$']) || (!word.is_empty() && word.chars().all(|character| character.is_ascii_uppercase()))
}

#[test]
fn every_command_in_the_manual_parses() {
    let grammar = grammar::command();
    let pages = glob::glob(&format!("{}/docs/**/*.md", glob::Pattern::escape(ROOT))).expect("a pattern");
    let mut count = 0;
    let mut failures = Vec::new();
    for page in pages.map(|page| page.expect("a page")).chain([format!("{ROOT}/README.md").into()]) {
        for command in commands(&std::fs::read_to_string(&page).expect("a page")) {
            count += 1;
            let words = words(&command);
            let has_placeholder = words.iter().any(|word| is_placeholder(word));
            let words: Vec<OsString> = words.into_iter().map(OsString::from).collect();
            let line = CommandLine::new(&grammar, &words);
            let Err(error) = grammar.clone().try_get_matches_from(line.words()) else { continue };
            let is_excused = has_placeholder && error.kind() == ErrorKind::ValueValidation;
            if error.use_stderr() && !is_excused {
                failures.push(format!("{}: {command}\n{error}", page.display()));
            }
        }
    }
    assert!(count > 0, "no command was found");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
