//! `kubus create`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_create/>.

mod confinement;
mod cron_job;
mod deployment;
mod disruption_budget;
mod ingress;
mod job;
mod kubeconfig;
mod map;
mod priority_class;
mod quota;
mod role;
pub(super) mod role_binding;
mod secret;
mod service;
mod token;

use super::apply::{field_validation, keep_last_applied};
use super::change::ChangeArgs;
use super::edit::{Edit, Format, INTRODUCTION, Refusal, read_objects};
use super::raw;
use super::record::RecordArgs;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs, Manifest};
use clap::{Args, Subcommand};
use kubus_proto::request::Method;
use kubus_proto::selector::Selector;
use kubus_proto::{KindRow, kinds};
use serde_json::{Value, json};

/// Create resources from manifests or from flags
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct CreateArgs {
    #[command(subcommand)]
    what: Option<CreateCommand>,
    #[command(flatten)]
    files: FileArgs,
    /// Use only objects that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "")]
    selector: String,
    /// Open each object in your editor before creating it
    #[arg(long)]
    edit: bool,
    /// Write the file for the editor with CRLF line endings
    #[arg(long)]
    windows_line_endings: bool,
    /// POST the file to this API path
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Flags shared by all forms of `create`.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct CommonArgs {
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    #[command(flatten)]
    pub(super) record: RecordArgs,
    /// Record the last-applied-configuration annotation for a later apply
    #[arg(long)]
    save_config: bool,
    /// Handling of unknown fields: strict, warn or ignore
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "strict", default_missing_value = "strict")]
    validate: String,
}

