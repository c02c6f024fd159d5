//! `kubus debug`: runs a debug container in a pod, in a copy of a pod, or on a node.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_debug/>

mod copy;
mod ephemeral;
mod node;
mod profile;

use super::attach::{self, AttachArgs};
use super::logs;
use crate::context::{Context, Query, Target};
use crate::error::Result;
use crate::fail;
use crate::manifest::{self, FileArgs};
use crate::resource_args::ResourceArgs;
use crate::watching::wait_until;
use clap::Args;
use kubus_formats::path_list;
use kubus_proto::KindRow;
use kubus_proto::kinds::pod::ROW;
use kubus_proto::names::generate;
use profile::Profile;
use serde_json::{Value, json};
use std::time::Duration;

/// Timeout for the node to report a status for the new container. A kubelet does so within a second.
const START_TIMEOUT: Duration = Duration::from_secs(15);

/// Debug a pod with an ephemeral container or a copy, or a node with a debugging pod
#[derive(Args, Clone, Debug)]
pub struct DebugArgs {
    /// POD or TYPE/NAME, where TYPE is pod or node
    #[arg(value_name = "POD | TYPE/NAME")]
    targets: Vec<String>,
    /// Manifest of the pod to debug
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    filename: Vec<String>,
    /// Image of the debug container
    #[arg(long, value_name = "IMAGE", default_value = "")]
    image: String,
    /// Name of the debug container
    #[arg(short = 'c', long, value_name = "NAME", default_value = "")]
    container: String,
    /// Container whose process namespace the debug container joins
    #[arg(long, value_name = "NAME", default_value = "")]
    target: String,
    /// Keep the container's stdin open
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a TTY
    #[arg(short = 't', long)]
    tty: bool,
    /// Attach to the container [default: true with -i]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    attach: Option<bool>,
    /// Suppress informational messages
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Environment variable of the container; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_delimiter = ',')]
    env: Vec<String>,
    /// Image pull policy: Always, IfNotPresent or Never
    #[arg(long, value_name = "POLICY", default_value = "")]
    image_pull_policy: String,
    /// Security profile: general, baseline, restricted, netadmin or sysadmin
    #[arg(long, value_name = "PROFILE", default_value = "general")]
    profile: String,
    /// File with a partial container spec to merge over the profile
    #[arg(long, value_name = "FILE")]
    custom: Option<String>,
    /// Treat the words after -- as arguments instead of as the command
    #[arg(long)]
    arguments_only: bool,
    #[command(flatten)]
    copy: copy::CopyArgs,
    /// Command to run in the container
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Runs the command.
pub async fn run(args: DebugArgs, context: &Context) -> Result<()> {
    check(&args)?;
    let custom = args.custom.as_deref().map(profile::read_custom).transpose()?;
    let profile = Profile::parse(&args.profile)?;
    if !args.target.is_empty() && !args.quiet {
        context.console.line(&format!(
            "Targeting container {:?}. If you don't see processes from this container it may be because the container \
             runtime doesn't support this feature.",
            args.target
        ));
    }
    for (row, object) in targets(&args, context).await? {
        let work = Work { args: &args, profile, custom: custom.as_ref(), context };
        let (pod, container) = match row.kind {
            "Node" => work.on_node(&object).await?,
            "Pod" if args.copy.copy_to.is_some() => work.on_copy(&object).await?,
            "Pod" => work.in_pod(&object).await?,
            kind => {
                let version = if row.group.is_empty() { "/v1".to_owned() } else { row.api_version() };
                fail!("\"{version}, Kind={kind}\" not supported by debug");
            }
        };
        let attaches = args.attach.unwrap_or(args.stdin);
        if let Some(container) = container.filter(|_| attaches) {
            work.attach(&pod, &container).await?;
        }
    }
    Ok(())
}

fn check(args: &DebugArgs) -> Result<()> {
    let copy = &args.copy;
    if args.attach == Some(true) && args.image.is_empty() && args.container.is_empty() {
        fail!("you must specify --container or create a new container using --image in order to attach.");
    }
    if copy.copy_to.is_some() {
        if args.image.is_empty() && copy.set_image.is_empty() && args.command.is_empty() {
            fail!("you must specify --image, --set-image or command arguments.");
        }
        if !args.command.is_empty() && args.container.is_empty() && args.image.is_empty() {
            fail!("you must specify an existing container or a new image when specifying args.");
        }
        if !args.target.is_empty() {
            fail!("--target is incompatible with --copy-to. Use --share-processes instead.");
        }
    } else if let Some(flag) = copy.first_given() {
        fail!("{flag} may only be used with --copy-to.");
    } else if args.image.is_empty() {
        fail!("you must specify --image when not using --copy-to.");
    }
    if args.targets.is_empty() && args.filename.is_empty() {
        fail!("NAME or filename is required for debug");
    }
    if !["", "Always", "IfNotPresent", "Never"].contains(&args.image_pull_policy.as_str()) {
        fail!("invalid image pull policy: {}", args.image_pull_policy);
    }
    if args.tty && !args.stdin {
        fail!("-i/--stdin is required for containers with -t/--tty=true");
    }
    Ok(())
}

/// The objects to debug; a bare name is a pod.
async fn targets(args: &DebugArgs, context: &Context) -> Result<Vec<(&'static KindRow, Value)>> {
    let mut found = Vec::new();
    let qualified = |word: &String| if word.contains('/') { word.clone() } else { format!("pods/{word}") };
    let words: Vec<String> = args.targets.iter().map(qualified).collect();
    for arg in ResourceArgs::parse(&words, context).await?.args {
        let name = arg.name.unwrap_or_default();
        found.push((arg.row, context.get(arg.row, &context.namespace_of(arg.row), &name).await?));
    }
    if !args.filename.is_empty() {
        let filename = args.filename.iter().map(|file| path_list::quote(file)).collect();
        let files = FileArgs { filename, ..FileArgs::default() };
        let (manifests, errors) = manifest::read(&files, context).await?;
        crate::error::CliError::all(errors)?;
        for manifest in manifests {
            let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
            found.push((manifest.row, context.get(manifest.row, &namespace, manifest.name()).await?));
        }
    }
    Ok(found)
}

