apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backupledgers.kubus.io
spec:
  group: kubus.io
  scope: Cluster
  names:
    kind: BackupLedger
    listKind: BackupLedgerList
    plural: backupledgers
    singular: backupledger
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Last backup
          type: string
          jsonPath: .status.lastBackup
        - name: Last complete
          type: date
          jsonPath: .status.lastComplete
        - name: Failing
          type: string
          jsonPath: ".status.conditions[?(@.type==\"Failing\")].status"
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema:
        openAPIV3Schema:
          type: object
          description: What the control planes know of the bucket. The ledger named volumes has only that field, and the one named offsite has the others. Do not delete them.
          properties:
            spec:
              type: object
              description: Empty.
            status:
              type: object
              description: The records. The condition Failing has the recorded failures.
              properties:
                since:
                  type: string
                  description: When the first upload was tried.
                  format: date-time
                lastBackup:
                  type: string
                  description: The newest finished backup.
                withVolumes:
                  type: boolean
                  description: Whether it was meant to include volumes.
                lacks:
                  type: string
                  description: What it lacks.
                skipped:
                  type: string
                  description: The claims that it leaves out, because they are excluded or have another provisioner.
                lastComplete:
                  type: string
                  description: The time of the newest complete backup.
                  format: date-time
                pausedBucket:
                  type: string
                  description: The bucket that was last turned off.
                pausedLastComplete:
                  type: string
                  description: The time of that bucket's newest complete backup.
                  format: date-time
                error:
                  type: string
                  description: Why the last attempt did not finish.
                warning:
                  type: string
                  description: A problem that uploading again would not solve.
                missingBackup:
                  type: string
                  description: The last backup, if the bucket was found not to have it.
                signer:
                  type: string
                  description: The fingerprint of the signing key.
                lastCheck:
                  type: string
                  description: When the incremental backups were last read back.
                  format: date-time
                checkProblems:
                  type: string
                  description: What was wrong then.
                checkFoundDamage:
                  type: boolean
                  description: Whether the last check found damaged backups of a claim.
                restoredFrom:
                  type: string
                  description: The backup that the cluster started from, until it has uploaded one while no claim lacked its data.
                drillOf:
                  type: string
                  description: The bucket of the cluster that this one is a copy of.
                holds:
                  type: array
                  description: Each time that the interval was shortened, with the earlier interval, at which the earlier backups still expire.
                  items:
                    type: string
                authoritative:
                  type: boolean
                  description: Whether the ledger has replaced the ConfigMap of release 0.4.0.
                listing:
                  type: object
                  description: The bucket as a control plane last saw it.
                  properties:
                    bucket:
                      type: string
                      description: The bucket's URL.
                    time:
                      type: string
                      description: When it was listed.
                      format: date-time
                    backups:
                      type: array
                      description: The newest 200 backups, the oldest first.
                      items:
                        type: object
                        properties:
                          name:
                            type: string
                            description: The name of the backup.
                          state:
                            type: string
                            description: Complete, Partial, Damaged or Unfinished.
                          bytes:
                            type: integer
                            description: Its size, without incremental volumes.
                          nodes:
                            type: array
                            description: The first 16 nodes whose volumes it has.
                            items:
                              type: string
                    omitted:
                      type: integer
                      description: The number of earlier backups.
                volumes:
                  type: object
                  description: The backups of each PersistentVolume, by its name.
                  x-kubernetes-map-type: atomic
                  additionalProperties:
                    type: object
                    properties:
                      newestBackup:
                        type: string
                        description: The newest backup with its data, which stays for as long as the volume exists.
                      missingBackup:
                        type: string
                        description: The name in newestBackup, if the present bucket lacks that backup.
                      generation:
                        type: string
                        description: Part of the name of its repository, once an earlier one was damaged.
                conditions: {}
