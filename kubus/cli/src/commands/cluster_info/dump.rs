//! `kubus cluster-info dump`: dumps the nodes, and the namespaces' objects and pod logs.

use crate::commands::{logs, pod_of};
use crate::console::Console;
use crate::context::{Context, Query};
use crate::error::{CliError, Result, go_error_text};
use crate::printer::OutputArgs;
use clap::Args;
use kubus_proto::KindRow;
use kubus_proto::kinds::{
    daemon_set, deployment, event, namespace, node, pod, replica_set, replication_controller, service,
};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The kinds dumped for each namespace, with kubectl's file names.
const KINDS: [(&str, &KindRow); 7] = [
    ("events", &event::ROW),
    ("replication-controllers", &replication_controller::ROW),
    ("services", &service::ROW),
    ("daemonsets", &daemon_set::ROW),
    ("deployments", &deployment::ROW),
    ("replicasets", &replica_set::ROW),
    ("pods", &pod::ROW),
];

/// Dump nodes, workloads, events and pod logs for debugging
#[derive(Args, Clone, Debug)]
pub(super) struct DumpArgs {
    /// Namespaces to dump [default: the current namespace and kube-system]
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Dump all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Directory to write the files to, or - for standard output
    #[arg(long, value_name = "DIR", default_value = "-")]
    output_directory: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the command.
pub(super) async fn run(args: &DumpArgs, context: &Context) -> Result<()> {
    let directory = (args.output_directory != "-" && !args.output_directory.is_empty())
        .then(|| PathBuf::from(&args.output_directory));
    let output = match (&args.output.output, &args.output.template) {
        (None, None) => OutputArgs { output: Some("json".to_owned()), ..args.output.clone() },
        _ => args.output.clone(),
    };
    let printer = output.parse()?;
    let ending = if output.output.as_deref() == Some("yaml") { "yaml" } else { "json" };
    let write = |file: &str, text: &str| write(directory.as_deref(), file, text, context);
    let list = async |row: &'static KindRow, namespace: &str| -> Result<Value> {
        Ok(output.shown(context.list(row, namespace, Query::new()).await?))
    };
    write(&format!("nodes.{ending}"), &printer.render(&list(&node::ROW, "").await?)?)?;
    let namespaces = match (args.all_namespaces, args.namespaces.is_empty()) {
        (true, _) => {
            let all = list(&namespace::ROW, "").await?;
            let names =
                all["items"].as_array().into_iter().flatten().filter_map(|item| item["metadata"]["name"].as_str());
            names.map(str::to_owned).collect()
        }
        (false, false) => args.namespaces.clone(),
        (false, true) => vec!["kube-system".to_owned(), context.namespace().to_owned()],
    };
    for namespace in &namespaces {
        let mut pods = Vec::new();
        for (file, row) in KINDS {
            let mut found = list(row, namespace).await?;
            write(&format!("{namespace}/{file}.{ending}"), &printer.render(&found)?)?;
            if std::ptr::eq(row, &pod::ROW)
                && let Value::Array(items) = found["items"].take()
            {
                pods = items;
            }
        }
        for pod in &pods {
            let name = pod_of::name_of(pod);
            let text = logs_of(pod, namespace, context).await;
            write(&format!("{namespace}/{name}/logs.txt"), &text)?;
        }
    }
    if let Some(directory) = &directory {
        context.console.line(&format!("Cluster info dumped to {}", directory.display()));
    }
    Ok(())
}

/// The logs of all containers of a pod, with errors in place of those that cannot be read.
async fn logs_of(pod: &Value, namespace: &str, context: &Context) -> String {
    let mut text = String::new();
    for container in pod_of::containers(pod, true) {
        let name = pod_of::name_of(pod);
        let logs = LogBuffer::default();
        let console =
            Console::new(Box::new(logs.clone()), Box::new(std::io::sink()), Box::new(std::io::empty()), false);
        let inner =
            Context { console: Arc::new(console), explicit_namespace: Some(namespace.to_owned()), ..context.clone() };
        text.push_str(&format!("==== START logs for container {container} of pod {namespace}/{name} ====\n"));
        if let Err(error) = logs::of_container(name, &container, &inner).await {
            text.push_str(&format!("Request log error: {error}\n"));
        }
        text.push_str(&String::from_utf8_lossy(&logs.0.lock().unwrap_or_else(PoisonError::into_inner)));
        text.push_str(&format!("==== END logs for container {container} of pod {namespace}/{name} ====\n"));
    }
    text
}

/// A buffer that captures a command's output.
#[derive(Clone, Default)]
struct LogBuffer(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for LogBuffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn write(directory: Option<&Path>, file: &str, text: &str, context: &Context) -> Result<()> {
    let Some(directory) = directory else {
        context.console.print(text);
        return Ok(());
    };
    let path = directory.join(file);
    let made = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(&path, text));
    made.map_err(|error| CliError::message(format!("open {}: {}", path.display(), go_error_text(&error))))
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use kubus_client::stream::Received;
    use kubus_proto::stream::channel;
    use serde_json::json;

    #[tokio::test]
    async fn everything_is_written_into_a_folder() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"containers": [{"name": "c"}]}});
        let server = FakeServer::with(&[pod]);
        *server.received.lock().expect("received") = vec![
            Received::Data { channel: channel::STDOUT, data: "hello\n".into() },
            Received::End { exit_code: None },
        ];
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().display().to_string();
        let outcome = server.run(&format!("cluster-info dump --output-directory={path}")).await;
        assert_eq!((outcome.out, outcome.err.as_str()), (format!("Cluster info dumped to {path}\n"), ""));
        let read =
            |file: &str| std::fs::read_to_string(directory.path().join(file)).unwrap_or_else(|e| panic!("{file}: {e}"));
        let frame = |what: &str| format!("==== {what} logs for container c of pod default/web ====\n");
        assert_eq!(read("default/web/logs.txt"), format!("{}hello\n{}", frame("START"), frame("END")));
        assert!(read("default/pods.json").contains("\"name\": \"web\"") && read("nodes.json").contains("NodeList"));
        assert!(read("kube-system/events.json").contains("\"items\": []"));
    }
}
