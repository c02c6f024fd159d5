# Logs every write, all access to Secrets, and exec, attach, port-forward and proxy requests. Bodies are never logged, so
# no Secret ends up in the log. An API server reads this file at startup; `kubus up` does not overwrite your changes.
# https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Leases are renewed every few seconds, and events describe changes that are logged anyway.
  - level: None
    resources:
      - group: coordination.k8s.io
        resources: [leases]
      - group: ""
        resources: [events]
      - group: events.k8s.io
        resources: [events]
  # Reviews are read-only, although they are sent as creates.
  - level: None
    resources:
      - group: authentication.k8s.io
        resources: [tokenreviews, selfsubjectreviews]
      - group: authorization.k8s.io
  - level: Metadata
    resources:
      - group: ""
        resources: [secrets, pods/exec, pods/attach, pods/portforward, pods/proxy, services/proxy, nodes/proxy]
  - level: Metadata
    verbs: [create, update, patch, delete, deletecollection]
