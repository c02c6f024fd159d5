//! `kubus up --in-docker` and its `kubus down`: the whole cluster is root in one container of `deploy/compose`, so a
//! member of the `docker` group gets Services and DNS. Other commands reach it through the home's kubeconfig.

mod docker;

pub use docker::is_running;

use super::{next_steps, purge};
use crate::config::container::{self, ContainerSpec};
use crate::config::options::{Request, UpOptions};
use crate::config::ports::Ports;
use crate::config::value::Syntax;
use crate::config::{HostConfig, clusters, kubeconfig};
use crate::processes::process;
use crate::progress::{print_line, step};
use crate::{DownArgs, Home, home};
use anyhow::{Context, ensure};
use kubus_os::facts::docker_socket;
use serde_json::Value;
use std::io::Seek;
use std::os::unix::fs::DirBuilderExt;
use std::process::{Command, Stdio};

/// A workstation's disk may well be nearly full, so do not evict pods on disk pressure.
const EVICTION_HARD: &str = "memory.available<100Mi";
const DOCKER_ADVICE: &str = "cannot use Docker; check that it runs, and that you are in the docker group";

pub fn up(options: UpOptions, home: &Home) -> anyhow::Result<()> {
    let docker_arguments = options.docker_arg.clone();
    let mut request = options.resolve(false)?;
    ensure!(
        request.restore.is_none() && !(request.supervise || request.is_preparation || request.rotate_encryption_key),
        "a cluster in a container has no --restore, --supervise or --rotate-encryption-key"
    );
    drop_host_variables(&mut request)?;
    // A refusal must create no home.
    let checked = plan(&request, &docker_arguments, home, &mut clusters::ports(home))?;
    if request.is_preview {
        return print_config(&checked, &request);
    }
    let root = home.root().display();
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(home.root());
    created.with_context(|| format!("cannot create {root}"))?;
    let _lock = home::lock(home)?;
    let old = ContainerSpec::load(home)?;
    let mut ports = clusters::ports(home);
    let spec = plan(&request, &docker_arguments, home, &mut ports)?;
    let outcome = start(spec.clone(), old.as_ref(), request, home);
    // A first start that got no container leaves the home free. A running one stays, with its logs, for another try.
    if outcome.is_err()
        && old.is_none()
        && is_running(&spec).is_ok_and(|runs| !runs)
        && let Err(error) = remove(&spec, home)
    {
        eprintln!("Warning: remove what is left with kubus down --purge: {error:#}");
    }
    outcome
}

/// The variables that name this machine's directories and cgroup do not describe the container.
fn drop_host_variables(request: &mut Request) -> anyhow::Result<()> {
    let variables = HostConfig::from_environment()?;
    let config = &mut request.config;
    config.kubelet_dir.take_if(|value| Some(&*value) == variables.kubelet_dir.as_ref());
    config.pod_logs_dir.take_if(|value| Some(&*value) == variables.pod_logs_dir.as_ref());
    config.cgroup_root.take_if(|value| Some(&*value) == variables.cgroup_root.as_ref());
    Ok(())
}

/// Applies the settings to the saved spec, and checks the result. Changes nothing.
fn plan(
    request: &Request,
    docker_arguments: &[String],
    home: &Home,
    ports: &mut Ports,
) -> anyhow::Result<ContainerSpec> {
    let mut spec = match ContainerSpec::load(home)? {
        Some(saved) => saved,
        None => {
            ensure!(
                [home.spec(), home.kubeconfig(), home.credentials("admin")].iter().all(|file| !file.exists()),
                "--in-docker: {} already has a cluster; choose another with --name, or delete it with: kubus down --purge",
                home.root().display()
            );
            let socket = docker_socket().context("--in-docker needs a Docker daemon on a Unix socket")?;
            ContainerSpec::new(home, &uuid::Uuid::new_v4().simple().to_string()[..8], socket)
        }
    };
    let merged = spec.merged_kubeconfig.clone();
    let config = spec.with_resets(request)?;
    spec.change(&config, |port| ports.choose(port))?;
    spec.change_by_variables(|name| std::env::var(name).ok())?;
    if !docker_arguments.is_empty() {
        spec.docker_arguments = docker_arguments.iter().filter(|word| !word.is_empty()).cloned().collect();
    }
    if let Some(path) = spec.merged_kubeconfig.as_ref().filter(|_| spec.merged_kubeconfig != merged) {
        kubeconfig::check_unused(path, &spec.context)?;
    }
    let [volume, _] = spec.volumes();
    let [flags, _] = clusters::hint_flags(home);
    ensure!(
        docker::has(&spec, "volume", &volume).context(DOCKER_ADVICE)? || !spec.has_data,
        "the Docker volume {volume} with this cluster's data is gone; restore it, or start over with: kubus down --purge{flags}"
    );
    Ok(spec)
}

