//! Processes of a cluster: started detached, found again by their pid files, stopped in order.

use super::Home;
use anyhow::{Context, anyhow, bail};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long the pods of a node that is powered off in order may take; agents give them 30 s and some for themselves.
const POWER_OFF_LIMIT: Duration = Duration::from_secs(45);
/// How often a process that should end is looked at.
const POLL: Duration = Duration::from_millis(10);
/// How much of a dead process' log is shown.
const LOG_TAIL_LINES: usize = 5;

/// Size of an allocation that goes back to the system when it is freed, in bytes: less than one of sled's buffers.
const LARGE_BYTES: &str = "1048576";
/// How many heaps the threads of a process share. By default the C library makes eight for each core, and keeps in each what the
/// busiest moment took: a third of a busy apiserver's memory.
const HEAPS: &str = "4";

/// How to start one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Names its log and pid file.
    pub name: String,
    /// What to run.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
}

/// The path of one of our binaries beside this one, or its bare name if it is not there.
pub fn program(name: &str) -> PathBuf {
    let beside = std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.join(name)));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| PathBuf::from(name))
}

/// A command for `program`. A component that is not installed beside `kubus` runs from `kubus` itself, which contains it.
pub fn command(program: &Path) -> Command {
    let is_missing_component = program.to_str().is_some_and(|name| name.starts_with("kubus-") && !name.contains('/'));
    let mut command = Command::new(if is_missing_component { Path::new("/proc/self/exe") } else { program });
    command.arg0(program);
    command
}

/// Runs a command and returns its output. What it prints to standard error becomes the error.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .env("RUST_LIB_BACKTRACE", "0")
        .output()
        .with_context(|| format!("cannot run {}", command.get_program().display()))?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("Error: "));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The id of a running process, `None` where it does not run.
pub fn running(home: &Home, name: &str) -> Option<i32> {
    noted(home, name).or_else(|| unnoted(home, name))
}

/// The same where its id was written down, which is the last step of a start. A file beside the pid file names the moment the
/// process started, since ids are used again.
pub fn noted(home: &Home, name: &str) -> Option<i32> {
    let id = std::fs::read_to_string(home.pid(name)).ok()?.trim().parse().ok()?;
    let started = std::fs::read_to_string(home.started(name)).ok()?;
    (start_time(id)? == started.trim()).then_some(id)
}

/// The same where whoever started it was killed before writing the id down: the command line stands in a file since before
/// the start. Otherwise nobody would end it, and it would hold its port and its data for ever.
fn unnoted(home: &Home, name: &str) -> Option<i32> {
    let wanted = std::fs::read(home.starting(name)).ok().filter(|line| !line.is_empty())?;
    let all = std::fs::read_dir("/proc").ok()?.flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()).find(|id| {
        // A script's line begins with its interpreter.
        std::fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| line.ends_with(&wanted))
    })
}

/// Names of all processes that were started and not forgotten.
pub fn known(home: &Home) -> Vec<String> {
    let folder = std::fs::read_dir(home.run_folder()).into_iter().flatten().flatten();
    let name = |file: std::fs::DirEntry| {
        let file = file.file_name();
        let file = file.to_str()?;
        Some(file.strip_suffix(".pid").or_else(|| file.strip_suffix(".starting"))?.to_owned())
    };
    let mut names: Vec<String> = folder.filter_map(name).collect();
    names.sort();
    names.dedup();
    names
}

/// Whoever starts or forgets a process has this.
fn turn(home: &Home) -> anyhow::Result<Flock<File>> {
    lock(&home.run_folder().join("lock"))
}

fn forget(home: &Home, name: &str) {
    for file in [home.pid(name), home.started(name), home.starting(name)] {
        // Usually one of them is not there.
        let _ = std::fs::remove_file(file);
    }
}

