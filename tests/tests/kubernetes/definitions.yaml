# CRDs for definitions.rs. In keys, `x-` stands for `x-kubernetes-`.

# A generated schema is a base with one or two of the keywords, in one of the places.
places:
  - HERE
  - {type: object, properties: {spec: HERE}}
  - {type: object, properties: {spec: {type: array, maxItems: 5, items: HERE}}}
  - {type: object, properties: {spec: {type: array, maxItems: 5, x-list-type: set, items: HERE}}}
  - {type: object, properties: {spec: {type: array, maxItems: 5, x-list-type: map, x-list-map-keys: [a],
      items: {type: object, required: [a], properties: {a: HERE}}}}}
  - {type: object, properties: {spec: {type: object, maxProperties: 5, additionalProperties: HERE}}}
  - {type: object, properties: {spec: {type: object, anyOf: [HERE]}}}
  - {type: object, properties: {spec: {type: object}}, not: {properties: {spec: HERE}}}
  - {type: object, properties: {kind: HERE}}
  - {type: object, properties: {metadata: HERE}}
  - {type: object, properties: {metadata: {type: object, properties: {name: HERE}}}}
  - {type: object, properties: {spec: {type: object, x-embedded-resource: true, properties: {apiVersion: HERE}}}}
  - {type: object, properties: {spec: {type: object, x-embedded-resource: true,
      properties: {metadata: {type: object, properties: {labels: HERE}}}}}}
bases:
  - {}
  - {type: string}
  - {type: integer}
  - {type: object}
  - {type: object, properties: {a: {type: string}}}
  - {type: object, additionalProperties: {type: string}}
  - {type: array, items: {type: string}}
  - {type: array, items: {type: object, required: [a], properties: {a: {type: string}, b: {type: integer}}}}
  - {x-int-or-string: true}
  - {x-preserve-unknown-fields: true}
