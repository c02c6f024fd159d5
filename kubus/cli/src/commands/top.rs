//! `kubus top node|pod`: CPU and memory usage. <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_top/>

mod history;
mod limits;
pub(crate) mod routes;

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::printer::tabwriter::TabWriter;
use crate::selection::{CHUNK_SIZE, SelectorArgs, list_all};
use clap::{Args, Subcommand};
use jiff::SignedDuration;
use kubus_proto::KindRow;
use kubus_proto::duration::human;
use kubus_proto::json::text;
use kubus_proto::kinds::{node, node_metrics, pod, pod_metrics};
use kubus_proto::quantity::Quantity;
use serde_json::Value;

/// A pod that is older than this should have metrics.
const METRICS_DELAY: SignedDuration = SignedDuration::from_mins(2);
/// Placeholder for a missing metric.
const UNKNOWN: &str = "<unknown>";

/// Show the CPU and memory usage of nodes or pods
#[derive(Args, Clone, Debug)]
pub struct TopArgs {
    #[command(subcommand)]
    what: TopCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum TopCommand {
    /// Show the CPU and memory usage of nodes
    #[command(aliases = ["nodes", "no"])]
    Node(NodeArgs),
    /// Show the CPU and memory usage of pods
    #[command(aliases = ["pods", "po"])]
    Pod(PodArgs),
    /// Show the usage of workloads over time, or suggest their requests and limits
    Workload(history::WorkloadArgs),
    /// Show the rate, errors and latency of Ingresses and Gateway routes
    Route(routes::RouteArgs),
}

/// Flags of `top node`.
#[derive(Args, Clone, Debug)]
struct NodeArgs {
    /// Name of the node [default: all nodes]
    name: Option<String>,
    /// Label selector, e.g. -l app=web,tier!=db
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Compute percentages from the node's capacity instead of its allocatable resources
    #[arg(long, conflicts_with = "since")]
    show_capacity: bool,
    #[command(flatten)]
    shape: Shape,
}

/// Flags of `top pod`.
#[derive(Args, Clone, Debug)]
struct PodArgs {
    /// Name of the pod [default: all pods]
    name: Option<String>,
    #[command(flatten)]
    selectors: SelectorArgs,
    /// Show pods from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show one row per container
    #[arg(long)]
    containers: bool,
    /// Add a row with the totals
    #[arg(long, conflicts_with = "since")]
    sum: bool,
    #[command(flatten)]
    shape: Shape,
}

/// Table flags shared by both subcommands.
#[derive(Args, Clone, Debug)]
struct Shape {
    /// Sort by cpu or memory, highest first
    #[arg(long, value_name = "RESOURCE", default_value = "")]
    sort_by: String,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Add the swap usage, where the metrics have it
    #[arg(long)]
    show_swap: bool,
    /// Show the usage over time since this long ago, such as 6h or 2d, or since an RFC 3339 time
    #[arg(long, value_name = "WHEN", conflicts_with = "show_swap")]
    since: Option<String>,
}

impl Shape {
    fn check(&self) -> Result<()> {
        match self.sort_by.as_str() {
            "" | "cpu" | "memory" => Ok(()),
            _ => fail!("--sort-by accepts only cpu or memory"),
        }
    }

    /// The cells of the swap columns, if they were requested.
    fn swap(&self, cells: &str) -> String {
        if self.show_swap { cells.to_owned() } else { String::new() }
    }

    /// Sorts by usage, highest first, or else by name.
    fn sort<T>(&self, all: &mut [T], name: impl Fn(&T) -> String, used: impl Fn(&T) -> Used) {
        all.sort_by_cached_key(|item| {
            let used = used(item);
            let rank = match self.sort_by.as_str() {
                "cpu" => -used.cpu_milli,
                "memory" => -used.memory_bytes,
                _ => 0,
            };
            (rank, name(item))
        });
    }
}

/// CPU, memory and swap.
#[derive(Clone, Copy, Debug, Default)]
struct Used {
    cpu_milli: i64,
    memory_bytes: i64,
    swap_bytes: Option<i64>,
}

impl Used {
    fn read(list: &Value) -> Self {
        let amount = |name: &str| Quantity::parse(list[name].as_str().unwrap_or("0")).unwrap_or(Quantity::ZERO);
        let swap_bytes = list.get("swap").map(|_| amount("swap").value());
        Self { cpu_milli: amount("cpu").milli_value(), memory_bytes: amount("memory").value(), swap_bytes }
    }

