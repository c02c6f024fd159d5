//! The entry point: parses the command line, dispatches it and returns an exit code.

use crate::arguments::CommandLine;
use crate::console::Console;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::grammar::{GlobalArgs, Grammar, Operation};
use crate::invocation::Invocation;
use crate::{all_clusters, commands, connection, fail, grammar, guide};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use kubus_host::{HostCommand, SYSTEM_HOME};
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

/// That of a main thread. Unoptimized, the code that builds the grammar has large frames.
const PARSER_STACK_BYTES: usize = 8 << 20;

/// Runs the process's command line and returns its exit code.
pub fn main() -> i32 {
    // Logging is off unless requested, because it would mix with the command's output.
    let starts_with = |words: [&str; 2]| std::env::args_os().skip(1).take(2).eq(words);
    let filter = if starts_with(["supervise", "--operations"]) {
        // It connects often, and async_nats logs each connection at `info`.
        "info,async_nats=warn"
    } else if starts_with(["federation", "run"]) {
        "info"
    } else {
        "off"
    };
    kubus_os::process::init_logging(filter);
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            Console::standard().error_line(&format!("error: cannot start the async runtime: {error}"));
            return 1;
        }
    };
    runtime.spawn(kubus_os::starvation::monitor());
    let code = runtime.block_on(async {
        let console = Arc::new(Console::standard());
        let words: Vec<OsString> = std::env::args_os().collect();
        match parse_on_own_thread(&words, &console) {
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
    kubus_os::process::flush_log();
    code
}

/// Runs a command against the cluster that the global flags select.
async fn run_with_cluster(invocation: Invocation, words: &[OsString], console: Arc<Console>) -> i32 {
    if let Err(error) = invocation.flags.check(&invocation.cli) {
        return fail_with(&error, &console);
    }
    let context =
        connection::context(&invocation.cli, &invocation.flags, &connection::Environment::of_process(), console);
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

/// The grammar takes megabytes. The allocator returns them when their thread ends, but not while it only waits, as the
/// main thread of a supervisor does.
fn parse_on_own_thread(words: &[OsString], console: &Console) -> Result<Invocation, clap::Error> {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(PARSER_STACK_BYTES);
        let parser = builder.spawn_scoped(scope, || parse(words, console))?;
        parser.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

pub(crate) fn parse(words: &[OsString], console: &Console) -> Result<Invocation, clap::Error> {
    let grammar = grammar::command_for(words);
    let line = CommandLine::new(&grammar, words);
    let parsed = Invocation::of(&grammar.try_get_matches_from(line.words())?)?;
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
    let done = match invocation.is_for_all_clusters {
        true => all_clusters::run(&invocation, words, &context).await,
        false if commands::status::is_remote(&invocation, &context) => match &cli.command {
            Operation::Host(HostCommand::Member(args)) => {
                Box::pin(commands::hosts::member::run(&args.command, &context)).await
            }
            _ => Box::pin(commands::status::run(&context)).await,
        },
        false => {
            let is_why = matches!(cli.command, Operation::Why(_));
            let done = dispatch(invocation.cli, &context).await;
            Box::pin(all_clusters::follow_placement(done, is_why, &invocation.flags, words, &context)).await
        }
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

async fn run_on_host(command: HostCommand, global: &GlobalArgs, context: &Context) -> Result<()> {
    let home = global.home()?;
    // Otherwise a repeated purge of the user's own cluster would go on to the service's.
    if matches!(&command, HostCommand::Down(args) if args.purge)
        && global.home.is_none()
        && home == Path::new(SYSTEM_HOME)
    {
        fail!("this would delete the cluster that runs as a service; to do that, add: --home {SYSTEM_HOME}");
    }
    process(commands::host::run(command, home, |line| context.console.line(line)).await)
}

fn fail_with(error: &CliError, console: &Console) -> i32 {
    // The error must be the last line of a supervisor's log.
    kubus_os::process::flush_log();
    let text = error.to_string();
    if !text.is_empty() {
        console.error_line(&text);
    }
    error.exit_code()
}

async fn dispatch(cli: Grammar, context: &Context) -> Result<()> {
    let global = cli.global;
    match cli.command {
        Operation::Annotate(args) => commands::annotate::run(args, context).await,
        Operation::ApiResources(args) => commands::api_resources::run(args, context).await,
        Operation::ApiVersions => commands::api_versions::run(context).await,
        Operation::Apply(args) => commands::apply::run(args, context).await,
        Operation::Attach(args) => commands::attach::run(args, context).await,
        Operation::Auth(args) => commands::auth::run(args, context).await,
        Operation::Autoscale(args) => commands::autoscale::run(args, context).await,
        Operation::Backup(command) => commands::backup::run(command, &global, context).await,
        Operation::Certificate(args) => commands::certificate::run(args, context).await,
        Operation::ClusterInfo(args) => commands::cluster_info::run(args, &global, context).await,
        Operation::Completion(args) => commands::completion::run(args, context),
        Operation::Config(args) => commands::config::run(args, &global, context),
        Operation::Cordon(args) => commands::cordon::run(args, true, context).await,
        Operation::Cp(args) => commands::cp::run(args, context).await,
        Operation::Create(args) => commands::create::run(args, context).await,
        Operation::Dashboard(args) => commands::dashboard::run(args, &global, context).await,
        Operation::Debug(args) => commands::debug::run(args, context).await,
        Operation::Delete(args) => commands::delete::run(args, context).await,
        Operation::Describe(args) => commands::describe::run(args, context).await,
        Operation::Diff(args) => commands::diff::run(args, context).await,
        Operation::Drain(args) => commands::drain::run(args, context).await,
        Operation::Edit(args) => commands::edit::run(args, context).await,
        Operation::Events(args) => commands::events::run(args, context).await,
        Operation::Exec(args) => commands::exec::run(args, context).await,
        Operation::Explain(args) => commands::explain::run(args, context).await,
        Operation::Expose(args) => commands::expose::run(args, context).await,
        Operation::Federation(command) => process(command.run(global.home()?, |line| context.console.line(line)).await),
        Operation::Get(args) => commands::get::run(args, context).await,
        Operation::History(args) => commands::history::run(args, context).await,
        Operation::Host(command) => run_on_host(command, &global, context).await,
        Operation::Hosts(command) => Box::pin(commands::hosts::run(command, context)).await,
        Operation::Image(command) => commands::image::run(command, context).await,
        Operation::Import(args) => commands::import::run(args, &global, context).await,
        Operation::Kustomize(args) => commands::kustomize::run(args, context),
        Operation::Label(args) => commands::label::run(args, context).await,
        Operation::Logs(args) => commands::logs::run(args, context).await,
        Operation::Notify(command) => commands::notify::run(command, context).await,
        Operation::Options => commands::options::run(context),
        Operation::Plugin(args) => commands::plugin::run(args, context),
        Operation::PortForward(args) => commands::port_forward::run(args, context).await,
        Operation::Problems(args) => commands::problems::run(args, context).await,
        Operation::Proxy(args) => commands::proxy::run(args, &global, context).await,
        Operation::Patch(args) => commands::patch::run(args, context).await,
        Operation::Replace(args) => commands::replace::run(args, context).await,
        Operation::Rollout(args) => commands::rollout::run(args, context).await,
        Operation::Run(args) => commands::run::run(args, context).await,
        Operation::Scale(args) => commands::scale::run(args, context).await,
        Operation::Set(args) => commands::set::run(args, context).await,
        Operation::Taint(args) => commands::taint::run(args, context).await,
        Operation::Top(args) => commands::top::run(args, context).await,
        Operation::Uncordon(args) => commands::cordon::run(args, false, context).await,
        Operation::Undo(args) => commands::undo::run(args, context).await,
        Operation::Version(args) => commands::version::run(args, context).await,
        Operation::Registry(command) => commands::registry::run(command, context).await,
        Operation::Volume(command) => commands::volume::run(command, &global, context).await,
        Operation::Wait(args) => commands::wait::run(args, context).await,
        Operation::Why(args) => commands::why::run(args, context).await,
    }
}

fn process(result: anyhow::Result<()>) -> Result<()> {
    result.map_err(|error| CliError::message(format!("{error:#}")))
}
