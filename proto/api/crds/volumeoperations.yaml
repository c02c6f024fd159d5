apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumeoperations.kubus.io
spec:
  group: kubus.io
  scope: Namespaced
  names: {kind: VolumeOperation, listKind: VolumeOperationList, plural: volumeoperations, singular: volumeoperation}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: Claims, type: string, jsonPath: .spec.claims}
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Author, type: string, jsonPath: .spec.author.username, priority: 1}
    - {name: Message, type: string, jsonPath: .status.message}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          A request to move, restore, adopt or purge local volumes. Operations on one claim run one after the other. Deleting an
          unfinished operation cancels it. A finished one is deleted after a day.
        required: [spec]
        properties:
          spec:
            type: object
            description: What to do. Only `cancel` can be changed.
            required: [type, claims]
            x-kubernetes-validations:
            - rule: >-
                has(self.move) == (self.type == 'Move') && has(self.purge) == (self.type == 'Purge')
                && has(self.adopt) == (self.type == 'Adopt') && (!has(self.restore) || self.type == 'Restore')
              message: of move, restore, adopt and purge, set the one that type names
            properties:
              type:
                type: string
                enum: [Move, Restore, Purge, Adopt]
                description: The kind of operation. Its settings are in the field of the same name.
              claims:
                type: array
                minItems: 1
                maxItems: 64
                x-kubernetes-list-type: set
                items: {type: string, minLength: 1, maxLength: 253}
                description: >-
                  The claims, in the operation's namespace. Those of a move share one pause. A purge names one deleted
                  claim, which may have been in any namespace.
              dryRun:
                type: boolean
                description: Check the request and write the plan to `status.log`, but change nothing.
              cancel:
                type: boolean
                description: Stop the operation and release its claims. This cannot be taken back.
              author: {}
              move:
                type: object
                description: The settings of a move. Its author needs `patch` on PersistentVolumes and `create` on `pods/eviction`.
                required: [toNode]
                properties:
                  toNode: {type: string, minLength: 1, maxLength: 253, description: The node that the claims go to.}
                  force: {type: boolean, description: Also delete pods that no controller creates again.}
                  convert: {type: boolean, description: 'Turn directories into sized claims. `toNode` must be their present node.'}
              restore:
                type: object
                description: >-
                  Which incremental backup of one claim is restored, and where. The author needs `patch` and `delete` on the
                  claim, or with `into`, `get` on it and `create` on claims.
                properties:
                  claimUID: {type: string, maxLength: 64, description: The restore fails if the claim has another UID.}
                  at: {type: string, format: date-time, description: Take the newest data up to this time. The default is the newest of all.}
                  backup: {type: string, minLength: 1, maxLength: 253, description: Take the backup with this name. Excludes `at`.}
                  into: {type: string, minLength: 1, maxLength: 253, description: The name of a new claim for the data. The original is not changed.}
                  fromVolume: {type: string, minLength: 1, maxLength: 255, description: "The directory name of another volume, whose data the claim gets. The author needs `create` and `patch` on PersistentVolumes."}
                  toNode: {type: string, minLength: 1, maxLength: 253, description: Another node for the data. The author needs `patch` on the PersistentVolume.}
                  overwrite: {type: boolean, description: Restore in place although the claim has data. Its node keeps that data aside.}
                  skipIfPresent: {type: boolean, description: Succeed without a change if the claim has data.}
                  lostNode: {type: string, minLength: 1, maxLength: 253, description: Restore on a suitable node for as long as this one is out of service. Kubus sets it.}
                  withRecoveryKey: {type: boolean, description: The operation only reserves its claims for a command that has the recovery key. That command sets it.}
              adopt:
                type: object
                description: >-
                  Which copy of the claims to use, if several nodes have one. The others are set aside. The author needs the
                  rights for a move.
                required: [node]
                properties:
                  node: {type: string, minLength: 1, maxLength: 253, description: The node that has the copy.}
              purge:
                type: object
                description: The kept data that is removed for good. The author needs `patch` on its Node.
                required: [node, volumeUID]
                properties:
                  node: {type: string, minLength: 1, maxLength: 253, description: The node that keeps the files.}
                  volumeUID: {type: string, minLength: 1, maxLength: 253, description: Its ID. That of a deleted claim is the UID of its PersistentVolume.}
          status:
            type: object
            description: The operation's progress, from which any control plane can continue it.
            properties:
              phase:
                type: string
                enum: [Pending, Running, Succeeded, Failed, Cancelled]
                description: Where the operation stands. Succeeded, Failed and Cancelled are final.
              message: {type: string, description: "What it is doing or waiting for, or why it failed."}
              log:
                type: array
                items: {type: string}
                description: The plan and the completed steps, as the command prints them.
              attempts: {type: integer, description: How often a controller has started or continued it.}
              startTime: {type: string, format: date-time, description: When it began to run.}
              completionTime: {type: string, format: date-time, description: When it finished.}
              conditions: {}
              move:
                type: object
                description: The progress of a move.
                properties:
                  attempt: {type: string, description: The ID of the current copy.}
                  copied: {type: boolean, description: Whether that copy is complete.}
                  volumes:
                    type: array
                    description: The volumes that were not on the target at the start.
                    items:
                      type: object
                      properties:
                        name: {type: string, description: The PersistentVolume.}
                        fromNode: {type: string, description: The node that it leaves.}
              restore:
                type: object
                description: The progress of a restore.
                properties:
                  step: {type: string, enum: [Copying, Placing, Placed], description: How far the data has got.}
                  backup: {type: string, description: The chosen backup.}
                  oldCopy: {type: string, description: The ID of the old copy that was chosen instead.}
                  dataTime: {type: string, format: date-time, description: The time that its data is from.}
                  volume: {type: string, description: The claim's PersistentVolume.}
                  fromNode: {type: string, description: The claim's node before the restore.}
                  toNode: {type: string, description: The node that gets the data.}
                  directory: {type: string, description: The name of the data's directory on that node.}
                  hadData: {type: boolean, description: Whether the claim had data when the copy was complete.}
                  needsUnpacking: {type: boolean, description: "Whether the data is from another volume, so that it may not fit."}
                  command:
                    type: object
                    description: The report of the command that has the recovery key.
                    properties:
                      heartbeats: {type: integer, minimum: 0, description: Grows while the command runs.}
                      finished: {type: boolean, description: Whether its transfer has ended.}
                      error: {type: string, description: Why its transfer failed.}
              purge:
                type: object
                description: The progress of a purge.
                properties:
                  volume: {type: string, description: The name of the deleted PersistentVolume.}
