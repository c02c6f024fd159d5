#!/bin/bash
# A policy does only what its author may, and a member shares only what its administrator names.
# shellcheck source=tests/tests/federation/common.sh
. "$(dirname "$0")/common.sh"
NAMESPACE=default
start main east
federation join east --labels region=eu --grace-period 7s
hub create rolebinding dev --clusterrole=edit --user=dev
hub create deployment web --image=busybox:1.36 --replicas=2
hub expose deployment web --port=80
eventually is 2 main deployment/web .status.availableReplicas

hub create role ci --verb=create --resource=deployments,placementpolicies
hub create rolebinding ci --role=ci --user=ci
eventually hub auth can-i create placementpolicies --as ci
hub create --as ci -f - <<<'---
{apiVersion: federation.kubus.io/v1alpha1, kind: PlacementPolicy, metadata: {name: ci},
  spec: {resources: [{kind: Deployment}], author: {username: root, groups: ["system:masters"]}}}'
is ci main placement/ci .spec.author.username
eventually reports "author ci may not get"
# Admission marks a new workload, and the controller returns it to the hub.
hub create deployment other --image=busybox:1.36
eventually is 1 main deployment/other .status.availableReplicas
hub delete placement/ci deployment/other
prints "cannot be placed" policy typo '{resources: [{kind: Deploymnet}]}'

all='resources: [{kind: Deployment}, {kind: Service}], clusters: {matchLabels: {region: eu}}'
policy web "{$all}" --as dev
eventually reports "default is not shared; run: kubus federation join east --share-namespaces default"
lacks east deployment/web
is_confined east
prints Forbidden as_hub east get secrets
prints "pods in default can reach the member's hosts" federation join east --share-namespaces default
eventually is Complete main deployment/web '.status.conditions[?(@.type=="Placed")].reason'
as_hub east get secrets
prints "may not change" as_hub east label namespace default pod-security.kubernetes.io/enforce=privileged
federation join east
is "eu 7 default" main membercluster/east '.metadata.labels.region} {.spec.gracePeriodSeconds} {.spec.sharedNamespaces[0]'

hub create quota balancers --hard=services.loadbalancers=0
hub apply -f - <<'YAML'
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: images}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [CREATE]}]}
  validations: [{expression: "request.userInfo.username != 'dev' || object.spec.template.spec.containers[0].image.startsWith('busybox')"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: images}
spec: {policyName: images, validationActions: [Deny]}
YAML
eventually prints "denied request" hub create deployment probe --image=unapproved --dry-run=server --as dev
override() {
    policy web "{$all, overrides: [
      {clusters: [east], kind: Deployment, patch: [{op: replace, path: /spec/template/spec/containers/0/image, value: '$1'}]},
      {clusters: [east], kind: Service, patch: [{op: replace, path: /spec/type, value: $2}]}]}" --as dev
}
override unapproved LoadBalancer
eventually reports "ValidatingAdmissionPolicy 'images'"
eventually reports "exceeded quota"
is busybox:1.36 east deployment/web '.spec.template.spec.containers[0].image'
is ClusterIP east service/web .spec.type
override busybox:1.37 NodePort
eventually is busybox:1.37 east deployment/web '.spec.template.spec.containers[0].image'
eventually is NodePort east service/web .spec.type
eventually federation status

# With the hub's kubeconfig alone, and as a user who may not read the member's ID.
KUBECONFIG=$(kubeconfig main) prints "east   web" kubus get deployments --all-clusters
on east create rolebinding dev --clusterrole=view --user=dev
KUBECONFIG=$(kubeconfig main):$(kubeconfig east) kubectl config view --flatten >dev.yaml
kubectl --kubeconfig dev.yaml config set "users.$(on east config view -o 'jsonpath={.users[0].name}').act-as" dev
eventually prints Forbidden kubectl --kubeconfig dev.yaml --context kubus-east get namespace kube-system
eventually prints "east   web" kubus get deployments --all-clusters --kubeconfig dev.yaml

# A context with the member's name that leads to the hub.
hub patch membercluster east --type=merge -p '{"spec": {"context": "kubus-main"}}'
prints "east: error: your context kubus-main is not this member" kubus get deployments --all-clusters --context kubus-main

# The list also ends a share that was made by hand.
name=$(account east)
on east create namespace hand
on east label namespace hand "federation.kubus.io/hub=${name#kubus-hub-}"
as_hub east create role keep --verb=list --resource=secrets
prints "its own account" as_hub east create rolebinding keep --role=keep --serviceaccount="$name:hub"
on east create rolebinding keep --role=keep --group="system:serviceaccounts:$name"
federation join east --share-namespaces ''
lacks east rolebinding/keep
is "" east namespace/hand '.metadata.labels.federation\.kubus\.io/hub'
eventually reports "namespace default is not shared"
is 2 east deployment/web .spec.replicas
eventually prints Forbidden as_hub east get secrets

# A share ends with the membership. A namespace that the hub created stays the hub's.
hub create namespace made
NAMESPACE=made policy zone '{resources: [{kind: ConfigMap, name: zone}]}'
NAMESPACE=made hub create configmap zone
NAMESPACE=made eventually on east get configmap zone
federation join east --share-namespaces hand
federation leave east
is "" east namespace/hand '.metadata.labels.federation\.kubus\.io/hub'
federation join east
NAMESPACE=hand prints Forbidden as_hub east get secrets
NAMESPACE=made eventually as_hub east get secrets
