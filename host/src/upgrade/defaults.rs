//! Lists what this release's changed defaults do to a cluster that still runs 0.5.0.

use crate::config::spec::ClusterSpec;
use crate::config::{HostConfig, backend, effective};
use crate::installation::release;
use crate::remote::Admin;
use anyhow::Context;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::api::rbac::v1::RoleBinding;
use kubus_api::hold;
use kubus_client::{HasMetadata, Unless};
use kubus_proto::ingress::{foreign_https_only, is_served};
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, CONFINED_LABEL, ENFORCE_LABEL, KUBECONFIG_LABEL, Reason, typed};
use serde_json::Value;

const HEADING: &str = "Changed defaults (see \"After upgrading from 0.5.0\" in docs/operate/upgrades.md):";
/// The minor version of the first release with these defaults.
const FIRST_MINOR: u32 = 6;
const PLACEMENT_POLICIES: &str = "/apis/federation.kubus.io/v1alpha1/placementpolicies";
const BACKUP_ANNOTATION: &str = "kubus.io/backup";
const REDIRECT_ANNOTATIONS: [&str; 2] =
    ["nginx.ingress.kubernetes.io/ssl-redirect", "nginx.ingress.kubernetes.io/force-ssl-redirect"];
/// What applies to every cluster, since Kubus cannot see its owner's scripts.
const FOR_SCRIPTS: [&str; 7] = [
    "API versions that Kubernetes has removed, such as extensions/v1beta1, are refused.",
    "`kubus node delete`, `kubus leave` and a lower retention need --delete-data if they would delete data.",
    "`kubus recover` needs --lost, and `kubus backup restore` of a cluster needs --signer, and --replace or --drill.",
    "A join token serves one new host, unless it is created with --hosts.",
    "A setting that is removed from its configuration file returns to its default, and a duration needs its unit.",
    "`kubus down` waits for each pod's whole grace period.",
    "A new pod with imagePullPolicy: Always waits while its registry is down.",
];
/// What applies to a cluster whose volumes were not backed up incrementally.
const FOR_FULL_BACKUPS: [&str; 3] = [
    "Volumes are backed up incrementally, so the bucket's credentials need the permission to get objects.",
    "Control planes can read the new backups of volumes without the recovery key. So can a user who reads the Secrets of \
     kube-system.",
    "Pods' kubus.io/backup-before and -after commands run, and claims' kubus.io/backup-interval applies.",
];

/// The objects that the defaults apply to.
struct Objects {
    /// Those of the built-in controller.
    ingresses: Vec<Ingress>,
    claims: Vec<PersistentVolumeClaim>,
    namespaces: Vec<Namespace>,
    bindings: Vec<RoleBinding>,
    policies: Vec<Value>,
}

/// The list as text, unless the cluster has these defaults already.
pub fn notice(admin: &Admin) -> anyhow::Result<Option<String>> {
    let version: Value = typed::decode(&admin.wait(admin.bus.request_ok(ApiRequest::new(Method::Get, "/version")))?)?;
    let version = text(&version["gitVersion"]);
    release::check_rolling_upgrade(version)?;
    if !is_earlier(version) {
        return Ok(None);
    }
    let spec = ClusterSpec::existing(&admin.home)?;
    let mut lines = of_settings(&spec, &effective::config(&spec, &admin.home));
    lines.extend(of_objects(&read_objects(admin).context("cannot check the changed defaults")?, &spec));
    lines.extend(FOR_SCRIPTS.map(str::to_owned));
    Ok(Some(format!("{HEADING}\n  {}", lines.join("\n  "))))
}

fn is_earlier(version: &str) -> bool {
    release::is_before(version, FIRST_MINOR)
}

fn read_objects(admin: &Admin) -> anyhow::Result<Objects> {
    let classes = admin.all::<IngressClass>().list()?;
    let mut ingresses = admin.all::<Ingress>().list()?;
    ingresses.retain(|ingress| is_served(ingress, &classes));
    Ok(Objects {
        ingresses,
        claims: admin.all::<PersistentVolumeClaim>().list()?,
        namespaces: admin.all::<Namespace>().list()?,
        bindings: admin.all::<RoleBinding>().list()?,
        // Only a hub has this kind.
        policies: admin.at::<Value>(PLACEMENT_POLICIES).list().unless(Reason::NotFound)?.unwrap_or_default(),
    })
}

