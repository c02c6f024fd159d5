//! The image, network, volumes and container of a cluster in Docker, through the `docker` command.

use crate::config::container::ContainerSpec;
use crate::processes::{nats, process};
use crate::progress::step;
use anyhow::{Context, bail};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const BUILD_FILES: [(&str, &str); 3] = [
    ("Dockerfile", include_str!("../../../../deploy/compose/Dockerfile")),
    ("entrypoint.sh", include_str!("../../../../deploy/compose/entrypoint.sh")),
    ("docker.sh", include_str!("../../../../deploy/compose/docker.sh")),
];
/// The container's label with the fingerprint of its image and options.
const DEFINITION_LABEL: &str = "kubus.host-definition";
/// The node agent loads `br_netfilter` from there.
const KERNEL_MODULES: &str = "/lib/modules";
/// Prints the address that the entrypoint writes once it is ready. If the entrypoint fails, this ends with the container.
const AWAIT_ADDRESS: &str = "until [ -s /run/kubus-address ]; do sleep 0.2; done; cat /run/kubus-address";

pub fn command(spec: &ContainerSpec, arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.env_remove("DOCKER_CONTEXT").env("DOCKER_HOST", format!("unix://{}", spec.docker_socket.display()));
    command.args(arguments);
    command
}

pub fn run(spec: &ContainerSpec, arguments: &[&str]) -> anyhow::Result<String> {
    process::output(command(spec, arguments))
}

/// One field of the container; empty if there is none. Unlike an inspection, a list fails only if the daemon does.
fn field(spec: &ContainerSpec, name: &str, field: &str) -> anyhow::Result<String> {
    run(spec, &["ps", "--all", &format!("--filter=name=^{name}$"), &format!("--format={{{{{field}}}}}")])
}

pub fn is_running(spec: &ContainerSpec) -> anyhow::Result<bool> {
    Ok(field(spec, &spec.name, ".State")? == "running")
}

/// Whether the `volume` or `network` exists.
pub fn has(spec: &ContainerSpec, kind: &str, name: &str) -> anyhow::Result<bool> {
    Ok(run(spec, &[kind, "ls", "--format={{.Name}}"])?.lines().any(|line| line == name))
}

fn images(spec: &ContainerSpec) -> anyhow::Result<String> {
    run(spec, &["image", "ls", "--format={{.Repository}}:{{.Tag}}", &spec.name])
}

fn fingerprint(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    hex::encode(&digest.as_ref()[..6])
}

/// Returns the image with this binary, and builds it if there is none.
pub fn ensure_image(spec: &ContainerSpec) -> anyhow::Result<String> {
    let binaries = [("kubus", std::env::current_exe()?), ("nats-server", nats::find_server()?)];
    let mut inputs = format!("{:?} {:?}", spec.base_image, spec.packages);
    for (_, path) in &binaries {
        let file = path.metadata().with_context(|| format!("cannot read {}", path.display()))?;
        inputs.push_str(&format!(" {} {}", file.len(), file.mtime()));
    }
    let image = format!("{}:{}", spec.name, fingerprint(&inputs));
    if !images(spec)?.lines().any(|known| known == image) {
        let progress = step("Building the cluster's image; the first build downloads Debian and Docker");
        build(spec, &image, &binaries).context("cannot build the image; KUBUS_BASE_IMAGE selects another base")?;
        progress.done(format!("Built the image {image}"));
    }
    Ok(image)
}

fn build(spec: &ContainerSpec, image: &str, binaries: &[(&str, PathBuf)]) -> anyhow::Result<()> {
    let context = tempfile::tempdir()?;
    let programs = context.path().join("programs");
    std::fs::create_dir(&programs)?;
    for (name, path) in binaries {
        std::fs::copy(path, programs.join(name))?;
    }
    for (name, content) in BUILD_FILES {
        std::fs::write(context.path().join(name), content)?;
    }
    let mut build = command(spec, &["build", "--quiet", "--force-rm", "--tag", image]);
    build.args(spec.base_image.iter().map(|base| format!("--build-arg=BASE={base}")));
    build.args(spec.packages.iter().map(|packages| format!("--build-arg=PACKAGES={packages}")));
    build.arg(context.path());
    process::output(build).map(drop)
}

/// The name of a container until it has started.
fn successor(spec: &ContainerSpec) -> String {
    format!("{}-next", spec.name)
}

