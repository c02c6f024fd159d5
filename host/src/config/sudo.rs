//! A cluster that root runs for another user: who that is, the commands that work for them, and their files.

use super::clusters;
use crate::Home;
use kubus_os::facts::find_tool;
use nix::unistd::{Gid, Uid, User, geteuid, setfsgid, setfsuid};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The directories that sudo's `secure_path` usually has. `~/.cargo/bin` is not among them.
const SECURE_PATH: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// The user who typed `sudo kubus`.
pub fn invoker() -> Option<User> {
    let uid = Uid::from_raw(std::env::var("SUDO_UID").ok()?.parse().ok()?);
    let is_direct = std::env::var("SUDO_COMMAND").ok().is_none_or(|command| runs_kubus(&command));
    User::from_uid(uid).ok()?.filter(|_| is_direct && geteuid().is_root() && !uid.is_root())
}

/// A root shell from `sudo -i` has sudo's variables too, but its user goes on as root.
fn runs_kubus(sudo_command: &str) -> bool {
    sudo_command.split(' ').any(|word| Path::new(word).ends_with("kubus"))
}

/// The words that run this binary as root.
pub fn command() -> String {
    let binary = std::env::current_exe().unwrap_or_else(|_| "kubus".into());
    let found = find_tool("kubus").filter(|path| SECURE_PATH.iter().any(|directory| path.starts_with(directory)));
    let is_found = found.is_some_and(|path| path.canonicalize().is_ok_and(|path| path == binary));
    format!("sudo {}", if is_found { "kubus".to_owned() } else { quoted(&binary) })
}

/// [`clusters::hint_flags`] for a plain `sudo`, which resets `HOME` and drops `KUBUS_HOME`.
pub fn hint_flags(home: &Home) -> [String; 2] {
    let root_directory = User::from_uid(Uid::from_raw(0)).ok().flatten().map(|root| root.dir);
    if std::env::var_os("HOME").map(PathBuf::from) == root_directory && std::env::var_os("KUBUS_HOME").is_none() {
        return clusters::hint_flags(home);
    }
    [(); 2].map(|()| format!(" --home {}", quoted(home.root())))
}

/// Whether root has taken over this user's cluster, whose processes the user can then neither see nor stop.
pub fn is_run_by_root(home: &Home) -> bool {
    let is_denied = |path: PathBuf| {
        path.metadata().is_ok_and(|file| file.uid() == 0)
            && std::fs::File::open(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    let run_files = std::fs::read_dir(home.run_directory()).into_iter().flatten().flatten();
    run_files.map(|file| file.path()).chain([home.spec()]).any(is_denied)
}

/// Until it is dropped, this thread accesses files as another user. It must not be held across an `await`.
pub struct FileOwner(Uid, Gid);

impl FileOwner {
    /// Makes root act as the owner of `path`, or of its nearest ancestor. What it writes then belongs to that user, and a
    /// symbolic link of theirs leads nowhere that they could not write themselves.
    pub fn assume(path: &Path) -> Option<Self> {
        let nearest = path.ancestors().find_map(|ancestor| ancestor.symlink_metadata().ok())?;
        geteuid().is_root().then(|| Self(setfsuid(nearest.uid().into()), setfsgid(nearest.gid().into())))
    }
}

impl Drop for FileOwner {
    fn drop(&mut self) {
        setfsuid(self.0);
        setfsgid(self.1);
    }
}

/// A path as one word for the shell.
pub fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        true => text.into_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_shell_is_not_sudo_kubus() {
        assert!(runs_kubus("/home/a/.cargo/bin/kubus up"));
        assert!(runs_kubus("/usr/bin/env A=b kubus up"));
        assert!(!runs_kubus("/bin/bash"));
        assert!(!runs_kubus("/usr/bin/cargo xtask test"));
    }
}
