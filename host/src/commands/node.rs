//! `kubus node`: adds, deletes, stops and starts the nodes of this machine.

use crate::commands::{down, node_data};
use crate::config::spec::ClusterSpec;
use crate::processes::process::{self, start};
use crate::processes::{components, configuration, shutdown};
use crate::progress::{print_line, step};
use crate::security::pki;
use crate::{Home, NodeArgs, NodeCommand, Runtime, connection, home};
use anyhow::{Context, bail};
use k8s_openapi::api::core::v1::Node;
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, HasMetadata, Unless};
use kubus_proto::{Reason, subject};
use std::time::{Duration, Instant};

/// Timeout for a new node to become Ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Grace period for a node agent to exit.
const GRACE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(25);

pub async fn run(args: NodeArgs, home: Home) -> anyhow::Result<()> {
    // The spec is loaded first, because a missing home cannot be locked.
    let spec = ClusterSpec::existing(&home)?;
    if let NodeCommand::List = args.command {
        return list(&spec, &home).await;
    }
    let _lock = home::lock(&home)?;
    // Reload under the lock: its previous holder may have deleted a node, which must not come back.
    let mut spec = ClusterSpec::existing(&home)?;
    if spec.runtime == Runtime::Sim {
        bail!("simulated nodes share one process; set their number with: kubus up --nodes N");
    }
    match args.command {
        NodeCommand::List => Ok(()),
        NodeCommand::Add => {
            let name = spec.add_node()?;
            spec.save(&home)?;
            configuration::write_configuration(&spec, &home)?;
            start_agent(&spec, &home, &name).await
        }
        NodeCommand::Start { name } => {
            spec.node_mut(&name)?.stopped = false;
            spec.save(&home)?;
            start_agent(&spec, &home, &name).await
        }
        NodeCommand::Stop { name, graceful } => {
            spec.node_mut(&name)?.stopped = true;
            spec.save(&home)?;
            let progress = step(format!("Stopping node {name}"));
            if graceful {
                shutdown::power_off(&home, &[agent(&name)], |waiting| progress.report(waiting))?;
            }
            process::stop(&home, &[agent(&name)], GRACE)?;
            if graceful {
                down::terminate_remaining(&spec, &home, &["--node", &name])?;
            }
            down::containers(&spec, "halt", &["--node", &name])?;
            progress.done(format!("Stopped node {name}"));
            Ok(())
        }
        NodeCommand::Delete { name, delete_data } => {
            let check_data = || if delete_data { Ok(()) } else { node_data::refuse_loss(&home, Some(&name)) };
            check_data()?;
            // Mark it stopped first, so that the supervisor does not restart it.
            spec.node_mut(&name)?.stopped = true;
            spec.save(&home)?;
            let progress = step(format!("Deleting node {name}"));
            process::stop(&home, &[agent(&name)], GRACE)?;
            // The agent may have created a volume meanwhile.
            check_data().with_context(|| format!("node {name} is stopped, but not deleted"))?;
            down::containers(&spec, "purge", &["--node", &name])?;
            delete_object(&home, &name).await?;
            spec.nodes.retain(|node| node.name != name);
            spec.revoked.push(pki::public_key(&home, &subject::node_identity(&name))?);
            spec.save(&home)?;
            configuration::write_configuration(&spec, &home)?;
            let _ = std::fs::remove_file(home.credentials(&subject::node_identity(&name)));
            down::remove_node_data(&spec, &home, &name)?;
            progress.done(format!("Deleted node {name}"));
            Ok(())
        }
    }
}

fn agent(node: &str) -> String {
    format!("nodeagent-{node}")
}

async fn list(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    // The names come from the spec. If the API server is down, the addresses show as `<none>`.
    let nodes = objects(home).await.unwrap_or_default();
    for node in &spec.nodes {
        let status = nodes.iter().find(|object| object.name() == node.name).and_then(|object| object.status.as_ref());
        let mut addresses = status.into_iter().flat_map(|status| status.addresses.iter().flatten());
        let internal = addresses.find(|entry| entry.type_ == "InternalIP");
        print_line!("{}\t{}", node.name, internal.map_or("<none>", |entry| entry.address.as_str()));
    }
    Ok(())
}

async fn objects(home: &Home) -> anyhow::Result<Vec<Node>> {
    Ok(Api::<Node>::all(&connection::connect(home).await?).list().await?)
}

async fn start_agent(spec: &ClusterSpec, home: &Home, name: &str) -> anyhow::Result<()> {
    let progress = step(format!("Starting node {name}"));
    start(home, &components::node_agent(spec, home, name))?;
    let bus = connection::connect(home).await?;
    let deadline = Instant::now() + READY_TIMEOUT;
    while Instant::now() < deadline {
        process::check(home, &agent(name))?;
        if connection::ready_nodes(&bus).await.is_ok_and(|ready| ready.iter().any(|r| r == name)) {
            progress.done(format!("Node {name} is Ready"));
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    bail!("node {name} is not Ready after {} s; see {}", READY_TIMEOUT.as_secs(), home.log(&agent(name)).display())
}

async fn delete_object(home: &Home, name: &str) -> anyhow::Result<()> {
    let bus = connection::connect(home).await?;
    let deleted = Api::<Node>::all(&bus).delete(name, &DeleteOptions::default()).await;
    deleted.unless(Reason::NotFound).map(drop).with_context(|| format!("cannot delete node {name}"))
}
