//! Remote files and bases, from a git repository and an HTTP server on loopback.

use super::{compare, kustomize, temporary, write, write_layer};
use kubus_tests::cluster::{program, text};
use kubus_tests::tools;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

fn git(directory: &Path, line: &str) -> String {
    let mut command = Command::new(tools::require("git"));
    command.args(["-c", "user.name=Test", "-c", "user.email=test@example.test", "-c", "commit.gpgSign=false"]);
    let output = command.args(line.split(' ')).current_dir(directory).output().expect("git starts");
    assert!(output.status.success(), "git {line}: {}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}

/// Serves the files and repositories below `root`, and returns the URL. It never responds below `/slow/`.
fn serve(root: &Path) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (url, root) = (format!("http://{}", listener.local_addr().expect("an address")), root.to_owned());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let root = root.clone();
            std::thread::spawn(move || respond(&stream, &root));
        }
    });
    url
}

fn respond(mut stream: &TcpStream, root: &Path) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let request: Vec<&str> = head.first().map(|line| line.split(' ').collect()).unwrap_or_default();
    let [method, target, _] = request[..] else { return Ok(()) };
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if path.starts_with("/slow/") {
        return reader.read_to_end(&mut Vec::new()).map(drop);
    }
    if !path.ends_with("/info/refs") && !path.ends_with("/git-upload-pack") {
        let file = std::fs::read_to_string(root.join(&path[1..]));
        let (status, body) = file.map_or(("404 Not Found", String::new()), |body| ("200 OK", body));
        return write!(
            stream,
            "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
    }
    let mut body = vec![0; header("Content-Length: ").parse().unwrap_or_default()];
    reader.read_exact(&mut body)?;
    let mut backend = Command::new(tools::require("git"));
    backend.arg("http-backend").env("GIT_PROJECT_ROOT", root).stdin(Stdio::piped()).stdout(Stdio::piped());
    backend.envs([
        ("GIT_HTTP_EXPORT_ALL", "1"),
        ("REQUEST_METHOD", method),
        ("PATH_INFO", path),
        ("QUERY_STRING", query),
    ]);
    let mut child =
        backend.env("CONTENT_TYPE", header("Content-Type: ")).env("GIT_PROTOCOL", header("Git-Protocol: ")).spawn()?;
    child.stdin.take().expect("a pipe").write_all(&body)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n")?;
    stream.write_all(&child.wait_with_output()?.stdout)
}

/// Creates `org/shop.git`, with `org/library.git` as a submodule. Returns its first commit, which has the tag `v1`.
fn create_repositories(root: &Path, url: &str) -> String {
    let (shop, library) = (root.join("org/shop.git"), root.join("org/library.git"));
    write_layer(&library, "resources: [custom.yaml]");
    write_layer(&shop, "resources: [access.yaml]");
    write_layer(&shop.join("deploy/base"), "resources: [workloads.yaml]\nnamePrefix: one-");
    for (directory, kustomization) in [
        ("deploy/overlay", "resources: [../base, ../../library]".to_owned()),
        ("deploy/part", "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\nnameSuffix: -part".to_owned()),
        ("cycle", format!("resources: ['{url}/org/shop.git//cycle']")),
        ("outside", "resources: [link]".to_owned()),
        ("local", format!("resources: ['file://{}']", library.display())),
    ] {
        write(&shop.join(directory).join("kustomization.yaml"), kustomization);
    }
    std::os::unix::fs::symlink(&library, shop.join("outside/link")).expect("a link");
    for repository in [&library, &shop] {
        for line in ["init --initial-branch=main", "add .", "commit -m first", "tag v1"] {
            git(repository, line);
        }
    }
    let first = git(&shop, "rev-parse HEAD");
    write(&shop.join("deploy/base/kustomization.yaml"), "resources: [workloads.yaml]\nnamePrefix: two-");
    git(&shop, "-c protocol.file.allow=always submodule add ../library.git library");
    git(&shop, "commit -a -m second");
    first
}

#[test]
fn remote_bases_and_files_agree_with_kubectl() {
    let (root, directory) = (temporary(), temporary());
    let url = serve(root.path());
    let commit = create_repositories(root.path(), &url);
    write_layer(&root.path().join("files"), "");
    let (shop, local) = (format!("{url}/org/shop.git"), format!("file://{}/org/shop.git", root.path().display()));
    for (kustomization, expected) in [
        (format!("resources: ['{shop}//deploy/base']"), Some("two-web")),
        (format!("resources: ['{shop}/deploy/base?ref=v1&timeout=120']"), Some("one-web")),
        (format!("resources: ['{shop}//deploy/base?version={commit}']"), Some("one-web")),
        (format!("resources: ['{local}//deploy/base?ref=main&submodules=false']"), Some("two-web")),
        (format!("resources: ['{shop}//deploy/overlay']"), Some("kind: Backup")),
        (
            format!("resources: ['{shop}?ref=v1', '{shop}//deploy/base']\ncomponents: ['{shop}//deploy/part']"),
            Some("two-web-part"),
        ),
        (
            format!("resources: ['{url}/files/workloads.yaml']\npatches: [{{path: '{url}/files/patch.yaml'}}]"),
            Some("patched"),
        ),
        (format!("configMapGenerator: [{{name: a, files: ['{url}/files/patch.yaml']}}]"), Some("patch.yaml: |")),
        (format!("resources: ['{shop}//deploy/overlay?submodules=false']"), None),
        (format!("resources: ['{shop}?ref=missing']"), None),
        (format!("resources: ['{shop}//../..']"), None),
        (format!("resources: ['{shop}//cycle']"), None),
        (format!("resources: ['{shop}//outside']"), None),
        (format!("resources: ['{url}/missing.yaml']"), None),
    ] {
        write(
            &directory.path().join("kustomization.yaml"),
            format!("{kustomization}\nbuildMetadata: [originAnnotations]"),
        );
        let output =
            compare(directory.path(), &[]).unwrap_or_else(|difference| panic!("{kustomization}: {difference}"));
        assert_eq!(
            output.map(|it| it.contains(expected.unwrap_or_default())),
            expected.map(|_| true),
            "{kustomization}"
        );
    }
    assert!(compare(directory.path(), &[&format!("{shop}//deploy/base?ref=v1")]).expect("the same output").is_some());
}

#[test]
fn remote_bases_are_bounded_and_their_urls_stay_data() {
    let (root, directory) = (temporary(), temporary());
    let url = serve(root.path());
    create_repositories(root.path(), &url);
    let marker = directory.path().join("marker");
    let touch = format!("touch%20{}", marker.display());
    let local = format!("file://{}/org/shop.git", root.path().display());
    for (target, part) in [
        (format!("{local}?ref=--upload-pack={touch}"), "is not a branch, tag or commit"),
        (format!("{local}?ref=$(>{})", marker.display()), "git fetch"),
        (format!("file:///missing/$(>{}).git", marker.display()), "git fetch"),
        ("ssh://-v/org/shop.git".to_owned(), "is not a valid git URL"),
        (format!("{url}/org/shop.git//local"), "cannot use a repository on this machine"),
        (format!("{url}/slow/shop.git?timeout=2s"), "timed out after 2s"),
    ] {
        let output = kustomize(&program("kubus"), directory.path(), &[&target]);
        assert!(!output.status.success() && text(&output.stderr).contains(part), "{target}: {}", text(&output.stderr));
        assert!(!marker.exists(), "{target} ran a command");
    }
}
