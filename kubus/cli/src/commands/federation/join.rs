//! `kubus federation join`. A setting that a repeated command omits keeps its value.

use super::{all, leave, retry, shares};
use crate::connection::{KubeconfigFiles, endpoint_in};
use crate::https::HttpsServer;
use crate::kubeconfig::Section;
use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_client::{Patch, Unless};
use kubus_federation::account::{self, Account};
use kubus_federation::api::{HUB, HUB_LABEL, Labels, Member, MemberSpec, POD_SECURITY};
use kubus_federation::client::{Client, TIMEOUT};
use kubus_federation::credentials::Access;
use kubus_federation::health::State;
use kubus_federation::kinds::Kind;
use kubus_federation::objects::{Key, Object};
use kubus_federation::{credentials, install};
use kubus_formats::parse_duration;
use kubus_host::{Home, enable_hub, named_home};
use kubus_proto::Reason;
use kubus_proto::json::text;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_GRACE_SECONDS: u64 = 60;
const DEFAULT_TOKEN_SECONDS: u64 = 720 * 3_600;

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
    /// Labels that policies can select it by; '' removes them
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    labels: Option<Vec<String>>,
    /// The member's existing namespaces that the hub may use, with their service accounts and Secrets; '' for none
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    share_namespaces: Option<Vec<String>>,
    /// The member's ClusterRoles that the hub also gets, such as one for CRDs and custom resources; '' for none
    #[arg(long, value_name = "CLUSTERROLE", value_delimiter = ',')]
    grant: Option<Vec<String>>,
    /// How long it may be unreachable before its replicas move [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    grace_period: Option<Duration>,
    /// Lifetime of the hub's token, which is renewed after half of it [default: 720h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    token_lifetime: Option<Duration>,
}

/// The items of a list flag, if it was given.
fn given(flag: &Option<Vec<String>>) -> Option<Vec<String>> {
    flag.as_ref().map(|items| items.iter().filter(|item| !item.is_empty()).cloned().collect())
}

impl JoinArgs {
    fn labels(&self) -> anyhow::Result<Option<Labels>> {
        let Some(pairs) = given(&self.labels) else { return Ok(None) };
        let mut labels = Labels::new();
        for pair in &pairs {
            let (key, value) = pair.split_once('=').context("--labels: expected KEY=VALUE")?;
            labels.insert(key.to_owned(), value.to_owned());
        }
        Ok(Some(labels))
    }

    /// The administrator's client, and the spec with this command's settings.
    async fn connect(&self, earlier: MemberSpec, print: &impl Fn(&str)) -> anyhow::Result<(Client, MemberSpec)> {
        let local = || Some(Home::at(named_home(&self.member).ok()?).kubeconfig()).filter(|file| file.exists());
        let file = self.member_kubeconfig.clone().or_else(local);
        let file =
            file.with_context(|| format!("this machine has no cluster {}; pass --member-kubeconfig", self.member))?;
        let unreadable = || format!("cannot read {}", file.display());
        let kubeconfig = KubeconfigFiles::load(std::slice::from_ref(&file)).with_context(unreadable)?.merged();
        let context = match &self.member_context {
            Some(context) => context.clone(),
            None if kubeconfig.entry(Section::Contexts, &earlier.context).is_some() => earlier.context.clone(),
            None => kubeconfig.current().to_owned(),
        };
        let endpoint = endpoint_in(&file, Some(context.clone())).with_context(unreadable)?;
        let cluster = &endpoint.cluster;
        ensure!(
            cluster.proxy_url.is_empty(),
            "the kubeconfig has a proxy-url, which the hub cannot use; set HTTPS_PROXY on its hosts"
        );
        let authorities = CertificateDer::pem_slice_iter(&cluster.ca).collect::<Result<Vec<_>, _>>();
        let authorities = authorities.map_err(|error| anyhow!("the kubeconfig's CA is invalid: {error}"))?;
        let address = cluster.server.clone();
        let kept = Some(earlier.server).filter(|server| !server.is_empty());
        if let Some(server) =
            kept.as_ref().filter(|server| self.member_server.is_none() && server.trim_end_matches('/') != address)
        {
            print(&format!("The hub keeps using {server}; to change that, pass --member-server {address}"));
        }
        let spec = MemberSpec {
            server: self.member_server.clone().or(kept).unwrap_or(address),
            certificate_authorities: authorities.iter().map(|der| STANDARD.encode(der)).collect(),
            tls_server_name: cluster.tls_server_name.clone(),
            insecure_skip_tls_verify: cluster.is_insecure,
            context,
            grace_period_seconds: self.grace_period.map_or(earlier.grace_period_seconds, |time| time.as_secs()),
            token_lifetime_seconds: self.token_lifetime.map_or(earlier.token_lifetime_seconds, |time| time.as_secs()),
            shared_namespaces: given(&self.share_namespaces).or(earlier.shared_namespaces),
            grants: given(&self.grant).unwrap_or(earlier.grants),
            confined: true,
            ..earlier
        };
        ensure!(spec.server.starts_with("https://"), "{} is not an https:// URL; pass --member-server", spec.server);
        let client = Client::for_member(HttpsServer::new(endpoint, Some(TIMEOUT)).client().await?);
        let id = client.cluster_id().await.with_context(|| format!("cannot reach {}", self.member))?;
        let multi_cluster_services = text(&client.at("/version").document().await?["gitVersion"]).contains("+kubus");
        Ok((client, MemberSpec { id, multi_cluster_services, ..spec }))
    }
}

