//! `kubus federation`, which runs on a control plane of the hub.

use crate::api::{HUB, HUB_LABEL, IMPORT_LABEL, MemberSpec};
use crate::client::Client;
use crate::controller::{self, cluster_id};
use crate::credentials::{self, Access};
use crate::kinds::Kind;
use crate::objects::{Key, label};
use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kubus_client::{Bus, Credentials};
use kubus_formats::internal::parse_duration;
use kubus_lifecycle::Home;
use kubus_lifecycle::internal::{enable_hub, named_home};
use kubus_proto::internal::json::{items, number, text};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
/// The time within which the controller's last writes to a member that left have ended.
const LEAVE_DELAY: Duration = Duration::from_secs(2);

/// Place this cluster's workloads in other clusters
#[derive(clap::Subcommand, Clone, Debug)]
pub enum Command {
    /// Make a cluster a member, with this one as its hub; run it again to change its settings
    Join(JoinArgs),
    /// Remove a member and revoke the hub's access; its workloads keep running
    Leave {
        /// Name of the member
        member: String,
        /// Also delete what the hub placed there
        #[arg(long)]
        remove_workloads: bool,
        /// Forget the member without contacting it
        #[arg(long, conflicts_with = "remove_workloads")]
        force: bool,
    },
    /// Show the members and the placement policies; exits with 1 if any has a problem
    Status,
    /// Run the controller; the hub's control planes do that themselves
    #[command(hide = true)]
    Run,
}

#[derive(clap::Args, Clone, Debug)]
pub struct JoinArgs {
    /// Name of the member in placement policies
    member: String,
    /// Kubeconfig of the member's administrator, which is used once [default: that of this machine's cluster with that name]
    #[arg(long, value_name = "FILE")]
    member_kubeconfig: Option<PathBuf>,
    /// Context in that file, which --all-clusters also looks for in users' kubeconfigs [default: the current one]
    #[arg(long, value_name = "NAME")]
    member_context: Option<String>,
    /// URL at which every control plane of the hub reaches the member [default: the kubeconfig's]
    #[arg(long, value_name = "URL")]
    member_server: Option<String>,
    /// Labels that policies can select it by
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    labels: Vec<String>,
    /// How long it may be unreachable before its replicas move
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "60s")]
    grace_period: Duration,
    /// Lifetime of the hub's token, which is renewed after half of it
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "720h")]
    token_lifetime: Duration,
}

impl Command {
    /// Runs it on the hub in `home`, passing each line of output to `print`.
    pub async fn run(self, home: PathBuf, print: impl Fn(&str)) -> anyhow::Result<()> {
        let home = Home::at(home);
        let file = home.credentials("admin");
        ensure!(file.exists(), "{} has no control plane; run this on one of the hub's", home.root().display());
        let credentials = Credentials::load(&file)?;
        let hub = async || anyhow::Ok(Client(Bus::connect(&credentials).await?.kube()));
        match self {
            Self::Run => controller::run(Bus::connect_renewing(&credentials, &file).await).await,
            Self::Join(args) => join(&hub().await?, &home, args, print).await,
            Self::Leave { member, remove_workloads, force } => {
                leave(&hub().await?, &member, remove_workloads, force).await?;
                print(&format!("{member} has left the federation"));
                Ok(())
            }
            Self::Status => status(&hub().await?, print).await,
        }
    }
}

async fn install(client: &Client, manifest: &str) -> anyhow::Result<()> {
    // One expression for each kind, because the cost limit of one allows only two authorization checks.
    let permissions = Kind::PLACEABLE.map(|kind| {
        let (group, _, resource) = kind.resource();
        let check =
            format!("authorizer.group('{group}').resource('{resource}').namespace(request.namespace).check('create')");
        json!({"expression": format!("!('{kind:?}' in variables.kinds) || {check}.allowed()"), "reason": "Forbidden",
            "message": format!("placing a {kind:?} needs the permission to create one in this namespace")})
    });
    let manifest = manifest.replace("$KINDS", &json!(Kind::PLACEABLE.map(|kind| format!("{kind:?}"))).to_string());
    let manifest = manifest.replace("$PERMISSIONS", &json!(permissions).to_string());
    for object in kubus_manifest::parse_file(manifest.as_bytes())?.documents {
        let name = text(&object["metadata"]["name"]);
        // Another implementation of the Multi-Cluster Services API may have installed its own.
        let existing = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
        if !name.ends_with(".x-k8s.io") || client.get(&existing).await.is_err() {
            client.apply(&object).await.with_context(|| format!("cannot apply {name}"))?;
        }
    }
    Ok(())
}

async fn retry<T>(attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL).await,
            result => return result,
        }
    }
}

