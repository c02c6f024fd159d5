# The CRDs and roles of a hub.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: memberclusters.federation.kubus.io}
spec:
  group: federation.kubus.io
  scope: Cluster
  names: {kind: MemberCluster, plural: memberclusters, shortNames: [members]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: State, type: string, jsonPath: .status.state}
    - {name: Server, type: string, jsonPath: .spec.server}
    schema:
      openAPIV3Schema:
        description: A cluster that this hub places objects in. `kubus federation join` creates it.
        type: object
        required: [spec]
        x-kubernetes-validations:
        - {rule: "self.metadata.name != 'hub'", message: the name hub stands for this cluster}
        properties:
          spec:
            type: object
            required: [id, server]
            properties:
              id: {type: string, description: The UID of its namespace kube-system.}
              server: {type: string, pattern: "^https://"}
              certificateAuthorities: {type: array, items: {type: string, format: byte}}
              tlsServerName: {type: string}
              insecureSkipTlsVerify: {type: boolean}
              context: {type: string, description: The context that --all-clusters looks for in a user's kubeconfig.}
              gracePeriodSeconds:
                {type: integer, minimum: 0, default: 60, description: How long it may be unreachable before its replicas move.}
              tokenLifetimeSeconds: {type: integer, minimum: 600, default: 2592000}
              multiClusterServices: {type: boolean, description: Whether it exports and imports Services.}
              sharedNamespaces:
                {type: array, items: {type: string}, description: A record of what join has shared. The member's labels decide.}
              grants:
                {type: array, items: {type: string}, description: A record of the member's ClusterRoles that join has bound.}
              confined: {type: boolean, description: A record that join has limited the hub's account to the shared namespaces.}
              drained: {type: boolean, description: Whether no policy selects it.}
              overwrite:
                description: The held objects that the hub may overwrite after one restore. `kubus federation overwrite` sets it.
                type: object
                properties:
                  epoch: {type: integer}
                  objects: {type: array, items: {type: string}}
          status:
            type: object
            properties:
              state: {type: string, enum: [Ready, Unreachable, Failed]}
              message: {type: string}
              problems: {type: array, items: {type: string}}
              remainingWorkloads: {type: integer, description: How many workloads a drained member still has.}
              released: {type: array, items: {type: string}, description: The copies that the hub no longer updates.}
              differences:
                description: The objects that a restored hub leaves as they are.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
              epoch: {type: integer, description: The restore after which the hub last compared it.}
              completeEpoch: {type: integer, description: The last restore after which it lacked none of the hub's objects.}
              kinds:
                description: The less common kinds that it has copies of.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: placementpolicies.federation.kubus.io}
spec:
  group: federation.kubus.io
  scope: Namespaced
  names: {kind: PlacementPolicy, plural: placementpolicies, shortNames: [placement, placements]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Replicas, type: string, jsonPath: .spec.replicas}
    - {name: Objects, type: integer, jsonPath: .status.objects}
    - {name: Problem, type: string, jsonPath: ".status.problems[0]"}
    schema:
      openAPIV3Schema:
        description: Places objects of its namespace in member clusters.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [resources]
            x-kubernetes-validations:
            - {rule: "!has(self.weights) || self.replicas == 'ByWeight'", message: "weights need replicas: ByWeight"}
            properties:
              resources:
                description: The objects. Each item selects those that match all of its fields.
                type: array
                minItems: 1
                maxItems: 32
                items:
                  type: object
                  required: [kind]
                  properties:
                    kind: {type: string}
                    group: {type: string, description: The API group. Only a custom resource needs it.}
                    name: {type: string}
                    matchLabels: {type: object, additionalProperties: {type: string}}
              clusters:
                description: The members that match all of these fields. The hub is selected only by the name hub.
                type: object
                properties:
                  names: {type: array, minItems: 1, x-kubernetes-list-type: set, items: {type: string}}
                  matchLabels: {type: object, additionalProperties: {type: string}}
              replicas:
                description: Whether each cluster runs all replicas of a Deployment or StatefulSet, or a part of them.
                type: string
                enum: [Duplicate, ByWeight, ByCapacity]
                default: Duplicate
              weights:
                description: By cluster name. A cluster that is not listed has 1, and one with 0 is a standby.
                type: object
                additionalProperties: {type: integer, minimum: 0, maximum: 1000000}
              overrides:
                description: JSON patches for the copies in some clusters.
                type: array
                maxItems: 32
                items:
                  type: object
                  required: [clusters, kind, patch]
                  properties:
                    clusters: {type: array, minItems: 1, items: {type: string}}
                    kind: {type: string}
                    group: {type: string, description: The API group. Only a custom resource needs it.}
                    name: {type: string}
                    matchLabels: {type: object, additionalProperties: {type: string}}
                    patch:
                      type: array
                      items:
                        type: object
                        required: [op, path]
                        properties:
                          op: {type: string, enum: [add, remove, replace]}
                          path: {type: string, pattern: "^/(spec|data|binaryData|metadata/(labels|annotations))/"}
                          value: {x-kubernetes-preserve-unknown-fields: true}
              rollout:
                description: Sequential updates a cluster only after those before it are healthy.
                type: string
                enum: [Parallel, Sequential]
                default: Parallel
              removeOnDelete: {type: boolean, description: Whether deleting this policy deletes the copies.}
              allowStateful:
                description: What may be done to StatefulSets and to workloads with claims, although their data stays behind.
                type: array
                x-kubernetes-list-type: set
                items: {type: string, enum: [Divide, Move]}
              adopt: {type: boolean, description: Whether a member's own object with the same name becomes the copy.}
              failOverCronJobs:
                description: Whether a CronJob starts elsewhere when its member has failed. That member may still run it too.
                type: boolean
              author:
                description: The user who last changed the spec, and whose rights limit the policy. The hub sets it.
                type: object
                x-kubernetes-map-type: atomic
                properties:
                  username: {type: string}
                  uid: {type: string}
                  groups: {type: array, items: {type: string}}
                  extra: {type: object, additionalProperties: {type: array, items: {type: string}}}
          status:
            type: object
            properties:
              observedGeneration: {type: integer}
              objects: {type: integer}
              problems: {type: array, items: {type: string}}
              copyProblems:
                description: The problems that concern one object in one cluster, for programs.
                type: array
                items:
                  type: object
                  properties:
                    kind: {type: string}
                    name: {type: string}
                    cluster: {type: string}
                    reason: {type: string, description: "Held after a restore, Leaving while it waits to be removed, or Failed."}
                    message: {type: string}
              notes: {type: array, items: {type: string}}
              runsJobsOnceFrom: {type: integer, description: The first generation that runs a divided Job or CronJob in one cluster.}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kubus:federation:edit
  labels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}
rules:
- apiGroups: [federation.kubus.io, multicluster.x-k8s.io]
  resources: [placementpolicies, serviceexports]
  verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kubus:federation:view
  labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}
rules:
- {apiGroups: [federation.kubus.io, multicluster.x-k8s.io], resources: [placementpolicies, serviceexports], verbs: [get, list, watch]}
---
# Users need the members' names for policies and for --all-clusters.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "kubus:federation:members"}
rules:
- {apiGroups: [federation.kubus.io], resources: [memberclusters], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "kubus:federation:members"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "kubus:federation:members"}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:authenticated"}]
