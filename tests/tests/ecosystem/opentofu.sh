#!/bin/bash
# OpenTofu applies typed resources and manifests, finds nothing to change, updates them and destroys them.
# shellcheck source=tests/tests/ecosystem/lib.sh
. "$(dirname "$0")/lib.sh"

environment=$(environment_of tofu)
export KUBE_CONFIG_PATH=$KUBECONFIG TF_CLI_CONFIG_FILE=/dev/null TF_CLI_ARGS=-no-color TF_INPUT=0 TF_IN_AUTOMATION=1
cp "${script%.sh}.tf" .
install_widgets
tofu init -plugin-dir "$environment/plugins" >/dev/null

for size in 1 2; do
    step "Apply with size $size"
    export TF_VAR_size=$size
    tofu apply -auto-approve >/dev/null
    eventually "$size" field deployment/web .status.readyReplicas --namespace shop
    equals "$size red" kubectl get widget/first --namespace shop --output 'jsonpath={.spec.size} {.spec.colour}'
    equals "$size" field configmap/untyped .data.size --namespace shop
    equals web field networkpolicy/web .spec.podSelector.matchLabels.app --namespace shop

    step "Plan again"
    tofu plan -detailed-exitcode -concise || fail "the second plan is not empty"
done

step "Destroy"
tofu destroy -auto-approve >/dev/null
equals "" tofu state list
equals "" kubectl get namespace/shop --ignore-not-found --output name
step "Passed"
