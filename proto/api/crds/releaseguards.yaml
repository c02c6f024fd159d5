apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: releaseguards.kubus.io
spec:
  group: kubus.io
  scope: Namespaced
  names: {kind: ReleaseGuard, listKind: ReleaseGuardList, plural: releaseguards, singular: releaseguard}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    selectableFields:
    - {jsonPath: .status.phase}
    additionalPrinterColumns:
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Outcome, type: string, jsonPath: .status.outcome}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Author, type: string, jsonPath: .spec.author.username, priority: 1}
    - {name: Commit, type: string, jsonPath: .status.commit, priority: 1}
    - {name: Message, type: string, jsonPath: .status.message}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          Watches a release with its author's rights, and takes it back if it makes things worse. The release is the commit that
          created this object, so `kubus apply --undo-on-failure` or the annotation `kubus.io/undo-on-failure` creates it for you.
          Deleting an unfinished guard cancels it.
        required: [spec]
        properties:
          spec:
            type: object
            description: What to watch. Only `cancel` can be changed.
            required: [objects]
            properties:
              objects:
                type: array
                minItems: 1
                maxItems: 500
                description: The objects of the release.
                items:
                  type: object
                  required: [apiVersion, kind, resource, name]
                  properties:
                    apiVersion: {type: string, maxLength: 320, pattern: '^([a-z0-9][a-z0-9.-]*/)?[a-z0-9-]+$', description: Such as `apps/v1`.}
                    kind: {type: string, minLength: 1, maxLength: 63, description: Such as `Deployment`.}
                    resource: {type: string, minLength: 1, maxLength: 63, description: Such as `deployments`.}
                    namespace: {type: string, maxLength: 63, description: Empty for a cluster-scoped object.}
                    name: {type: string, minLength: 1, description: Its name.}
                    pruned: {type: boolean, description: Whether the release deleted it.}
              watchSeconds: {type: integer, minimum: 0, maximum: 4294967295, default: 60, description: How long to watch once the release is healthy.}
              timeoutSeconds: {type: integer, minimum: 0, maximum: 4294967295, default: 600, description: "How long it may take to become healthy, or 0 for no limit."}
              maxErrorPercent: {type: number, minimum: 0, maximum: 100, default: 5, description: The share of a route's requests that may fail.}
              templateHash: {type: string, maxLength: 64, description: Identifies the pod template of an annotated workload.}
              takenBackBy: {type: string, maxLength: 253, description: An earlier guard that took this release back. This one then only reports.}
              cancel: {type: boolean, description: Set it to stop the guard. The release stays.}
              author: {}
          status:
            type: object
            description: The guard's progress, from which any control plane can continue.
            properties:
              phase:
                type: string
                enum: [Pending, Running, Succeeded, Failed, Cancelled]
                description: Succeeded means that the release is healthy. Succeeded, Failed and Cancelled are final.
              step: {type: string, enum: [Starting, Waiting, Watching, Undoing, Recovering], description: The current or last step.}
              outcome:
                type: string
                enum: [Healthy, Undone, UndoneUnhealthy, Kept, Superseded, Unknown]
                description: What became of the release.
              message: {type: string, description: "What the guard is doing, or why it ended."}
              log: {type: array, items: {type: string}, description: "The progress, as the command prints it."}
              commit: {type: string, description: "The release, for `kubus undo --commit`. Empty if it changed nothing."}
              revision: {type: string, description: "The resourceVersion after the release, or after its undo."}
              startTime: {type: string, format: date-time, description: When the release was committed.}
              stepTime: {type: string, format: date-time, description: When the step began.}
              completionTime: {type: string, format: date-time, description: When the guard finished.}
              failure: {type: string, description: What failed.}
              failedObjects: {type: array, items: {type: integer}, description: "The objects that failed, as indexes of `spec.objects`."}
              awaitedObjects: {type: array, items: {type: integer}, description: The objects that must be healthy after the undo.}
              revertedObjects: {type: array, items: {type: integer}, description: The objects whose contents the undo changed.}
              objectsBefore:
                type: array
                description: The objects that were failing before the release.
                items:
                  type: object
                  properties:
                    index: {type: integer, description: The index in `spec.objects`.}
                    failingPercent: {type: integer, description: The share of its newest template's pods that failed.}
                    unreadyPercent: {type: integer, description: The share of its replicas that no ready pod provided.}
              routesBefore:
                type: array
                description: The routes that were failing before the release.
                items:
                  type: object
                  properties:
                    namespace: {type: string, description: The route's namespace.}
                    route: {type: string, description: Such as ingress/shop.}
                    service: {type: string, description: Its backend.}
                    requests: {type: integer, description: The number of its last requests.}
                    failed: {type: integer, description: How many of those failed or got no response.}
              conditions: {}
