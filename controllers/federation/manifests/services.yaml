# The kinds of the Multi-Cluster Services API, with the fields that the hub honours.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: serviceexports.multicluster.x-k8s.io}
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names: {kind: ServiceExport, plural: serviceexports, shortNames: [svcex]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Valid, type: string, jsonPath: '.status.conditions[?(@.type=="Valid")].reason'}
    - {name: Conflict, type: string, jsonPath: '.status.conditions[?(@.type=="Conflict")].reason'}
    schema:
      openAPIV3Schema:
        description: Exports the Service with the same name to the other members.
        type: object
        properties:
          spec: {type: object}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: serviceimports.multicluster.x-k8s.io}
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names: {kind: ServiceImport, plural: serviceimports, shortNames: [svcim]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: IP, type: string, jsonPath: ".spec.ips[0]"}
    schema:
      openAPIV3Schema:
        description: A Service that members export. The hub writes it.
        type: object
        properties:
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
