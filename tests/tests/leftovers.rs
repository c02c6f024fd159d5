//! A program that is killed leaves a testbed with a cluster behind; the next command removes all of it. Needs root.

use kubus_tests::cluster::program;
use kubus_tests::testbed::{Size, Testbed};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Variable that makes this test the program that is killed.
const VICTIM: &str = "KUBUS_TEST_VICTIM";
/// Begins the line in which it says what it made.
const MADE: &str = "made ";

/// Makes a testbed, says what is to be gone later, and waits for its end.
fn wait_to_be_killed() {
    let size = Size { control_planes: 1, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().expect("a folder")).expect("a testbed");
    let host = &testbed.hosts[0];
    let process = host.process("apiserver-1").expect("an apiserver");
    println!("\n{MADE}/run/netns/{} {} /proc/{process}/exe", host.name, host.folder.display());
    // Whoever started it may be killed too.
    std::thread::sleep(Duration::from_secs(60));
}

#[test]
fn what_a_killed_program_left_is_removed() {
    if std::env::var_os(VICTIM).is_some() {
        return wait_to_be_killed();
    }
    let mut victim = Command::new(std::env::current_exe().expect("a path"))
        .args(["--exact", "leftovers::what_a_killed_program_left_is_removed", "--nocapture"])
        .env(VICTIM, "yes")
        .stdout(Stdio::piped())
        .spawn()
        .expect("this test runs again");
    let mut lines = BufReader::new(victim.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let made = lines.find_map(|line| Some(line.strip_prefix(MADE)?.to_owned()));
    victim.kill().expect("it can be killed");
    victim.wait().expect("it ends");
    let made = made.expect("the other program made a testbed");
    // A program that ended has no file, though its number may stay for a while.
    let is_there = |place: &&str| Path::new(place).exists();
    assert_eq!(made.split(' ').filter(is_there).count(), 3, "{made}");
    assert!(Testbed::remove_dead().expect("it can be removed") >= 1);
    assert_eq!(made.split(' ').filter(is_there).collect::<Vec<_>>(), Vec::<&str>::new(), "still there");
}
