//! A node's log store by itself: its size, and a search for a rare term beside `zstd -dc | grep`.

use super::sample::{Format, Sample};
use anyhow::{Context, ensure};
use kubus_telemetry::archive::{Line, Lines, LogLimits, LogStore, SourceInfo};
use kubus_telemetry::{LogQuery, PodInfo, nanoseconds};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What the node agent appends at once under load.
const BATCH_BYTES: usize = 256 << 10;
/// The rare term, and the batches between two lines that have it.
const RARE: &str = "ConnectionPoolExhausted";
const RARE_BATCHES: usize = 1_000;
const DAY: Duration = Duration::from_secs(86_400);
const SEARCHES: usize = 3;

/// Stores `bytes` of logs, half in each format.
pub fn measure(bytes: usize) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = LogStore::open(&directory.path().join("store"), LogLimits { retention: 7 * DAY, disk_bytes: 1 << 40 })?;
    let (now_ns, plain, mut rare) = (nanoseconds(jiff::Timestamp::now()), directory.path().join("plain"), 0);
    std::fs::create_dir(&plain)?;
    for format in [Format::Text, Format::Json] {
        eprintln!("Storing {} MB of {format:?} lines", bytes / 2_000_000);
        let (before, file) = (store.disk_bytes(), plain.join(format!("{format:?}.zst")));
        rare += fill(&store, format, now_ns - i64::try_from(DAY.as_nanos())?, bytes / 2, &file)?;
        let ratio = |stored: u64| bytes as f64 / 2.0 / stored as f64;
        let (own, zstd) = (ratio(store.disk_bytes() - before), ratio(file.metadata()?.len()));
        println!("{format:?}: stored in 1/{own:.1} of its size; zstd -3, without times or an index, 1/{zstd:.1}");
    }
    let query = LogQuery::from_url(&format!("search={RARE}"))?;
    let own = median(|| Ok(store.search("node", &query, now_ns, Instant::now() + DAY)?.lines.len()), rare)?;
    let grep = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"zstd -dc *.zst | grep -cF "$0""#, RARE]).current_dir(&plain).env("LC_ALL", "C");
        Ok(String::from_utf8(shell.output()?.stdout)?.trim().parse()?)
    };
    let peer = median(grep, rare)?;
    let times = peer.as_secs_f64() / own.as_secs_f64();
    println!(
        "{rare} lines in {} MB: {own:.2?}; zstd -dc | grep {peer:.2?}; {times:.0} times faster",
        bytes / 1_000_000
    );
    Ok(())
}

/// Writes the same lines to the store and to `file`. Returns the number of rare ones.
fn fill(store: &LogStore, format: Format, start_ns: i64, bytes: usize, file: &Path) -> anyhow::Result<usize> {
    let name = format!("{format:?}");
    let pod =
        Arc::new(PodInfo { namespace: "shop".into(), name: name.clone(), uid: name.clone(), ..PodInfo::default() });
    let source = store.source(&name, SourceInfo { pod, container: "app".into(), attempt: 0 });
    let zstd = Command::new("zstd").args(["-q", "-3", "-o"]).arg(file).stdin(Stdio::piped()).spawn();
    let mut zstd = zstd.context("cannot run zstd; install it")?;
    let (mut input, mut sample, batches) =
        (zstd.stdin.take().context("no pipe")?, Sample::new(format, start_ns), bytes / BATCH_BYTES);
    for batch in 0..batches {
        let (mut lines, mut plain) = (Lines::default(), Vec::new());
        while plain.len() < BATCH_BYTES {
            let start = plain.len();
            plain.extend(sample.line().as_bytes());
            if start == 0 && batch % RARE_BATCHES == 0 {
                write!(plain, " {RARE}")?;
            }
            lines.push(Line { time_ns: sample.time_ns, is_stderr: false, is_partial: false, text: &plain[start..] });
            plain.push(b'\n');
        }
        store.append(&source, lines)?;
        input.write_all(&plain)?;
    }
    drop(input);
    ensure!(zstd.wait()?.success(), "zstd failed");
    Ok(batches.div_ceil(RARE_BATCHES))
}

fn median(search: impl Fn() -> anyhow::Result<usize>, expected: usize) -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..SEARCHES {
        let began = Instant::now();
        let found = search()?;
        times.push(began.elapsed());
        ensure!(found == expected, "a search found {found} of {expected} lines");
    }
    times.sort();
    Ok(times[SEARCHES / 2])
}
