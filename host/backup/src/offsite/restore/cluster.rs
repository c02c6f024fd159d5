//! Starts a cluster from a backup.

use super::choice::{self, Candidate};
use super::original::{self, Fields, NewHost, Original};
use super::source::Source;
use super::{RestoreArgs, delivery, images, unpack};
use crate::offsite::catalog::State;
use crate::offsite::survey::LocalVolume;
use crate::offsite::upload::{CONFIG_FILE, HOSTS_FILE, Hosts};
use crate::offsite::{copies, known_signers};
use anyhow::{bail, ensure};
use jiff::Timestamp;
use kubus_host::{
    Admin, ClusterSpec, Home, NEWER_DIRECTORY, OBJECTS_FILE, OFFSITE_DIRECTORY, Progress, Purpose, Record, acme,
    bucket, connection, down, hold_cluster, home, hosts, hub, oidc, ports, process, step, summary,
};
use kubus_http::client::{ClientBuilder, Redirects, Timeout};
use kubus_os::arp::Interface;
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// How long the original has to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

pub async fn run(args: RestoreArgs, home: &Home) -> anyhow::Result<()> {
    // The `kubus up` of an interrupted restore goes on, and its cluster would be taken for the original.
    if home::lock_file(home).exists() && home::try_lock(home).is_none() {
        let _progress = step("Waiting for another command in this home");
        home::lock_async(home).await?;
    }
    let existing = ClusterSpec::load(home)?;
    let mut progress = Progress::load(home).filter(|_| existing.is_some()).unwrap_or_default();
    let is_same = args.backup.as_ref().is_none_or(|name| *name == progress.backup);
    ensure!(
        existing.is_none() || (is_same && !progress.backup.is_empty()),
        "{} has a cluster; restore its claims with --claim or --volumes-of, or restore a whole cluster into an empty home",
        home.root().display()
    );
    // The original's silence does not show that it is gone.
    ensure!(
        args.drill || args.replace || existing.is_some(),
        "pass --replace if the original cluster is gone, or --drill for a copy that reaches nothing outside itself"
    );
    let source = Source::open(&args, home)?;
    let chosen = choose(&args, &source, &progress)?;
    delivery::check_host(&chosen, &source.candidates)?;
    ensure!(
        !args.drill || existing.is_none() || progress.is_drill(),
        "--drill: this cluster has replaced the original; restore a drill into an empty home"
    );
    let gets_bucket = progress.lacks_bucket && args.bucket.bucket_credentials.is_some();
    if !progress.is_started || (progress.is_drill() && args.replace) || gets_bucket {
        start(&args, &source, &chosen, &mut progress, home)?;
    } else if !args.dry_run && connection::connect(home).await.is_err() {
        // The host was restarted half-way.
        run_up(&mut up_command(home))?;
    }
    if args.dry_run {
        eprintln!("Nothing was changed (dry run)");
        return Ok(());
    }
    if args.drill {
        progress.purpose = Some(Purpose::Drill);
    }
    Admin::run(home, move |admin| {
        let spec = ClusterSpec::existing(&admin.home)?;
        if progress.purpose == Some(Purpose::Replacement) {
            hold_cluster(&admin.as_controller()?, false)?;
        }
        if progress.purpose == Some(Purpose::Replacement)
            && let Err(error) = source.announce(&spec.id, spec.epoch)
        {
            eprintln!("Warning: cannot write to the bucket: {error:#}");
        }
        // First, so that a pod finds its image when it gets its data. A failure must not keep the data from the others.
        let images = images::run(admin, &source, &chosen);
        let rest = delivery::run(admin, &source, &chosen, &mut progress, args.all_volumes)
            .and_then(|()| finish(admin, &source, &chosen, &mut progress));
        match (images, rest) {
            (Err(images), Err(rest)) => bail!("{images:#}\n{rest:#}"),
            (images, rest) => images.and(rest),
        }
    })
    .await
}