    fn of_containers(pod: &Value) -> Self {
        containers(pod).map(|container| Self::read(&container["usage"])).fold(Self::default(), Self::plus)
    }

    fn plus(self, other: Self) -> Self {
        Self {
            cpu_milli: self.cpu_milli + other.cpu_milli,
            memory_bytes: self.memory_bytes + other.memory_bytes,
            swap_bytes: self.swap_bytes.into_iter().chain(other.swap_bytes).reduce(i64::saturating_add),
        }
    }

    fn cpu(self) -> String {
        format!("{}m\t", self.cpu_milli)
    }

    fn memory(self) -> String {
        format!("{}Mi\t", self.memory_bytes / (1 << 20))
    }

    fn swap(self) -> String {
        self.swap_bytes.map_or_else(|| format!("{UNKNOWN}\t"), |bytes| format!("{}Mi\t", bytes / (1 << 20)))
    }
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    pod["containers"].as_array().into_iter().flatten()
}

fn name(object: &Value) -> String {
    text(&object["metadata"]["name"]).to_owned()
}

/// Runs the command.
pub async fn run(args: TopArgs, context: &Context) -> Result<()> {
    match args.what {
        TopCommand::Node(args) if args.shape.since.is_some() => history::nodes(&args, context).await,
        TopCommand::Pod(args) if args.shape.since.is_some() => history::pods(&args, context).await,
        TopCommand::Workload(args) => history::workloads(&args, context).await,
        TopCommand::Route(args) => routes::run(&args, context).await,
        TopCommand::Node(args) => nodes(args, context).await,
        TopCommand::Pod(args) => pods(args, context).await,
    }
}

/// The objects of `row` with that name, or those that are selected.
async fn found(
    row: &'static KindRow,
    name: Option<&str>,
    namespace: &str,
    selectors: &SelectorArgs,
    context: &Context,
) -> Result<Vec<Value>> {
    match name {
        Some(name) => Ok(vec![context.get(row, namespace, name).await?]),
        None => Ok(list_all(context, row, namespace, selectors.query()?, CHUNK_SIZE).await?.items),
    }
}

async fn nodes(args: NodeArgs, context: &Context) -> Result<()> {
    args.shape.check()?;
    if args.name.is_some() && args.selector.is_some() {
        fail!("only one of NAME or --selector can be provided");
    }
    let selectors = SelectorArgs { selector: args.selector.clone(), field_selector: None };
    let mut metrics = found(&node_metrics::ROW, args.name.as_deref(), "", &selectors, context).await?;
    if metrics.is_empty() {
        fail!("metrics not available yet");
    }
    let mut nodes = found(&node::ROW, args.name.as_deref(), "", &selectors, context).await?;
    args.shape.sort(&mut metrics, name, |metrics| Used::read(&metrics["usage"]));
    let mut writer = TabWriter::for_tables();
    if !args.shape.no_headers {
        let swap = args.shape.swap("SWAP(bytes)\tSWAP(%)\t");
        writer.write(&format!("NAME\tCPU(cores)\tCPU(%)\tMEMORY(bytes)\tMEMORY(%)\t{swap}\n"));
    }
    let part = if args.show_capacity { "capacity" } else { "allocatable" };
    for metrics in &metrics {
        let used = Used::read(&metrics["usage"]);
        let node = nodes.iter().find(|node| name(node) == name(metrics));
        let has = node.map(|node| Used::read(&node["status"][part]));
        let share = |used: i64, has: Option<i64>| match has {
            Some(has) if has > 0 => format!("{}%\t", i128::from(used) * 100 / i128::from(has)),
            _ => format!("{UNKNOWN}\t"),
        };
        let cpu = format!("{}{}", used.cpu(), share(used.cpu_milli, has.map(|has| has.cpu_milli)));
        let memory = format!("{}{}", used.memory(), share(used.memory_bytes, has.map(|has| has.memory_bytes)));
        let capacity =
            used.swap_bytes.and(node).and_then(|node| node["status"]["nodeInfo"]["swap"]["capacity"].as_i64());
        let swap = args.shape.swap(&format!("{}{}", used.swap(), share(used.swap_bytes.unwrap_or(0), capacity)));
        writer.write(&format!("{}\t{cpu}{memory}{swap}\n", name(metrics)));
    }
    nodes.retain(|node| !metrics.iter().any(|metrics| name(metrics) == name(node)));
    for silent in nodes {
        let columns = if args.shape.show_swap { 6 } else { 4 };
        writer.write(&format!("{}\t{}\n", name(&silent), format!("{UNKNOWN}\t").repeat(columns)));
    }
    context.console.print(&writer.flush());
    Ok(())
}

async fn pods(args: PodArgs, context: &Context) -> Result<()> {
    args.shape.check()?;
    if args.name.is_some() && !args.selectors.is_empty() {
        fail!("only one of NAME or selector can be provided");
    }
    let namespace = if args.all_namespaces { "" } else { context.namespace() };
    let mut metrics = found(&pod_metrics::ROW, args.name.as_deref(), namespace, &args.selectors, context).await?;
    if metrics.is_empty() {
        return nothing(&args, namespace, context).await;
    }
    let place = |pod: &Value| {
        if args.all_namespaces { format!("{}\t", text(&pod["metadata"]["namespace"])) } else { String::new() }
    };
    args.shape.sort(&mut metrics, |pod| format!("{}{}", place(pod), name(pod)), Used::of_containers);
    let mut writer = TabWriter::for_tables();
    if !args.shape.no_headers {
        let first = if args.all_namespaces { "NAMESPACE\t" } else { "" };
        let second = if args.containers { "POD\t" } else { "" };
        let swap = args.shape.swap("SWAP(bytes)\t");
        writer.write(&format!("{first}{second}NAME\tCPU(cores)\tMEMORY(bytes)\t{swap}\n"));
    }
    for pod in &metrics {
        let mut rows = vec![(name(pod), Used::of_containers(pod))];
        if args.containers {
            rows = containers(pod)
                .map(|c| (format!("{}\t{}", name(pod), text(&c["name"])), Used::read(&c["usage"])))
                .collect();
            args.shape.sort(&mut rows, |(name, _)| name.clone(), |(_, used)| *used);
        }
        for (name, used) in rows {
            let swap = args.shape.swap(&used.swap());
            writer.write(&format!("{}{name}\t{}{}{swap}\n", place(pod), used.cpu(), used.memory()));
        }
    }
    if args.sum {
        let total = metrics.iter().map(Used::of_containers).fold(Used::default(), Used::plus);
        let before = "\t".repeat(1 + usize::from(args.all_namespaces) + usize::from(args.containers));
        let (rule, swap) = (args.shape.swap("________\t"), args.shape.swap(&total.swap()));
        writer.write(&format!("{before}________\t________\t{rule}\n{before}{}{}{swap}\n", total.cpu(), total.memory()));
    }
    context.console.print(&writer.flush());
    Ok(())
}

/// Explains why there are no metrics to show.
async fn nothing(args: &PodArgs, namespace: &str, context: &Context) -> Result<()> {
    let pods = list_all(context, &pod::ROW, namespace, args.selectors.query()?, CHUNK_SIZE).await?.items;
    if pods.is_empty() {
        let place = if args.all_namespaces { String::new() } else { format!(" in {namespace} namespace.") };
        context.console.error_line(&format!("No resources found{place}"));
        return Ok(());
    }
    for pod in &pods {
        let created =
            pod["metadata"]["creationTimestamp"].as_str().and_then(|time| time.parse::<jiff::Timestamp>().ok());
        let age = created.map_or(SignedDuration::ZERO, |created| context.now().duration_since(created));
        if age > METRICS_DELAY {
            let place = text(&pod["metadata"]["namespace"]);
            let age = human(age.as_secs());
            return Err(CliError::message(format!("Metrics not available for pod {place}/{}, age: {age}", name(pod))));
        }
    }
    fail!("metrics not available yet")
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::{Value, json};

    fn pod_metrics(name: &str, containers: &[(&str, &str, &str)]) -> Value {
        let one =
            |(name, cpu, memory): &(&str, &str, &str)| json!({"name": name, "usage": {"cpu": cpu, "memory": memory}});
        json!({"apiVersion": "metrics.k8s.io/v1beta1", "kind": "PodMetrics",
            "metadata": {"name": name, "namespace": "default"}, "containers": containers.iter().map(one).collect::<Value>()})
    }

    fn node(name: &str) -> Value {
        let amounts = |cpu, memory| json!({"cpu": cpu, "memory": memory});
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "status": {"allocatable": amounts("2", "4Gi"), "capacity": amounts("4", "8Gi")}})
    }

    #[tokio::test]
    async fn usage_reads_like_kubectl() {
        let server = FakeServer::with(&[
            pod_metrics("a", &[("web", "1500000n", "20480Ki"), ("log", "3m", "1Mi")]),
            pod_metrics("b", &[("db", "250m", "5Mi")]),
            node("n1"),
            node("n2"),
            json!({"apiVersion": "metrics.k8s.io/v1beta1", "kind": "NodeMetrics", "metadata": {"name": "n1"},
                "usage": {"cpu": "500m", "memory": "1Gi"}}),
        ]);
        for (line, expected) in [
            ("top pod", "NAME CPU(cores) MEMORY(bytes)\na 5m 21Mi\nb 250m 5Mi"),
            ("top pods --sort-by=cpu --no-headers", "b 250m 5Mi\na 5m 21Mi"),
            ("top po --sort-by memory", "NAME CPU(cores) MEMORY(bytes)\na 5m 21Mi\nb 250m 5Mi"),
            ("top pod a --containers", "POD NAME CPU(cores) MEMORY(bytes)\na log 3m 1Mi\na web 2m 20Mi"),
            ("top pod b --show-swap", "NAME CPU(cores) MEMORY(bytes) SWAP(bytes)\nb 250m 5Mi <unknown>"),
            ("top pod -A --no-headers", "default a 5m 21Mi\ndefault b 250m 5Mi"),
            ("top pod --no-headers --sum", "a 5m 21Mi\nb 250m 5Mi\n________ ________\n255m 26Mi"),
            (
                "top node",
                "NAME CPU(cores) CPU(%) MEMORY(bytes) MEMORY(%)\nn1 500m 25% 1024Mi 25%\n\
                 n2 <unknown> <unknown> <unknown> <unknown>",
            ),
            ("top node n1 --show-capacity --no-headers", "n1 500m 12% 1024Mi 12%"),
        ] {
            let outcome = server.run(line).await;
            let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
            let out: Vec<String> = outcome.out.lines().map(words).collect();
            assert_eq!((out.join("\n").as_str(), outcome.err.as_str()), (expected, ""), "{line}");
        }
        for (line, error) in [
            ("top pod --sort-by=disk", "error: --sort-by accepts only cpu or memory\n"),
            ("top pod -n other", "No resources found in other namespace.\n"),
            ("top pod missing", "Error from server (NotFound): pods.metrics.k8s.io \"missing\" not found\n"),
        ] {
            assert_eq!(server.run(line).await.err, error, "{line}");
        }
    }
}
