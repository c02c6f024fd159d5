//! Renders the result of a chaos run as Markdown and HTML.

use super::injection::Fault;
use super::outages::Outage;
use super::runner::{CHECK_FAILED, Outcome};
use crate::history::What;
use crate::testbed::Testbed;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

/// The build profile, which the cluster's binaries share with this one unless `$KUBUS_BINARIES` names others.
const BUILD: &str = if cfg!(debug_assertions) { "debug (slow, with assertions)" } else { "release" };

/// Size of a chart in pixels.
const CHART: (f64, f64) = (900.0, 160.0);
/// The minimum process lifetime for estimating memory growth.
const LONG_LIFE: Duration = Duration::from_secs(600);

/// One memory sample of a process.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Time from the start of the run.
    pub at: Duration,
    /// The component's name, such as `apiserver-1`.
    pub process: String,
    /// The PID, which changes on restart.
    pub id: i32,
    /// Resident memory in bytes.
    pub bytes: u64,
}

/// Samples the memory of every process in the cluster.
pub fn memory(testbed: &Testbed, at: Duration) -> Vec<Sample> {
    let mut samples = Vec::new();
    for host in &testbed.hosts {
        for entry in std::fs::read_dir(host.home().join("run")).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(name) = name.strip_suffix(".pid") else { continue };
            let Ok(id) = host.process(name) else { continue };
            let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
            let kilobytes =
                status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().split(' ').next()?.parse().ok());
            let Some(kilobytes) = kilobytes else { continue };
            let kilobytes: u64 = kilobytes;
            samples.push(Sample { at, process: name.to_owned(), id, bytes: kilobytes * 1024 });
        }
    }
    samples
}

/// Returns the median and the maximum.
fn spread(mut spans: Vec<f64>) -> (f64, f64) {
    spans.sort_by(f64::total_cmp);
    (spans.get(spans.len() / 2).copied().unwrap_or_default(), spans.last().copied().unwrap_or_default())
}

impl Outcome {
    /// The report as Markdown.
    pub fn markdown(&self) -> String {
        render_markdown(self)
    }

    /// The report as a self-contained HTML page with charts.
    pub fn html(&self) -> String {
        render_html(self)
    }
}

