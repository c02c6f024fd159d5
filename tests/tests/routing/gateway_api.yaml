apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shop}
spec:
  gatewayClassName: kubus
  listeners:
  - name: http
    port: 80
    protocol: HTTP
    allowedRoutes: {namespaces: {from: Selector, selector: {matchExpressions: [{key: shop, operator: Exists}]}}}
  - {name: https, port: 443, protocol: HTTPS, hostname: "*.shop.test", tls: {certificateRefs: [{name: shop}]}}
  - {name: extra, port: 18080, protocol: HTTP}
  - {name: isolated, port: 80, protocol: HTTP, hostname: isolated.wild.test}
  - name: granted
    port: 443
    protocol: HTTPS
    hostname: granted.shop.test
    tls: {certificateRefs: [{namespace: shared, name: granted}]}
  # A backend has this port.
  - {name: taken, port: 9001, protocol: HTTP}
  - {name: through, port: 443, protocol: TLS, hostname: "*.default.svc", tls: {mode: Passthrough}}
---
apiVersion: v1
kind: Namespace
metadata: {name: default, labels: {shop: "yes"}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: beside
  annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: 192.0.2.0/24}
spec:
  rules:
  - host: match.shop.test
    http: {paths: [{path: /ingress, pathType: Prefix, backend: {service: {name: a, port: {number: 80}}}}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: matching}
spec:
  parentRefs: [{name: shop, sectionName: http}, {name: shop, sectionName: https}]
  hostnames: [match.shop.test]
  rules:
  - backendRefs: [{name: a, port: 80}]
  - matches:
    - path: {type: PathPrefix, value: /v2}
    - headers: [{name: Version, value: two}]
    - queryParams: [{name: animal, value: sea lion}]
    - path: {type: RegularExpression, value: "/items/[0-9]+"}
    backendRefs: [{name: b, port: 80}]
  - matches:
    - path: {type: Exact, value: /v2/old}
    - method: POST
    - headers: [{name: version, value: two}, {name: color, type: RegularExpression, value: "bl.*"}]
    backendRefs: [{name: a, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: filters}
spec:
  parentRefs: [{name: shop, sectionName: http}]
  hostnames: [filters.shop.test]
  rules:
  - filters:
    - type: RequestHeaderModifier
      requestHeaderModifier: {set: [{name: X-Set, value: new}], add: [{name: X-Add, value: two}], remove: [X-Remove]}
    - type: ResponseHeaderModifier
      responseHeaderModifier: {set: [{name: X-Frame-Options, value: DENY}], remove: [X-From-Pod]}
    backendRefs:
    - name: a
      port: 80
      filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Backend, value: a}]}}]
  - matches: [{path: {type: PathPrefix, value: /secure}}]
    filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]
  - matches: [{path: {type: PathPrefix, value: /moved}}]
    filters:
    - type: RequestRedirect
      requestRedirect: {hostname: new.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /here}}
  - matches: [{path: {type: PathPrefix, value: /strip/}}]
    filters: [{type: URLRewrite, urlRewrite: {hostname: internal, path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /full}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /one}}}]
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /timeout}}]
    timeouts: {request: 2s, backendRequest: 1s}
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /admin}}]
    filters: [{type: ExtensionRef, extensionRef: {group: example.com, kind: Auth, name: staff}}]
    backendRefs: [{name: a, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: weights}
spec:
  parentRefs: [{name: shop, sectionName: http}]
  hostnames: [weights.shop.test]
  rules:
  - backendRefs: [{name: a, port: 80, weight: 3}, {name: b, port: 80}, {name: auth, port: 80, weight: 0}]
  - matches: [{path: {type: PathPrefix, value: /half}}]
    backendRefs: [{name: a, port: 80}, {name: missing, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /none}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: wildcard}
spec:
  parentRefs: [{name: shop, sectionName: http}]
  hostnames: ["*.wild.test"]
  rules: [{backendRefs: [{name: a, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: whole-listeners}
spec:
  parentRefs: [{name: shop, sectionName: extra}, {name: shop, sectionName: granted}]
  rules: [{backendRefs: [{name: b, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: foreign-backend}
spec:
  parentRefs: [{name: shop, sectionName: http}]
  hostnames: [foreign.shop.test]
  rules: [{backendRefs: [{namespace: shared, name: b, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: team, name: guest}
spec:
  parentRefs: [{namespace: default, name: shop}]
  hostnames: [guest.shop.test]
  rules: [{backendRefs: [{name: a, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: cart}
spec:
  parentRefs: [{name: shop, sectionName: https}]
  hostnames: [grpc.shop.test]
  rules:
  - matches: [{method: {service: shop.Cart}}]
    backendRefs: [{name: grpc-a, port: 80}]
  - matches:
    - method: {service: shop.Cart, method: Pay}
    - method: {method: Check}
    - {method: {service: shop.Cart}, headers: [{name: version, value: two}]}
    backendRefs: [{name: grpc-b, port: 80}]
  - matches: [{method: {service: shop.Empty}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: extended}
spec:
  parentRefs: [{name: shop, sectionName: http}]
  hostnames: [extended.shop.test]
  rules:
  - backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /mirror}}]
    filters:
    - {type: RequestMirror, requestMirror: {backendRef: {name: b, port: 80}}}
    - {type: RequestMirror, requestMirror: {backendRef: {name: auth, port: 80}, percent: 0}}
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /cors}}]
    filters:
    - type: CORS
      cors: {allowOrigins: ["https://*.app.test"], allowCredentials: true, allowMethods: ["*"], allowHeaders: [x-a, x-b]}
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /flaky/twice}}]
    retry: {codes: [503], attempts: 2, backoff: 10ms}
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /flaky}}]
    retry: {attempts: 5}
    timeouts: {backendRequest: 1s}
    backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /tls}}]
    backendRefs: [{name: tls, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: verified}
spec:
  targetRefs: [{group: "", kind: Service, name: tls}]
  validation: {hostname: tls.default.svc, caCertificateRefs: [{group: "", kind: ConfigMap, name: backend-ca}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: through}
spec:
  parentRefs: [{name: shop, sectionName: through}]
  hostnames: [tls.default.svc]
  rules: [{backendRefs: [{name: tls, port: 80}]}]
