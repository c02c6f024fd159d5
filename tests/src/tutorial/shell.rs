//! The shell that runs a page's commands. `kubectl` is `kubus`, variables last from one command to the next, and
//! background jobs end with the page.

use crate::Cluster;
use crate::cluster::{program, text};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Longest time of one command, in seconds.
const COMMAND_LIMIT_S: u32 = 100;

/// Where commands are typed.
pub struct Shell {
    folder: PathBuf,
    home: PathBuf,
}

impl Shell {
    /// A shell in a folder of its own.
    pub fn new(cluster: &Cluster) -> Self {
        let folder = cluster.home().join("tutorial");
        std::fs::create_dir_all(folder.join("bin")).expect("a folder for the page's files");
        for name in ["kubectl", "kubus"] {
            std::os::unix::fs::symlink(program("kubus"), folder.join("bin").join(name)).expect("a name for our client");
        }
        // Nobody but the cluster itself knows which ports are free; pages have them in variables.
        let ports = &cluster.spec()["ingress"];
        let variables = format!("export HTTP_PORT={} HTTPS_PORT={}\n", ports["http"], ports["https"]);
        std::fs::write(folder.join(".variables"), variables).expect("the page's variables");
        Self { folder, home: cluster.home().to_owned() }
    }

    /// Writes a file of the page.
    pub fn write(&self, name: &str, content: &str) {
        let file = self.folder.join(name);
        std::fs::create_dir_all(file.parent().expect("a file is in a folder")).expect("a folder");
        std::fs::write(file, content).expect("a file of the page can be written");
    }

    /// Runs a command; gives what a terminal would show, and whether it went well.
    pub fn type_in(&self, command: &str) -> (String, bool) {
        // What a background process prints must not hold up the next command, so output goes through a file.
        let script = format!(
            "[ -f .variables ] && . ./.variables; PATH=$PWD/bin:$PATH\nset -a\n{{ {command}\n}} >.output 2>&1 </dev/null\n\
             status=$?\nset +a\njobs -p >>.background\nexport -p >.variables\nexit $status"
        );
        let status = Command::new("timeout")
            .args(["--foreground", &COMMAND_LIMIT_S.to_string(), "bash", "-c", &script])
            .current_dir(&self.folder)
            .env("KUBUS_HOME", &self.home)
            // Named clusters live below it.
            .env("HOME", &self.folder)
            .env_remove("KUBECONFIG")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .expect("a shell runs");
        let output = std::fs::read(self.folder.join(".output")).unwrap_or_default();
        (text(&output), status.success())
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let script = "[ ! -s .background ] || kill $(cat .background)";
        let ended = Command::new("bash").args(["-c", script]).current_dir(&self.folder).stderr(Stdio::null()).status();
        drop(ended);
    }
}