/// State shared by the three debugging modes.
struct Work<'a> {
    args: &'a DebugArgs,
    profile: Profile,
    custom: Option<&'a Value>,
    context: &'a Context,
}

/// A pod, and the container in it to attach to.
type Made = (Value, Option<String>);

impl Work<'_> {
    fn notify(&self, text: &str) {
        if !self.args.quiet {
            self.context.console.line(text);
        }
    }

    /// The container that the flags describe.
    fn container(&self, name: &str) -> Result<Value> {
        let args = self.args;
        let mut container =
            json!({"name": name, "image": args.image, "terminationMessagePolicy": "File", "resources": {}});
        let variables = self.variables()?;
        let command = if args.arguments_only { "args" } else { "command" };
        for (key, value, given) in [
            ("env", json!(variables), !variables.is_empty()),
            ("imagePullPolicy", json!(args.image_pull_policy), !args.image_pull_policy.is_empty()),
            ("stdin", json!(true), args.stdin),
            ("tty", json!(true), args.tty),
            (command, json!(args.command), !args.command.is_empty()),
        ] {
            if given {
                container[key] = value;
            }
        }
        Ok(container)
    }

    fn variables(&self) -> Result<Vec<Value>> {
        let variable = |pair: &String| match pair.split_once('=') {
            Some((name, value)) => Ok(json!({"name": name, "value": value})),
            None => fail!("{pair} must be formatted as key=value"),
        };
        self.args.env.iter().map(variable).collect()
    }

    /// The container name from the flags, or a generated one.
    fn container_name(&self, pod: &Value) -> String {
        if !self.args.container.is_empty() {
            return self.args.container.clone();
        }
        let taken = super::pod_of::containers(pod, true);
        loop {
            let name = generate("debugger-", rand::random());
            if !taken.contains(&name) {
                self.notify(&format!("Defaulting debug container name to {name}."));
                return name;
            }
        }
    }

    /// Warns that the profile's capabilities have little effect for a non-root user.
    fn warn_of_user(&self, pod: &Value, container: &Value) {
        let user = |context: &Value| context["runAsUser"].as_i64();
        let (whole, own) = (&pod["spec"]["securityContext"], &container["securityContext"]);
        let added = own["capabilities"]["add"].as_array().is_some_and(|list| !list.is_empty());
        if user(whole).is_some_and(|id| id != 0) && user(own) != Some(0) && (own["privileged"] == true || added) {
            self.context.console.error_line(
                "Warning: Non-root user is configured for the entire target Pod, and some capabilities granted by debug \
                 profile may not work. Please consider using \"--custom\" with a custom profile that specifies \
                 \"securityContext.runAsUser: 0\".",
            );
        }
    }

    async fn create(&self, pod: &Value) -> Result<Value> {
        let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_else(|| self.context.namespace());
        self.context.create(&ROW, namespace, pod, Query::new().with("fieldManager", "kubectl-debug")).await
    }

    /// Attaches to the container once it runs, or prints its log if it has already terminated.
    async fn attach(&self, pod: &Value, container: &str) -> Result<()> {
        let target = Target::object(&ROW, pod);
        let status = |pod: &Value| {
            let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
            let mut all = lists.iter().flat_map(|list| pod["status"][*list].as_array().into_iter().flatten());
            all.find(|status| status["name"] == container).map(|status| status["state"].clone())
        };
        let node = pod["spec"]["nodeName"].as_str().unwrap_or("of the pod");
        let silent = format!(
            "node {node} has not started container {container} of pod {} within {} s: its node agent may not support ephemeral \
             containers; try --copy-to, which debugs a copy of the pod",
            target.name,
            START_TIMEOUT.as_secs()
        );
        let seen = |pod: Option<&Value>| match pod {
            Some(pod) => Ok(status(pod).is_some()),
            None => fail!("pods {:?} not found", target.name),
        };
        let is_ephemeral = pod["spec"]["ephemeralContainers"].as_array().is_some_and(|list| !list.is_empty());
        if is_ephemeral {
            let limit = Some(START_TIMEOUT);
            wait_until(self.context, &ROW, target.namespace, target.name, limit, &silent, seen).await?;
        }
        let mut told = String::new();
        let started = |pod: Option<&Value>| {
            let Some(pod) = pod else { fail!("pods {:?} not found", target.name) };
            let state = status(pod).unwrap_or_default();
            let waiting = state["waiting"]["message"].as_str().unwrap_or_default();
            if !waiting.is_empty() && waiting != told && !self.args.quiet {
                self.context.console.error_line(&format!("Warning: container {container}: {waiting}"));
                waiting.clone_into(&mut told);
            }
            Ok(state["running"].is_object() || state["terminated"].is_object())
        };
        let pod = wait_until(self.context, &ROW, target.namespace, target.name, None, "", started).await?;
        let context = Context { explicit_namespace: Some(target.namespace.to_owned()), ..self.context.clone() };
        if pod.as_ref().and_then(status).is_some_and(|state| state["terminated"].is_object()) {
            return logs::of_container(target.name, container, &context).await;
        }
        let args =
            AttachArgs::to_container(target.name, Some(container), (self.args.stdin, self.args.tty), self.args.quiet);
        attach::run(args, &context).await
    }
}

#[cfg(test)]
mod tests;
