//! The node agent's flags for export.

use crate::destination::{Destination, HeadersError};
use crate::logs::Protocol;
use std::path::PathBuf;
use ureq::http::Uri;

// Not a doc comment, which clap would print as the command's summary.
#[derive(Clone, Debug, clap::Args)]
pub struct ExportOptions {
    /// Send logs by OTLP over HTTP, such as to http://collector:4318/v1/logs
    #[arg(long, value_name = "URL", value_parser = url, group = "export_logs")]
    export_logs_otlp: Option<Uri>,
    /// Send logs by the Elasticsearch bulk API, such as to http://search:9200/kubus/_bulk
    #[arg(long, value_name = "URL", value_parser = url, group = "export_logs")]
    export_logs_elasticsearch: Option<Uri>,
    /// File of `Name: value` lines that are sent as headers with the logs
    #[arg(long, value_name = "FILE", requires = "export_logs")]
    export_logs_headers: Option<PathBuf>,
    /// Send resource usage by Prometheus remote write, such as to http://prometheus:9090/api/v1/write
    #[arg(long, value_name = "URL", value_parser = url)]
    export_metrics: Option<Uri>,
    /// File of `Name: value` lines that are sent as headers with the usage
    #[arg(long, value_name = "FILE", requires = "export_metrics")]
    export_metrics_headers: Option<PathBuf>,
    /// The cluster's name in exported logs and usage. Without it, they have the UID of the namespace kube-system
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    export_cluster_name: Option<String>,
}

/// Where a node exports to.
#[derive(Default)]
pub struct Destinations {
    /// Its logs.
    pub logs: Option<(Protocol, Destination)>,
    /// Its resource usage.
    pub usage: Option<Destination>,
    /// The configured name of its cluster.
    pub cluster_name: Option<String>,
}

/// Where exported data comes from.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The cluster's name.
    pub cluster: String,
    /// The node's name.
    pub node: String,
}

impl ExportOptions {
    /// Fails if a file of headers cannot be used.
    pub fn destinations(&self) -> Result<Destinations, HeadersError> {
        let otlp = self.export_logs_otlp.as_ref().map(|url| (Protocol::Otlp, url));
        let logs = otlp.or(self.export_logs_elasticsearch.as_ref().map(|url| (Protocol::Elasticsearch, url)));
        let logs = logs
            .map(|(protocol, url)| Destination::new(url, self.export_logs_headers.clone()).map(|to| (protocol, to)));
        let usage = self.export_metrics.as_ref().map(|url| Destination::new(url, self.export_metrics_headers.clone()));
        Ok(Destinations {
            logs: logs.transpose()?,
            usage: usage.transpose()?,
            cluster_name: self.export_cluster_name.clone(),
        })
    }
}

fn url(text: &str) -> Result<Uri, String> {
    let url =
        text.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")) && url.path() != "/");
    match url {
        Some(url) if url.authority().is_some_and(|authority| authority.as_str().contains('@')) => {
            Err("every user of the host can read a command line; put an Authorization header in a file instead"
                .to_owned())
        }
        url => url.ok_or_else(|| "expected an http or https URL with the receiver's path".to_owned()),
    }
}

fn cluster_name(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && kubus_proto::selector::is_label_value(text);
    is_valid.then(|| text.to_owned()).ok_or("expected up to 63 letters, digits, dashes, dots and underscores")
}
