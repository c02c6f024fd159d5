//! `kubus import`: creates another Kubernetes' namespaces here, with their data. It is a command and not a controller
//! because it uses the user's credentials for the source. Each run plans from what exists, so it can be repeated.

mod certificates;
mod claims;
mod clients;
mod compatibility;
mod completeness;
mod data;
mod directory;
mod export;
mod exposure;
mod flags;
mod host_paths;
mod images;
mod locate;
mod manifests;
mod nodes;
mod objection;
mod objects;
mod plan;
mod policies;
mod reader;
mod selection;
mod sharing;
mod source;
mod stop;
#[cfg(test)]
mod tests;
mod traefik;

pub use source::SourceCluster;

use crate::mapping::{Object, label};
use crate::offsite::restore::namespace::{Author, SYSTEM_NAMESPACES, class_pair};
use anyhow::{Context, ensure};
use kubus_client::HasMetadata;
use kubus_host::{Admin, Home, Progress, summary};
use kubus_proto::selector::is_dns_label;
use locate::DataDirectory;
use nodes::Nodes;
use plan::Plan;
use selection::Selection;
use source::Stopped;
use std::path::PathBuf;

/// The field manager of the changes in the source, and the name of the pods there.
const IMPORTER: &str = "kubus-import";
const INTERRUPTED_EXIT_CODE: i32 = 130;

#[derive(clap::Args, Clone, Debug, Default)]
pub struct ImportArgs {
    /// Namespaces to import
    #[arg(value_name = "NAMESPACE", required = true)]
    namespaces: Vec<String>,
    /// Kubeconfig of the running source cluster
    #[arg(long, value_name = "KUBECONFIG", required_unless_present = "filename", conflicts_with = "filename")]
    pub from: Option<PathBuf>,
    /// Context in that kubeconfig [default: its current one]
    #[arg(long, value_name = "NAME", conflicts_with = "filename")]
    pub from_context: Option<String>,
    /// An export instead: a YAML or JSON file from `kubectl get`, a directory of them, or - for stdin; can be repeated
    #[arg(short = 'f', long, value_name = "PATH")]
    filename: Vec<PathBuf>,
    /// With an export: where this host has the volumes' directories, such as /var/lib/rancher/k3s/storage. For
    /// directories that have moved, write /SOURCE-PATH=DIR or NAMESPACE/CLAIM=DIR; can be repeated
    #[arg(long, value_name = "DIR", conflicts_with = "from", value_parser = DataDirectory::parse)]
    data_directory: Vec<DataDirectory>,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Stop the imported workloads in the source before their data is copied
    #[arg(long, conflicts_with = "filename")]
    stop_source: bool,
    /// Import nothing, and start the workloads that --stop-source has stopped
    #[arg(long, conflicts_with_all = ["filename", "stop_source", "allow_unsupported", "exclude", "empty_claim",
        "copy_claim", "storage_class", "ingress_class", "to_node", "copy_image", "allow", "include", "copy_host_path",
        "publish_entry_point", "write_manifests", "ingress_clients"])]
    pub restart_source: bool,
    /// Import despite this one objection, spelled as the plan prints it; can be repeated
    #[arg(long, value_name = "OBJECTION")]
    allow: Vec<String>,
    /// Import despite all objections, except those that would publish something private
    #[arg(long)]
    allow_unsupported: bool,
    /// Leave these objects out; can be repeated
    #[arg(long, value_name = "KIND[/NAME]", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Also import this cluster-scoped object, such as a CRD; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    include: Vec<String>,
    /// Copy this hostPath directory to the same path on its workload's node; can be repeated
    #[arg(long, value_name = "PATH", requires = "stop_source", conflicts_with = "filename")]
    copy_host_path: Vec<String>,
    /// Serve the IngressRoutes of this entry point of Traefik at the public addresses; can be repeated [default: only
    /// web and websecure]
    #[arg(long, value_name = "NAME")]
    publish_entry_point: Vec<String>,
    /// Write the converted Ingresses to this new file, for your repository; also works with --dry-run
    #[arg(long, value_name = "FILE")]
    write_manifests: Option<PathBuf>,
    /// Create this claim without data; can be repeated
    #[arg(long, value_name = "NAMESPACE/NAME")]
    empty_claim: Vec<String>,
    /// Give this claim a copy of its own, although its storage is shared in the source; can be repeated
    #[arg(long, value_name = "NAMESPACE/NAME")]
    copy_claim: Vec<String>,
    /// Replace a StorageClass; can be repeated [default: create a local class of the same name]
    #[arg(long, value_name = "OLD=NEW", value_parser = class_pair)]
    storage_class: Vec<(String, String)>,
    /// Publish the Ingresses of a class under the class NEW. OLD=OLD keeps the name, for the built-in controller; can be
    /// repeated [default: only if the source has a single, public class]
    #[arg(long, value_name = "OLD=NEW", value_parser = class_pair)]
    ingress_class: Vec<(String, String)>,
    /// Keep the Ingresses of a class private: serve them only to clients with these addresses; can be repeated
    #[arg(long, value_name = "CLASS=CIDR,...", value_parser = clients::Clients::parse)]
    ingress_clients: Vec<clients::Clients>,
    /// Put new claims on this node [default: the node of the same name, or else the one with the fewest claims]
    #[arg(long, value_name = "NODE")]
    to_node: Option<String>,
    /// Image of the pods that read claims in the source
    #[arg(long, value_name = "IMAGE", default_value = "docker.io/library/debian:13-slim", conflicts_with = "filename")]
    copy_image: String,
}