fn render_markdown(outcome: &Outcome) -> String {
    let (known, unknown) = outcome.record.writes();
    let reads = outcome.record.calls.iter().filter(|call| matches!(call.what, What::Read(_))).count();
    let build = std::env::var("KUBUS_BINARIES").map_or(BUILD.to_owned(), |directory| format!("that of `{directory}`"));
    let mut text = format!(
        "# Chaos test report\n\nSeed {}; duration {:.0} s; {known} acknowledged writes, {unknown} writes with unknown outcome, {reads} reads. \
         Build: {build}.\n\n",
        outcome.seed,
        outcome.record.length.as_secs_f64()
    );
    if outcome.changes > 0 {
        let what = "Deployment and StatefulSet rollouts, Deployment scaling, Job creation and deletion";
        let _ = writeln!(text, "Workload changes during the run: {} ({what}).\n", outcome.changes);
    }
    text.push_str("| Guarantee | Held |\n|---|---|\n");
    let mark = |kept: bool| if kept { "yes" } else { "**no**" };
    let (own, others): (Vec<_>, Vec<_>) = outcome.violations.iter().partition(|one| one.starts_with(CHECK_FAILED));
    let none = |word: &str| !others.iter().any(|violation| violation.contains(word));
    let _ = writeln!(
        text,
        "| Reads and writes are linearizable, and no acknowledged write is lost | {} |",
        mark(none("linearizable"))
    );
    let _ = writeln!(
        text,
        "| Every watcher receives every write exactly once, in the same order | {} |",
        mark(none("watcher"))
    );
    let _ = writeln!(text, "| Writes resume after every fault | {} |", mark(none("no write was acknowledged")));
    if outcome.faults.iter().any(|seen| matches!(seen.step.fault, Fault::Checked(_))) {
        let guarantee = "Unusable disks and wrong clocks are reported, history is kept, and memory is bounded";
        let _ = writeln!(text, "| {guarantee} | {} |", mark(own.is_empty()));
    }
    if let Some(looks) = outcome.duplicate_checks {
        let guarantee = "No pod, pod name or container runs twice";
        let _ = writeln!(text, "| {guarantee} ({looks} checks) | {} |", mark(none("runs twice")));
    }
    if let Some(wrong) = &outcome.pods {
        let guarantee = "All replicas recover, with no duplicate or orphaned containers";
        let _ = writeln!(text, "| {guarantee} | {} |", mark(wrong.is_empty()));
    }
    for violation in outcome.violations.iter().chain(outcome.pods.iter().flatten()) {
        let _ = writeln!(text, "\n```\n{violation}\n```");
    }
    text.push_str("\n## Write unavailability\n\nCluster: the longest interval without an acknowledged write from any client. Client: the longest interval in which a single client got no response.\n");
    text.push_str("\n| Fault | Count | Cluster, median | Cluster, max | Client, median | Client, max |\n|---|---|---|---|---|---|\n");
    let mut kinds: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
    for seen in &outcome.faults {
        let name = seen.step.fault.name();
        let kind = format!("{name}{}", if seen.hits_leader { " (leader)" } else { "" });
        kinds
            .entry(kind)
            .or_default()
            .push((seen.write_unavailability.as_secs_f64(), seen.client_unavailability.as_secs_f64()));
    }
    for (kind, spans) in kinds {
        let (times, (all, one)) = (spans.len(), spans.into_iter().unzip());
        let ((median, longest), (one_median, one_longest)) = (spread(all), spread(one));
        let _ = writeln!(
            text,
            "| {kind} | {times} | {median:.2} s | {longest:.2} s | {one_median:.2} s | {one_longest:.2} s |"
        );
    }
    outages(outcome, &mut text);
    text.push_str("\n## Faults\n\n| Start | Fault | Duration | Write unavailability |\n|---|---|---|---|\n");
    for seen in &outcome.faults {
        let fault = &seen.step.fault;
        let (at, lasts) = (seen.at.as_secs_f64(), seen.step.lasts.as_secs_f64());
        let _ =
            writeln!(text, "| {at:.1} s | {fault} | {lasts:.1} s | {:.2} s |", seen.write_unavailability.as_secs_f64());
    }
    text.push_str("\n## Memory\n\nResident memory. Growth is extrapolated from a process's longest uptime, if that was at least ten minutes. The first half is excluded, because caches fill then. Memory changes in steps at Raft log compaction, so for a short run the charts are more reliable.\n");
    text.push_str("\n| Process | Start | End | Peak | Growth per day |\n|---|---|---|---|---|\n");
    for (process, samples) in by_process(outcome) {
        let megabytes = |bytes: Option<u64>| bytes.unwrap_or_default() as f64 / 1e6;
        let (first, last) = (samples.first().map(|s| s.bytes), samples.last().map(|s| s.bytes));
        let most = samples.iter().map(|s| s.bytes).max();
        let daily = daily_growth(&samples).map_or_else(|| "–".to_owned(), |bytes| format!("{:+.0} MB", bytes / 1e6));
        let _ = writeln!(
            text,
            "| {process} | {:.0} MB | {:.0} MB | {:.0} MB | {daily} |",
            megabytes(first),
            megabytes(last),
            megabytes(most)
        );
    }
    text
}

fn outages(outcome: &Outcome, text: &mut String) {
    if outcome.outages.is_empty() {
        return;
    }
    text.push_str("\n## Worker outages\n\n| Start | Worker | Duration | Evicted pods |\n|---|---|---|---|\n");
    for Outage { at, host, is_dead, lasted, evicted } in &outcome.outages {
        let (at, lasted) = (at.as_secs_f64(), lasted.as_secs_f64());
        let what = if *is_dead { "powered off" } else { "partitioned" };
        let evicted = evicted.map_or_else(|| "unknown (API unavailable)".to_owned(), |count| count.to_string());
        let _ = writeln!(text, "| {at:.1} s | {host} {what} | {lasted:.1} s | {evicted} |");
    }
}

fn by_process(outcome: &Outcome) -> BTreeMap<&str, Vec<&Sample>> {
    let mut all: BTreeMap<&str, Vec<&Sample>> = BTreeMap::new();
    for sample in &outcome.memory {
        all.entry(&sample.process).or_default().push(sample);
    }
    all
}