keywords:
  $ref: ["#/a"]
  $schema: [draft]
  additionalItems: [false]
  additionalProperties: [true, false, {}, {type: string, default: a}, {type: string, default: 1}]
  allOf: [[{anyOf: [{type: integer}, {type: string}]}], [{}, {anyOf: [{type: integer}, {type: string}]}], [{required: [a]}]]
  anyOf: [[{type: integer}, {type: string}], [{type: string}, {type: integer}], [{type: integer, minimum: 1}, {type: string}]]
  default: [a, a/b/c, 1, false, {}, {a: b}, {a: 1}, {a: null}, {"a b": c}, [], [a, a], [{a: b, c: d}], {apiVersion: v1, kind: K}]
  definitions: [{a: {}}]
  dependencies: [{a: [b]}]
  description: [Text., ""]
  enum: [[a], [1, 1]]
  example: [1]
  format: [date, other]
  id: [a]
  items: [{}, {type: string}, [{type: string}]]
  maxLength: [0]
  minProperties: [1]
  minimum: [2]
  not: [{}, {items: {minLength: 1}}, {additionalProperties: false}]
  nullable: [true, false]
  oneOf: [[{properties: {a: {minLength: 1}}}], [{properties: {metadata: {}}}]]
  pattern: [^b, (]
  patternProperties: [{a: {}}]
  properties: [{a: {type: string, default: b}}, {kind: {type: integer}}, {generateName: {type: string}}, {a: {}}]
  required: [[a], [other]]
  title: [Text]
  type: [array, boolean, number, "null", other, ""]
  uniqueItems: [true, false]
  x-embedded-resource: [true, false]
  x-int-or-string: [true, false]
  x-list-map-keys: [[a], [a, a], [b], [c]]
  x-list-type: [atomic, set, map, ""]
  x-map-type: [atomic, granular, other]
  x-preserve-unknown-fields: [true, false]
  x-validations: [[{rule: "true"}], [{rule: "false"}], [{rule: "size([oldSelf]) > 0"}], [{rule: "true", fieldPath: .a}]]

# Each of the values takes the place of HERE in the patch, which applies to the CRD, its version or the schema of `spec`.
written:
  - definition: {metadata: {name: things.a.k8s.io, annotations: {api-approved.kubernetes.io: HERE}}, spec: {group: a.k8s.io}}
    values: ["", unapproved, "http://example.com/1", "https://", example.com/1, "see https://example.com"]
  - definition: {spec: {conversion: {strategy: None, webhook: HERE}}}
    values: [{}, {conversionReviewVersions: []}, {conversionReviewVersions: [v1]}]
  - definition: {spec: {conversion: {strategy: Webhook,
      webhook: {clientConfig: {service: {namespace: a, name: b}}, conversionReviewVersions: HERE}}}}
    values: [[], [v2], [v2, v1], [v1, v1], [v1, V2]]
  - version: {deprecated: true, deprecationWarning: HERE}
    values: ["", Géné., "a\nb", "a\u00a0b"]
  - version: {subresources: {scale: {specReplicasPath: HERE, statusReplicasPath: .status.a}}}
    values: [.spec, spec.a, .spec.a/b, ".spec.a[0].b"]
  - version: {additionalPrinterColumns: [{name: A, type: string, jsonPath: HERE}]}
    values: [., a, ".a[("]
  - version: {selectableFields: [{jsonPath: HERE}]}
    spec: &fields
      type: object
      properties:
        name: {type: string, maxLength: 9}
        size: {type: integer}
        port: {type: string, x-int-or-string: true}
        names: {type: array, maxItems: 9, items: {type: string, maxLength: 9}}
        labels: {type: object, maxProperties: 9, additionalProperties: {type: string, maxLength: 9}}
    values: [.spec.name, .spec.port, .spec.labels.a/b, ".spec['name']", .spec.names, .spec.other, .metadata.name, spec.name]
  - version: {subresources: {status: {}}, schema: {openAPIV3Schema: HERE}}
    values: [{required: [spec]}, {oneOf: [{required: [spec]}]}, {minProperties: 1}, {x-map-type: atomic}, {title: A}]
  - spec: {type: string, pattern: HERE}
    values: ["a{1000}", "a{1001}", a++, "a+?", "(?x)a", "(?i)a", "(?=a)", '\u0041', '\Z', '\/\_', "(?P<a>a)(?P<a>b)"]
  - spec: {type: string, format: duration, default: HERE}
    values: [1h, 7d, 2 weeks, "7", 1y]
  - spec: {type: array, x-list-type: map, x-list-map-keys: HERE, items: {type: object, required: [a, b, c],
      properties: {a: {type: string}, b: {type: string, nullable: true}, c: {type: object}, d: {type: string}}}}
    values: [[a], [a, a], [b], [c], [d], [e]]
  - spec: HERE
    values:
      - {type: object, default: {}, required: [a], properties: {a: {type: integer, default: 1}}}
      - {type: object, default: {a: 1}, properties: {a: {type: integer, x-validations: [{rule: self > 1}]}}}
      - {type: object, default: {}, properties: {a: {type: integer, default: 1}}, x-validations: [{rule: self.a == 1}]}
      - {type: object, x-embedded-resource: true, properties: {a: {type: string}}, default: {apiVersion: v1, kind: K}}
      - {type: integer, x-int-or-string: true, default: a}
      - {type: array, items: {type: string, maxLength: two}}
  - spec: {<<: *fields, x-validations: [HERE]}
    values:
      - {rule: " "}
      - {rule: "true &&\ntrue"}
      - {rule: "true\n"}
      - {rule: "true", message: " "}
      - {rule: "true", message: "a\nb"}
      - {rule: "true", messageExpression: " "}
      - {rule: "true", messageExpression: self.size}
      - {rule: "true", reason: Other}
      - {rule: "true", fieldPath: ".labels['a.b']"}
      - {rule: "true", fieldPath: ".names[0]"}
      - {rule: "true", fieldPath: name}
      - {rule: "true", optionalOldSelf: false}
      - {rule: self.port == 1 || self.port == 'a'}
      - {rule: "type(ip(self.name)) == net.IP && sign(quantity(self.name)) == 1 && {1: 'a'}.all(k, k > 0)"}
      - {rule: "size(optional.unwrap([self.?name])) == 1"}
      - {rule: self.other == 1}
      - {rule: self.name == 1}

# The fields of one CRD. Each of a schema's examples is created and applied.
served:
  typed-string: {type: string, x-int-or-string: true, pattern: "^[0-9]+(Gi)?$", example: [1Gi, a, 1, 1.5, true, {}]}
  typed-integer: {type: integer, x-int-or-string: true, minimum: 1, default: 2, example: [0, 1, a]}
  typed-object: {type: object, x-int-or-string: true, example: [1, {a: 1}]}
  typed-rule: {type: string, x-int-or-string: true, x-validations: [{rule: self == 1 || self == 'a'}], example: [1, 2, a, b]}
  own-choice: {x-int-or-string: true, anyOf: [{minimum: 2}], example: [1, 2, a, true]}
  bare-choice: {x-preserve-unknown-fields: true, anyOf: [{type: integer}, {type: string}], example: [1, a, true]}
  map-key: {type: object, additionalProperties: {type: string}, anyOf: [{properties: {a: {minLength: 2}}}],
    example: [{a: b}, {a: bb}, {b: b}]}
  pruned-key: {type: object, properties: {a: {type: string}}, oneOf: [{properties: {b: {minLength: 2}}}], example: [{a: a, b: b}]}
  closed-clause: {type: object, additionalProperties: {type: string}, not: {additionalProperties: false}, example: [{}, {a: b}]}
  null-in-clause: {type: object, required: [a], properties: {a: {type: string, nullable: true}},
    allOf: [{properties: {a: {not: {minLength: 2}}}}], example: [{a: null}, {a: b}, {a: bb}]}
  open-list: {type: array, x-preserve-unknown-fields: true, items: {type: object, properties: {c: {type: string}}},
    example: [[{a: {b: 1}, c: d}]]}
  open-string: {type: string, x-preserve-unknown-fields: true, example: [a, 1]}
  entry-default: {type: object, additionalProperties: {type: object,
    properties: {a: {type: integer, minimum: 2, default: 1}, b: {type: object, default: {odd: 1}}}}, example: [{k: {}}, {k: {a: 2}}]}
  resource: {type: object, x-embedded-resource: true, properties: {a: {type: string}}, default: {apiVersion: v1, kind: K},
    example: [{apiVersion: v1, kind: L, a: b}, {a: b}]}
  open-resource: {type: object, x-embedded-resource: true, x-preserve-unknown-fields: true, example: [{apiVersion: v1, kind: K, a: 1}]}
  entry-path: {type: object, additionalProperties: {type: string}, x-validations: [{rule: "false", fieldPath: "['a.b']"}], example: [{}]}
  days: {type: string, format: duration, x-validations: [{rule: self > duration('25h')}], example: [1d, 1d2h, 1 Week, 26h]}
  tenths: {type: number, multipleOf: 0.1, example: [0.3, 0.35, 0.7]}
  ends: {type: array, maxItems: 5, items: {type: integer}, example: [[], [1, 2], [2, 1]],
    x-validations: [{rule: self.first().orValue(0) <= self.last().orValue(0)}]}
  one-match: {type: array, maxItems: 5, items: {type: integer}, example: [[], [0, 0], [0, 1]],
    x-validations: [{rule: "self.existsOne(i, item, i == item)"}]}
