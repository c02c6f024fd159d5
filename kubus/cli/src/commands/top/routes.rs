//! `kubus top route`: the rate, errors and latency of Ingresses and Gateway routes. kubectl has no equivalent.

use super::history::bar;
use crate::commands::history::time;
use crate::context::{Context, Query};
use crate::error::Result;
use crate::printer::tabwriter::TabWriter;
use crate::{fail, resource_args};
use clap::{Args, ValueEnum};
use kubus_telemetry::{ROUTES_PATH, RouteCounts, RouteHistory, RouteKey, RouteSeries};
use std::cmp::Reverse;

const SPARKLINE_POINTS: u32 = 15;

/// Flags of `top route`.
#[derive(Args, Clone, Debug)]
pub(super) struct RouteArgs {
    /// An Ingress, HTTPRoute or GRPCRoute, also a deleted one, or a backend Service [default: all routes]
    #[arg(value_name = "[TYPE/]NAME", conflicts_with = "all_namespaces")]
    name: Option<String>,
    /// Show routes from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Use the requests since this long ago, or since an RFC 3339 time
    #[arg(long, value_name = "WHEN", default_value = "5m")]
    since: String,
    /// Sort by this, highest first
    #[arg(long, value_name = "COLUMN")]
    sort_by: Option<Order>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    Requests,
    Errors,
    Latency,
}

/// The total requests of each route of a namespace, in the windows that began at or after `since`.
pub(crate) async fn requests_since(context: &Context, namespace: &str, since: jiff::Timestamp) -> Result<RouteHistory> {
    context
        .get_typed(ROUTES_PATH, Query::new().with("namespace", namespace).with("since", since).with("points", 1))
        .await
}

pub(super) async fn run(args: &RouteArgs, context: &Context) -> Result<()> {
    let query = Query::new()
        .with("namespace", if args.all_namespaces { "" } else { context.namespace() })
        .with("since", time("--since", &args.since, context)?)
        .with("points", SPARKLINE_POINTS);
    let word = args.name.as_deref().unwrap_or_default();
    let query = match word.split_once('/') {
        None => query.with("name", word),
        Some((_, "")) => fail!("expected TYPE/NAME, such as ingress/shop"),
        Some((kind, name)) => match resource_args::row(kind, context).await?.kind {
            "Service" => query.with("service", name),
            kind => query.with("kind", kind).with("name", name),
        },
    };
    let mut history: RouteHistory = context.get_typed(ROUTES_PATH, query).await?;
    for missing in &history.missing_nodes {
        context.console.warn(&format!("no requests from node {}: {}", missing.node, missing.reason));
    }
    if history.series.is_empty() {
        context.console.error_line("No requests found. Only the built-in Ingress controller counts them.");
        return Ok(());
    }
    history.series.sort_by_key(|series| {
        Reverse(args.sort_by.map(|order| match order {
            Order::Requests => series.total().requests,
            Order::Errors => series.total().errors,
            Order::Latency => series.total().latency_ms(0.99).into(),
        }))
    });
    let mut writer = TabWriter::for_tables();
    let mut write = |namespace: &str, rest: &str| match args.all_namespaces {
        true => writer.write(&format!("{namespace}\t{rest}\n")),
        false => writer.write(&format!("{rest}\n")),
    };
    if !args.no_headers {
        write("NAMESPACE", "NAME\tBACKEND\tREQUESTS\tTOTAL\tRATE\tERRORS\t5XX\t4XX\tP50\tP95\tP99");
    }
    history.series.iter().for_each(|series| write(&series.key.namespace, &row(&history, series)));
    context.console.print(&writer.flush());
    Ok(())
}

fn row(history: &RouteHistory, series: &RouteSeries) -> String {
    let RouteKey { kind, name, service, port, .. } = &series.key;
    let total = series.total();
    let busiest = series.points.iter().map(|point| point.counts.requests).max().unwrap_or(1);
    let sparkline = |share: &dyn Fn(&RouteCounts) -> f32| -> String {
        let steps = (history.since_ms..history.until_ms).step_by(history.step_ms.max(1) as usize);
        let points = steps.map(|at_ms| series.points.iter().find(|point| point.at_ms == at_ms));
        points.map(|point| point.map_or('·', |point| bar(share(&point.counts)))).collect()
    };
    let percent = |count: u64| match count as f64 * 100.0 / total.requests.max(1) as f64 {
        rare if count > 0 && rare < 0.1 => "<0.1%".to_owned(),
        share => format!("{share:.1}%"),
    };
    let cells = [
        if kind.is_empty() { "<other>".to_owned() } else { format!("{kind}/{name}") },
        if service.is_empty() { "<none>".to_owned() } else { format!("{service}:{port}") },
        sparkline(&|counts| counts.requests as f32 / busiest as f32),
        total.requests.to_string(),
        format!("{:.2}/s", total.requests as f64 * 1e3 / (history.until_ms - history.since_ms).max(1) as f64),
        sparkline(&|counts| counts.errors as f32 / counts.requests as f32),
        percent(total.errors),
        percent(total.client_errors),
        [0.5, 0.95, 0.99].map(|share| total.latency_text(share)).join("\t"),
    ];
    cells.join("\t")
}