pub async fn join(hub: &Client, home: &Home, args: &JoinArgs, print: impl Fn(&str)) -> anyhow::Result<()> {
    let name = args.member.as_str();
    ensure!(name != HUB, "the name {HUB} stands for this cluster in policies; choose another");
    ensure!(kubus_proto::selector::is_dns_label(name), "a member's name has lower-case letters, digits and dashes");
    let labels = args.labels()?;
    let members = all(hub, Kind::MemberCluster).await?;
    let existing = members.iter().find(|member| member.meta.name == name);
    let first = MemberSpec {
        grace_period_seconds: DEFAULT_GRACE_SECONDS,
        token_lifetime_seconds: DEFAULT_TOKEN_SECONDS,
        shared_namespaces: Some(Vec::new()),
        ..MemberSpec::default()
    };
    let earlier = existing.map_or(first, |member| member.view::<Member>().spec);
    let (member, spec) = args.connect(earlier.clone(), &print).await?;
    let hub_id = hub.cluster_id().await?;
    ensure!(spec.id != hub_id, "that cluster is the hub; a policy selects it by the name {HUB}");
    for other in &members {
        match (other.meta.name == name, other.view::<Member>().spec.id == spec.id) {
            (true, false) => bail!("another cluster is the member {name}; remove it with: kubus federation leave"),
            (false, true) => bail!("that cluster is already the member {}", other.meta.name),
            _ => {}
        }
    }
    for role in given(&args.grant).unwrap_or_default() {
        let key = Key::new(Kind::ClusterRole, "", &role);
        member.read(&key).await.with_context(|| format!("--grant: cannot read that ClusterRole of {name}"))?;
    }
    // A new member may still have the label from an earlier membership.
    if args.share_namespaces.is_some() || existing.is_none() {
        share(&member, &hub_id, &earlier, &spec, &print).await?;
    }
    install::install_hub(hub).await?;
    let account = create_account(&member, &hub_id, &earlier, &spec).await.context("cannot create the hub's account")?;
    if spec.multi_cluster_services {
        install::install(&member, install::SERVICES).await?;
    }
    let secret = credentials::issue(&member, name, &spec, &hub_id).await?;
    if !spec.trusts_hub() {
        let client = Access::new(spec.clone(), Some(&Object::new(Kind::Secret, secret.clone()))).connect()?;
        let check = retry(READY_TIMEOUT, async || account.check_confinement(&client).await).await;
        check.with_context(|| format!("cannot confirm at {} that {name} limits the hub's rights", spec.server))?;
        warn_of_host_access(&member, &hub_id, &print).await?;
    }
    hub.apply(&secret).await?;
    let key = Key::new(Kind::MemberCluster, "", name);
    retry(READY_TIMEOUT, async || Ok(hub.api(key.kind, "").list().await?)).await?;
    let labels = labels.or(existing.map(|member| member.meta.labels.clone())).unwrap_or_default();
    let metadata = json!({"name": name, "labels": labels});
    hub.apply(
        &json!({"apiVersion": key.kind.api_version(), "kind": key.kind.name(), "metadata": metadata, "spec": spec}),
    )
    .await?;
    enable_hub(home)?;
    if spec.insecure_skip_tls_verify {
        print("Warning: as in the kubeconfig, the hub does not verify this member's certificate");
    }
    print(&format!("Waiting for the hub to reach {}", spec.server));
    let is_ready = async || {
        let status = hub.read(&key).await?.view::<Member>().status;
        ensure!(status.state == State::Ready, "{name} has joined, but is not Ready: {}", status.message);
        Ok(())
    };
    retry(READY_TIMEOUT, is_ready).await?;
    print(&format!("{name} has joined the federation"));
    Ok(())
}

