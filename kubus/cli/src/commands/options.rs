//! `kubus options`: the flags that every command takes.

use crate::context::Context;
use crate::error::Result;
use crate::grammar;
use clap::Arg;

/// Runs the command.
pub fn run(context: &Context) -> Result<()> {
    context.console.line("The following options can be passed to any command:\n");
    for argument in grammar::command().get_arguments().filter(|argument| argument.is_global_set()) {
        context.console.line(&described(argument));
    }
    Ok(())
}

fn described(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let long = argument.get_long().unwrap_or_default();
    let values: Vec<&str> = argument.get_value_names().into_iter().flatten().map(clap::builder::Str::as_str).collect();
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    format!("    {short}--{long}={}:\n\t{help}\n", values.join(" "))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;

    #[tokio::test]
    async fn flags_of_every_command_are_told() {
        let outcome = FakeServer::with(&[]).run("options").await;
        for part in ["    -n, --namespace=NAMESPACE:\n\tNamespace to use for this command\n", "    --as=USER:\n"] {
            assert!(outcome.out.contains(part), "{}", outcome.out);
        }
    }
}
