//! Stand-ins for the images that tests and tutorials use, built from Debian's static busybox so that tests need no registry.

use crate::command::output;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Once;

/// Where Debian puts the static busybox.
const BUSYBOX: &str = "/bin/busybox";
/// Docker's name for this machine's architecture.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
/// The images' creation time, fixed so that every daemon has the same image IDs.
const CREATED: &str = "2024-01-01T00:00:00Z";
/// Applets that the images have as commands.
const APPLETS: [&str; 18] = [
    "sh", "sleep", "echo", "cat", "httpd", "nc", "env", "hostname", "id", "ls", "true", "false", "kill", "touch",
    "test", "stty", "tar", "wget",
];
/// An HTTP server that exits on SIGTERM. PID 1 has no default signal actions, so a shell traps the signal.
const SERVER: &str = "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait";

/// Tags of the nginx stand-in. Each serves a page that names its version.
const NGINX: [&str; 3] = ["latest", "1.14.2", "1.16.1"];

/// The tutorials roll out one version after the other.
const BUSYBOX_TAGS: [&str; 3] = ["busybox:latest", "busybox:1.36", "busybox:1.37"];
/// An HTTP server on port 8080 that responds to every path with its host name.
const GREETER: &str = "greeter:latest";
const GREETER_SERVER: &str = "trap 'exit 0' TERM; nc -ll -p 8080 -e /greet & wait";
/// Responds to one request.
const GREETER_HANDLER: &str = r#"#!/bin/sh
while read -r line && [ -n "${line%?}" ]; do :; done
body="Hello from $(hostname)
"
printf 'HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s' "${#body}" "$body"
"#;

/// The tags of all stand-in images.
pub fn tags() -> Vec<String> {
    let nginx = NGINX.iter().map(|version| format!("nginx:{version}"));
    let others = BUSYBOX_TAGS.into_iter().chain([GREETER]);
    nginx.chain(others.map(str::to_owned)).collect()
}

/// Starts the sandbox's Docker daemon and imports every image, once per process. Panics outside the sandbox: these images
/// must not replace a contributor's own `nginx` or `busybox`.
pub fn ensure() {
    static ONCE: Once = Once::new();
    crate::require::docker();
    ONCE.call_once(|| import_all(&|| Command::new("docker")));
}

/// Loads every image into the daemon that `docker` addresses, from one archive in which they share busybox's layer.
pub(crate) fn import_all(docker: &dyn Fn() -> Command) {
    let mut archive = tar::Builder::new(Vec::new());
    let base = add_blob(&mut archive, &busybox_layer());
    let mut images = Vec::new();
    let mut add = |tags: &[&str], (name, content): (&str, &str), command: &str| {
        let mut layer = tar::Builder::new(Vec::new());
        add_file(&mut layer, name, content.as_bytes(), 0o755);
        let layers = [base.clone(), add_blob(&mut archive, &layer.into_inner().expect("a layer"))];
        let configuration = json!({"os": "linux", "architecture": ARCHITECTURE, "created": CREATED,
            "config": {"Cmd": ["/bin/sh", "-c", command], "Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": layers.each_ref().map(|digest| format!("sha256:{digest}"))}});
        let configuration = add_blob(&mut archive, configuration.to_string().as_bytes());
        images.push(json!({"Config": configuration, "RepoTags": tags, "Layers": layers}));
    };
    for version in NGINX {
        add(&[&format!("nginx:{version}")], ("www/index.html", &format!("nginx {version}\n")), SERVER);
    }
    add(&BUSYBOX_TAGS, ("www/index.html", ""), "exec sh");
    add(&[GREETER], ("greet", GREETER_HANDLER), GREETER_SERVER);
    add_file(&mut archive, "manifest.json", json!(images).to_string().as_bytes(), 0o644);
    feed(docker().args(["load", "--quiet"]), &archive.into_inner().expect("an archive"));
}

/// Adds a file that is named after its digest, and returns that.
fn add_blob(archive: &mut tar::Builder<Vec<u8>>, content: &[u8]) -> String {
    let digest = hex::encode(Sha256::digest(content));
    add_file(archive, &digest, content, 0o644);
    digest
}

fn add_file(archive: &mut tar::Builder<Vec<u8>>, path: &str, content: &[u8], mode: u32) {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    archive.append_data(&mut header, path, content).expect("a file in the archive");
}

/// Imports an image into the sandbox's daemon that holds `binary` as `/bin/<name>`, with its shared libraries.
pub fn of_binary(tag: &str, name: &str, binary: &std::path::Path) {
    of_binaries(tag, &[(name, binary)]);
}

/// The same with several binaries. They find their libraries in `/lib`, wherever the host has them.
pub fn of_binaries(tag: &str, binaries: &[(&str, &std::path::Path)]) {
    crate::require::docker();
    let mut archive = tar::Builder::new(Vec::new());
    // A Go binary may need the loader although ldd calls it static, so add what `sh` needs.
    let ldd = |binary: &std::path::Path| {
        output(Command::new("ldd").arg(binary.canonicalize().expect("the binary is installed"))).unwrap_or_default()
    };
    let mut libraries = ldd("/bin/sh".as_ref());
    for (name, binary) in binaries {
        archive.append_path_with_name(binary, format!("bin/{name}")).expect("the binary is installed");
        libraries += &format!("\n{}", ldd(binary));
    }
    let by_name = libraries.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "=>", path, _] if !name.starts_with('/') => Some((format!("lib/{name}"), path)),
        [path, ..] => Some((path.strip_prefix('/')?.to_owned(), path)),
        [] => None,
    });
    for (name, path) in by_name.collect::<std::collections::BTreeMap<_, _>>() {
        archive.append_path_with_name(path, name).expect("a shared library");
    }
    let command = format!("CMD {}", json!(["/bin/sh", "-c", binaries[0].0]));
    let import = ["import", "--change", &command, "--change", "ENV PATH=/bin", "-", tag];
    feed(Command::new("docker").args(import), &archive.into_inner().expect("an archive"));
}

fn feed(docker: &mut Command, archive: &[u8]) {
    let mut child = docker.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("docker runs");
    child.stdin.take().expect("piped").write_all(archive).expect("docker reads the archive");
    assert!(child.wait().expect("docker ends").success(), "{docker:?}");
}

fn busybox_layer() -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    add_file(&mut archive, "bin/busybox", &std::fs::read(BUSYBOX).expect("busybox-static is installed"), 0o755);
    let users = b"root:x:0:0:root:/:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n";
    add_file(&mut archive, "etc/passwd", users, 0o644);
    for applet in APPLETS {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        archive.append_link(&mut header, format!("bin/{applet}"), "busybox").expect("a link in the image");
    }
    for directory in ["tmp/", "proc/", "sys/", "dev/", "var/"] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Directory);
        header.set_size(0);
        header.set_mode(0o1777);
        archive.append_data(&mut header, directory, std::io::empty()).expect("a directory in the image");
    }
    archive.into_inner().expect("the image is whole")
}
