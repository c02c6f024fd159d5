//! `kubus exec`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_exec/>.

use super::pod_of::{self, PodTimeoutArgs};
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::manifest::{self, FileArgs};
use crate::printer::full_name;
use crate::{fail, session};
use clap::Args;
use kubus_formats::path_list;
use kubus_proto::ApiRequest;
use kubus_proto::kinds::pod;
use kubus_proto::path::ResourcePath;
use kubus_proto::pod::is_terminal;
use kubus_proto::request::Method;

/// Run a command in a container
#[derive(Args, Clone, Debug)]
pub struct ExecArgs {
    /// POD or TYPE/NAME
    #[arg(value_name = "POD | TYPE/NAME")]
    pod: Option<String>,
    /// The command, if given without --
    #[arg(value_name = "COMMAND", hide = true)]
    words: Vec<String>,
    /// Command to run, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Container name [default: the pod's default container]
    #[arg(short = 'c', long, value_name = "CONTAINER")]
    container: Option<String>,
    /// Manifest of the pod or workload, instead of its name
    #[arg(short = 'f', long, value_name = "FILE")]
    filename: Option<String>,
    /// Forward stdin to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a TTY
    #[arg(short = 't', long)]
    tty: bool,
    /// Print only the container's output
    #[arg(short = 'q', long)]
    quiet: bool,
    #[command(flatten)]
    pod_timeout: PodTimeoutArgs,
}

/// Runs the command.
pub async fn run(args: ExecArgs, context: &Context) -> Result<()> {
    // With `-f`, positional words without `--` are the command.
    let is_command = args.filename.is_some() && args.command.is_empty();
    let (first, named) = if is_command { (args.pod.as_ref(), None) } else { (None, args.pod.as_ref()) };
    let command: Vec<&String> = first.into_iter().chain(&args.words).chain(&args.command).collect();
    if named.is_none() && args.filename.is_none() {
        fail!("pod, type/name or --filename must be specified");
    }
    if command.is_empty() {
        fail!("you must specify at least one command for the container");
    }
    let (word, context) = &match (named, &args.filename) {
        (Some(_), Some(_)) => {
            fail!("when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well")
        }
        (None, Some(file)) => in_file(file, context).await?,
        (word, None) => (word.cloned().unwrap_or_default(), context.clone()),
    };
    let target = pod_of::one(word, args.pod_timeout, args.quiet, context).await?;
    let phase = target["status"]["phase"].as_str().unwrap_or_default();
    if is_terminal(phase) {
        fail!("cannot exec into a container in a completed pod; current phase is {phase}");
    }
    let container = pod_of::container(&target, args.container.as_deref(), args.quiet, context)?;
    let tty = session::use_tty(args.tty, args.stdin, context);
    let flag = |on: bool| if on { "true" } else { "" };
    let mut query = Query::new()
        .with("container", &container)
        .with("stdin", flag(args.stdin))
        .with("stdout", "true")
        // A TTY merges stderr into stdout.
        .with("stderr", flag(!tty))
        .with("tty", flag(tty));
    for word in command {
        query = query.with("command", word);
    }
    let path = ResourcePath::of(&pod::ROW, context.namespace(), pod_of::name_of(&target), "exec");
    let mut request = ApiRequest::new(Method::Post, path);
    request.query = query.into_string();
    let duplex = session::open(request, context).await?;
    let code = session::run(args.stdin, tty, duplex, context).await?;
    if code != 0 {
        context.console.error_line(&format!("command terminated with exit code {code}"));
        return Err(CliError::Exit(code));
    }
    Ok(())
}

/// The name of the manifest's object, and a context with its namespace.
async fn in_file(file: &str, context: &Context) -> Result<(String, Context)> {
    let files = FileArgs { filename: vec![path_list::quote(file)], ..FileArgs::default() };
    let (manifests, errors) = manifest::read(&files, context).await?;
    CliError::all(errors)?;
    let [manifest] = manifests.as_slice() else {
        fail!("{file}: exec needs exactly one object, but found {}", manifests.len());
    };
    let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
    let context = Context { explicit_namespace: Some(namespace), ..context.clone() };
    Ok((full_name(manifest.row, manifest.name()), context))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn a_file_names_the_pod() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"containers": [{"name": "c"}]}, "status": {"phase": "Running"}});
        let both = "error: when paths, URLs, or stdin is provided as input, you may not specify resource arguments as \
                    well\n";
        for (words, err) in [
            (vec!["exec", "-f", "-", "--", "date", "-u"], ""),
            (vec!["exec", "-f", "-", "date", "now"], ""),
            (vec!["exec", "-f", "-"], "error: you must specify at least one command for the container\n"),
            (vec!["exec", "-f", "-", "web", "--", "date"], both),
            (vec!["exec", "--", "date"], "error: pod, type/name or --filename must be specified\n"),
        ] {
            let server = FakeServer::with(std::slice::from_ref(&pod));
            let outcome = server.run_with_input(&words, &pod.to_string()).await;
            assert_eq!(outcome.err, err, "{words:?}");
            let is_asked = |request: &String| {
                request.starts_with("POST /api/v1/namespaces/shop/pods/web/exec") && request.contains("command=date")
            };
            assert_eq!(server.requests().iter().any(is_asked), err.is_empty(), "{words:?}: {:?}", server.requests());
        }
    }
}