/// `chosen` has the settings that this host has saved.
fn of_settings(spec: &ClusterSpec, chosen: &HostConfig) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(offsite) = &spec.offsite {
        if offsite.may_lack_volumes_by_default() {
            lines.push(
                "The bucket gets all local volumes too, at once. To keep them out, run `kubus up --backup-interval 0` \
                 now, and set backup-volumes to false after the upgrade."
                    .to_owned(),
            );
        }
        if chosen.backup_keep_daily.is_none() || chosen.backup_keep_weekly.is_none() {
            let days = offsite.days_kept();
            let weeks = offsite.weeks_kept();
            lines.push(format!("The bucket also keeps the last backup of each of {days} days and {weeks} weeks."));
        }
        if offsite.has_volumes() && !offsite.chose_incremental {
            lines.extend(FOR_FULL_BACKUPS.map(str::to_owned));
        }
    }
    if spec.sends_plain_traffic() && backend::is_public(spec.address) {
        lines.push("A new host with a public address is refused until you set network-backend.".to_owned());
    }
    if spec.is_hub {
        lines.push(
            "Each member needs `kubus federation join` again, which limits the hub's rights. New namespaces in \
             members enforce Pod Security baseline."
                .to_owned(),
        );
    }
    if chosen.deleted_volume_retention.is_none() {
        lines.push("Nodes keep the data of deleted claims for 7 days instead of one.".to_owned());
    }
    lines
}

fn of_objects(objects: &Objects, spec: &ClusterSpec) -> Vec<String> {
    let has_full_backups = spec.offsite.as_ref().is_some_and(|offsite| !offsite.chose_incremental);
    let mut lines = Vec::new();
    for ingress in
        objects.ingresses.iter().filter(|ingress| !spec.network.https_redirect && starts_redirecting(ingress))
    {
        let namespace = ingress.namespace();
        let name = ingress.name();
        lines.push(format!("ingress {namespace}/{name} redirects HTTP to HTTPS."));
    }
    for claim in objects.claims.iter().filter(|claim| has_full_backups && is_excluded(claim)) {
        let namespace = claim.namespace();
        let name = claim.name();
        lines.push(format!("claim {namespace}/{name} is left out of backups, since {BACKUP_ANNOTATION} is false."));
    }
    for namespace in &objects.namespaces {
        let name = namespace.name();
        if hold::is_held(&namespace.metadata) {
            lines.push(format!(
                "namespace {name} is a held copy, so its pods reach nothing outside it until --activate."
            ));
        }
        if has_unconfined_kubeconfig(namespace, &objects.bindings) {
            lines.push(format!(
                "namespace {name} has an issued kubeconfig whose holder can still reach the hosts. To confine it, issue a \
                 new one after the upgrade: kubus create kubeconfig USER --clusterrole=edit -n {name}"
            ));
        }
    }
    for policy in objects.policies.iter().filter(|policy| divides_cron_jobs(&policy["spec"])) {
        let namespace = text(&policy["metadata"]["namespace"]);
        let name = text(&policy["metadata"]["name"]);
        lines.push(format!(
            "placementpolicy {namespace}/{name} fails no CronJob over, unless you set failOverCronJobs."
        ));
    }
    lines
}

fn starts_redirecting(ingress: &Ingress) -> bool {
    let has_tls = ingress.spec.as_ref().and_then(|spec| spec.tls.as_ref()).is_some_and(|entries| !entries.is_empty());
    let mut keys = ingress.metadata.annotations.iter().flatten().map(|(key, _)| key.as_str());
    let has_chosen = keys.any(|key| REDIRECT_ANNOTATIONS.contains(&key));
    has_tls && !has_chosen && foreign_https_only(&ingress.metadata).is_none()
}

fn is_excluded(claim: &PersistentVolumeClaim) -> bool {
    let value = claim.metadata.annotations.as_ref().and_then(|annotations| annotations.get(BACKUP_ANNOTATION));
    value.is_some_and(|value| value.eq_ignore_ascii_case("false"))
}

fn has_unconfined_kubeconfig(namespace: &Namespace, bindings: &[RoleBinding]) -> bool {
    let label = |key: &str| namespace.metadata.labels.as_ref().and_then(|labels| labels.get(key));
    let has_level = label(ENFORCE_LABEL).is_some_and(|level| level != "privileged");
    let is_confined = has_level && label(CONFINED_LABEL).is_some_and(|value| value == "true");
    let is_issued = |binding: &RoleBinding| {
        binding.metadata.namespace == namespace.metadata.name
            && binding.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(KUBECONFIG_LABEL))
            && binding.role_ref.name != "view"
    };
    !is_confined && bindings.iter().any(is_issued)
}

