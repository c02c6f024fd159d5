//! The entry point: parses the command line, dispatches it and returns an exit code.

use crate::additions::{AddedCommand, Invocation};
use crate::arguments::CommandLine;
use crate::commands;
use crate::connection;
use crate::console::Console;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::grammar::{Cli, Command};
use crate::{all_clusters, grammar, guide, release};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use kubus_lifecycle as lifecycle;
use kubus_lifecycle::internal::{JoinFlags, config_arguments};
use std::ffi::OsString;
use std::sync::Arc;

/// Runs the process's command line and returns its exit code.
pub fn main() -> i32 {
    // Logging is off unless requested, because it would mix with the command's output.
    let is_controller = std::env::args_os().skip(1).take(2).eq(["federation", "run"]);
    kubus_client::process::init_logging(if is_controller { "info" } else { "off" });
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            Console::standard().error_line(&format!("error: cannot start the async runtime: {error}"));
            return 1;
        }
    };
    let code = runtime.block_on(async {
        let console = Arc::new(Console::standard());
        let words: Vec<OsString> = std::env::args_os().collect();
        match parse(&words, &console) {
            Ok(invocation) => run_with_cluster(invocation, &words, console).await,
            // An unknown command may be a plugin.
            Err(error) if error.kind() == ErrorKind::InvalidSubcommand => {
                match commands::plugin::replace(&words[1..]) {
                    Some(failure) => fail_with(&failure, &console),
                    None => report_usage(&error, &words, &console),
                }
            }
            Err(error) => report_usage(&error, &words, &console),
        }
    });
    // A thread may still be blocked on stdin; it must not keep the process alive.
    runtime.shutdown_background();
    code
}

/// Runs a command against the cluster that the global flags select.
async fn run_with_cluster(invocation: Invocation, words: &[OsString], console: Arc<Console>) -> i32 {
    if let Err(error) = invocation.flags.check(&invocation.cli) {
        return fail_with(&error, &console);
    }
    let context = connection::context(&invocation.cli, &invocation.flags, console);
    run(invocation, words, context).await
}

/// Runs a command line with the given context.
#[cfg(test)]
pub(crate) async fn run_words<'a>(words: impl Iterator<Item = &'a str>, context: Context) -> i32 {
    let words: Vec<OsString> = words.map(Into::into).collect();
    match parse(&words, &context.console) {
        Ok(invocation) => run(invocation, &words, context).await,
        Err(error) => report_usage(&error, &words, &context.console),
    }
}

fn parse(words: &[OsString], console: &Console) -> Result<Invocation, clap::Error> {
    let mut grammar = grammar::command();
    let line = CommandLine::new(&grammar, words);
    let mut matches = grammar.try_get_matches_from_mut(line.words())?;
    if let Some((name @ ("up" | "join"), own)) = matches.subcommand()
        && let Some(command) = grammar.find_subcommand(name)
        && let Some(more) = config_arguments(command, own)
            .map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error:#}\n")))?
    {
        matches = grammar.try_get_matches_from(line.words().into_iter().chain(more.into_iter().map(Into::into)))?;
    }
    let parsed = Invocation::of(&matches)?;
    line.warnings().iter().for_each(|warning| console.error_line(warning));
    Ok(parsed)
}

/// Formats the missing flags as `"image", "schedule"`, if missing flags are the only error.
fn missing_flags(error: &clap::Error) -> Option<String> {
    let (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(missing))) =
        (error.kind(), error.get(ContextKind::InvalidArg))
    else {
        return None;
    };
    let flags = missing.iter().map(|text| Some(format!("{:?}", text.strip_prefix("--")?.split([' ', '=']).next()?)));
    Some(flags.collect::<Option<Vec<_>>>()?.join(", "))
}

/// Prints a usage error, the help or the version, and returns the exit code.
fn report_usage(error: &clap::Error, words: &[OsString], console: &Console) -> i32 {
    if words.len() == 1 {
        console.print(guide::GUIDE);
        return 0;
    } else if let Some(hint) = guide::equivalent(words).filter(|_| error.use_stderr()) {
        console.error_line(&format!("{}\n{hint}", error.render().to_string().lines().next().unwrap_or_default()));
        return 1;
    }
    // `diff` reserves exit code 1 for differences.
    let failure = if CommandLine::new(&grammar::command(), words).is_command("diff") { 2 } else { 1 };
    if let Some(flags) = missing_flags(error) {
        console.error_line(&format!("error: required flag(s) {flags} not set"));
        return failure;
    }
    let text = error.render();
    if error.use_stderr() {
        console.write_error(text.to_string().as_bytes());
        return failure;
    }
    console.print(&if console.is_terminal { text.ansi().to_string() } else { text.to_string() });
    0
}

async fn run(invocation: Invocation, words: &[OsString], mut context: Context) -> i32 {
    let cli = &invocation.cli;
    // `-n "$NS"` with an empty NS means the default namespace, never all namespaces.
    context.explicit_namespace = cli.global.namespace.clone().filter(|namespace| !namespace.is_empty());
    context.verbosity = cli.global.verbosity;
    let is_strict = cli.global.warnings_as_errors;
    let done = match invocation.added {
        Some(command) => dispatch_added(command, &invocation.cli, &context).await,
        None if invocation.is_for_all_clusters => all_clusters::run(&invocation, words, &context).await,
        None => dispatch(invocation.cli, invocation.join, &context).await,
    };
    let done = done.and_then(|()| context.console.check());
    match done.and_then(|()| if is_strict { context.console.check_warnings() } else { Ok(()) }) {
        Ok(()) => 0,
        Err(error) => {
            let code = fail_with(&error, &context.console);
            guide::equivalent(words).inspect(|hint| context.console.error_line(hint));
            code
        }
    }
}

