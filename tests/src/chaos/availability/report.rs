//! Renders the scenarios' part of the report.

use super::verdict::Verdict;
use std::fmt::Write;
use std::time::Duration;

const HEADER: &str = "\
# Availability under each fault

Writes, NATS and Watch are the longest intervals without a write at the API address, a response to any one NATS client,
and an event for any one watcher, including an idle one at the API address. Service and Ingress count the failures among
the requests for which a healthy pod is reachable. Ingress wait is the longest of those requests, and has the gap's target.
A scenario also fails if a healthy pod is disrupted or the history is not linearizable. A dash means not measured.

| Scenario | Passed | Targets: gap, pod | Writes | NATS | Watch | New pod | Service | Ingress | Ingress wait | Recovery |
|---|---|---|---|---|---|---|---|---|---|---|
";

/// The table of all scenarios, followed by the details of each.
pub fn markdown(seed: u64, verdicts: &[Verdict]) -> String {
    let mut text = HEADER.to_owned();
    text.extend(verdicts.iter().map(|verdict| row(verdict) + "\n"));
    let _ = writeln!(text, "\nSeed {seed}.");
    for (index, verdict) in verdicts.iter().enumerate() {
        let _ = writeln!(text, "\n## {}. {}\n\n{}", index + 1, verdict.scenario.name, details(verdict));
        if let Some(status) = &verdict.measured.status {
            let _ = writeln!(text, "\n```console\n$ kubus status\n{status}\n```");
        }
    }
    text + "\n"
}

pub(super) fn row(verdict: &Verdict) -> String {
    let Verdict { scenario, measured } = verdict;
    let seconds = |span: Option<Duration>| span.map_or("–".to_owned(), |span| format!("{:.1} s", span.as_secs_f64()));
    let mut cells = vec![
        scenario.name.to_owned(),
        if verdict.violations().is_empty() { "yes" } else { "**no**" }.to_owned(),
        format!("{} s, {} s", scenario.target.gap_limit().as_secs_f64(), scenario.target.pod_limit().as_secs()),
    ];
    let watch_gap = measured.watch_gap.map(|(gap, _)| gap);
    cells.extend([measured.write_gap, measured.nats_gap, watch_gap, measured.new_pod].map(seconds));
    cells.extend(measured.requests.iter().map(|tally| match tally.sent {
        0 => "–".to_owned(),
        sent => format!("{} of {sent}", tally.failures.len()),
    }));
    cells.extend([measured.ingress_wait(), measured.recovery].map(seconds));
    format!("| {} |", cells.join(" | "))
}

pub(super) fn details(verdict: &Verdict) -> String {
    let mut text = verdict.measured.context.clone();
    text.extend(verdict.measured.large_write.map(|write| format!(" The large write took {:.1?}.", write.duration)));
    text.extend(verdict.violations().iter().map(|violation| format!("\n- {violation}")));
    text
}
