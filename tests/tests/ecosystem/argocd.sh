#!/bin/bash
# Argo CD syncs an application from git, heals it, prunes it and deletes it.
# shellcheck source=tests/tests/ecosystem/lib.sh
. "$(dirname "$0")/lib.sh"

environment=$(environment_of argocd)
import_image argocd:test "$environment"

commit() {
    git -C shop add --all
    git -C shop -c user.name=test -c user.email=test@example.com commit --quiet --message "$1"
}
# Waits until the application is in sync with the last commit, and healthy.
synced() {
    eventually "$(git -C shop rev-parse HEAD) Synced Healthy Succeeded" kubectl get application/shop --output \
        'jsonpath={.status.sync.revision} {.status.sync.status} {.status.health.status} {.status.operationState.phase}'
}
in_shop() { kubectl get "$1" --namespace shop --output name; }

git init --quiet --initial-branch main shop
kubectl create deployment web --image nginx:1.14.2 --replicas 2 --dry-run=client --output yaml >shop/deployment.yaml
kubectl create service clusterip web --tcp 80 --dry-run=client --output yaml >shop/service.yaml
kubectl create configmap settings --from-literal colour=red --dry-run=client --output yaml >shop/settings.yaml
commit "Add the shop"

step "Installing Argo CD"
for kind in Application AppProject; do
    kubectl apply --filename - <<EOF
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ${kind,,}s.argoproj.io}
spec:
  group: argoproj.io
  scope: Namespaced
  names: {kind: $kind, plural: ${kind,,}s}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
EOF
done
kubectl wait --for condition=Established --timeout "${limit}s" crd --all
kubectl create serviceaccount argocd
kubectl create clusterrolebinding argocd --clusterrole cluster-admin --serviceaccount default:argocd
kubectl create configmap argocd-cm
kubectl create secret generic argocd-secret --from-literal server.secretkey=test
kubectl label configmap/argocd-cm secret/argocd-secret app.kubernetes.io/part-of=argocd

# component NAME PORT COMMAND: a ready Deployment and its Service. Argo CD selects its component by the name.
component() {
    kubectl create service clusterip "$1" --tcp "$2"
    kubectl apply --filename - <<EOF
apiVersion: apps/v1
kind: Deployment
metadata: {name: $1}
spec:
  selector: {matchLabels: {app: $1}}
  template:
    metadata: {labels: {app: $1}}
    spec:
      serviceAccountName: argocd
      enableServiceLinks: false
      containers:
      - name: main
        image: argocd:test
        command: [sh, -c, "exec $3"]
        env: [{name: ARGOCD_BINARY_NAME, value: $1}, {name: ARGOCD_GPG_ENABLED, value: "false"}]
        readinessProbe: {tcpSocket: {port: $2}, periodSeconds: 1}
        volumeMounts:
        - {name: tools, mountPath: "$environment", readOnly: true}
        - {name: git, mountPath: /git/shop, readOnly: true}
      volumes:
      - {name: tools, hostPath: {path: "$environment"}}
      - {name: git, hostPath: {path: "$PWD/shop"}}
EOF
    eventually 1 field "deployment/$1" .status.readyReplicas
}
component git 9418 "git daemon --export-all --base-path=/git"
component argocd-redis 6379 "redis-server --protected-mode no"
component argocd-repo-server 8081 argocd
component argocd-application-controller 8082 argocd

step "Sync"
kubectl apply --filename - <<EOF
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec:
  sourceRepos: ["*"]
  destinations: [{server: "*", namespace: "*"}]
  clusterResourceWhitelist: [{group: "*", kind: "*"}]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: shop
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  source: {repoURL: "git://git.default.svc.cluster.local/shop", targetRevision: main, path: .}
  destination: {server: "https://kubernetes.default.svc", namespace: shop}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    syncOptions: [CreateNamespace=true]
EOF
synced
equals 2 field deployment/web .status.readyReplicas --namespace shop
equals red field configmap/settings .data.colour --namespace shop

step "Heal a changed and a deleted object"
kubectl patch configmap/settings --namespace shop --patch '{"data": {"colour": "blue"}}'
kubectl delete service/web --namespace shop
eventually red field configmap/settings .data.colour --namespace shop
eventually service/web in_shop services
synced

step "Update and prune"
sed -i s/1.14.2/1.16.1/ shop/deployment.yaml
rm shop/settings.yaml
commit "Update nginx and remove the settings"
# Argo CD polls git only every few minutes.
kubectl annotate application/shop argocd.argoproj.io/refresh=normal
synced
eventually "nginx:1.16.1 nginx:1.16.1" field pods '.items[*].spec.containers[0].image' --namespace shop
equals configmap/kube-root-ca.crt in_shop configmaps

step "Delete"
kubectl delete application/shop --timeout "${limit}s"
equals "" in_shop deployments,replicasets,pods,services
step "Passed"