fn start(
    mut spec: ContainerSpec,
    old: Option<&ContainerSpec>,
    mut request: Request,
    home: &Home,
) -> anyhow::Result<()> {
    if old.is_none() {
        // After an interruption, a purge finds by it what was created.
        spec.save(home)?;
    }
    let image = docker::ensure_image(&spec)?;
    let progress = step("Starting the cluster's container");
    let address = docker::start(&spec, &image)?;
    progress.done(format!("The container {} runs at {address}", spec.name));
    if let Some(old) = old.filter(|old| old.merged_kubeconfig != spec.merged_kubeconfig) {
        kubeconfig::remove(old.merged_kubeconfig.as_deref(), &old.context)?;
    }
    spec.save(home)?;
    let is_empty_cluster = !spec.has_data;
    if is_empty_cluster {
        let config = &mut request.config;
        config.eviction_hard.get_or_insert_with(|| vec![EVICTION_HARD.to_owned()]);
        config.node_name = config.node_name.take().or(clusters::name_of(home).map(str::to_owned));
    }
    let status = inner_up(&spec, &request)?.args(["--address", &address]).status()?;
    ensure!(
        status.success(),
        "the cluster is not up; repeat the command, or look with: docker exec -it {} sh",
        spec.name
    );
    spec.has_data = true;
    spec.save(home)?;
    write_kubeconfigs(&spec, home)?;
    eprintln!("The cluster is up at {}. Home directory: {}", spec.url(), home.root().display());
    eprintln!(
        "Ingresses are on port {} (HTTP) and {} (HTTPS) of {}; node ports and load balancers are at {address}",
        spec.ingress.http, spec.ingress.https, spec.ingress_address
    );
    eprintln!(
        "The container has its own images; add a local one with: kubus image load IMAGE{}",
        clusters::hint_flags(home)[0]
    );
    next_steps::print(home, &spec.context, spec.merged_kubeconfig.as_deref(), true, is_empty_cluster);
    Ok(())
}

/// `kubus up` in the container, which must have the files that the settings name.
fn inner_up(spec: &ContainerSpec, request: &Request) -> anyhow::Result<Command> {
    let config = &request.config;
    for field in config.given().filter(|field| field.syntax == Syntax::Path) {
        let path = field.word(&field.value(config).unwrap_or_default());
        ensure!(
            path.is_empty() || docker::run(spec, &["exec", &spec.name, "test", "-e", &path]).is_ok(),
            "--{}: the container has no {path}; add: --docker-arg=--volume={path}:{path}",
            field.name
        );
    }
    let mut command = docker::command(spec, &["exec", "--interactive", &spec.name, "kubus", "up"]);
    command.args(container::inner_flags(config)).stdin(Stdio::null());
    if request.may_delete_data {
        command.arg("--delete-data");
    }
    if let Some(path) = &request.file {
        // The cluster must learn which settings the file has, to reset those that it no longer has.
        let fields =
            request.of_file.given().filter(|field| container::is_passed_on(&field.name) && field.is_set(config));
        let fields: Value = fields.map(|field| (field.name.as_str(), field.value(&request.of_file))).collect();
        let mut copy = tempfile::tempfile()?;
        serde_json::to_writer(&copy, &fields)?;
        copy.rewind()?;
        command.args(["--config=/dev/stdin", "--config-name"]).arg(path).stdin(copy);
    }
    Ok(command)
}

fn print_config(spec: &ContainerSpec, request: &Request) -> anyhow::Result<()> {
    ensure!(is_running(spec)?, "--print-config: the settings are in the cluster's container; start it first");
    let mut command = inner_up(spec, request)?;
    command.arg("--print-config");
    for line in process::output(command)?.lines() {
        if line.trim_start_matches("# ").split(':').next().is_some_and(container::is_passed_on) {
            print_line!("{line}");
        }
    }
    print_line!("gateway-port: {}\nmerge-kubeconfig: {}", spec.api_port, spec.merged_kubeconfig.is_some());
    print_line!("ingress-http-port: {}\ningress-https-port: {}", spec.ingress.http, spec.ingress.https);
    print_line!("ingress-address: \"{}\"", spec.ingress_address);
    Ok(())
}

/// Copies the administrator's credentials, with the published port as the server.
fn write_kubeconfigs(spec: &ContainerSpec, home: &Home) -> anyhow::Result<()> {
    let inner = Home::at(clusters::SYSTEM_HOME.into()).kubeconfig();
    let text = docker::run(spec, &["exec", &spec.name, "cat", &inner.to_string_lossy()])?;
    let documents = kubus_manifest::parse_file(text.as_bytes())?.documents;
    let field = |pointer: &str| {
        let value = documents.first().and_then(|document| document.pointer(pointer)?.as_str());
        value.with_context(|| format!("the container's kubeconfig lacks {pointer}"))
    };
    let files = [
        field("/clusters/0/cluster/certificate-authority-data")?,
        field("/users/0/user/client-certificate-data")?,
        field("/users/0/user/client-key-data")?,
    ];
    let mut paths = std::iter::once(home.kubeconfig()).chain(spec.merged_kubeconfig.clone());
    paths.try_for_each(|path| kubeconfig::merge(&path, &spec.context, &spec.url(), files))
}

pub fn down(spec: &ContainerSpec, args: &DownArgs, home: &Home) -> anyhow::Result<()> {
    let _lock = home::lock(home)?;
    if args.purge {
        let [volume, _] = spec.volumes();
        if !args.delete_data {
            purge::confirm_volumes(&[format!("all claims in the Docker volume {volume}")])?;
        }
        remove(spec, home).context("the purge is incomplete; fix the cause and run it again")?;
        eprintln!("Removed the container {} and its volumes", spec.name);
        return Ok(());
    }
    let progress = step("Stopping the pods and the cluster's container");
    docker::stop(spec)?;
    progress.done(format!("Stopped the container {}", spec.name));
    Ok(())
}

/// The spec goes after Docker's objects, so that a failed purge can be repeated.
fn remove(spec: &ContainerSpec, home: &Home) -> anyhow::Result<()> {
    docker::purge(spec)?;
    kubeconfig::remove(spec.merged_kubeconfig.as_deref(), &spec.context)?;
    [home.kubeconfig(), container::file(home), home::lock_file(home)].iter().try_for_each(|file| home::remove(file))?;
    // Fails if other files remain.
    _ = std::fs::remove_dir(home.root());
    Ok(())
}