async fn dispatch_added(command: AddedCommand, cli: &Cli, context: &Context) -> Result<()> {
    let home = || cli.global.home();
    process(match command {
        AddedCommand::Host(command) => command.run(home()?).await,
        AddedCommand::Federation(command) => command.run(home()?, |line| context.console.line(line)).await,
        AddedCommand::Volume(command) => return commands::volume::run(command, context).await,
    })
}

fn fail_with(error: &CliError, console: &Console) -> i32 {
    let text = error.to_string();
    if !text.is_empty() {
        console.error_line(&text);
    }
    error.exit_code()
}

async fn dispatch(cli: Cli, join: JoinFlags, context: &Context) -> Result<()> {
    let global = cli.global;
    match cli.command {
        Command::Annotate(args) => commands::annotate::run(args, context).await,
        Command::ApiResources(args) => commands::api_resources::run(args, context).await,
        Command::ApiVersions => commands::api_versions::run(context).await,
        Command::Apply(args) => commands::apply::run(args, context).await,
        Command::Attach(args) => commands::attach::run(args, context).await,
        Command::Auth(args) => commands::auth::run(args, context).await,
        Command::Autoscale(args) => commands::autoscale::run(args, context).await,
        Command::Backup(args) => process(lifecycle::run_backup(&args, global.home()?).await),
        Command::Certificate(args) => commands::certificate::run(args, context).await,
        Command::ClusterInfo(args) => commands::cluster_info::run(args, &global, context).await,
        Command::Completion(args) => commands::completion::run(args, context),
        Command::Config(args) => commands::config::run(args, &global, context),
        Command::Cordon(args) => commands::cordon::run(args, true, context).await,
        Command::Cp(args) => commands::cp::run(args, context).await,
        Command::Create(args) => commands::create::run(args, context).await,
        Command::Dashboard(args) => commands::dashboard::run(args, &global, context).await,
        Command::Debug(args) => commands::debug::run(args, context).await,
        Command::Delete(args) => commands::delete::run(args, context).await,
        Command::Describe(args) => commands::describe::run(args, context).await,
        Command::Diff(args) => commands::diff::run(args, context).await,
        Command::Doctor => process(lifecycle::internal::run_doctor(global.home()?, |line| context.console.line(line))),
        Command::Down(args) => process(lifecycle::run_down(args, global.home()?).await),
        Command::Drain(args) => commands::drain::run(args, context).await,
        Command::Edit(args) => commands::edit::run(args, context).await,
        Command::Events(args) => commands::events::run(args, context).await,
        Command::Exec(args) => commands::exec::run(args, context).await,
        Command::Explain(args) => commands::explain::run(args, context).await,
        Command::Expose(args) => commands::expose::run(args, context).await,
        Command::Get(args) => commands::get::run(args, context).await,
        Command::History(args) => commands::history::run(args, context).await,
        Command::Join(args) => process(lifecycle::internal::run_join(args, join, global.home()?).await),
        Command::Kustomize(args) => commands::kustomize::run(args, context),
        Command::Label(args) => commands::label::run(args, context).await,
        Command::Leave(args) => process(lifecycle::run_leave(&args, global.home()?).await),
        Command::Logs(args) => commands::logs::run(args, context).await,
        Command::Member(args) => process(lifecycle::run_member(&args, global.home()?).await),
        Command::Node(args) => process(lifecycle::run_node(args, global.home()?).await),
        Command::Options => commands::options::run(context),
        Command::Plugin(args) => commands::plugin::run(args, context),
        Command::PortForward(args) => commands::port_forward::run(args, context).await,
        Command::Proxy(args) => commands::proxy::run(args, &global, context).await,
        Command::Patch(args) => commands::patch::run(args, context).await,
        Command::Recover(args) => process(lifecycle::internal::run_recover(args, global.home()?).await),
        Command::Replace(args) => commands::replace::run(args, context).await,
        Command::Restart => process(lifecycle::run_restart(global.home()?).await),
        Command::Rollout(args) => commands::rollout::run(args, context).await,
        Command::Rotate(args) => process(lifecycle::internal::run_rotate(args, global.home()?).await),
        Command::Run(args) => commands::run::run(args, context).await,
        Command::Scale(args) => commands::scale::run(args, context).await,
        Command::Set(args) => commands::set::run(args, context).await,
        Command::Status => process(lifecycle::internal::run_status(global.home()?, release::version()).await),
        Command::Supervise => process(lifecycle::internal::run_supervise(global.home()?).await),
        Command::Taint(args) => commands::taint::run(args, context).await,
        Command::Token(args) => process(lifecycle::run_token(&args, global.home()?).await),
        Command::Top(args) => commands::top::run(args, context).await,
        Command::Uncordon(args) => commands::cordon::run(args, false, context).await,
        Command::Undo(args) => commands::undo::run(args, context).await,
        Command::Up(args) => process(lifecycle::run_up(args, global.home()?).await),
        Command::Version(args) => commands::version::run(args, context).await,
        Command::Wait(args) => commands::wait::run(args, context).await,
        Command::Why(args) => commands::why::run(args, context).await,
    }
}

fn process(result: anyhow::Result<()>) -> Result<()> {
    result.map_err(|error| CliError::message(format!("{error:#}")))
}