/// Prints and returns the backup to restore.
fn choose(args: &RestoreArgs, source: &Source, progress: &Progress) -> anyhow::Result<Candidate> {
    let all = &source.candidates;
    let signer = args.signer.as_deref();
    let chosen = match args.backup.as_ref().or(Some(&progress.backup).filter(|name| !name.is_empty())) {
        Some(name) => choice::named(all, name)?,
        None => choice::newest(all, args.cluster.as_deref(), signer)?,
    };
    chosen.check(signer)?;
    let cluster = &chosen.backup.cluster;
    ensure!(args.cluster.iter().all(|wanted| wanted == cluster), "--cluster: this backup is of the cluster {cluster}");
    let known = source.known_signer(&args.bucket);
    let is_named = args.backup.is_some() || (!progress.backup.is_empty() && progress.signer.is_none());
    let trusted = [signer, progress.signer.as_deref(), known.as_deref()];
    known_signers::check(&chosen.backup.name(), chosen.signer(), &trusted, is_named)?;
    eprintln!("Backup:  {}", chosen.describe(Timestamp::now()));
    if chosen.backup.state == State::Partial {
        eprintln!("         A claim that it lacks gets the newest earlier backup that has it");
    }
    if let Some(newer) =
        all.iter().rfind(|other| other.backup.cluster == *cluster && other.backup.time > chosen.backup.time)
    {
        eprintln!("Newer:   {}", newer.describe(Timestamp::now()));
        if newer.manifest().is_some_and(|manifest| !manifest.volumes.is_empty()) {
            eprintln!("         To give a claim its data afterwards: --claim NAMESPACE/NAME --overwrite --backup NAME");
        }
    }
    Ok(chosen.clone())
}

/// Reads what a backup's archive in `directory` says about the original.
fn read_original(directory: &Path) -> anyhow::Result<Original> {
    let hosts =
        std::fs::read(directory.join(HOSTS_FILE)).map_or(Ok(Hosts::default()), |text| serde_json::from_slice(&text));
    Original::parse(&std::fs::read_to_string(directory.join(CONFIG_FILE))?, hosts?)
}

/// The first of `endpoints` that responds with a certificate of the original's CA.
fn responder(endpoints: impl Iterator<Item = SocketAddr>, ca_file: &Path) -> anyhow::Result<Option<SocketAddr>> {
    let _progress = step("Looking for the original cluster");
    let builder = bucket::trusting(ClientBuilder::direct(), ca_file)?;
    let agent = builder.blocking(Timeout::Request(PROBE_TIMEOUT), Redirects::Never);
    let probe = |address: SocketAddr| agent.get(format!("https://{address}/livez")).call().ok().map(|_| address);
    Ok(std::thread::scope(|scope| {
        let probes: Vec<_> = endpoints.map(|address| scope.spawn(move || probe(address))).collect();
        probes.into_iter().filter_map(|probe| probe.join().ok().flatten()).min()
    }))
}

fn is_in_subnet(own: Option<IpAddr>, other: Option<IpAddr>) -> bool {
    let has_both = |interface: &Interface| {
        Some(interface.address.addr()) == own && other.is_some_and(|other| interface.address.contains(&other))
    };
    Interface::all().is_ok_and(|all| all.iter().any(has_both))
}

fn new_host(args: &RestoreArgs, original: &Original, address: Option<IpAddr>) -> anyhow::Result<NewHost> {
    let given = &args.bucket;
    let mut bucket = Fields::new();
    if let Some((url, credentials)) = given.bucket.as_ref().zip(given.bucket_credentials.as_ref()) {
        let ca_file = given.bucket_ca_file.as_ref().map(std::path::absolute).transpose()?.unwrap_or_default();
        bucket = serde_json::from_value(json!({"backup-bucket": url, "backup-region": given.region,
            "backup-credentials": std::path::absolute(credentials)?, "backup-ca-file": ca_file,
            "backup-virtual-hosted": given.bucket_virtual_hosted}))?;
    }
    Ok(NewHost {
        address,
        name: hosts::host_name().ok(),
        can_hold_api_address: is_in_subnet(address, original.ip("api-address")) && nix::unistd::geteuid().is_root(),
        has_free_gateway_port: ports::is_unused(original.gateway_port()),
        bucket,
    })
}

