//! The scenarios in `tests/simulation/scenarios/`. Lines that start with `>` are the expected decisions.
//!
//! ```text
//! 3 members, address on 2
//! 15 s: 1 starved 200, 3 lossy 5
//! > leader 1 2
//! 10 s:
//! ```

use super::fault::Fault;
use super::world::{Decisions, World};
use std::path::Path;
use std::time::Duration;

fn describe(decisions: &Decisions) -> Vec<String> {
    let line = |title: &str, ids: Vec<&u64>| ids.iter().fold(format!("> {title}"), |line, id| format!("{line} {id}"));
    let mut lines =
        vec![line("leader", decisions.leaders.iter().collect()), line("address", decisions.holders.iter().collect())];
    if !decisions.unready.is_empty() {
        lines.push(line("unready", decisions.unready.iter().collect()));
    }
    lines.extend(decisions.relays.iter().map(|(member, via)| format!("> relay to {member} through {via}")));
    let service = match (decisions.last_gap.as_secs(), decisions.gap.as_secs()) {
        (5.., _) => "not served",
        (_, ..5) => "served within 5 s",
        (_, ..10) => "served within 10 s",
        _ => "served after more than 10 s",
    };
    lines.push(format!("> {service}"));
    lines
}

/// The text of a scenario, with the decisions of this build.
fn run(text: &str) -> String {
    let mut world = None;
    let mut lines = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('>')) {
        lines.push(line.to_owned());
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let number = |text: &str| text.parse::<u64>().unwrap_or_else(|_| panic!("`{line}` needs a number at `{text}`"));
        if let Some((size, holder)) = line.split_once(" members, address on ") {
            world = Some(World::start(0, number(size), number(holder)));
            continue;
        }
        let (seconds, faults) = line.split_once(" s:").unwrap_or_else(|| panic!("`{line}` is no phase"));
        let faults = faults.split(',').map(str::trim).filter(|fault| !fault.is_empty());
        let faults: Vec<Fault> = faults.map(str::parse).collect::<Result<_, _>>().expect("known faults");
        let world = world.as_mut().expect("a line with the members comes first");
        lines.extend(describe(&world.run(&faults, Duration::from_secs(number(seconds)))));
    }
    lines.join("\n") + "\n"
}

#[test]
fn scenario_files_have_their_expected_decisions() {
    crate::log();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let files: Vec<_> = directory.read_dir().expect("the scenarios").map(|file| file.expect("a file").path()).collect();
    assert!(!files.is_empty());
    for file in files {
        let expected = std::fs::read_to_string(&file).expect("a scenario");
        let actual = run(&expected);
        if std::env::var_os("KUBUS_REWRITE").is_some() {
            std::fs::write(&file, &actual).expect("written");
        } else {
            assert!(actual == expected, "{} differs; KUBUS_REWRITE=1 replaces it with:\n{actual}", file.display());
        }
    }
}
