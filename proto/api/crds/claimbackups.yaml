apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: claimbackups.kubus.io
spec:
  group: kubus.io
  scope: Namespaced
  names:
    kind: ClaimBackup
    listKind: ClaimBackupList
    plural: claimbackups
    singular: claimbackup
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Points
          type: integer
          jsonPath: .status.count
        - name: Newest backup
          type: string
          jsonPath: ".status.restorePoints[0].backup"
        - name: Data age
          type: date
          jsonPath: ".status.restorePoints[0].time"
        - name: Incremental
          type: boolean
          jsonPath: ".status.restorePoints[0].incremental"
        - name: Point in time
          type: boolean
          jsonPath: ".status.restorePoints[0].pointInTime"
        - name: Restore test
          type: string
          jsonPath: .status.restoreTest.result
        - name: Last proven
          type: date
          jsonPath: .status.lastProven
        - name: Volume
          type: string
          jsonPath: .status.volume
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: The restore points of the claim that has this name. Kubus rewrites it after each backup. Deleting it deletes nothing in the bucket.
          properties:
            spec:
              type: object
              description: Empty. The claim's annotations choose its backups.
            status:
              type: object
              description: What the bucket has. The condition InNewestBackup is false if the newest backup lacks the claim.
              properties:
                volume:
                  type: string
                  description: The claim's PersistentVolume.
                count:
                  type: integer
                  description: The number of listed restore points.
                restorePoints:
                  type: array
                  description: The newest 200 restore points, the newest first.
                  items:
                    type: object
                    properties:
                      backup:
                        type: string
                        description: The name of the backup.
                      time:
                        type: string
                        description: The time of the data.
                        format: date-time
                      incremental:
                        type: boolean
                        description: Whether it is incremental. Restoring a full backup needs the recovery key.
                      pointInTime:
                        type: boolean
                        description: Whether the claim and the other claims of its pods are from one moment. Absent if that is unknown.
                      damaged:
                        type: boolean
                        description: Set once a check has found damage in its repository. It may be partly usable.
                lastProven:
                  type: string
                  description: When a test restore of the claim last passed.
                  format: date-time
                restoreTest:
                  type: object
                  description: The last test restore. A failed one stays until a test passes, or the claim's backups start afresh.
                  properties:
                    time:
                      type: string
                      description: When it ended.
                      format: date-time
                    backup:
                      type: string
                      description: The name of the backup.
                    result:
                      type: string
                      description: Only Failed is a fault of the backup.
                      enum: ["Passed", "Failed", "TimedOut", "NotTried"]
                    message:
                      type: string
                      description: What was compared, or why the test did not pass.
                conditions: {}