/// The hub's rights end at its namespaces only if its pods cannot reach the hosts. Running pods may need that, so the
/// member's administrator decides.
async fn warn_of_host_access(member: &Client, hub_id: &str, print: &impl Fn(&str)) -> anyhow::Result<()> {
    for namespace in all(member, Kind::Namespace).await? {
        if namespace.is_of_hub(hub_id) && namespace.label(POD_SECURITY).is_none() {
            let name = &namespace.meta.name;
            print(&format!(
                "Warning: the hub's pods in {name} can reach the member's hosts, and so other Secrets. To prevent that, \
                run in the member: kubectl label namespace {name} {POD_SECURITY}=baseline"
            ));
        }
    }
    Ok(())
}

/// Labels the namespaces that `spec` shares, and ends the member's other shares.
async fn share(
    member: &Client,
    hub_id: &str,
    earlier: &MemberSpec,
    spec: &MemberSpec,
    print: &impl Fn(&str),
) -> anyhow::Result<()> {
    let wanted = spec.shared_namespaces.as_deref().unwrap_or_default();
    let namespaces = all(member, Kind::Namespace).await?;
    let find = |name: &str| namespaces.iter().find(|namespace| namespace.meta.name == name);
    for name in wanted {
        let namespace =
            find(name).with_context(|| format!("--share-namespaces: the member has no namespace {name}"))?;
        let other_hub = namespace.label(HUB_LABEL).filter(|id| *id != hub_id);
        let is_taken = other_hub
            .is_some_and(|id| find(&account::namespace_key(id).name).is_some_and(|account| !account.is_deleting()));
        ensure!(!is_taken, "the member shares its namespace {name} with another hub; leave that hub first");
    }
    let mut shared = shares::list(member, hub_id).await?;
    shared.extend(earlier.shared_namespaces.iter().flatten().cloned());
    for namespace in &namespaces {
        let name = &namespace.meta.name;
        match (wanted.contains(name), namespace.is_of_hub(hub_id)) {
            (true, false) => {
                let patch = json!({"metadata": {"labels": {HUB_LABEL: hub_id}}});
                member.api(Kind::Namespace, "").patch(name, Patch::Merge(&patch)).await?;
            }
            (false, true) if name == "default" || shared.contains(name) => {
                shares::end(member, hub_id, name).await?;
                leave::remove_imports(member, hub_id, name).await?;
                print(&format!("The namespace {name} is no longer shared"));
            }
            _ => {}
        }
    }
    Ok(())
}

async fn create_account(
    member: &Client,
    hub_id: &str,
    earlier: &MemberSpec,
    spec: &MemberSpec,
) -> anyhow::Result<Account> {
    let name = account::namespace_key(hub_id).name;
    let manifest = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    // Once without retries, so that a lack of permissions fails at once.
    member.apply(&manifest).await?;
    // It is still terminating if the member has just left.
    let create = async || {
        let namespace = Object::new(Kind::Namespace, member.apply(&manifest).await?);
        ensure!(!namespace.is_deleting(), "the hub's earlier account is still being deleted");
        Ok(namespace)
    };
    let namespace = retry(READY_TIMEOUT, create).await?;
    let account = Account::new(hub_id, &namespace);
    for object in account.identity() {
        member.apply(&object).await?;
    }
    // Before the cluster role, so that a hub which had its rights everywhere keeps them in the shared namespaces.
    let bind = async || {
        let shared = account::shared(&all(member, Kind::Namespace).await?, hub_id);
        let bound = account.bound_namespaces(member).await?;
        account.bind(member, shared.difference(&bound).cloned().collect()).await
    };
    retry(READY_TIMEOUT, bind).await?;
    let confined = account.confine(member, spec).await;
    confined.context("cannot limit its rights; a Kubernetes before 1.30 needs --grant cluster-admin")?;
    for object in account.cluster_rights(&spec.grants) {
        member.apply(&object).await?;
    }
    for role in earlier.grants.iter().filter(|role| !spec.grants.contains(role)) {
        member.delete_named(&account.grant_key(role)).await.unless(Reason::NotFound)?;
    }
    Ok(account)
}
