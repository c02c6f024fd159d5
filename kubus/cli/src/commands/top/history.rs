//! `kubus top --since` and `kubus top workload`, from the usage that the nodes have stored. kubectl has no equivalent.

use super::limits::{self, Limits};
use super::{NodeArgs, PodArgs, Shape, Used};
use crate::commands::history::time;
use crate::context::{Context, Query};
use crate::error::Result;
use crate::printer::tabwriter::TabWriter;
use crate::{fail, resource_args};
use clap::Args;
use kubus_proto::duration::human;
use kubus_telemetry::{Point, Series, SeriesKey, USAGE_PATH, UsageHistory};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The steps of a sparkline, and those that a suggestion is computed from.
const SPARKLINE_POINTS: u32 = 20;
const SUGGESTION_POINTS: u32 = 200;
/// A request is the observed usage times this, and a memory limit the peak times that.
const REQUEST_MARGIN: f32 = 1.15;
const LIMIT_MARGIN: f32 = 1.5;
/// CPU usage above this share of the limit is held down by it.
const SATURATION: f32 = 0.9;
/// The smallest suggestions, in millicores and MiB.
const SMALLEST: (f32, f32) = (10.0, 16.0);
const MIB: f32 = (1 << 20) as f32;

/// Flags of `top workload`.
#[derive(Args, Clone, Debug)]
pub(super) struct WorkloadArgs {
    /// TYPE/NAME, also of a deleted workload [default: all workloads]
    #[arg(value_name = "TYPE/NAME", conflicts_with = "all_namespaces")]
    name: Option<String>,
    /// Label selector for the pods, e.g. -l app=web
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show workloads from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Use the usage since this long ago, or since an RFC 3339 time [default: 1h, or 7d with --suggest]
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Suggest requests and limits for each container
    #[arg(long)]
    suggest: bool,
    /// Sort by cpu or memory, highest first
    #[arg(long, value_name = "RESOURCE", default_value = "")]
    sort_by: String,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
}

pub(super) async fn nodes(args: &NodeArgs, context: &Context) -> Result<()> {
    if args.selector.is_some() {
        fail!("--since cannot select nodes by label; name one node, or none");
    }
    let query = Query::new().with("of", "nodes").with("node", args.name.as_deref().unwrap_or_default());
    show(query, &args.shape, false, ("NAME", |key| key.node.clone()), context).await
}

pub(super) async fn pods(args: &PodArgs, context: &Context) -> Result<()> {
    if args.selectors.field_selector.is_some() {
        fail!("--since cannot select pods by field; use -l");
    }
    let query = scope(args.all_namespaces, args.selectors.selector.as_deref(), context)
        .with("pod", args.name.as_deref().unwrap_or_default())
        .with("of", if args.containers { "containers" } else { "pods" });
    let names: Names = match args.containers {
        true => ("POD\tNAME", |key| format!("{}\t{}", key.pod, key.container)),
        false => ("NAME", |key| key.pod.clone()),
    };
    show(query, &args.shape, args.all_namespaces, names, context).await
}

pub(super) async fn workloads(args: &WorkloadArgs, context: &Context) -> Result<()> {
    let mut workload = String::new();
    if let Some(word) = &args.name {
        let Some((kind, name)) = word.split_once('/') else { fail!("expected TYPE/NAME, such as deployment/web") };
        workload = format!("{}/{name}", resource_args::row(kind, context).await?.kind);
    }
    let query = scope(args.all_namespaces, args.selector.as_deref(), context).with("workload", &workload);
    let since = args.since.clone().or(Some(if args.suggest { "7d" } else { "1h" }.to_owned()));
    let shape = Shape { sort_by: args.sort_by.clone(), no_headers: args.no_headers, show_swap: false, since };
    if !args.suggest {
        let names: Names = ("NAME", |key| key.workload.clone());
        return show(query.with("of", "workloads"), &shape, args.all_namespaces, names, context).await;
    }
    let mut history = read(query.with("of", "replicas").with("points", SUGGESTION_POINTS), &shape, context).await?;
    let namespace = if args.all_namespaces { "" } else { context.namespace() };
    let limits = limits::read(namespace, args.selector.clone(), history.since_ms, context).await;
    // A container that is killed at its start has no samples.
    for (key, _) in limits.iter().filter(|(_, limits)| limits.killed_at_bytes.is_some()) {
        if (workload.is_empty() || workload == key.workload) && history.series.iter().all(|series| series.key != *key) {
            history.series.push(Series { key: key.clone(), points: Vec::new() });
        }
    }
    let row = |Series { key, points }: &Series| {
        let observed = human(points.len() as i64 * history.step_ms / 1_000);
        let limits = limits.get(key).copied().unwrap_or_default();
        format!(
            "{}\t{}\t{}\t{observed}\t{}",
            key.workload,
            key.container,
            suggestion(points, limits),
            note(points, limits)
        )
    };
    let header = "NAME\tCONTAINER\tCPU-REQUEST\tMEMORY-REQUEST\tMEMORY-LIMIT\tOBSERVED-UP-TO\tNOTE";
    print(&history, (header, &shape, args.all_namespaces), row, context);
    Ok(())
}

