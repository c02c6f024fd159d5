//! Cluster processes: started detached, tracked by PID files and stopped gracefully.

use crate::config::HostConfig;
use crate::{Home, file_lock};
use anyhow::{Context, bail};
use kubus_os::subprocess;
use nix::fcntl::Flock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout of a component's subcommand, which may read a whole store or remove every container.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Polling interval while waiting for a process to exit.
const POLL: Duration = Duration::from_millis(10);
/// Number of log lines shown for a process that exited.
const LOG_TAIL_LINES: usize = 5;

/// How to start one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Name of its log and PID files.
    pub name: String,
    /// The binary.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
}

impl Process {
    /// Its command line. It does not inherit the variables that set fields, so that only the saved values count.
    pub fn command(&self) -> Command {
        let mut command = command(&self.program);
        command.args(&self.arguments);
        for name in HostConfig::variables() {
            command.env_remove(name);
        }
        command
    }
}

/// The path of one of our binaries beside this one, or its bare name if it is not there.
pub fn binary_path(name: &str) -> PathBuf {
    let beside = std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.join(name)));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| PathBuf::from(name))
}

/// A command for `program`. A component that is not installed beside `kubus` runs from `kubus` itself, which contains it.
pub fn command(program: &Path) -> Command {
    let is_missing_component = program.to_str().is_some_and(|name| name.starts_with("kubus-") && !name.contains('/'));
    let mut command = Command::new(if is_missing_component { Path::new("/proc/self/exe") } else { program });
    // The daemon is the one in the spec, whichever context the user has selected since.
    command.arg0(program).env("DOCKER_CONTEXT", "default");
    command
}

/// Runs a command and returns its output. What it prints to standard error becomes the error.
pub fn output(mut command: Command) -> anyhow::Result<String> {
    command.env("RUST_LIB_BACKTRACE", "0");
    let failure = format!("cannot run {}", command.get_program().display());
    let output = subprocess::output(command, COMMAND_TIMEOUT).context(failure)?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("Error: "));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The PID of a process, if it is running.
pub fn running(home: &Home, name: &str) -> Option<i32> {
    recorded_pid(home, name).or_else(|| unrecorded_pid(home, name))
}

/// The PID from the PID file, which is written last at startup. The recorded start time guards against PID reuse.
pub fn recorded_pid(home: &Home, name: &str) -> Option<i32> {
    let id = std::fs::read_to_string(home.pid(name)).ok()?.trim().parse().ok()?;
    let started = std::fs::read_to_string(home.started(name)).ok()?;
    (start_time(id)? == started.trim()).then_some(id)
}

/// Finds a process whose parent was killed before writing the PID file, by the command line saved before the spawn.
/// Otherwise it could never be stopped, and would hold its port and data forever.
fn unrecorded_pid(home: &Home, name: &str) -> Option<i32> {
    let wanted = std::fs::read(home.starting(name)).ok().filter(|line| !line.is_empty())?;
    let all = std::fs::read_dir("/proc").ok()?.flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()).find(|id| {
        // A script's command line starts with its interpreter.
        std::fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| line.ends_with(&wanted))
    })
}

/// Names of all processes that have PID files or are starting.
pub fn known(home: &Home) -> Vec<String> {
    let directory = std::fs::read_dir(home.run_directory()).into_iter().flatten().flatten();
    let name = |file: std::fs::DirEntry| {
        let file = file.file_name();
        let file = file.to_str()?;
        Some(file.strip_suffix(".pid").or_else(|| file.strip_suffix(".starting"))?.to_owned())
    };
    let mut names: Vec<String> = directory.filter_map(name).collect();
    names.sort();
    names.dedup();
    names
}

/// Takes the lock that serializes changes to the PID files.
fn lock_pid_files(home: &Home) -> anyhow::Result<Flock<File>> {
    file_lock::lock(&home.run_directory().join("lock"))
}

fn forget(home: &Home, name: &str) {
    for file in [home.pid(name), home.started(name), home.starting(name)] {
        // Usually one of them does not exist.
        let _ = std::fs::remove_file(file);
    }
}