fn divides_cron_jobs(policy: &Value) -> bool {
    let divides = !matches!(text(&policy["replicas"]), "" | "Duplicate");
    divides && items(&policy["resources"]).any(|selector| selector["kind"] == "CronJob")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::typed::from_value;
    use serde_json::json;

    #[test]
    fn only_releases_before_the_new_defaults_are_affected() {
        assert!(is_earlier("v1.36.0+kubus.0.5.0") && is_earlier("v1.36.0+kubus.0.4.0"));
        assert!(!is_earlier(kubus_proto::VERSION) && !is_earlier("v1.36.0+kubus.0.10.0"));
    }

    fn with_released_bucket() -> ClusterSpec {
        let mut spec = ClusterSpec::new("c".to_owned());
        let stored = json!({"url": "u", "region": "r", "credentials": "c", "recipient": "k", "has_volumes": false});
        spec.offsite = serde_json::from_value(stored).expect("what 0.5.0 saved");
        spec
    }

    #[test]
    fn bucket_without_volumes_is_named() {
        let lines = of_settings(&with_released_bucket(), &HostConfig::default());
        assert!(lines[0].contains("all local volumes") && lines[1].contains("7 days and 4 weeks"), "{lines:?}");
        assert!(lines[0].contains("--backup-interval 0"), "0.5.0 cannot record a refusal, so uploads must stop first");
    }

    #[test]
    fn new_readers_of_volume_backups_are_named_unless_the_owner_chose_them() {
        let is_named = |spec: &ClusterSpec| {
            of_settings(spec, &HostConfig::default()).iter().any(|line| line.contains("without the recovery key"))
        };
        let mut spec = with_released_bucket();
        assert!(is_named(&spec));
        let stored = json!({"url": "u", "region": "r", "credentials": "c", "recipient": "k", "has_volumes": true,
            "is_incremental": true});
        spec.offsite = serde_json::from_value(stored).expect("what 0.5.0 saved");
        assert!(!is_named(&spec));
    }

    #[test]
    fn affected_objects_are_named_and_others_are_not() {
        let ingress = |name: &str, tls: Value, annotations: Value| {
            let metadata = json!({"namespace": "shop", "name": name, "annotations": annotations});
            from_value(&json!({"metadata": metadata, "spec": {"tls": tls}})).expect("an Ingress")
        };
        let namespace = |metadata: Value| from_value(&json!({"metadata": metadata})).expect("a Namespace");
        let binding = |namespace: &str, role: &str| {
            let metadata = json!({"namespace": namespace, "labels": {KUBECONFIG_LABEL: "1"}});
            let role = json!({"apiGroup": "", "kind": "ClusterRole", "name": role});
            from_value(&json!({"metadata": metadata, "roleRef": role})).expect("a RoleBinding")
        };
        let policy = |name: &str, replicas: &str| {
            let spec = json!({"replicas": replicas, "resources": [{"kind": "CronJob"}]});
            json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec})
        };
        let claim = |name: &str, is_backed_up: &str| {
            let metadata = json!({"namespace": "shop", "name": name, "annotations": {BACKUP_ANNOTATION: is_backed_up}});
            from_value(&json!({"metadata": metadata})).expect("a claim")
        };
        let tls = || json!([{"hosts": ["shop.test"]}]);
        let objects = Objects {
            ingresses: vec![
                ingress("site", tls(), json!({})),
                ingress("plain", json!([]), json!({})),
                ingress("chosen", tls(), json!({REDIRECT_ANNOTATIONS[0]: "false"})),
            ],
            claims: vec![claim("cache", "false"), claim("data", "true")],
            namespaces: vec![
                namespace(json!({"name": "copy", "annotations": {hold::HELD: "true"}})),
                namespace(json!({"name": "open"})),
                namespace(json!({"name": "baseline", "labels": {ENFORCE_LABEL: "baseline"}})),
                namespace(json!({"name": "confined", "labels": {ENFORCE_LABEL: "baseline", CONFINED_LABEL: "true"}})),
            ],
            bindings: vec![
                binding("copy", "view"),
                binding("open", "edit"),
                binding("baseline", "edit"),
                binding("confined", "edit"),
            ],
            policies: vec![policy("divided", "ByWeight"), policy("copied", "Duplicate")],
        };
        let lines = of_objects(&objects, &with_released_bucket());
        let named: Vec<&str> = lines.iter().filter_map(|line| line.split(' ').nth(1)).collect();
        assert_eq!(named, ["shop/site", "shop/cache", "copy", "open", "baseline", "shop/divided"]);
    }
}
