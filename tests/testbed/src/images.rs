//! Stand-ins for the images that tests and tutorials use, built from Debian's static busybox so that tests need no registry.

use crate::command::output;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Once;

/// Where Debian puts the static busybox.
const BUSYBOX: &str = "/bin/busybox";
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

/// Imports every image into the daemon that `docker` addresses.
pub(crate) fn import_all(docker: &dyn Fn() -> Command) {
    let make = |tags: &[&str], file: (&str, &str), command: &str| {
        import(docker(), tags[0], &root_file_system(file), command);
        for alias in &tags[1..] {
            output(docker().args(["tag", tags[0], alias])).expect("docker tags the image");
        }
    };
    for version in NGINX {
        make(&[&format!("nginx:{version}")], ("www/index.html", &format!("nginx {version}\n")), SERVER);
    }
    make(&BUSYBOX_TAGS, ("www/index.html", ""), "exec sh");
    make(&[GREETER], ("greet", GREETER_HANDLER), GREETER_SERVER);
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
    import(Command::new("docker"), tag, &archive.into_inner().expect("an archive"), binaries[0].0);
}

fn import(mut docker: Command, tag: &str, root: &[u8], command: &str) {
    let change = format!("CMD {}", serde_json::json!(["/bin/sh", "-c", command]));
    docker.args(["import", "--change", &change, "--change", "ENV PATH=/bin", "-", tag]);
    let mut docker = docker.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("docker runs");
    docker.stdin.take().expect("piped").write_all(root).expect("docker reads the image");
    assert!(docker.wait().expect("docker ends").success(), "docker import {tag}");
}

fn root_file_system((name, content): (&str, &str)) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    let busybox = std::fs::read(BUSYBOX).expect("busybox-static is installed");
    let mut add = |path: &str, content: &[u8], mode: u32| {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(mode);
        archive.append_data(&mut header, path, content).expect("a file in the image");
    };
    add("bin/busybox", &busybox, 0o755);
    add(name, content.as_bytes(), 0o755);
    add("etc/passwd", b"root:x:0:0:root:/:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n", 0o644);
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