impl JoinArgs {
    /// The administrator's client, and the spec that reaches the same cluster.
    async fn connect(&self) -> anyhow::Result<(Client, MemberSpec)> {
        let local = || Some(Home::at(named_home(&self.member).ok()?).kubeconfig()).filter(|file| file.exists());
        let file = self.member_kubeconfig.clone().or_else(local);
        let file =
            file.with_context(|| format!("this machine has no cluster {}; pass --member-kubeconfig", self.member))?;
        let kubeconfig = Kubeconfig::read_from(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let context = self.member_context.clone().or(kubeconfig.current_context.clone());
        let options = KubeConfigOptions { context: context.clone(), ..KubeConfigOptions::default() };
        let named = kubeconfig.contexts.iter().find(|own| Some(&own.name) == context.as_ref());
        let cluster = named.and_then(|own| {
            kubeconfig.clusters.iter().find(|one| own.context.iter().any(|own| own.cluster == one.name))
        });
        let has_proxy = cluster.and_then(|own| own.cluster.as_ref()).is_some_and(|own| own.proxy_url.is_some());
        ensure!(!has_proxy, "the kubeconfig has a proxy-url, but the hub connects to members directly");
        let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &options).await?;
        (config.proxy_url, config.default_retry) = (None, false);
        let spec = MemberSpec {
            server: self.member_server.clone().unwrap_or(config.cluster_url.to_string()),
            certificate_authorities: config.root_cert.iter().flatten().map(|one| STANDARD.encode(one)).collect(),
            tls_server_name: config.tls_server_name.clone().unwrap_or_default(),
            insecure_skip_tls_verify: config.accept_invalid_certs,
            context: context.unwrap_or_default(),
            grace_period_seconds: self.grace_period.as_secs(),
            token_lifetime_seconds: self.token_lifetime.as_secs(),
            ..MemberSpec::default()
        };
        ensure!(spec.server.starts_with("https://"), "{} is not an https:// URL; pass --member-server", spec.server);
        let client = Client(config.try_into()?);
        let id = cluster_id(&client).await.with_context(|| format!("cannot reach {}", self.member))?;
        let multi_cluster_services = text(&client.get("/version").await?["gitVersion"]).contains("+kubus");
        Ok((client, MemberSpec { id, multi_cluster_services, ..spec }))
    }
}

async fn all(hub: &Client, kind: Kind) -> anyhow::Result<Vec<Value>> {
    let mut all = Vec::new();
    match hub.list(kind, "", "", |object| all.push(object.clone())).await {
        Err(error) if error.code() != Some(404) => Err(error.into()),
        _ => Ok(all),
    }
}

async fn join(hub: &Client, home: &Home, args: JoinArgs, print: impl Fn(&str)) -> anyhow::Result<()> {
    let name = args.member.as_str();
    ensure!(name != HUB, "the name {HUB} stands for this cluster in policies; choose another");
    ensure!(kubus_proto::selector::is_dns_label(name), "a member's name has lower-case letters, digits and dashes");
    let labels =
        args.labels.iter().map(|pair| pair.split_once('=')).collect::<Option<std::collections::BTreeMap<_, _>>>();
    let labels = labels.context("--labels: expected KEY=VALUE")?;
    let ((member, spec), hub_id) = (args.connect().await?, cluster_id(hub).await?);
    ensure!(spec.id != hub_id, "that cluster is the hub; a policy selects it by the name {HUB}");
    for other in all(hub, Kind::MemberCluster).await? {
        match (text(&other["metadata"]["name"]), other["spec"]["id"] == spec.id) {
            (own, false) if own == name => {
                bail!("another cluster is the member {name}; remove it with: kubus federation leave")
            }
            (own, true) if own != name => bail!("that cluster is already the member {own}"),
            _ => {}
        }
    }
    let services = include_str!("../manifests/services.yaml");
    install(hub, &[include_str!("../manifests/hub.yaml"), services].join("---\n")).await?;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": credentials::account_namespace(&hub_id).name}});
    // It is still terminating if the member has just left.
    let account = async || {
        let namespace = member.apply(&namespace).await?;
        ensure!(!crate::objects::is_deleting(&namespace), "the hub's earlier account is still being deleted");
        Ok(namespace)
    };
    member.apply(&namespace).await.context("cannot create the hub's account")?;
    for object in credentials::account(&retry(account).await?) {
        member.apply(&object).await.context("cannot create the hub's account")?;
    }
    if spec.multi_cluster_services {
        install(&member, services).await?;
    }
    let default = Key::new(Kind::Namespace, "", "default").path();
    if label(&member.get(&default).await?, HUB_LABEL).is_none() {
        member.send(Method::PATCH, &default, &json!({"metadata": {"labels": {HUB_LABEL: hub_id}}})).await?;
    }
    hub.apply(&credentials::issue(&member, name, &spec, &hub_id).await?).await?;
    let (key, kind) = (Key::new(Kind::MemberCluster, "", name), Kind::MemberCluster);
    retry(async || Ok(hub.get(&kind.path("")).await?)).await?;
    let metadata = json!({"name": name, "labels": labels});
    hub.apply(&json!({"apiVersion": kind.api_version(), "kind": "MemberCluster", "metadata": metadata, "spec": spec}))
        .await?;
    enable_hub(home)?;
    if spec.insecure_skip_tls_verify {
        print("Warning: as in the kubeconfig, the hub does not verify this member's certificate");
    }
    print(&format!("Waiting for the hub to reach {}", spec.server));
    let is_ready = async || {
        let status = &hub.get(&key.path()).await?["status"];
        ensure!(status["state"] == "Ready", "{name} has joined, but is not Ready: {}", text(&status["message"]));
        Ok(())
    };
    retry(is_ready).await?;
    print(&format!("{name} has joined the federation"));
    Ok(())
}

