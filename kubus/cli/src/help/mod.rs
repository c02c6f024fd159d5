//! The `Examples` sections of `--help`.
//!
//! `examples.txt` has one section per command, headed by its path, such as `[create deployment]`. Each example is a
//! `#` comment followed by a command line. The tests parse every command line with the real grammar.

use clap::Command;
use clap::builder::Styles;
use std::collections::BTreeMap;

/// The example text of each command, by command path.
type Sections = BTreeMap<&'static str, &'static str>;

/// Adds the examples to the subcommands of `root` that are wanted.
pub fn with_examples(root: Command, is_wanted: impl Fn(&Command) -> bool) -> Command {
    let sections = sections();
    root.mut_subcommands(|command| if is_wanted(&command) { add_examples(command, "", &sections) } else { command })
}

fn sections() -> Sections {
    let sections = include_str!("examples.txt").trim_start_matches('[').split("\n[");
    sections.filter_map(|section| section.split_once("]\n")).collect()
}

fn add_examples(mut command: Command, parent: &str, sections: &Sections) -> Command {
    let path = format!("{parent}{}", command.get_name());
    if let Some(examples) = sections.get(path.as_str()) {
        command = command.after_help(render(examples));
    }
    let parent = format!("{path} ");
    command.mut_subcommands(|command| add_examples(command, &parent, sections))
}

/// Indents the examples under a heading, with a blank line between them.
fn render(examples: &str) -> String {
    let style = *Styles::default().get_header();
    let examples = examples.trim().replace('\n', "\n  ").replace("\n  #", "\n\n  #");
    format!("{style}Examples:{style:#}\n  {examples}")
}

#[cfg(test)]
mod manual_tests;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
