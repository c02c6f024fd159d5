//! `kubus completion`: shell completion for commands, flags and resource types.

use crate::context::Context;
use crate::error::Result;
use clap::builder::PossibleValuesParser;
use clap::{Arg, Args, Command};
use clap_complete::Shell;

/// IDs of the arguments that start with a resource type.
const KIND_ARGUMENTS: &[&str] = &["resource", "resources"];

/// Generate a shell completion script
#[derive(Args, Clone, Debug)]
pub struct CompletionArgs {
    /// Shell to generate the script for
    shell: Shell,
}

/// Runs the command. Shells run it at startup, so it sends no request and uses only built-in and cached resource types.
pub fn run(args: CompletionArgs, context: &Context) -> Result<()> {
    let mut script = Vec::new();
    // clap needs `'static` strings. Leaking them is harmless, since the process exits afterwards.
    let kinds: Vec<&str> = context.kinds.cached_plurals().into_iter().map(|kind| &*kind.leak()).collect();
    let kinds: &'static [&'static str] = kinds.leak();
    let mut grammar = with_kinds(crate::grammar::unadapted(), kinds);
    clap_complete::generate(args.shell, &mut grammar, "kubus", &mut script);
    if args.shell == Shell::Fish {
        script.extend_from_slice(fish_kinds(&grammar, kinds).as_bytes());
    }
    context.console.write(&script);
    Ok(())
}

fn names_a_kind(argument: &Arg) -> bool {
    argument.is_positional() && KIND_ARGUMENTS.contains(&argument.get_id().as_str())
}

/// Completions for positional arguments, which clap_complete does not generate for fish.
fn fish_kinds(command: &Command, kinds: &[&str]) -> String {
    let commands = command.get_subcommands().filter(|command| command.get_arguments().any(names_a_kind));
    let line = |command: &Command| {
        let name = command.get_name();
        format!("complete -c kubus -n \"__fish_kubus_using_subcommand {name}\" -f -a \"{}\"\n", kinds.join(" "))
    };
    commands.map(line).collect()
}

fn with_kinds(command: Command, kinds: &'static [&'static str]) -> Command {
    let command = command.mut_args(|argument| {
        if names_a_kind(&argument) { argument.value_parser(PossibleValuesParser::new(kinds)) } else { argument }
    });
    command.mut_subcommands(|command| with_kinds(command, kinds))
}
