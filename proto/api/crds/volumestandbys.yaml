apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumestandbys.kubus.io
spec:
  group: kubus.io
  scope: Cluster
  names: {kind: VolumeStandby, listKind: VolumeStandbyList, plural: volumestandbys, singular: volumestandby}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Namespace, type: string, jsonPath: .spec.claim.namespace}
    - {name: Claim, type: string, jsonPath: .spec.claim.name}
    - {name: Primary, type: string, jsonPath: .spec.primary}
    - {name: Standby, type: string, jsonPath: .spec.standby}
    - {name: Failover, type: string, jsonPath: .spec.failover}
    - {name: Obstacle, type: string, jsonPath: .spec.obstacle}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          The second copy of the PersistentVolume whose name it has. Kubus writes all of it; to configure it, annotate the
          claim or its class with `kubus.io/failover`.
        properties:
          spec:
            type: object
            description: What the controller manager has decided.
            properties:
              claim:
                type: object
                description: The volume's claim.
                properties:
                  namespace: {type: string, description: Its namespace.}
                  name: {type: string, description: Its name.}
              directory:
                type: string
                pattern: '^[^./][^/]*$'
                description: The name of the volume's directory on a node.
              bytes: {type: integer, format: int64, minimum: 0, description: The claim's size.}
              group: {type: string, description: The same for volumes that pods use together. They share their rounds and their promotion.}
              epoch: {type: integer, format: int64, minimum: 0, description: Grows with each change of the roles. A report counts only for its epoch.}
              primary: {type: string, description: The node on which pods use the volume.}
              standby: {type: string, description: The node that keeps the copy. Empty if there is none.}
              failover: {type: string, enum: [None, Manual, Automatic], description: What is in effect when the primary fails.}
              takeover: {type: string, enum: [Switchover, Automatic, Declared], description: Why the standby is about to be promoted.}
              obstacle:
                type: string
                enum: [NoSuitableNode, VolumeWithoutStandby, ManualClaimInPod, HostNetwork, FewControlPlanes, NotFenced, TooOld, StandbyUnavailable, NewerCopy]
                description: What keeps the claim from the protection that it asks for.
              promotion:
                type: object
                description: The last promotion.
                properties:
                  cause: {type: string, enum: [Switchover, Automatic, Declared], description: Why it happened. Only a switchover loses nothing.}
                  from: {type: string, description: The primary until then.}
                  time: {type: string, format: date-time, description: When it happened.}
                  round:
                    type: object
                    description: The data that was promoted.
                    properties:
                      id: {type: string, description: The round.}
                      time: {type: string, format: date-time, description: When the old primary took it. Later writes are only there.}
                  failureTime: {type: string, format: date-time, description: When the old primary turned NotReady.}
                  isComplete: {type: boolean, description: Whether the PersistentVolume and its pods have followed.}
              formerPrimaries:
                type: array
                description: The nodes that still have the volume from before a promotion.
                items:
                  type: object
                  properties:
                    node: {type: string, description: The node.}
                    epoch: {type: integer, format: int64, minimum: 0, description: The epoch of that promotion.}
                    hasUnsentWrites: {type: boolean, description: Whether the node is to keep its copy until a user purges it.}
                    podAddresses: {type: array, items: {type: string}, description: The addresses of its pods. The other nodes refuse their packets.}
              abandonedRound: {type: string, description: A round of the standby that a user has given up for the primary's older data.}
              isClaimDeleted: {type: boolean, description: Whether the standby has ended because the claim was deleted.}
          status:
            type: object
            description: What the nodes report.
            properties:
              primary:
                type: object
                description: The primary's report.
                properties:
                  node: {type: string, description: The node.}
                  epoch: {type: integer, format: int64, minimum: 0, description: The epoch that it has seen.}
                  isArmed: {type: boolean, description: Whether its kernel fences the pods when its lease expires.}
                  isDataMissing: {type: boolean, description: Whether the volume's image is missing there.}
                  stopTime: {type: string, format: date-time, description: When its agent was stopped and left the pods running.}
                  behindSince: {type: string, format: date-time, description: The time of the oldest unsent write once that is a minute old.}
                  unsentSince: {type: string, format: date-time, description: The time of the oldest unsent write once a round has failed or is late.}
                  newerRound:
                    type: object
                    description: The standby's round if the primary's data is older. No pod starts until a user has chosen between the two.
                    properties:
                      id: {type: string, description: The round.}
                      time: {type: string, format: date-time, description: When it was taken.}
                  lineage:
                    type: array
                    maxItems: 32
                    description: The rounds that its data descended from when the epoch began. A former standby deletes its copy only if that is among them.
                    items:
                      type: object
                      properties:
                        id: {type: string, maxLength: 64, description: A series of rounds. A full copy or a promotion begins the next.}
                        rounds: {type: integer, format: int64, minimum: 0, description: How many of its rounds the data has.}
                  lastRound:
                    type: object
                    description: In a switchover the round after which no pod has written.
                    properties:
                      id: {type: string, description: The round.}
                      time: {type: string, format: date-time, description: When it was taken.}
                  error: {type: string, maxLength: 1024, description: Why the standby is behind.}
              standby:
                type: object
                description: The standby's report.
                properties:
                  node: {type: string, description: The node.}
                  epoch: {type: integer, format: int64, minimum: 0, description: The epoch that it has seen.}
                  hasCopy: {type: boolean, description: Whether it has a synced round.}
                  isBehind: {type: boolean, description: Whether the primary has told it that it is behind.}
                  isPrimarySilent: {type: boolean, description: Whether the primary has stopped renewing its lease.}
                  isPrimaryFenced: {type: boolean, description: Whether every lease from before the takeover has expired.}
                  round:
                    type: object
                    description: Its newest round. It is reported only while the primary is not ready or lacks data and during a takeover.
                    properties:
                      id: {type: string, description: The round.}
                      time: {type: string, format: date-time, description: When the primary took it.}
              retired:
                type: object
                description: For each former primary that has given up its directory, the epoch of that promotion.
                additionalProperties: {type: integer, format: int64, minimum: 0}
