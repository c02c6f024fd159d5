apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: hostoperations.kubus.io
spec:
  group: kubus.io
  scope: Cluster
  names: {kind: HostOperation, listKind: HostOperationList, plural: hostoperations, singular: hostoperation}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: Hosts, type: string, jsonPath: .spec.hosts}
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Author, type: string, jsonPath: .spec.author.username, priority: 1}
    - {name: Message, type: string, jsonPath: .status.message}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          A request of `kubus host lost` or `kubus host reboot`. Reboots run one after the other. Deleting an unfinished
          operation cancels it. A finished one is deleted after a week.
        required: [spec]
        properties:
          spec:
            type: object
            description: What to do. Only `cancel` can be changed.
            required: [type]
            x-kubernetes-validations:
            - rule: (!has(self.lost) || self.type == 'Lost') && (!has(self.reboot) || self.type == 'Reboot')
              message: of lost and reboot, set only the one that type names
            - rule: self.type != 'Lost' || (has(self.hosts) && size(self.hosts) == 1)
              message: name exactly one lost host
            - rule: (has(self.hosts) && size(self.hosts) > 0) != (has(self.reboot) && has(self.reboot.all) && self.reboot.all)
              message: set either hosts or reboot.all
            properties:
              type:
                type: string
                enum: [Lost, Reboot]
                description: The kind of operation. Its settings are in the field of the same name.
              hosts:
                type: array
                maxItems: 256
                x-kubernetes-list-type: set
                items: {type: string, minLength: 1, maxLength: 253}
                description: The names of the hosts.
              dryRun: {type: boolean, description: "Check the request and write the plan to `status.log`, but change nothing."}
              cancel: {type: boolean, description: "Stop the operation, and uncordon what it has cordoned. This cannot be taken back."}
              author: {}
              lost:
                type: object
                description: >-
                  The settings for a lost host. The author needs `delete` on its Nodes and on pods, `patch` on
                  PersistentVolumes, the rights for each claim's restore, and for a control plane `delete` on `/kubus/members/ID`.
                properties:
                  accepted:
                    type: object
                    description: The sources that a dry run has shown, by PersistentVolume. The operation fails if one has become worse.
                    additionalProperties:
                      type: object
                      properties:
                        kind: {type: string, enum: [None, Backup, Copy, Standby], description: What has the data.}
                        node: {type: string, description: The node of a standby or a copy.}
                        name: {type: string, description: "The name of a backup, or the ID of a copy."}
                        time: {type: string, format: date-time, description: The time that the data is from.}
              reboot:
                type: object
                description: The settings of a reboot. The author needs `patch` on Nodes, `create` on `pods/eviction`, and the rights for a move.
                properties:
                  all: {type: boolean, description: Reboot every host.}
                  ifRequired: {type: boolean, description: Skip the hosts that report no pending reboot.}
                  allowDowntime: {type: boolean, description: "Also reboot a host without which the API is unavailable, or whose pods cannot move."}
                  deleteData: {type: boolean, description: "Also delete the emptyDir volumes of the hosts' pods, and end the pods that no controller creates again."}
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
              completionTime: {type: string, format: date-time, description: When it finished.}
              conditions: {}
              lost:
                type: object
                description: The plan for a lost host.
                properties:
                  nodes: {type: array, items: {type: string}, description: Its nodes.}
                  member: {type: integer, format: int64, description: The Raft member of a control plane.}
                  addresses: {type: array, items: {type: string}, description: The addresses that DNS records may have.}
                  claims:
                    type: array
                    description: The claims whose data is on the host.
                    items:
                      type: object
                      properties:
                        claim: {type: string, description: Its namespace and name.}
                        volume: {type: string, description: Its PersistentVolume.}
                        source:
                          type: object
                          description: Its newest data elsewhere.
                          properties:
                            kind: {type: string, enum: [None, Backup, Copy, Standby], description: What has the data.}
                            node: {type: string, description: The node of a standby or a copy.}
                            name: {type: string, description: "The name of a backup, or the ID of a copy."}
                            time: {type: string, format: date-time, description: The time that the data is from.}
                        toNode: {type: string, description: The node that it goes to.}
                        isDone: {type: boolean, description: Whether its data is there.}
                        error: {type: string, description: Why its data cannot be brought up.}
              reboots:
                type: array
                description: The hosts of a reboot, in their order.
                items:
                  type: object
                  properties:
                    host: {type: string, description: Its name.}
                    step: {type: string, enum: [Waiting, Draining, Rebooting, Recovering, Done], description: How far it has got.}
                    member: {type: integer, format: int64, description: The Raft member of a control plane.}
                    nodes: {type: array, items: {type: string}, description: Its nodes that were ready.}
                    cordoned: {type: array, items: {type: string}, description: "The nodes that this operation has cordoned, and will uncordon."}
                    bootID: {type: string, description: Its boot ID before the reboot.}
                    controllers: {type: array, items: {type: string}, description: "The namespaces and UIDs of its ready pods' controllers. The next host waits for their pods."}
                    startTime: {type: string, format: date-time, description: When its drain began.}
