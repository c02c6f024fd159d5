# The admission policies that keep a hub's account in the namespaces with its label. `src/account.rs` fills in the names.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: $NAME-bindings, ownerReferences: $OWNERS}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [rbac.authorization.k8s.io], apiVersions: ["*"], resources: [rolebindings, clusterrolebindings], operations: [CREATE, UPDATE]}
  matchConditions:
  # With a grant for ClusterRoles, the hub could pass its right to bind the role on to another account.
  - name: by-the-hub-or-for-its-role
    expression: "request.userInfo.username == '$USER' || object.roleRef.name == '$ROLE'"
  validations:
  - expression: >-
      request.operation == 'UPDATE' ||
      (request.kind.kind == 'ClusterRoleBinding' ? object.roleRef.name != '$ROLE' :
      (has(namespaceObject.metadata.labels) && 'federation.kubus.io/hub' in namespaceObject.metadata.labels &&
      namespaceObject.metadata.labels['federation.kubus.io/hub'] == '$HUB'))
    reason: Invalid
    message: the hub gets rights only in namespaces that are shared with it
  # Another binding would outlast the share.
  - expression: >-
      request.userInfo.username != '$USER' || !has(object.subjects) ||
      (object.metadata.name == '$NAME' && object.roleRef.name == '$ROLE') ||
      !object.subjects.exists(subject, subject.name in ['$USER', 'system:serviceaccounts:$NAME'] ||
      (has(subject.namespace) && subject.namespace == '$NAME'))
    reason: Invalid
    message: the hub may not bind another role to its own account
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: $NAME-bindings, ownerReferences: $OWNERS}
spec: {policyName: $NAME-bindings, validationActions: [Deny]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: $NAME-namespaces, ownerReferences: $OWNERS}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: ["*"], resources: [namespaces], operations: [CREATE, UPDATE]}
  matchConditions:
  - name: by-the-hub
    expression: "request.userInfo.username == '$USER'"
  validations:
  - expression: >-
      request.operation == 'CREATE' ||
      ('federation.kubus.io/hub' in oldObject.metadata.labels && oldObject.metadata.labels['federation.kubus.io/hub'] == '$HUB')
    message: the hub changes only namespaces that are shared with it
  # A privileged pod could read every Secret on its host.
  - expression: >-
      request.operation == 'UPDATE' ||
      (has(object.metadata.labels) && 'pod-security.kubernetes.io/enforce' in object.metadata.labels &&
      object.metadata.labels['pod-security.kubernetes.io/enforce'] in ['baseline', 'restricted'])
    message: a namespace of the hub must enforce the Pod Security level baseline or restricted
  - expression: >-
      request.operation == 'CREATE' ||
      ['pod-security.kubernetes.io/enforce', 'pod-security.kubernetes.io/enforce-version'].all(key,
      !(key in oldObject.metadata.labels) ? !(key in object.metadata.labels) :
      (key in object.metadata.labels && object.metadata.labels[key] == oldObject.metadata.labels[key]))
    message: the hub may not change a Pod Security level
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: $NAME-namespaces, ownerReferences: $OWNERS}
spec: {policyName: $NAME-namespaces, validationActions: [Deny]}
