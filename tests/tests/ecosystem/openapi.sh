#!/bin/bash
# An independent validator accepts the OpenAPI documents.
# shellcheck source=tests/tests/ecosystem/lib.sh
. "$(dirname "$0")/lib.sh"

has_widgets() { kubectl get --raw "$1" | grep -o -m 1 '"com.example.v1.Widget"' | uniq; }

install_widgets
for path in v2 v3/apis/example.com/v1; do
    eventually '"com.example.v1.Widget"' has_widgets "/openapi/$path"
done

# Validating every group would take minutes.
for path in v2 v3/api/v1 v3/apis/{apps/v1,apiextensions.k8s.io/v1,example.com/v1,metrics.k8s.io/v1beta1}; do
    step "Validating /openapi/$path"
    kubectl get --raw "/openapi/$path" >document.json
    openapi-spec-validator document.json || fail "/openapi/$path is invalid"
done
step "Passed"
