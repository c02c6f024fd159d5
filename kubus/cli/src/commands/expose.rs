//! `kubus expose`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_expose/>.

use super::create::{self, CommonArgs, match_labels};
use super::overrides::OverrideArgs;
use crate::context::Context;
use crate::describe::selector_text;
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::FileArgs;
use crate::printer::full_name;
use crate::selection::{Selected, select_named};
use clap::Args;
use serde_json::{Value, json};

/// Default field manager of this command.
const MANAGER: &str = "kubectl-expose";

/// Create a Service for a pod, Deployment, ReplicaSet, ReplicationController or Service
#[derive(Args, Clone, Debug)]
pub struct ExposeArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Name of the Service [default: the name of the exposed object]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Port of the Service [default: the container's ports]
    #[arg(long, value_name = "PORT")]
    port: Option<String>,
    /// Number or name of the container port to forward to
    #[arg(long, value_name = "PORT")]
    target_port: Option<String>,
    /// Protocol: TCP, UDP or SCTP
    #[arg(long, value_name = "PROTOCOL")]
    protocol: Option<String>,
    /// Service type: ClusterIP, NodePort, LoadBalancer or ExternalName
    #[arg(long = "type", value_name = "TYPE")]
    service_type: Option<String>,
    /// Label selector of the Service [default: that of the exposed object]
    #[arg(long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Labels to set on the Service
    #[arg(short = 'l', long, value_name = "KEY=VALUE,...")]
    labels: Option<String>,
    /// Cluster IP to assign, or None for a headless Service
    #[arg(long, value_name = "ADDRESS")]
    cluster_ip: Option<String>,
    /// External IP on which the Service also accepts traffic
    #[arg(long, value_name = "ADDRESS")]
    external_ip: Option<String>,
    /// IP address to request for the load balancer
    #[arg(long, value_name = "ADDRESS")]
    load_balancer_ip: Option<String>,
    /// Session affinity: None or ClientIP
    #[arg(long, value_name = "AFFINITY")]
    session_affinity: Option<String>,
    #[command(flatten)]
    overrides: OverrideArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: ExposeArgs, context: &Context) -> Result<()> {
    let (objects, mut errors) = select_named(context, &args.resources, &args.files).await?;
    for selected in objects {
        let made = match service(&args, &selected).and_then(|service| args.overrides.apply(service)) {
            Ok(service) => create::made(&service, MANAGER, "exposed", &args.common, context).await,
            Err(error) => Err(error),
        };
        if let Err(error) = made {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

fn service(args: &ExposeArgs, selected: &Selected) -> Result<Value> {
    let (row, object) = (selected.row, &selected.object);
    if !["Pod", "Service", "ReplicationController", "Deployment", "ReplicaSet"].contains(&row.kind) {
        fail!("cannot expose a {}", full_name(row, selected.name()));
    }
    let selector = match (&args.selector, row.kind) {
        (Some(selector), _) => match_labels(selector)?["matchLabels"].clone(),
        (None, "Pod") => object["metadata"]["labels"].clone(),
        (None, _) => simple_selector(object)?,
    };
    if selector.as_object().is_none_or(serde_json::Map::is_empty) {
        fail!("couldn't retrieve selectors via --selector flag or introspection: the {} has no labels", row.singular);
    }
    let ports = ports(args, object)?;
    let labels = match &args.labels {
        Some(labels) => match_labels(labels)?["matchLabels"].clone(),
        None => object["metadata"]["labels"].clone(),
    };
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": args.name.as_deref().unwrap_or(selected.name()), "labels": labels},
        "spec": {"ports": ports, "selector": selector},
    });
    let given = [
        ("type", &args.service_type),
        ("clusterIP", &args.cluster_ip),
        ("loadBalancerIP", &args.load_balancer_ip),
        ("sessionAffinity", &args.session_affinity),
    ];
    for (key, value) in given {
        if let Some(value) = value {
            service["spec"][key] = json!(value);
        }
    }
    if let Some(address) = &args.external_ip {
        service["spec"]["externalIPs"] = json!([address]);
    }
    Ok(service)
}

/// An equality-based selector, the only kind that a Service supports.
fn simple_selector(object: &Value) -> Result<Value> {
    let selector = &object["spec"]["selector"];
    let expressions = selector["matchExpressions"].as_array().is_some_and(|list| !list.is_empty());
    if expressions {
        let text = selector_text(object).unwrap_or_default();
        fail!("couldn't convert expressions - \"{text}\" to map-based selector format");
    }
    Ok(selector.get("matchLabels").unwrap_or(selector).clone())
}

fn ports(args: &ExposeArgs, object: &Value) -> Result<Vec<Value>> {
    let of_target = |port: i64| match args.target_port.as_deref() {
        Some(text) => text.parse::<u16>().map_or_else(|_| json!(text), |number| json!(number)),
        None => json!(port),
    };
    let protocol = |own: &str| args.protocol.clone().unwrap_or_else(|| own.to_owned());
    let wanted: Vec<(i64, String)> = match &args.port {
        Some(text) => {
            let numbers = text.split(',').map(|port| {
                let number = port.parse::<u16>().map_err(|_| CliError::message(format!("invalid port {port:?}")))?;
                Ok((i64::from(number), protocol("TCP")))
            });
            numbers.collect::<Result<_>>()?
        }
        None => of_object(object).into_iter().map(|(port, own)| (port, protocol(&own))).collect(),
    };
    if wanted.is_empty() {
        fail!("couldn't find port via --port flag or introspection");
    }
    let several = wanted.len() > 1;
    let port = |(i, (port, protocol)): (usize, &(i64, String))| {
        let mut entry = json!({"port": port, "protocol": protocol, "targetPort": of_target(*port)});
        if several {
            entry["name"] = json!(format!("port-{}", i + 1));
        }
        entry
    };
    Ok(wanted.iter().enumerate().map(port).collect())
}

/// Ports and protocols of an object's containers, or of a service.
fn of_object(object: &Value) -> Vec<(i64, String)> {
    let protocol = |port: &Value| port["protocol"].as_str().unwrap_or("TCP").to_owned();
    let listed = |list: &Value, key: &str| -> Vec<(i64, String)> {
        let ports = list.as_array().into_iter().flatten();
        ports.filter_map(|port| Some((port[key].as_i64()?, protocol(port)))).collect()
    };
    let spec = &object["spec"];
    if spec["ports"].is_array() {
        return listed(&spec["ports"], "port");
    }
    let pod = spec.get("template").map_or(spec, |template| &template["spec"]);
    let containers = pod["containers"].as_array().into_iter().flatten();
    containers.flat_map(|container| listed(&container["ports"], "containerPort")).collect()
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::{Value, json};

    fn controller() -> Value {
        json!({"apiVersion": "v1", "kind": "ReplicationController",
            "metadata": {"name": "board", "namespace": "default", "labels": {"run": "board"}},
            "spec": {"selector": {"run": "board"}, "template": {"spec": {"containers":
                [{"name": "c", "image": "x", "ports": [{"containerPort": 8080}]}]}}}})
    }

    #[tokio::test]
    async fn a_service_finds_the_pods_of_what_it_exposes() {
        let server = FakeServer::with(&[controller()]);
        let outcome =
            server.run("expose rc board --type=LoadBalancer --name board-http --dry-run=client -o json").await;
        let service: Value = serde_json::from_str(&outcome.out).unwrap_or_else(|e| panic!("{e}: {}", outcome.err));
        assert_eq!(service["metadata"], json!({"name": "board-http", "labels": {"run": "board"}}));
        let port = json!({"port": 8080, "protocol": "TCP", "targetPort": 8080});
        assert_eq!(service["spec"], json!({"ports": [port], "selector": {"run": "board"}, "type": "LoadBalancer"}));
        let outcome = server.run("expose rc board --type=LoadBalancer --name board-http").await;
        assert_eq!(outcome.out, "service/board-http exposed\n");
    }
}
