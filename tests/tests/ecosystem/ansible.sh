#!/bin/bash
# Ansible's kubernetes.core creates and scales a Deployment, copies a file into a pod, and drains a node.
# shellcheck source=tests/tests/ecosystem/lib.sh
. "$(dirname "$0")/lib.sh"

environment=$(environment_of ansible-playbook)
head -c 4M /dev/urandom >payload
K8S_AUTH_KUBECONFIG=$KUBECONFIG LC_ALL=C.UTF-8 ansible-playbook "${script%.sh}.yaml" --inventory localhost, \
    --extra-vars "ansible_python_interpreter=$environment/bin/python payload=$PWD/payload limit=$limit" 2>&1 </dev/null | cat
step "Passed"