fn scope(all_namespaces: bool, selector: Option<&str>, context: &Context) -> Query {
    let namespace = if all_namespaces { "" } else { context.namespace() };
    Query::new().with("namespace", namespace).with("labelSelector", selector.unwrap_or_default())
}

async fn read(query: Query, shape: &Shape, context: &Context) -> Result<UsageHistory> {
    shape.check()?;
    let query = query.with("since", time("--since", shape.since.as_deref().unwrap_or_default(), context)?);
    let mut history: UsageHistory = context.get_typed(USAGE_PATH, query).await?;
    for missing in &history.missing_nodes {
        context.console.warn(&format!("no usage from node {}: {}", missing.node, missing.reason));
    }
    let used = |series: &Series| Used {
        cpu_milli: (mean(&series.points, |point| point.cpu) * 1_000.0) as i64,
        memory_bytes: mean(&series.points, |point| point.memory) as i64,
        swap_bytes: None,
    };
    // The sort is stable, and the series are ordered by name.
    shape.sort(&mut history.series, |_| String::new(), used);
    Ok(history)
}

/// The header and the cells of the columns that name a series.
type Names = (&'static str, fn(&SeriesKey) -> String);

async fn show(
    query: Query,
    shape: &Shape,
    has_namespace: bool,
    (header, name): Names,
    context: &Context,
) -> Result<()> {
    let history = read(query.with("points", SPARKLINE_POINTS), shape, context).await?;
    let row = |Series { key, points }: &Series| {
        let [cpu, cpu_peak] =
            [mean(points, |point| point.cpu), peak(points, |point| point.cpu_peak)].map(|cores| cores * 1e3);
        let [memory, memory_peak] =
            [mean(points, |point| point.memory), peak(points, |point| point.memory_peak)].map(|bytes| bytes / MIB);
        let [received, sent] =
            [mean(points, |point| point.received), mean(points, |point| point.sent)].map(|bytes| bytes / 1024.0);
        // A container has neither of its own.
        let shared = match key.container.is_empty() {
            true => {
                format!("{received:.0}Ki/{sent:.0}Ki\t{:.0}Mi", points.last().map_or(0.0, |point| point.volume) / MIB)
            }
            false => "-\t-".to_owned(),
        };
        format!(
            "{}\t{}\t{cpu:.0}m/{cpu_peak:.0}m\t{}\t{memory:.0}Mi/{memory_peak:.0}Mi\t{shared}\t{}",
            name(key),
            sparkline(&history, points, |point| point.cpu),
            sparkline(&history, points, |point| point.memory),
            points.iter().map(|point| point.restarts).sum::<u32>(),
        )
    };
    let header = format!("{header}\tCPU\tAVG/PEAK\tMEMORY\tAVG/PEAK\tIN/OUT(per s)\tVOLUMES\tRESTARTS");
    print(&history, (&header, shape, has_namespace), row, context);
    Ok(())
}

fn print(
    history: &UsageHistory,
    (header, shape, has_namespace): (&str, &Shape, bool),
    row: impl Fn(&Series) -> String,
    context: &Context,
) {
    if history.series.is_empty() {
        return context.console.error_line("No usage found. A pod's first sample is stored 20 s after its start.");
    }
    let mut writer = TabWriter::for_tables();
    let mut write = |namespace: &str, rest: &str| match has_namespace {
        true => writer.write(&format!("{namespace}\t{rest}\n")),
        false => writer.write(&format!("{rest}\n")),
    };
    if !shape.no_headers {
        write("NAMESPACE", header);
    }
    history.series.iter().for_each(|series| write(&series.key.namespace, &row(series)));
    context.console.print(&writer.flush());
}

fn mean(points: &[Point], value: fn(&Point) -> f32) -> f32 {
    points.iter().map(value).sum::<f32>() / points.len().max(1) as f32
}

fn peak(points: &[Point], value: fn(&Point) -> f32) -> f32 {
    points.iter().map(value).fold(0.0, f32::max)
}

/// The bar for a share from 0 to 1.
pub(super) fn bar(share: f32) -> char {
    BARS[((share * 7.0).round() as usize).min(7)]
}

/// Scaled from zero to the series' own maximum. A step without samples is a dot.
fn sparkline(history: &UsageHistory, points: &[Point], value: fn(&Point) -> f32) -> String {
    let top = peak(points, value).max(f32::MIN_POSITIVE);
    let bar = |point: &Point| bar(value(point) / top);
    let steps = (history.since_ms..history.until_ms).step_by(history.step_ms.max(1) as usize);
    steps.map(|at_ms| points.iter().find(|point| point.at_ms == at_ms).map_or('·', bar)).collect()
}

/// The CPU request covers nine steps in ten. Memory covers the peak, since it cannot be throttled.
fn suggestion(points: &[Point], limits: Limits) -> String {
    let mut cpu: Vec<f32> = points.iter().map(|point| point.cpu * 1e3).collect();
    cpu.sort_by(f32::total_cmp);
    let usual = cpu.get((cpu.len() * 9).div_ceil(10).saturating_sub(1)).copied().unwrap_or(0.0);
    // The allocation that ends in a kill is rarely sampled.
    let memory = peak(points, |point| point.memory_peak).max(limits.killed_at_bytes.unwrap_or(0.0)) / MIB;
    let request = (memory * REQUEST_MARGIN).max(SMALLEST.1);
    let [cpu, request, limit] =
        [(usual * REQUEST_MARGIN).max(SMALLEST.0), request, (memory * LIMIT_MARGIN).max(2.0 * SMALLEST.1)]
            .map(f32::ceil);
    format!("{cpu}m\t{request}Mi\t{limit}Mi")
}

/// Why the container may need more than it was seen to use.
fn note(points: &[Point], limits: Limits) -> String {
    let is_capped =
        |cores: f32| points.iter().filter(|point| point.cpu >= cores * SATURATION).count() * 10 > points.len();
    let notes = [
        (limits.killed_at_bytes.is_some(), "OOM-killed"),
        (limits.cpu_cores.is_some_and(is_capped), "throttled at its CPU limit"),
        (limits.killed_at_bytes.is_none() && points.iter().any(|point| point.restarts > 0), "restarted"),
    ];
    let notes: Vec<&str> = notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect();
    if notes.is_empty() { "-".to_owned() } else { format!("{}; may need more", notes.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestion_allows_for_usage_that_limits_capped() {
        let points = [Point { cpu: 0.25, memory_peak: MIB, ..Point::default() }];
        let limits = Limits { killed_at_bytes: Some(64.0 * MIB), cpu_cores: Some(0.25) };
        assert_eq!(suggestion(&points, limits), "288m\t74Mi\t96Mi");
        assert_eq!(note(&points, limits), "OOM-killed, throttled at its CPU limit; may need more");
        assert_eq!(note(&points, Limits { killed_at_bytes: None, cpu_cores: Some(1.0) }), "-");
    }

    #[test]
    fn a_spike_raises_the_suggested_memory_but_not_the_cpu() {
        let mut points = vec![Point { cpu: 0.25, memory_peak: 50.0 * MIB, ..Point::default() }; 10];
        points[3] = Point { cpu: 2.0, memory_peak: 102.0 * MIB, ..points[3] };
        assert_eq!(suggestion(&points, Limits::default()), "288m\t118Mi\t153Mi");
    }

    #[test]
    fn a_sparkline_marks_steps_without_samples() {
        let history = UsageHistory { until_ms: 40, step_ms: 10, ..UsageHistory::default() };
        let points = [(0, 0.0), (10, 3.0), (30, 7.0)].map(|(at_ms, cpu)| Point { at_ms, cpu, ..Point::default() });
        assert_eq!(sparkline(&history, &points, |point| point.cpu), "▁▄·█");
    }
}
