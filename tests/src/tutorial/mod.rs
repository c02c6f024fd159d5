//! Pages of `docs/tutorials/` run as they stand: their files are written, their commands typed one after the other, and
//! what they print is compared with what the page shows.

mod page;
mod shell;
mod shown;

pub use page::{Page, Part};

use crate::Cluster;
use shell::Shell;
use shown::Names;
use std::time::{Duration, Instant};

/// How long a command that only looks is repeated until it shows what the page shows, in seconds; `$KUBUS_PATIENCE_S` for
/// who writes a page and is in a hurry. Back-off of failing containers and schedules by the minute take that long.
const PATIENCE_S: u64 = 150;
/// Wrong steps of a page that are told at once.
const FAILURES_LIMIT: usize = 8;
/// How often it looks.
const POLL: Duration = Duration::from_millis(300);
/// Commands that change nothing, so that they can be typed again until the cluster is where the page has it.
const LOOKING: [&str; 12] = [
    "get",
    "describe",
    "logs",
    "top",
    "exec",
    "events",
    "rollout status",
    "rollout history",
    "explain",
    "auth",
    "why",
    "history",
];

/// Follows a page on a cluster to its end and fails the test where a step shows something else than the page.
pub fn follow(page: &Page, cluster: &Cluster) {
    let shell = Shell::new(cluster);
    let patience = std::env::var("KUBUS_PATIENCE_S").ok().and_then(|seconds| seconds.parse().ok());
    let mut patience = Duration::from_secs(patience.unwrap_or(PATIENCE_S));
    let (mut names, mut failures) = (Names::default(), Vec::new());
    for part in &page.parts {
        match part {
            Part::File { name, content } => shell.write(name, content),
            Part::Step { line, command, shown } if failures.len() < FAILURES_LIMIT => {
                let command = names.in_command(command);
                eprintln!("{}:{line}: $ {command}", page.name);
                if let Err(why) = step(&shell, &command, shown, &mut names, patience) {
                    failures.push(format!("{}:{line}: $ {command}\n{why}", page.name));
                    // What follows may fail because of it; that is told, and not waited for.
                    patience = patience.min(Duration::from_secs(5));
                }
            }
            Part::Step { .. } => {}
        }
    }
    assert!(failures.is_empty(), "{}\n{}", failures.join("\n\n"), cluster.logs());
}

fn step(shell: &Shell, command: &str, shown: &str, names: &mut Names, patience: Duration) -> Result<(), String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    let line = words.join(" ").replace("kubectl ", "kubus ");
    let looks = LOOKING.iter().any(|verb| line.contains(&format!("kubus {verb}")) || line.starts_with("curl"));
    let deadline = Instant::now() + if looks { patience } else { Duration::ZERO };
    loop {
        let (output, succeeded) = shell.type_in(command);
        let why = match names.compare(shown, &output) {
            Ok(()) if succeeded || shown::is_error(shown) => return Ok(()),
            Ok(()) => format!("failed:\n{output}"),
            Err(why) => why,
        };
        if Instant::now() >= deadline {
            return Err(why);
        }
        std::thread::sleep(POLL);
    }
}
