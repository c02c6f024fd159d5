//! The compose file: a cluster whose hosts are containers. The image is built on this machine's own libraries and Docker
//! binaries, since tests have no registry.

use kubus_tests::cluster::{program, text};
use kubus_tests::images;
use kubus_tests::testbed::command::output;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const IMAGE: &str = "kubus-compose-test";
pub const BASE: &str = "kubus-compose-test-base";
const PROJECT: &str = "kubus-compose-test";
/// Not the one that a cluster of this machine's owner has.
const SUBNET: &str = "10.203.87";
const LIMIT: Duration = Duration::from_secs(120);
const HOSTS: [&str; 4] = ["control-1", "control-2", "control-3", "node-1"];
/// What the packages of the real image would install.
pub const BORROWED: [&str; 5] = ["/usr/bin", "/usr/sbin", "/usr/lib", "/usr/libexec", "/etc/alternatives"];

fn project(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/compose").join(file)
}

fn ok(command: &mut Command) {
    output(command).unwrap_or_else(|error| panic!("{error:#}"));
}

/// An image with a shell and the libraries that Kubus' programs are linked to.
pub fn make_base(folder: &Path) {
    let script = r#"
        set -e; root=$1/root; mkdir -p "$root/bin" "$root/tmp" "$root/etc" "$root/lib64" "$root/var" "$root/run"; shift
        ln -s ../run "$root/var/run"; cp /etc/protocols /etc/passwd /etc/group "$root/etc/"
        cp /bin/busybox "$root/bin/"
        for name in sh cat mv sleep hostname mkdir rm; do ln -sf busybox "$root/bin/$name"; done
        for library in $(ldd "$@" | sed -n 's/.* \(\/[^ ]*\) (.*/\1/p; s/^\t\(\/[^ ]*\) (.*/\1/p' | sort -u); do
            mkdir -p "$root$(dirname "$library")"; cp -L "$library" "$root$library"
        done
        tar -C "$root" -c . | docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin' - "$BASE"
    "#;
    let programs = ["kubus", "kubus-apiserver", "kubus-nodeagent", "kubus-gateway"].map(program);
    ok(Command::new("sh").args(["-c", script, "sh"]).arg(folder).args(programs).env("BASE", BASE));
}

/// The cluster's containers, gone with everything they made when the test ends.
struct Compose {
    data: PathBuf,
}

impl Compose {
    fn command(&self, arguments: &[&str]) -> Command {
        let is_plugin = Command::new("docker").args(["compose", "version"]).output().is_ok_and(|o| o.status.success());
        let mut command = Command::new(if is_plugin { "docker" } else { "docker-compose" });
        command
            .args(is_plugin.then_some("compose"))
            .args(["--project-name", PROJECT, "--file"])
            .arg(project("compose.yaml"))
            .arg("--file")
            .arg(self.data.join("borrowed.json"))
            .args(arguments);
        command.env("KUBUS_IMAGE", IMAGE).env("KUBUS_DATA", &self.data).env("KUBUS_SUBNET", SUBNET);
        // A daemon that itself runs in a container may lack a capability, and then starts no privileged one.
        command.env("KUBUS_PRIVILEGED", "false");
        command
    }

    fn kubus(&self, line: &str) -> Output {
        let words: Vec<&str> = ["exec", "-T", "control-1", "kubus"].into_iter().chain(line.split(' ')).collect();
        self.command(&words).output().expect("docker runs")
    }

    fn wait(&self, line: &str, is_so: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + LIMIT;
        loop {
            let output = self.kubus(line);
            let out = text(&output.stdout);
            if output.status.success() && is_so(&out) {
                return out;
            }
            if Instant::now() > deadline {
                let logs = text(&self.command(&["logs", "--tail", "12"]).output().expect("docker runs").stdout);
                let events = text(&self.kubus("get events").stdout);
                panic!("{line}: {out}{}\n{events}\n{logs}", text(&output.stderr));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Compose {
    fn drop(&mut self) {
        _ = self.command(&["down", "--volumes", "--timeout", "1"]).output();
        _ = std::fs::remove_dir_all(&self.data);
        _ = Command::new("docker").args(["image", "rm", IMAGE, BASE]).output();
    }
}

#[test]
fn containers_form_a_cluster() {
    images::ensure();
    let data = std::env::temp_dir().join(format!("{PROJECT}-{}", std::process::id()));
    std::fs::create_dir_all(&data).expect("a folder");
    let compose = Compose { data };
    make_base(&compose.data);
    let volumes = BORROWED.map(|path| format!("{path}:{path}:ro"));
    let services: serde_json::Map<_, _> =
        HOSTS.iter().map(|host| ((*host).to_owned(), serde_json::json!({"volumes": volumes}))).collect();
    std::fs::write(compose.data.join("borrowed.json"), serde_json::json!({"services": services}).to_string())
        .expect("a file");
    let folder = program("kubus").parent().expect("a folder").to_owned();
    let mut build = Command::new(project("build.sh"));
    ok(build.arg(folder).env("IMAGE", IMAGE).env("BASE", BASE).env("PACKAGES", "").env("DOCKER_BUILDKIT", "0"));
    ok(&mut compose.command(&["up", "--detach"]));
    compose.wait("get nodes --no-headers", |out| out.matches(" Ready").count() == 4);
    let members = compose.wait("member list", |out| out.lines().count() == 4);
    assert!(members.contains("true"), "{members}");
    for host in HOSTS {
        let archive = compose.data.join(host).join("image.tar");
        ok(Command::new("docker").args(["save", "nginx:1.14.2", "--output"]).arg(&archive));
        ok(compose.command(&["exec", "-T", host, "docker", "load", "--input"]).arg(&archive));
    }
    assert!(compose.kubus("create deployment web --image=nginx:1.14.2 --replicas=4").status.success());
    compose.wait("get deployment web --no-headers", |out| out.contains("4/4"));
    for (name, host) in [("server", "control-2"), ("client", "node-1")] {
        let run = format!(r#"run {name} --image=nginx:1.14.2 --overrides={{"spec":{{"nodeName":"{host}"}}}}"#);
        assert!(compose.kubus(&run).status.success());
    }
    assert!(compose.kubus("expose pod server --port=80").status.success());
    let request = "exec client -- busybox timeout 5 busybox wget -qO- http://server";
    compose.wait(request, |out| out.contains("nginx 1.14.2"));
    // A container that ends is a host that restarts: it finds its home again.
    ok(&mut compose.command(&["kill", "control-1"]));
    ok(&mut compose.command(&["up", "--detach"]));
    compose.wait("get nodes --no-headers", |out| out.matches(" Ready").count() == 4);
    // So it is when all are made anew, as after a night without power.
    ok(&mut compose.command(&["down", "--timeout", "5"]));
    ok(&mut compose.command(&["up", "--detach"]));
    compose.wait("scale deployment web --replicas=5", |_| true);
    compose.wait("get deployment web --no-headers", |out| out.contains("5/5"));
    compose.wait(request, |out| out.contains("nginx 1.14.2"));
}