impl ImportArgs {
    fn includes(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|name| name == namespace)
    }

    fn source_keeps_running(&self) -> bool {
        self.from.is_some() && !self.stop_source
    }

    /// What to print once the source may have been stopped.
    fn way_back(&self) -> Option<String> {
        let kubeconfig = self.from.as_ref().filter(|_| self.stop_source)?.display();
        let context = self.from_context.as_ref().map(|name| format!(" --from-context {name}")).unwrap_or_default();
        let command = format!("kubus import {} --from {kubeconfig}{context}", self.namespaces.join(" "));
        Some(format!("To start the source's workloads again: {command} --restart-source"))
    }

    fn check_namespaces(&self) -> anyhow::Result<()> {
        for (index, name) in self.namespaces.iter().enumerate() {
            ensure!(is_dns_label(name), "{name:?} is not a valid name for a namespace");
            ensure!(!self.namespaces[..index].contains(name), "the namespace {name} is named twice");
            ensure!(
                !SYSTEM_NAMESPACES.contains(&name.as_str()),
                "{name} belongs to its cluster, and Kubus has its own DNS, Ingress controller, load balancer, metrics \
                 and local volumes; install other add-ons again"
            );
        }
        Ok(())
    }
}

/// Such as `deployment/web in shop`.
fn title(object: &Object) -> String {
    match object.namespace() {
        "" => label(object),
        namespace => format!("{} in {namespace}", label(object)),
    }
}

/// Such as `shop/data`.
fn full_name(object: &Object) -> String {
    format!("{}/{}", object.namespace(), object.name())
}

/// `home` is a control plane's. Its credentials move the data, so the caller checks that `author` may patch volumes.
pub async fn import(
    args: ImportArgs,
    source: Option<SourceCluster>,
    author: Author,
    home: &Home,
) -> anyhow::Result<()> {
    args.check_namespaces()?;
    ensure!(
        !Progress::is_running(home),
        "the cluster's restore has not finished; first run `kubus backup restore` again"
    );
    let stopped = Stopped::default();
    let way_back = args.way_back();
    let work = Admin::run(home, {
        let stopped = stopped.clone();
        move |admin| run(admin, &author, source.as_ref(), &args, &stopped)
    });
    tokio::select! {
        result = work => result,
        Ok(()) = tokio::signal::ctrl_c() => {
            // With the lock held, nothing more is stopped.
            let stopped = stopped.lock();
            match stopped.as_slice() {
                [] => eprintln!("\nInterrupted. This run has stopped nothing in the source."),
                titles => eprintln!("\nInterrupted. Stopped in the source: {}", summary(titles)),
            }
            eprintln!("To continue the import, run this again.");
            way_back.iter().for_each(|line| eprintln!("{line}"));
            // Returning would wait for the blocking work.
            std::process::exit(INTERRUPTED_EXIT_CODE)
        }
    }
}

/// The way back, which needs no Kubus cluster.
pub async fn restart_source(args: ImportArgs, source: SourceCluster) -> anyhow::Result<()> {
    args.check_namespaces()?;
    tokio::task::spawn_blocking(move || source.restart(&args)).await?
}

fn run(
    admin: &Admin,
    author: &Author,
    source: Option<&SourceCluster>,
    args: &ImportArgs,
    stopped: &Stopped,
) -> anyhow::Result<()> {
    // 1. Read both sides.
    let found = match source {
        Some(source) => source.read(args).context("nothing was changed: cannot read the source")?,
        None => export::read(&args.filename).context("nothing was changed")?,
    };
    let selection = Selection::new(found, &source::discover(author)?, objects::installed(author)?, args);
    let mut target = objects::read_target(admin, author, &selection, args)?;
    let mut nodes = Nodes::with_labels(&selection, &mut target, args);
    nodes.read_paths(admin, &selection, &target);

    // 2. Plan, and refuse before the first change.
    let mut plan = Plan::new(&selection, &target, &nodes, &directory::ThisHost, args);
    plan.refusals.extend(objects::check(author, &plan));
    plan.refusals.extend(data::check(source, &plan));
    plan.preview().iter().for_each(|line| eprintln!("{line}"));
    ensure!(plan.refusals.is_empty(), "nothing was changed:\n  {}", plan.refusals.join("\n  "));
    if let Some(path) = &args.write_manifests {
        manifests::write(&plan, path).context("nothing was changed")?;
    }
    if args.dry_run {
        eprintln!("Nothing was changed (dry run)");
        return Ok(());
    }
    // An image that cannot be pulled must not cost the source any downtime.
    source.map_or(Ok(()), |source| reader::probe(source, &plan, args)).context("nothing was changed")?;
    if args.stop_source {
        images::check(author, &plan, &target, args).context("nothing was changed")?;
    }

    // 3. The data precedes everything that could use it.
    let controller = &admin.as_controller()?;
    let execute = || {
        let written = objects::begin(author, controller, &plan)?;
        nodes.write_labels(author)?;
        source.map_or(Ok(()), |source| source.stop(&plan, stopped))?;
        data::Copier { admin, controller, author, survey: &target.survey, source }.run(&plan)?;
        objects::finish(author, controller, &plan, written)
    };
    let result = execute();
    args.way_back().iter().for_each(|line| eprintln!("{line}"));
    result.map_err(|error| anyhow::anyhow!("{error:#}\nThe import is unfinished; fix the cause and run this again"))?;
    eprintln!(
        "Imported {}. To see what does not run yet: kubus why -n {}",
        args.namespaces.join(", "),
        args.namespaces[0]
    );
    Ok(())
}