/// Starts the container, or a replacement if its image or options have changed. Returns its address.
pub fn start(spec: &ContainerSpec, image: &str) -> anyhow::Result<String> {
    let mut options = spec.create_options();
    options
        .extend(Path::new(KERNEL_MODULES).is_dir().then(|| format!("--volume={KERNEL_MODULES}:{KERNEL_MODULES}:ro")));
    // `docker network prune` removes the network of a stopped container, which then cannot start in a new one.
    if !has(spec, "network", &spec.name)? {
        run(spec, &["network", "create", &spec.name])?;
    }
    let network = run(spec, &["network", "inspect", "--format={{.Id}}", &spec.name])?;
    let definition = fingerprint(&format!("{image} {network} {options:?}"));
    // An interrupted command may have left one, and two containers must never share the volumes.
    let next = successor(spec);
    stop_container(spec, &next)?;
    remove_container(spec, &next)?;
    if field(spec, &spec.name, &format!(".Label {DEFINITION_LABEL:?}"))? == definition {
        return start_container(spec, &spec.name);
    }
    let mut create = command(spec, &["create", "--name", &next, &format!("--label={DEFINITION_LABEL}={definition}")]);
    create.args(options).arg(image);
    process::output(create).context("cannot create the cluster's container")?;
    let address = replace(spec, &next)?;
    remove_images(spec, Some(image))?;
    Ok(address)
}

/// The old container goes only after `next` has started.
fn replace(spec: &ContainerSpec, next: &str) -> anyhow::Result<String> {
    let was_running = is_running(spec)?;
    stop_container(spec, &spec.name)?;
    let started = start_container(spec, next);
    if started.is_ok() {
        remove_container(spec, &spec.name)?;
        run(spec, &["rename", next, &spec.name])?;
    } else {
        remove_container(spec, next)?;
        if was_running && let Err(error) = start_container(spec, &spec.name) {
            eprintln!("Warning: the previous container does not start either: {error:#}");
        }
    }
    started
}

fn start_container(spec: &ContainerSpec, name: &str) -> anyhow::Result<String> {
    if let Err(error) = run(spec, &["start", name]) {
        // runc's words when the daemon lacks a capability, as it may in a CI job's container.
        let is_refused = spec.is_privileged && error.to_string().contains("unable to apply caps");
        let advice = if is_refused { " with all privileges; try again with KUBUS_PRIVILEGED=false" } else { "" };
        return Err(error.context(format!("cannot start the cluster's container{advice}")));
    }
    run(spec, &["exec", name, "sh", "-c", AWAIT_ADDRESS]).or_else(|_| {
        let log = run(spec, &["logs", "--tail=15", name])?;
        bail!("the cluster's container exited while it started; the end of its log:\n{log}")
    })
}

fn stop_container(spec: &ContainerSpec, name: &str) -> anyhow::Result<()> {
    field(spec, name, ".ID")?.lines().try_for_each(|id| run(spec, &["stop", id]).map(drop))
}

fn remove_container(spec: &ContainerSpec, name: &str) -> anyhow::Result<()> {
    field(spec, name, ".ID")?.lines().try_for_each(|id| run(spec, &["rm", "--force", id]).map(drop))
}

fn remove_images(spec: &ContainerSpec, kept: Option<&str>) -> anyhow::Result<()> {
    for image in images(spec)?.lines().filter(|image| Some(*image) != kept) {
        if let Err(error) = run(spec, &["image", "rm", image]) {
            eprintln!("Warning: the image {image} stays: {error:#}");
        }
    }
    Ok(())
}

/// The entrypoint shuts the pods down gracefully.
pub fn stop(spec: &ContainerSpec) -> anyhow::Result<()> {
    stop_container(spec, &successor(spec))?;
    stop_container(spec, &spec.name)
}

/// Removes everything that Docker has of the cluster.
pub fn purge(spec: &ContainerSpec) -> anyhow::Result<()> {
    remove_container(spec, &successor(spec))?;
    remove_container(spec, &spec.name)?;
    let [home, images] = spec.volumes();
    for (kind, name) in [("volume", &home), ("volume", &images), ("network", &spec.name)] {
        if has(spec, kind, name)? {
            run(spec, &[kind, "rm", name])?;
        }
    }
    remove_images(spec, None)
}