/// Runs `kubus up` with the original's keys, objects and settings. On a running drill, it adds those of a replacement.
fn start(
    args: &RestoreArgs,
    source: &Source,
    chosen: &Candidate,
    progress: &mut Progress,
    home: &Home,
) -> anyhow::Result<()> {
    let existing = ClusterSpec::load(home)?;
    let directory = home.root().join(OFFSITE_DIRECTORY);
    let unpacked = if args.dry_run {
        tempfile::tempdir()?
    } else {
        home.create()?;
        home::remove(&directory.join("unpacked"))?;
        std::fs::create_dir_all(directory.join("unpacked"))?;
        tempfile::tempdir_in(directory.join("unpacked"))?
    };
    let keys = unpacked.path().join("backup/pki");
    std::fs::set_permissions(&unpacked, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    unpack::download(source, chosen, &unpacked.path().join("backup"))?;
    let original = read_original(&unpacked.path().join("backup"))?;
    let newer = unpacked.path().join(NEWER_DIRECTORY);
    let has_newer = existing.is_none() && unpack::download_newest(source, chosen, &newer)?;
    if has_newer {
        unpack::take_newer_keys(&keys, &newer.join("pki"))?;
    }
    let address = args.address.or(existing.as_ref().map(|spec| spec.address).filter(|address| !address.is_loopback()));
    ensure!(address.is_some() || !original.has("address"), "the cluster had several hosts; pass --address");

    let purpose = match progress.purpose {
        Some(earlier) if !(progress.is_drill() && args.replace) => earlier,
        _ if args.replace => {
            let is_own = |endpoint: &SocketAddr| {
                existing
                    .as_ref()
                    .is_some_and(|spec| spec.address == endpoint.ip() && spec.gateways.contains(&endpoint.port()))
            };
            let others = original.endpoints().into_iter().filter(|endpoint| !is_own(endpoint));
            if let Some(address) = responder(others, &keys.join("ca.crt"))? {
                bail!(
                    "--replace: the original still responds at {address}; stop it first, or run `kubus status` there"
                );
            }
            Purpose::Replacement
        }
        _ => Purpose::Drill,
    };
    let (mut fields, left_out) = original.settings(purpose, &new_host(args, &original, address)?);
    eprintln!("Purpose: {}", if purpose == Purpose::Replacement { "a replacement" } else { "a drill" });
    if !left_out.is_empty() {
        eprintln!("These settings of the original are not restored: {}", left_out.join(", "));
    }
    if args.dry_run {
        return Ok(());
    }

    // A repeated run names fewer settings. In the same file, `up` would take the others for removed, and reset them.
    let config_file = if existing.is_some() { unpacked.path() } else { directory.as_path() }.join(CONFIG_FILE);
    let mut up = up_command(home);
    up.arg("--config").arg(&config_file);
    progress.lacks_bucket = purpose == Purpose::Replacement && !fields.contains_key("backup-bucket");
    match existing {
        None => {
            for name in home::names(&keys)? {
                home::write_private(&home.pki(&name), &std::fs::read(keys.join(&name))?)?;
            }
            std::fs::rename(keys.with_file_name(OBJECTS_FILE), directory.join(OBJECTS_FILE))?;
            home::remove(&directory.join(NEWER_DIRECTORY))?;
            if has_newer {
                std::fs::set_permissions(&newer, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
                std::fs::rename(&newer, directory.join(NEWER_DIRECTORY))?;
            }
            up.arg("--restore").arg(directory.join(OBJECTS_FILE));
            up.arg(if purpose == Purpose::Replacement { "--replace" } else { "--drill" });
            for (name, file) in [("oidc-ca-file", oidc::CA_FILE), ("acme-ca-file", acme::CA_FILE)] {
                fields.extend(original.has(name).then(|| (name.to_owned(), json!(home.pki(file)))));
            }
        }
        Some(spec) => {
            // The host has the other settings already, and may have changed them.
            fields.retain(|name, _| original::is_added_by_replacement(name) && purpose == Purpose::Replacement);
            if purpose == Purpose::Replacement && spec.id != chosen.backup.cluster {
                take_id(spec, &chosen.backup.cluster, home)?;
            }
        }
    }
    let mut config: String = fields.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
    if fields.is_empty() {
        config.push_str("{}\n");
    }
    home::write_private(&config_file, config.as_bytes())?;
    progress.backup = chosen.backup.name();
    progress.signer = chosen.signer().map(str::to_owned);
    progress.cluster.clone_from(&chosen.backup.cluster);
    progress.bucket = args.bucket.bucket.clone().unwrap_or(progress.bucket.clone());
    progress.purpose = Some(purpose);
    progress.is_started = false;
    progress.is_running = true;
    progress.save(home)?;
    up.args(args.address.map(|address| format!("--address={address}"))).args(&args.up);
    run_up(&mut up)?;
    progress.is_started = true;
    progress.save(home)?;
    home::remove(&directory.join(NEWER_DIRECTORY))?;
    home::remove(&directory.join(OBJECTS_FILE))
}

fn up_command(home: &Home) -> Command {
    let mut up = Command::new(process::binary_path("kubus"));
    up.arg("up").arg("--home").arg(home.root());
    up
}

fn run_up(up: &mut Command) -> anyhow::Result<()> {
    ensure!(up.status()?.success(), "kubus up failed; fix the cause and run this again");
    Ok(())
}

/// Gives a drill the original's ID, by which workers and backups know it. Containers carry the ID, so the pods restart.
fn take_id(spec: ClusterSpec, id: &str, home: &Home) -> anyhow::Result<()> {
    ensure!(
        spec.local().count() == spec.control_planes.len(),
        "--replace: other control planes have joined this drill; first run `kubus leave` on them"
    );
    down::stop(false, false, home)?;
    ClusterSpec { id: id.to_owned(), ..ClusterSpec::existing(home)? }.save(home)
}

/// Lets uploads and the federation resume, and says what is left to do.
fn finish(admin: &Admin, source: &Source, chosen: &Candidate, progress: &mut Progress) -> anyhow::Result<()> {
    let survey = copies::survey(admin)?;
    let describe = |volume: &LocalVolume| format!("{} on {}", volume.claim(), volume.node);
    let (absent, lost): (Vec<_>, Vec<_>) = survey.missing().partition(|volume| survey.host_of(&volume.node).is_none());
    if progress.purpose == Some(Purpose::Replacement) {
        Record::update(&admin.as_controller()?, |record| {
            record.drill_of = None;
            if absent.is_empty() && lost.is_empty() {
                record.warning = None;
            }
        })?;
        if admin.wait(hub::is_hub(&admin.bus)) {
            hub::enable(&admin.home)?;
        }
    }
    if progress.is_drill() {
        eprintln!(
            "This drill's pods reach nothing outside it. Those with the host's network, a writable host path or a remote volume wait"
        );
    }
    progress.is_running = false;
    progress.save(&admin.home)?;
    if !absent.is_empty() {
        eprintln!(
            "These claims wait for their nodes: {}",
            summary(&absent.into_iter().map(describe).collect::<Vec<_>>())
        );
        eprintln!(
            "Next:  join a new host under a node's name and run this again, or add --all-volumes to move them here"
        );
        if !progress.is_drill() {
            eprintln!("       On a worker that has survived, run `kubus join TOKEN` first; it keeps its newer data");
        }
    }
    if !lost.is_empty() {
        eprintln!(
            "Warning: these claims have no data: {}",
            summary(&Vec::from_iter(lost.iter().copied().map(describe)))
        );
    }
    for volume in lost.iter().filter(|volume| volume.has_claim()) {
        let (namespace, name) = volume.claim_key();
        if source.candidates.iter().any(|other| other.holder(volume.directory(), &volume.node).is_some()) {
            eprintln!("Next:  kubus backup restore --claim {namespace}/{name}");
        } else {
            eprintln!("Next:  kubus volume start-empty {name} -n {namespace}    # no backup has its data");
        }
    }
    let unclaimed = survey.unclaimed(admin);
    if !unclaimed.is_empty() {
        eprintln!("These directories belong to no volume of the backup, and were not changed: {}", summary(&unclaimed));
    }
    if let Some(problem) = Progress::problem(&ClusterSpec::existing(&admin.home)?, &admin.home) {
        eprintln!("Warning: {problem}");
    }
    if let Some(problem) = copies::problem(admin, &survey)? {
        bail!("the cluster runs, but {problem}");
    }
    // A complete backup lacks only the claims that the settings leave out.
    let failed = Vec::from_iter(lost.into_iter().filter(|volume| volume.is_required()).map(describe));
    ensure!(
        failed.is_empty() || chosen.backup.state == State::Complete,
        "the cluster runs, but these claims have no data: {}; run the commands above, and then this one again",
        summary(&failed)
    );
    Ok(())
}
