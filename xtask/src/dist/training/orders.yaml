apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: orders.training.kubus.io}
spec:
  group: training.kubus.io
  scope: Namespaced
  names: {kind: Order, plural: orders}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              required: [customer]
              x-kubernetes-validations: [{rule: "size(self.items) > 0"}]
              properties:
                customer: {type: string, pattern: "^c-[0-9]+$"}
                items:
                  type: array
                  maxItems: 20
                  items:
                    type: object
                    properties:
                      article: {type: string}
                      count: {type: integer, minimum: 1, default: 1}
            status:
              type: object
              properties:
                parcels:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [carrier]
                  items:
                    type: object
                    required: [carrier]
                    properties:
                      carrier: {type: string, enum: [post, courier]}
                      stops: {type: integer}