#[derive(Subcommand, Clone, Debug)]
enum CreateCommand {
    /// Create a Deployment
    #[command(visible_alias = "deploy")]
    Deployment {
        #[command(flatten)]
        args: deployment::DeploymentArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a namespace
    #[command(visible_alias = "ns")]
    Namespace {
        /// Name of the namespace
        name: String,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a ConfigMap from files and literal values
    #[command(visible_alias = "cm")]
    Configmap {
        #[command(flatten)]
        args: map::MapArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a CronJob
    #[command(visible_alias = "cj")]
    Cronjob {
        #[command(flatten)]
        args: cron_job::CronJobArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create an Ingress
    #[command(visible_alias = "ing")]
    Ingress {
        #[command(flatten)]
        args: ingress::IngressArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a Job
    Job {
        #[command(flatten)]
        args: job::JobArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a PodDisruptionBudget
    #[command(visible_alias = "pdb")]
    Poddisruptionbudget {
        #[command(flatten)]
        args: disruption_budget::DisruptionBudgetArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a PriorityClass
    #[command(visible_alias = "pc")]
    Priorityclass {
        #[command(flatten)]
        args: priority_class::PriorityClassArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a ResourceQuota
    #[command(visible_alias = "resourcequota")]
    Quota {
        #[command(flatten)]
        args: quota::QuotaArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a Role with one rule per API group
    Role {
        #[command(flatten)]
        args: role::RoleArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a ClusterRole
    Clusterrole {
        #[command(flatten)]
        args: role::ClusterRoleArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a RoleBinding
    Rolebinding {
        #[command(flatten)]
        args: role_binding::RoleBindingArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a ClusterRoleBinding
    Clusterrolebinding {
        #[command(flatten)]
        args: role_binding::ClusterRoleBindingArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a ServiceAccount
    #[command(visible_alias = "sa")]
    Serviceaccount {
        /// Name of the ServiceAccount
        name: String,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Request a token for a ServiceAccount
    Token(token::TokenArgs),
    /// Issue an expiring kubeconfig that gives a user a role
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Create a Secret
    Secret {
        #[command(subcommand)]
        kind: SecretCommand,
    },
    /// Create a Service
    #[command(visible_alias = "svc")]
    Service {
        #[command(subcommand)]
        kind: ServiceCommand,
    },
}

#[derive(Subcommand, Clone, Debug)]
enum SecretCommand {
    /// Create a Secret from files and literal values
    Generic {
        #[command(flatten)]
        args: map::MapArgs,
        /// Secret type, e.g. kubernetes.io/basic-auth
        #[arg(long = "type", value_name = "TYPE")]
        secret_type: Option<String>,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a TLS Secret from a certificate and its private key
    Tls {
        #[command(flatten)]
        args: secret::TlsArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create an image pull Secret for a container registry
    DockerRegistry {
        #[command(flatten)]
        args: secret::RegistryArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
}

#[derive(Subcommand, Clone, Debug)]
enum ServiceCommand {
    /// Create a ClusterIP Service
    Clusterip {
        #[command(flatten)]
        args: service::ClusterIpArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a NodePort Service
    Nodeport {
        #[command(flatten)]
        args: service::NodePortArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create a LoadBalancer Service
    Loadbalancer {
        #[command(flatten)]
        args: service::ServiceArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Create an ExternalName Service
    Externalname {
        #[command(flatten)]
        args: service::ExternalNameArgs,
        #[command(flatten)]
        common: CommonArgs,
    },
}

/// Runs the command.
pub async fn run(args: CreateArgs, context: &Context) -> Result<()> {
    let (object, common) = match args.what {
        None => return from_files(&args, context).await,
        Some(CreateCommand::Deployment { args, common }) => (deployment::object(&args)?, common),
        Some(CreateCommand::Namespace { name, common }) => {
            (json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}, "spec": {}}), common)
        }
        Some(CreateCommand::Configmap { args, common }) => (map::config_map(&args)?, common),
        Some(CreateCommand::Cronjob { args, common }) => (cron_job::object(&args), common),
        Some(CreateCommand::Ingress { args, common }) => (ingress::object(&args)?, common),
        Some(CreateCommand::Job { args, common }) => (job::object(&args, context).await?, common),
        Some(CreateCommand::Poddisruptionbudget { args, common }) => (disruption_budget::object(&args)?, common),
        Some(CreateCommand::Priorityclass { args, common }) => (priority_class::object(&args), common),
        Some(CreateCommand::Quota { args, common }) => (quota::object(&args)?, common),
        Some(CreateCommand::Role { args, common }) => (role::role(&args, context).await?, common),
        Some(CreateCommand::Clusterrole { args, common }) => (role::cluster_role(&args, context).await?, common),
        Some(CreateCommand::Rolebinding { args, common }) => (role_binding::role_binding(&args)?, common),
        Some(CreateCommand::Clusterrolebinding { args, common }) => {
            (role_binding::cluster_role_binding(&args)?, common)
        }
        Some(CreateCommand::Serviceaccount { name, common }) => {
            (json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}), common)
        }
        Some(CreateCommand::Token(args)) => return token::run(&args, context).await,
        Some(CreateCommand::Kubeconfig(args)) => return kubeconfig::run(&args, context).await,
        Some(CreateCommand::Secret { kind }) => match kind {
            SecretCommand::Generic { args, secret_type, common } => {
                (map::secret(&args, secret_type.as_deref())?, common)
            }
            SecretCommand::Tls { args, common } => (secret::tls(&args)?, common),
            SecretCommand::DockerRegistry { args, common } => (secret::registry(&args)?, common),
        },
        Some(CreateCommand::Service { kind }) => match kind {
            ServiceCommand::Clusterip { args, common } => (service::cluster_ip(&args)?, common),
            ServiceCommand::Nodeport { args, common } => (service::node_port(&args)?, common),
            ServiceCommand::Loadbalancer { args, common } => (service::load_balancer(&args)?, common),
            ServiceCommand::Externalname { args, common } => (service::external_name(&args)?, common),
        },
    };
    made(&object, MANAGER, "created", &common, context).await
}

/// Default field manager of this command.
const MANAGER: &str = "kubectl-create";
/// The empty `status` that kubectl prints for generated objects; the API server ignores it.
const STATUSES: [(&str, &str); 9] = [
    ("CronJob", "{}"),
    ("Deployment", "{}"),
    ("Ingress", r#"{"loadBalancer": {}}"#),
    ("Job", "{}"),
    ("Namespace", "{}"),
    ("Pod", "{}"),
    (
        "PodDisruptionBudget",
        r#"{"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0}"#,
    ),
    ("ResourceQuota", "{}"),
    ("Service", r#"{"loadBalancer": {}}"#),
];

/// Creates an object that another command generated; `done` is the verb to report (`exposed`).
pub(super) async fn made(
    object: &Value,
    manager: &str,
    done: &str,
    common: &CommonArgs,
    context: &Context,
) -> Result<()> {
    let text = |key: &str| object[key].as_str().unwrap_or_default();
    let Some(row) = kinds::by_kind(text("apiVersion"), text("kind")) else {
        fail!("unknown kind {}", text("kind"));
    };
    let mut object = object.clone();
    if let Some((_, status)) = STATUSES.iter().find(|(kind, _)| *kind == row.kind) {
        object["status"] = serde_json::from_str(status).unwrap_or_default();
    }
    if let (true, Some(namespace)) = (row.namespaced, &context.explicit_namespace) {
        object["metadata"]["namespace"] = json!(namespace);
    }
    submit(row, &context.namespace_of(row), &object, "", common, (manager, done), context).await
}

async fn from_files(args: &CreateArgs, context: &Context) -> Result<()> {
    let CreateArgs { files, common, .. } = args;
    if files.is_empty() {
        fail!("must specify one of -f and -k, or a resource type to create (see 'kubus create --help')");
    }
    if let Some(address) = &args.raw {
        if args.edit {
            fail!("--raw and --edit are mutually exclusive");
        }
        return raw::send_file(Method::Post, address, files, common.change.output.output.is_some(), context).await;
    }
    let selector = Selector::parse(&args.selector).map_err(|error| CliError::message(error.to_string()))?;
    let (manifests, mut errors) = manifest::read(files, context).await?;
    for manifest in manifests.iter().filter(|m| selector.matches(&m.row.selectable(&m.object).labels)) {
        let created = if args.edit {
            edited(manifest, args, context).await
        } else {
            let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
            create(manifest.row, &namespace, &manifest.object, &manifest.source, common, context).await
        };
        errors.extend(created.err());
    }
    CliError::all(errors)
}

/// Opens an object in the editor, and creates the result.
async fn edited(manifest: &Manifest, args: &CreateArgs, context: &Context) -> Result<()> {
    let common = &args.common;
    let format = Format::named(common.change.output.output.as_deref()).unwrap_or(Format::Yaml);
    let edit = Edit { introduction: INTRODUCTION, format, uses_crlf: args.windows_line_endings };
    let save = async |text: &str| {
        for object in read_objects(text)? {
            let mut manifest = manifest.clone();
            manifest.object = object;
            let namespace = manifest.namespace(context.explicit_namespace.as_deref()).map_err(Refusal::Failed)?;
            let created = create(manifest.row, &namespace, &manifest.object, "edited-file", common, context).await;
            created.map_err(Refusal::Failed)?;
        }
        Ok(())
    };
    edit.run(std::slice::from_ref(&manifest.object), context, save).await
}

async fn create(
    row: &'static KindRow,
    namespace: &str,
    object: &Value,
    source: &str,
    common: &CommonArgs,
    context: &Context,
) -> Result<()> {
    let mut object = object.clone();
    if row.namespaced {
        object["metadata"]["namespace"] = json!(namespace);
    }
    submit(row, namespace, &object, source, common, (MANAGER, "created"), context).await
}

/// Creates an object under the field manager, and reports it.
async fn submit(
    row: &'static KindRow,
    namespace: &str,
    object: &Value,
    source: &str,
    common: &CommonArgs,
    (manager, done): (&str, &str),
    context: &Context,
) -> Result<()> {
    let mut object = keep_last_applied(object, namespace, common.save_config);
    common.record.annotate(&mut object);
    if !common.change.dry_run.is_client() {
        let query = common.change.query(manager).with("fieldValidation", field_validation(&common.validate)?);
        let created = context.create(row, namespace, &object, query).await;
        object = created.map_err(|error| error.about_source("creating", source))?;
    }
    if let (true, true, Some(namespace)) =
        (common.change.dry_run.is_client(), row.namespaced, context.explicit_namespace.as_deref())
    {
        // What is printed must be creatable as it is.
        json_patch::merge(&mut object, &json!({"metadata": {"namespace": namespace}}));
    }
    common.change.report(row, &object, done, context)
}

/// Parses `a=b,c=d` into a label selector.
pub(super) fn match_labels(selector: &str) -> Result<Value> {
    let mut labels = json!({});
    for pair in selector.split(',').filter(|pair| !pair.is_empty()) {
        let Some((key, value)) = pair.split_once('=') else {
            fail!("invalid selector {selector:?}: it must be KEY=VALUE[,KEY=VALUE...]");
        };
        labels[key.trim_end_matches('=')] = json!(value.trim_start_matches('='));
    }
    Ok(json!({"matchLabels": labels}))
}

#[cfg(test)]
mod tests;