/// Removes the PID files of a previous boot. After a power failure their PIDs belong to other processes, which in a
/// similar boot may even have the same start time.
pub fn forget_previous_boot(home: &Home) -> anyhow::Result<()> {
    let Ok(boot) = std::fs::read_to_string("/proc/sys/kernel/random/boot_id") else { return Ok(()) };
    let path = home.run_directory().join("boot");
    let before = std::fs::read_to_string(&path).ok();
    if before.as_ref() == Some(&boot) {
        return Ok(());
    }
    // A home of an earlier release has no boot ID, and its processes may still be running.
    if before.is_some() {
        let _lock = lock_pid_files(home)?;
        for name in known(home) {
            forget(home, &name);
        }
    }
    crate::home::write_private(&path, boot.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Starts a process unless it is running, and returns whether it was started.
pub fn start(home: &Home, process: &Process) -> anyhow::Result<bool> {
    start_with_input(home, process, Stdio::null())
}

/// Like [`start`], with `input` as the standard input.
pub(super) fn start_with_input(home: &Home, process: &Process, input: Stdio) -> anyhow::Result<bool> {
    // A command and the supervisor may both find that it is not running.
    let _lock = lock_pid_files(home)?;
    if recorded_pid(home, &process.name).is_some() {
        return Ok(false);
    }
    if let Some(id) = unrecorded_pid(home, &process.name) {
        return record_pid(home, &process.name, id).map(|()| false);
    }
    let launched = launch(home, process, input);
    if launched.is_err() {
        // Earlier PID files stay: on a full disk, they could not be created again.
        _ = std::fs::remove_file(home.starting(&process.name));
    }
    launched.map(|()| true)
}

/// Opens the log of a process. If that fails, the process logs to the supervisor's file, or else nowhere.
fn open_log(home: &Home, name: &str) -> std::io::Result<File> {
    let open = |path: &Path| File::options().create(true).append(true).open(path);
    open(&home.log(name)).or_else(|error| {
        eprintln!("Starting {name} without its log {}: {error}", home.log(name).display());
        open(&home.log(crate::processes::supervise::BACKGROUND)).or_else(|_| open(Path::new("/dev/null")))
    })
}

fn is_out_of_space(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Replaces a small file. On a full disk it overwrites the existing one, which needs no new block.
fn replace(path: &Path, content: &[u8]) -> std::io::Result<()> {
    match crate::home::write_private(path, content) {
        Err(error) if is_out_of_space(&error) => {
            let file = File::options().write(true).open(path).map_err(|_| error)?;
            file.write_all_at(content, 0).and_then(|()| file.set_len(content.len() as u64))
        }
        written => written,
    }
}

/// Spawns a process and records its PID.
fn launch(home: &Home, process: &Process, input: Stdio) -> anyhow::Result<()> {
    let log = open_log(home, &process.name)?;
    let starting = home.starting(&process.name);
    let mut line = process.program.as_os_str().as_bytes().to_vec();
    for argument in &process.arguments {
        line.push(0);
        line.extend_from_slice(argument.as_bytes());
    }
    line.push(0);
    match std::fs::write(&starting, line) {
        // The file matters only if this process is killed before it has recorded the PID.
        Err(error) if is_out_of_space(&error) && home.pid(&process.name).exists() => {}
        written => written.with_context(|| format!("cannot write {}", starting.display()))?,
    }
    // Use a separate process group, so that Ctrl-C in the terminal that ran `up` does not reach the cluster.
    let mut child = process
        .command()
        // A fatal error must be the end of the log, not be followed by a backtrace. Panics keep their backtraces.
        .env("RUST_LIB_BACKTRACE", "0")
        .envs(process.name.starts_with("nats-").then(crate::processes::nats::environment).into_iter().flatten())
        .stdin(input)
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start {}", process.program.display()))?;
    let recorded =
        i32::try_from(child.id()).map_err(anyhow::Error::from).and_then(|id| record_pid(home, &process.name, id));
    if recorded.is_err() {
        // The process could not be tracked, and each retry would leak another. It may have exited already.
        let _ = child.kill();
        let _ = child.wait();
    }
    recorded
}

/// Writes the start time and PID files.
fn record_pid(home: &Home, name: &str, id: i32) -> anyhow::Result<()> {
    let Some(started) = start_time(id) else { bail!("{name} exited immediately\n{}", log_tail(home, name)) };
    for (path, text) in [(home.started(name), started), (home.pid(name), id.to_string())] {
        replace(&path, format!("{text}\n").as_bytes())
            .with_context(|| format!("cannot write {}, which is needed to track {name}", path.display()))?;
    }
    // The PID file supersedes it.
    let _ = std::fs::remove_file(home.starting(name));
    Ok(())
}

/// Records a running process under another name, so that `name` can be started again.
pub fn rename(home: &Home, name: &str, new_name: &str) -> anyhow::Result<()> {
    let _lock = lock_pid_files(home)?;
    record_pid(home, new_name, running(home, name).with_context(|| format!("{name} has exited"))?)?;
    forget(home, name);
    Ok(())
}

/// Fails with the tail of the log if the process is not running.
pub fn check(home: &Home, name: &str) -> anyhow::Result<()> {
    match running(home, name) {
        Some(_) => Ok(()),
        None => bail!("{name} has exited; last lines of {}:\n{}", home.log(name).display(), log_tail(home, name)),
    }
}

/// Signals a process if it is running.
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

/// Sends SIGTERM, then SIGKILL after `grace`, and removes the PID files.
pub fn stop(home: &Home, names: &[String], grace: Duration) -> anyhow::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    for name in names {
        signal(home, name, Signal::SIGTERM)?;
        // A stopped process handles SIGTERM only once it continues.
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
    // One may have been restarted meanwhile, and must keep its PID file.
    let _lock = lock_pid_files(home)?;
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

/// The start time of a process in clock ticks; `None` if it does not exist or is a zombie.
fn start_time(id: i32) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The command name may contain spaces and parentheses, so the fields start after the last `) `.
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut fields = fields.split(' ');
    if matches!(fields.next()?, "Z" | "X") {
        return None;
    }
    fields.nth(18).map(str::to_owned)
}

/// The last lines of a process's log, indented.
pub fn log_tail(home: &Home, name: &str) -> String {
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
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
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
    fn a_process_whose_log_cannot_be_opened_is_started() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        std::fs::remove_dir(home.root().join("logs")).expect("removes");
        let process = Process { name: "sleeper".into(), program: "sleep".into(), arguments: vec!["600".into()] };
        assert!(start(&home, &process).expect("starts"));
        stop(&home, &["sleeper".into()], Duration::from_secs(5)).expect("ends");
    }

    #[test]
    fn a_process_that_nobody_would_find_again_is_ended() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        // A non-empty directory at the path makes the write fail, as a full disk would.
        std::fs::create_dir_all(home.pid("sleeper").join("full")).expect("a directory");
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
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        let seconds = format!("601.{}", std::process::id());
        let process = Process { name: "sleeper".into(), program: "sleep".into(), arguments: vec![seconds.clone()] };
        let mut child = Command::new("sleep").arg(&seconds).spawn().expect("starts");
        std::fs::write(home.starting("sleeper"), format!("sleep\0{seconds}\0")).expect("a file");
        assert_eq!(known(&home), ["sleeper"]);
        // A new process briefly has no command line.
        assert!(wait_until(Duration::from_secs(5), || unrecorded_pid(&home, "sleeper").is_some()));
        assert!(!start(&home, &process).expect("runs already"));
        assert_eq!(recorded_pid(&home, "sleeper"), i32::try_from(child.id()).ok());
        assert!(!home.starting("sleeper").exists());
        stop(&home, &["sleeper".into()], Duration::from_secs(5)).expect("ends");
        child.wait().expect("its end");
        assert!(known(&home).is_empty());
    }

    #[test]
    fn what_ran_before_the_host_started_is_forgotten() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        let id = i32::try_from(std::process::id()).expect("an id");
        record_pid(&home, "old", id).expect("noted");
        for _ in 0..2 {
            forget_previous_boot(&home).expect("a look");
            assert_eq!(running(&home, "old"), Some(id), "the host was not started again");
        }
        std::fs::write(home.run_directory().join("boot"), "another\n").expect("a file");
        forget_previous_boot(&home).expect("a look");
        assert!(known(&home).is_empty());
    }

    #[test]
    fn a_pid_used_by_another_process_is_not_ours() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().join("home"));
        home.create().expect("folders");
        std::fs::write(home.pid("old"), format!("{}\n", std::process::id())).expect("pid file");
        std::fs::write(home.started("old"), "1\n").expect("start file");
        assert_eq!(running(&home, "old"), None);
    }
}
