//! Makes clap accept command lines the way kubectl's parser, cobra, does.
//!
//! [`adapt`] changes how the grammar's flags take values. [`CommandLine`] rewrites the words for what clap cannot do.

mod line;
mod no_effect;

pub(crate) use line::CommandLine;

use clap::builder::{BoolishValueParser, ValueParser};
use clap::{Arg, ArgAction, Command};

/// Adapts the global flags, and the top-level commands that are wanted. The last of a repeated flag wins.
pub(crate) fn adapt(root: Command, is_wanted: impl Fn(&Command) -> bool) -> Command {
    root.args_override_self(true).mut_args(adapt_argument).mut_subcommands(|command| {
        let path = command.get_name().to_owned();
        if is_wanted(&command) { adapt_command(command, &path) } else { command }
    })
}

fn adapt_command(command: Command, path: &str) -> Command {
    let command = no_effect::add_flags(command, path).mut_args(adapt_argument);
    command.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        adapt_command(command, &path)
    })
}

fn adapt_argument(argument: Arg) -> Arg {
    let has_type = |parser: ValueParser| argument.get_value_parser().type_id() == parser.type_id();
    if matches!(argument.get_action(), ArgAction::SetTrue) {
        // A boolean flag accepts a value: `--overwrite=true`, `-A=false`.
        argument
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .value_name("BOOL")
            .hide_possible_values(true)
            .default_value("false")
            .hide_default_value(true)
            .default_missing_value("true")
            .value_parser(BoolishValueParser::new())
    } else if argument.is_require_equals_set() && has_type(ValueParser::bool()) {
        argument.value_parser(BoolishValueParser::new()).hide_possible_values(true)
    } else if argument.get_long() == Some("output")
        && argument.get_value_names().is_some_and(|names| names == ["FORMAT"])
    {
        argument.value_parser(output_format)
    } else if takes_next_word(&argument) {
        argument.allow_hyphen_values(true)
    } else {
        argument
    }
}

/// Whether a flag without `=` takes the next word as its value, whatever that word is.
fn takes_next_word(argument: &Arg) -> bool {
    !argument.is_positional() && argument.get_action().takes_values() && !argument.is_require_equals_set()
}

/// kubectl ignores the case of formats that have no template.
fn output_format(text: &str) -> Result<String, std::convert::Infallible> {
    let known = ["json", "yaml", "kyaml", "name", "wide"].into_iter().find(|name| name.eq_ignore_ascii_case(text));
    Ok(known.unwrap_or(text).to_owned())
}

#[cfg(test)]
mod tests;