/// Forgets what ran before the host was started last. After a power failure its ids are other processes', which at a start
/// like the one before may even have begun at the same moment.
pub fn forget_earlier(home: &Home) -> anyhow::Result<()> {
    let Ok(boot) = std::fs::read_to_string("/proc/sys/kernel/random/boot_id") else { return Ok(()) };
    let path = home.run_folder().join("boot");
    let before = std::fs::read_to_string(&path).ok();
    if before.as_ref() == Some(&boot) {
        return Ok(());
    }
    // A home of an earlier release does not tell: its processes may run.
    if before.is_some() {
        let _turn = turn(home)?;
        for name in known(home) {
            forget(home, &name);
        }
    }
    super::home::write_private(&path, boot.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Starts a process unless it runs; `true` where it was started now.
pub fn start(home: &Home, process: &Process) -> anyhow::Result<bool> {
    // Commands and whoever watches over the processes may find at the same moment that it does not run.
    let _turn = turn(home)?;
    if noted(home, &process.name).is_some() {
        return Ok(false);
    }
    if let Some(id) = unnoted(home, &process.name) {
        return note(home, &process.name, id).map(|()| false);
    }
    let launched = launch(home, process);
    if launched.is_err() {
        forget(home, &process.name);
    }
    launched.map(|()| true)
}

/// Starts a process and writes down which it is.
fn launch(home: &Home, process: &Process) -> anyhow::Result<()> {
    let log = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(home.log(&process.name))
        .with_context(|| format!("cannot write {}", home.log(&process.name).display()))?;
    let starting = home.starting(&process.name);
    let mut line = process.program.as_os_str().as_bytes().to_vec();
    for argument in &process.arguments {
        line.push(0);
        line.extend_from_slice(argument.as_bytes());
    }
    line.push(0);
    std::fs::write(&starting, line).with_context(|| format!("cannot write {}", starting.display()))?;
    // A process group of its own: Ctrl-C in the terminal that ran `up` is not meant for the cluster.
    let mut child = super::settings::VARIABLES
        .iter()
        .fold(&mut command(&process.program), |command, name| command.env_remove(name))
        .args(&process.arguments)
        // Why a process ended must stand at the end of its log, not above a list of functions. Panics keep theirs.
        .env("RUST_LIB_BACKTRACE", "0")
        // Whole states are put together in memory now and then. The C library would keep that memory for ever once it has
        // seen such a size; with a fixed limit it gives it back.
        .env("MALLOC_MMAP_THRESHOLD_", LARGE_BYTES)
        .env("MALLOC_ARENA_MAX", HEAPS)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start {}", process.program.display()))?;
    let noted = i32::try_from(child.id()).map_err(anyhow::Error::from).and_then(|id| note(home, &process.name, id));
    if noted.is_err() {
        // Nobody would find it again, and each further attempt would leave one more. It may have ended by itself.
        let _ = child.kill();
        let _ = child.wait();
    }
    noted
}

/// Writes down which process it is.
fn note(home: &Home, name: &str, id: i32) -> anyhow::Result<()> {
    let Some(started) = start_time(id) else { bail!("{name} exited immediately\n{}", log_tail(home, name)) };
    for (path, text) in [(home.started(name), started), (home.pid(name), id.to_string())] {
        super::home::write_private(&path, format!("{text}\n").as_bytes())
            .with_context(|| format!("cannot write {}, which is needed to track {name}", path.display()))?;
    }
    // It has served its purpose.
    let _ = std::fs::remove_file(home.starting(name));
    Ok(())
}

/// Waits until nobody else has the lock of a file, and has it then.
pub fn lock(path: &Path) -> anyhow::Result<Flock<File>> {
    let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
    Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| anyhow!("cannot lock {}: {error}", path.display()))
}

/// The same without waiting.
pub fn try_lock(path: &Path) -> Option<Flock<File>> {
    Flock::lock(File::open(path).or_else(|_| File::create(path)).ok()?, FlockArg::LockExclusiveNonblock).ok()
}

/// An error with the end of its log, where a process that should run does not.
pub fn check(home: &Home, name: &str) -> anyhow::Result<()> {
    match running(home, name) {
        Some(_) => Ok(()),
        None => bail!("{name} has exited; last lines of {}:\n{}", home.log(name).display(), log_tail(home, name)),
    }
}

/// Sends a signal; nothing where it does not run.
pub fn signal(home: &Home, name: &str, signal: Signal) -> anyhow::Result<()> {
    if let Some(id) = running(home, name) {
        send(id, signal).with_context(|| format!("cannot signal {name} (process {id})"))?;
    }
    Ok(())
}

/// Signals a process. It may have exited since it was looked up, which is not an error.
pub fn send(id: i32, signal: Signal) -> nix::Result<()> {
    match kill(Pid::from_raw(id), signal) {
        Err(nix::errno::Errno::ESRCH) => Ok(()),
        other => other,
    }
}

/// Tells node agents that their host goes down and waits until their pods and they themselves have ended, as long as that may
/// take.
pub fn power_off(home: &Home, agents: &[String]) -> anyhow::Result<()> {
    for name in agents {
        signal(home, name, Signal::SIGPWR)?;
    }
    wait_until(POWER_OFF_LIMIT, || agents.iter().all(|name| running(home, name).is_none()));
    Ok(())
}

/// Asks processes to end, kills those that do not within `grace`, and forgets them.
pub fn stop(home: &Home, names: &[String], grace: Duration) -> anyhow::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    for name in names {
        signal(home, name, Signal::SIGTERM)?;
        // A stopped process takes its SIGTERM only when it goes on.
        signal(home, name, Signal::SIGCONT)?;
    }
    let alive = || names.iter().filter(|name| running(home, name).is_some()).collect::<Vec<_>>();
    wait_until(grace, || alive().is_empty());
    for name in alive() {
        signal(home, name, Signal::SIGKILL)?;
    }
    if !wait_until(grace, || alive().is_empty()) {
        bail!("these processes survived SIGKILL: {:?}", alive());
    }
    // Somebody may have started one again by now, which must be found.
    let _turn = turn(home)?;
    for name in names.iter().filter(|name| running(home, name).is_none()) {
        forget(home, name);
    }
    Ok(())
}

