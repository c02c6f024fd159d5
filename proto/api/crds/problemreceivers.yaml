apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: problemreceivers.kubus.io
spec:
  group: kubus.io
  scope: Cluster
  names: {kind: ProblemReceiver, listKind: ProblemReceiverList, plural: problemreceivers, singular: problemreceiver}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Inherited, type: boolean, jsonPath: .status.isInherited}
    - {name: Error, type: string, jsonPath: .status.error}
    - {name: Test Error, type: string, jsonPath: .status.testError}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: The delivery status of a receiver of notifications. The controller manager writes these objects. To add a receiver, run `kubus notify set`.
        type: object
        properties:
          spec:
            description: Empty, because the settings of a receiver are kept in a Secret.
            type: object
          status:
            description: The result of the last attempts.
            type: object
            properties:
              isInherited:
                description: Whether the receiver belongs to the cluster that this one was restored from, and so gets nothing.
                type: boolean
              error:
                description: Why the waiting notifications have not been delivered.
                type: string
                nullable: true
              test:
                description: The ID of the last test message.
                type: string
                nullable: true
              testError:
                description: Why that test failed, until the receiver accepts a message.
                type: string
                nullable: true
