//! `kubus autoscale`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_autoscale/>.

use super::create::{self, CommonArgs};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::FileArgs;
use crate::printer::full_name;
use crate::selection::{Selected, select_named};
use clap::Args;
use kubus_proto::quantity::Quantity;
use serde_json::{Value, json};

/// Default field manager of this command.
const MANAGER: &str = "kubectl-autoscale";

/// Create a HorizontalPodAutoscaler for a Deployment, ReplicaSet, StatefulSet or ReplicationController
#[derive(Args, Clone, Debug)]
pub struct AutoscaleArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Minimum number of replicas; a negative value uses the server's default
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    min: i64,
    /// Maximum number of replicas
    #[arg(long, value_name = "N", required = true, allow_negative_numbers = true)]
    max: i64,
    /// CPU target: a utilization of the request, such as 80%, or an average value, such as 500m
    #[arg(long, value_name = "AMOUNT", default_value = "")]
    cpu: String,
    /// Memory target: a utilization of the request, such as 80%, or an average value, such as 200Mi
    #[arg(long, value_name = "AMOUNT", default_value = "")]
    memory: String,
    /// CPU utilization target, in percent of the request
    #[arg(long, value_name = "PERCENT")]
    cpu_percent: Option<u32>,
    /// Name of the HorizontalPodAutoscaler [default: the name of the target]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: AutoscaleArgs, context: &Context) -> Result<()> {
    if args.max < 1 {
        fail!("--max=MAXPODS is required and must be at least 1, max: {}", args.max);
    }
    if args.max < args.min {
        fail!("--max=MAXPODS must be larger or equal to --min=MINPODS, max: {}, min: {}", args.max, args.min);
    }
    let metrics = metrics(&args)?;
    let (objects, mut errors) = select_named(context, &args.resources, &args.files).await?;
    for selected in objects {
        let made = match autoscaler(&args, &metrics, &selected) {
            Ok(object) => create::made(&object, MANAGER, "autoscaled", &args.common, context).await,
            Err(error) => Err(error),
        };
        if let Err(error) = made {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

/// What the flags aim for.
fn metrics(args: &AutoscaleArgs) -> Result<Vec<Value>> {
    let share = args.cpu_percent.map(|percent| format!("{percent}%"));
    if share.is_some() && !args.cpu.is_empty() {
        fail!("--cpu-percent and --cpu are mutually exclusive");
    }
    let cpu = share.as_deref().unwrap_or(&args.cpu);
    let given = [("cpu", cpu, "m"), ("memory", args.memory.as_str(), "Mi")];
    given
        .into_iter()
        .filter(|(_, text, _)| !text.is_empty())
        .map(|(name, text, unit)| metric(name, text, unit))
        .collect()
}

/// `80%` is a utilization of the request and anything else an average value; a bare number is in `unit`.
fn metric(name: &str, text: &str, unit: &str) -> Result<Value> {
    let target = if let Some(share) = text.strip_suffix('%') {
        let Some(percent) = share.parse::<i32>().ok().filter(|percent| *percent >= 0) else {
            fail!("invalid percentage value: {share}");
        };
        json!({"type": "Utilization", "averageUtilization": percent})
    } else {
        let amount = text.parse::<f64>().map_or_else(|_| text.to_owned(), |number| format!("{number}{unit}"));
        if Quantity::parse(&amount).is_err() {
            fail!("invalid resource {name} value: {text}");
        }
        json!({"type": "AverageValue", "averageValue": amount})
    };
    Ok(json!({"type": "Resource", "resource": {"name": name, "target": target}}))
}

fn autoscaler(args: &AutoscaleArgs, metrics: &[Value], selected: &Selected) -> Result<Value> {
    let row = selected.row;
    if row.subresource("scale").is_none() {
        fail!("cannot autoscale a {}: it has no scale subresource", full_name(row, selected.name()));
    }
    let mut spec = json!({
        "maxReplicas": args.max,
        "scaleTargetRef": {"apiVersion": row.api_version(), "kind": row.kind, "name": selected.name()},
    });
    if args.min > 0 {
        spec["minReplicas"] = json!(args.min);
    }
    if !metrics.is_empty() {
        spec["metrics"] = json!(metrics);
    }
    let name = args.name.as_deref().unwrap_or(selected.name());
    Ok(json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name}, "spec": spec,
    }))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::{Value, json};

    #[tokio::test]
    async fn targets_are_shares_or_averages() {
        let web =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "default"}});
        let server = FakeServer::with(&[web]);
        let share = |name: &str, percent: i64| {
            json!({"type": "Resource", "resource":
            {"name": name, "target": {"type": "Utilization", "averageUtilization": percent}}})
        };
        let average = |name: &str, amount: &str| {
            json!({"type": "Resource", "resource":
            {"name": name, "target": {"type": "AverageValue", "averageValue": amount}}})
        };
        for (flags, expected) in [
            ("", Value::Null),
            ("--cpu-percent=80", json!([share("cpu", 80)])),
            ("--cpu=80%", json!([share("cpu", 80)])),
            ("--cpu=500m --memory=1Gi", json!([average("cpu", "500m"), average("memory", "1Gi")])),
            ("--cpu=500 --memory=200", json!([average("cpu", "500m"), average("memory", "200Mi")])),
            ("--memory=70%", json!([share("memory", 70)])),
        ] {
            let line = format!("autoscale deployment web --max=5 {flags} --dry-run=client -o json");
            let outcome = server.run(&line).await;
            let made: Value = serde_json::from_str(&outcome.out).unwrap_or_else(|e| panic!("{e}: {}", outcome.err));
            assert_eq!(made["spec"]["metrics"], expected, "{flags}");
        }
        for (flags, error) in [
            ("--cpu=80% --cpu-percent=80", "error: --cpu-percent and --cpu are mutually exclusive\n"),
            ("--cpu=x%", "error: invalid percentage value: x\n"),
            ("--memory=much", "error: invalid resource memory value: much\n"),
        ] {
            assert_eq!(server.run(&format!("autoscale deployment web --max=5 {flags}")).await.err, error, "{flags}");
        }
    }
}