async fn leave(hub: &Client, name: &str, removes_workloads: bool, is_forced: bool) -> anyhow::Result<()> {
    let found = all(hub, Kind::MemberCluster).await?.into_iter().find(|member| member["metadata"]["name"] == name);
    let object = found.with_context(|| format!("there is no member {name}; see: kubus federation status"))?;
    let (secret_path, hub_id) = (credentials::secret_key(name).path(), cluster_id(hub).await?);
    let access =
        Access::new(MemberSpec::deserialize(&object["spec"])?, &hub.get(&secret_path).await.unwrap_or_default());
    let reach = async {
        let member = access.connect()?;
        anyhow::Ok(cluster_id(&member).await.map(|_| member)?)
    };
    let member =
        if is_forced { None } else { Some(reach.await.context("cannot reach it; --force forgets it anyway")?) };
    hub.delete(&Key::of(Kind::MemberCluster, &object).path(), &object["metadata"]["uid"]).await?;
    if let Some(member) = member {
        tokio::time::sleep(LEAVE_DELAY).await;
        // Imports always go, because nothing would update their endpoints.
        let selector = format!(
            "labelSelector={HUB_LABEL}%3D{hub_id}{}",
            if removes_workloads { String::new() } else { format!(",{IMPORT_LABEL}") }
        );
        for kind in Kind::PLACEABLE.into_iter().chain([Kind::ServiceImport, Kind::EndpointSlice]).rev() {
            let mut found = Vec::new();
            let listed = member
                .list(kind, "", &selector, |own| found.push((Key::of(kind, own), own["metadata"]["uid"].clone())));
            ignore_missing(listed.await)?;
            for (key, uid) in found {
                ignore_missing(member.delete(&key.path(), &uid).await)?;
            }
        }
        member.send(Method::DELETE, &credentials::account_namespace(&hub_id).path(), &Value::Null).await?;
    }
    ignore_missing(hub.send(Method::DELETE, &secret_path, &Value::Null).await)
}

fn ignore_missing<T>(result: Result<T, crate::client::Error>) -> anyhow::Result<()> {
    result.err().filter(|error| error.code() != Some(404)).map_or(Ok(()), |error| Err(error.into()))
}

async fn status(hub: &Client, print: impl Fn(&str)) -> anyhow::Result<()> {
    let (members, mut problems) = (all(hub, Kind::MemberCluster).await?, Vec::new());
    ensure!(!members.is_empty(), "this cluster has no members; add one with: kubus federation join NAME");
    print(&format!("{:<20} {:<12} SERVER", "MEMBER", "STATE"));
    for member in members {
        let (name, state) =
            (text(&member["metadata"]["name"]), member["status"]["state"].as_str().unwrap_or("Unknown"));
        print(&format!("{name:<20} {state:<12} {}", text(&member["spec"]["server"])));
        problems
            .extend((state != "Ready").then(|| format!("{name} is {state}: {}", text(&member["status"]["message"]))));
    }
    for (index, policy) in all(hub, Kind::PlacementPolicy).await?.iter().enumerate() {
        if index == 0 {
            print(&format!("\n{:<33} {:<12} OBJECTS", "POLICY", "REPLICAS"));
        }
        let Key { namespace, name, .. } = Key::of(Kind::PlacementPolicy, policy);
        let (name, status) = (format!("{namespace}/{name}"), &policy["status"]);
        print(&format!("{name:<33} {:<12} {}", text(&policy["spec"]["replicas"]), number(&status["objects"])));
        problems.extend(items(&status["problems"]).map(|problem| format!("{name}: {}", text(problem))));
    }
    ensure!(problems.is_empty(), "the federation is not healthy:\n  {}", problems.join("\n  "));
    Ok(())
}