fn wait_until(limit: Duration, mut done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !done() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

/// When the process started, in the kernel's ticks, as text; `None` where there is none or only its remains.
fn start_time(id: i32) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The program's name may hold blanks and parentheses: the fields start after the last one.
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut fields = fields.split(' ');
    if matches!(fields.next()?, "Z" | "X") {
        return None;
    }
    fields.nth(18).map(str::to_owned)
}

fn log_tail(home: &Home, name: &str) -> String {
    let text = std::fs::read_to_string(home.log(name)).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].iter().map(|line| format!("  {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signalling_a_process_that_has_just_exited_succeeds() {
        let mut child = Command::new("true").spawn().expect("starts");
        child.wait().expect("exits");
        assert_eq!(send(child.id().cast_signed(), Signal::SIGCONT), Ok(()));
    }

    #[test]
    fn processes_are_started_once_found_again_and_stopped() {
        let folder = tempfile::tempdir().expect("folder");
        let home = Home::at(folder.path().join("home"));
        home.create().expect("folders");
        let process = Process { name: "sleeper".into(), program: "sleep".into(), arguments: vec!["600".into()] };
        assert!(start(&home, &process).expect("starts"));
        assert!(!start(&home, &process).expect("runs already"));
        let id = running(&home, "sleeper").expect("runs");
        assert_eq!(known(&home), ["sleeper"]);
        kill(Pid::from_raw(id), Signal::SIGSTOP).expect("stops");
        stop(&home, &["sleeper".into()], Duration::from_secs(5)).expect("ends");
        assert_eq!(running(&home, "sleeper"), None);
        assert!(known(&home).is_empty());
    }

    #[test]
    fn a_process_that_nobody_would_find_again_is_ended() {
        let folder = tempfile::tempdir().expect("folder");
        let home = Home::at(folder.path().join("home"));
        home.create().expect("folders");
        // No file can take the place of a folder with something in it, as none can be written on a full disk.
        std::fs::create_dir_all(home.pid("sleeper").join("full")).expect("a folder");
        let seconds = format!("600.{}", std::process::id());
        let process = Process { name: "sleeper".into(), program: "sleep".into(), arguments: vec![seconds.clone()] };
        let error = start(&home, &process).expect_err("it cannot be noted").to_string();
        assert!(error.contains("sleeper.pid"), "{error}");
        let runs = |entry: std::fs::DirEntry| {
            let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            line.split(|byte| *byte == 0).any(|word| word == seconds.as_bytes())
        };
        assert!(!std::fs::read_dir("/proc").expect("processes").flatten().any(runs));
    }

    #[test]
    fn a_process_whose_starter_was_killed_is_found_again() {
        let folder = tempfile::tempdir().expect("folder");
        let home = Home::at(folder.path().join("home"));
        home.create().expect("folders");
        let seconds = format!("601.{}", std::process::id());
        let process = Process { name: "sleeper".into(), program: "sleep".into(), arguments: vec![seconds.clone()] };
        let mut child = Command::new("sleep").arg(&seconds).spawn().expect("starts");
        std::fs::write(home.starting("sleeper"), format!("sleep\0{seconds}\0")).expect("a file");
        assert_eq!(known(&home), ["sleeper"]);
        // A new program has no command line for a moment.
        assert!(wait_until(Duration::from_secs(5), || unnoted(&home, "sleeper").is_some()));
        assert!(!start(&home, &process).expect("runs already"));
        assert_eq!(noted(&home, "sleeper"), i32::try_from(child.id()).ok());
        assert!(!home.starting("sleeper").exists());
        stop(&home, &["sleeper".into()], Duration::from_secs(5)).expect("ends");
        child.wait().expect("its end");
        assert!(known(&home).is_empty());
    }

    #[test]
    fn what_ran_before_the_host_started_is_forgotten() {
        let folder = tempfile::tempdir().expect("folder");
        let home = Home::at(folder.path().join("home"));
        home.create().expect("folders");
        let id = i32::try_from(std::process::id()).expect("an id");
        note(&home, "old", id).expect("noted");
        for _ in 0..2 {
            forget_earlier(&home).expect("a look");
            assert_eq!(running(&home, "old"), Some(id), "the host was not started again");
        }
        std::fs::write(home.run_folder().join("boot"), "another\n").expect("a file");
        forget_earlier(&home).expect("a look");
        assert!(known(&home).is_empty());
    }

    #[test]
    fn a_pid_used_by_another_process_is_not_ours() {
        let folder = tempfile::tempdir().expect("folder");
        let home = Home::at(folder.path().join("home"));
        home.create().expect("folders");
        std::fs::write(home.pid("old"), format!("{}\n", std::process::id())).expect("pid file");
        std::fs::write(home.started("old"), "1\n").expect("start file");
        assert_eq!(running(&home, "old"), None);
    }
}