/// Estimates memory growth in bytes per day, by a least-squares fit over the second half of the process's longest
/// uptime.
fn daily_growth(samples: &[&Sample]) -> Option<f64> {
    let lives = samples.chunk_by(|one, next| one.id == next.id);
    let life = lives.max_by_key(|life| life.last().map(|last| last.at - life[0].at))?;
    let (begin, end) = (life.first()?.at, life.last()?.at);
    if end - begin < LONG_LIFE {
        return None;
    }
    let later = life.iter().filter(|sample| sample.at >= begin + (end - begin) / 2);
    let points: Vec<(f64, f64)> = later.map(|sample| (sample.at.as_secs_f64(), sample.bytes as f64)).collect();
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / points.len() as f64;
    let (middle, level) = (mean(|point| point.0), mean(|point| point.1));
    let rise: f64 = points.iter().map(|(at, bytes)| (at - middle) * (bytes - level)).sum();
    let run: f64 = points.iter().map(|(at, _)| (at - middle).powi(2)).sum();
    Some(rise / run * 86_400.0)
}

fn render_html(outcome: &Outcome) -> String {
    let length = outcome.record.length.as_secs_f64().max(1.0);
    let seconds = length.ceil() as usize;
    let mut writes = vec![0_u64; seconds + 1];
    for call in &outcome.record.calls {
        if let (What::Write(_), Some(ended)) = (call.what, call.ended) {
            writes[(ended.as_secs() as usize).min(seconds)] += 1;
        }
    }
    let points: Vec<(f64, f64)> = writes.iter().enumerate().map(|(at, count)| (at as f64, *count as f64)).collect();
    let mut page = String::from(
        "<!doctype html><meta charset=utf-8><title>Chaos test report</title>\
         <style>body{font:15px system-ui;margin:2em;max-width:960px}svg{background:#f7f7f7}\
         rect{fill:#e2554422}polyline{fill:none;stroke:#2b6cb0;stroke-width:1.5}pre{white-space:pre-wrap}</style>",
    );
    page.push_str(&faults(outcome, length));
    let _ = write!(page, "<h2>Acknowledged writes per second (faults are shaded)</h2>{}", chart(&points, length));
    for (process, samples) in by_process(outcome) {
        let points: Vec<(f64, f64)> = samples.iter().map(|s| (s.at.as_secs_f64(), s.bytes as f64 / 1e6)).collect();
        let _ = write!(page, "<h3>Resident memory of {process} (MB)</h3>{}", chart(&points, length));
    }
    let _ = write!(page, "<pre>{}</pre>", outcome.markdown().replace('&', "&amp;").replace('<', "&lt;"));
    page
}

/// A line chart over the fault bands, which the page defines once for all charts.
fn chart(points: &[(f64, f64)], length: f64) -> String {
    let (width, height) = CHART;
    let most = points.iter().map(|point| point.1).fold(1.0, f64::max);
    let place =
        |(at, value): &(f64, f64)| format!("{:.1},{:.1}", at / length * width, height - value / most * (height - 20.0));
    let line: Vec<String> = points.iter().map(place).collect();
    format!(
        "<svg width={width} height={height}><use href=\"#faults\"/><polyline points=\"{}\"/><text x=4 y=14>{most:.0}</text></svg>",
        line.join(" ")
    )
}

fn faults(outcome: &Outcome, length: f64) -> String {
    let (width, height) = CHART;
    let mut svg = String::from("<svg width=0 height=0><defs><g id=faults>");
    for seen in &outcome.faults {
        let fault = &seen.step.fault;
        let [at, lasts] = [seen.at, seen.step.lasts].map(|span| span.as_secs_f64() / length * width);
        let _ = write!(svg, "<rect x={at:.1} width={lasts:.1} height={height}><title>{fault}</title></rect>");
    }
    svg + "</g></defs></svg>"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trend_is_that_of_one_long_life_after_its_beginning() {
        let sample =
            |second: u64, id, bytes| Sample { at: Duration::from_secs(second), process: "p".into(), id, bytes };
        // A short life that grows fast, and a long one that fills its caches and then grows by one byte a second.
        let mut samples: Vec<Sample> = (0..300).map(|second| sample(second, 1, second * 1_000)).collect();
        assert_eq!(daily_growth(&samples.iter().collect::<Vec<_>>()), None);
        samples.extend((300..1_301).map(|second| sample(second, 2, second + 1_000 * second.min(700))));
        let growth = daily_growth(&samples.iter().collect::<Vec<_>>()).expect("a long life");
        assert!((growth - 86_400.0).abs() < 1.0, "{growth}");
    }
}
