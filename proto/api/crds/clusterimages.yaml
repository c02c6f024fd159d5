apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusterimages.kubus.io
spec:
  group: kubus.io
  scope: Cluster
  names: {kind: ClusterImage, listKind: ClusterImageList, plural: clusterimages, singular: clusterimage}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Image, type: string, jsonPath: .spec.image}
    - {name: Loaded, type: date, jsonPath: .spec.loadedAt}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          An image that `kubus image load` has put on the nodes. While it exists, nodes get that name from each other and
          never from a registry. The image's data is on the nodes' disks, and in off-site backups.
        required: [spec]
        properties:
          spec:
            type: object
            required: [image, loadedAt, platforms]
            properties:
              image:
                type: string
                maxLength: 400
                pattern: '^[a-zA-Z0-9][-\w.:/]*:\w[-\w.]*$'
                description: The name with its tag.
              loadedAt: {type: string, format: date-time, description: Identifies the load. Each node acts once on a new value.}
              node: {type: string, description: The node that received the upload. The others try it first.}
              platforms:
                type: object
                description: The image for each architecture of nodes.
                minProperties: 1
                x-kubernetes-map-type: atomic
                additionalProperties:
                  type: object
                  required: [manifest]
                  properties:
                    ids:
                      type: array
                      description: The IDs that the image has in Docker's image stores.
                      items: {type: string}
                    manifest:
                      type: array
                      description: The SHA-256 digests of the chunks that list the image's other chunks.
                      minItems: 1
                      maxItems: 256
                      items: {type: string, pattern: '^[0-9a-f]{64}$'}
          status: {type: object, description: It is empty. A node that cannot get the image records an Event.}
