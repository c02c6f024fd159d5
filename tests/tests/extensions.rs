//! Add-ons, policies and CRDs that change what the built-in components do.

use kubus_tests::Cluster;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

fn create(cluster: &Cluster, manifest: &str) -> String {
    let file = cluster.manifest("manifest.yaml", manifest);
    cluster.run(&format!("kubus create -f {file}"));
    file
}

#[test]
fn built_ins_yield_to_add_ons_and_return() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    // Only an Ingress that Kubus serves gets this warning.
    let serves_nginx = || {
        let line = "create ingress a --class=nginx --rule=a/=a:80 --annotation=nginx.org/a=b --dry-run=server";
        kubus_tests::cluster::text(&cluster.kubus(&line.split(' ').collect::<Vec<_>>()).stderr).contains("is ignored")
    };
    let add_ons = create(&cluster, "
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: k8s.io/ingress-nginx}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec: {group: metrics.k8s.io, version: v1beta1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: default, name: none}}
");
    assert!(!serves_nginx());
    assert!(cluster.fails("kubus get --raw /apis/metrics.k8s.io/v1beta1/nodes").contains("unable to handle"));
    cluster.run(&format!("kubus delete -f {add_ons}"));
    assert!(serves_nginx());
    cluster.wait_for("kubus top nodes", TIMEOUT, |out| out.contains("kubus"));
}

#[tokio::test]
async fn an_autoscaler_reports_a_refused_rescale() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    let policy = create(&cluster, "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [deployments/scale]}]}
  validations: [{expression: 'false'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
");
    let mut changes = cluster.https(1).watch("/apis/autoscaling/v2/horizontalpodautoscalers?watch=true", &[]).await;
    cluster.run("kubus create deployment web --image=nginx");
    cluster.run("kubus autoscale deployment web --min=2 --max=3");
    cluster.wait_for("kubus get hpa web -o yaml", TIMEOUT, |out| out.contains("FailedUpdateScale"));
    let mut status = String::new();
    while !status.contains("FailedUpdateScale") {
        status = changes.next().await.expect("an event")["object"]["status"].to_string();
        assert!(!status.contains("SucceededRescale") && !status.contains("lastScaleTime"), "{status}");
    }
    cluster.run(&format!("kubus delete -f {policy}"));
    cluster.wait_for("kubus get deployment web", TIMEOUT, |out| out.contains("2/2"));
}

#[tokio::test]
async fn a_watch_of_another_version_is_converted_and_filtered() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    create(&cluster, "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: cups.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: cups, kind: Cup}
  versions:
  - {name: v1, served: true, storage: true, schema: &schema {openAPIV3Schema: {type: object, properties: {size: {type: string}}}}}
  - {name: v2, served: true, storage: false, schema: *schema, selectableFields: [{jsonPath: .size}]}
");
    let client = cluster.https(1);
    let mut all = client.watch("/apis/example.com/v2/cups?watch=true", &[]).await;
    let mut large = client.watch("/apis/example.com/v2/cups?watch=true&fieldSelector=size%3Dlarge", &[]).await;
    for (size, label) in [("small", "a"), ("large", "a"), ("large", "b"), ("small", "b")] {
        let body = format!(
            "{{apiVersion: example.com/v1, kind: Cup, metadata: {{name: a, labels: {{label: {label}}}}}, size: {size}}}"
        );
        let response = client
            .ask(
                "PATCH",
                "/apis/example.com/v1/cups/a?fieldManager=test",
                &["content-type: application/apply-patch+yaml"],
                body,
            )
            .await;
        assert!(response.code < 300, "{}", response.text());
        assert_eq!(all.next().await.expect("an event")["object"]["apiVersion"], "example.com/v2");
    }
    assert_eq!(large.take(3).await, ["ADDED a", "MODIFIED a", "DELETED a"]);
}

#[test]
fn a_storage_version_migration_rewrites_custom_resources() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    let define = |storage: &str, versions: &[&str]| {
        let version = |name: &&str| {
            format!(
                "{{name: {name}, served: true, storage: {}, schema: {{openAPIV3Schema: {{type: object}}}}}}",
                *name == storage
            )
        };
        let versions = Vec::from_iter(versions.iter().map(version)).join(", ");
        let crd = format!(
            "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {{name: cups.example.com}}, \
             spec: {{group: example.com, scope: Namespaced, names: {{plural: cups, kind: Cup}}, versions: [{versions}]}}}}"
        );
        cluster.run(&format!("kubus apply -f {}", cluster.manifest("crd.yaml", &crd)));
    };
    let migrate = |name: &str, resource: &str, end: &str| {
        let kind = "apiVersion: storagemigration.k8s.io/v1\nkind: StorageVersionMigration";
        create(&cluster, &format!("{kind}\nmetadata: {{name: {name}}}\nspec: {{resource: {resource}}}"));
        cluster.run(&format!("kubus wait storageversionmigration/{name} --for=condition={end} --timeout=60s"));
    };
    let revisions = || cluster.run("kubus get cups -A -o jsonpath={.items[*].metadata.resourceVersion}");
    let stored = || cluster.run("kubus get crd cups.example.com -o jsonpath={.status.storedVersions[*]}");
    let cups = "{group: example.com, resource: cups}";
    define("v1", &["v1", "v2"]);
    for namespace in ["default", "kube-system"] {
        create(
            &cluster,
            &format!("apiVersion: example.com/v1\nkind: Cup\nmetadata: {{name: a, namespace: {namespace}}}"),
        );
    }
    define("v2", &["v1", "v2"]);
    let before = revisions();

    create(&cluster, "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [example.com], apiVersions: ['*'], operations: [UPDATE], resources: [cups]}]}
  validations: [{expression: 'false'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
");
    migrate("refused", cups, "Failed");
    assert_eq!((stored().as_str(), revisions()), ("v1 v2", before.clone()));
    cluster.run("kubus delete validatingadmissionpolicybinding frozen");

    migrate("cups", cups, "Succeeded");
    let after = revisions();
    assert!(before.split(' ').zip(after.split(' ')).all(|(old, new)| old != new), "{before}, {after}");
    assert_eq!(stored(), "v2");
    define("v2", &["v2"]);
    migrate("again", cups, "Succeeded");
    assert_eq!(revisions(), after, "they were stored as v2");
    migrate("secrets", "{group: '', resource: secrets}", "Succeeded");
    migrate("own", "{group: kubus.io, resource: clusterhosts}", "Succeeded");
}
