apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: vault}
spec:
  gatewayClassName: kubus
  # The controller's own address, so that it shares port 443 with the Gateway `shop`.
  addresses: [{type: IPAddress, value: 127.0.0.1}]
  allowedListeners: {namespaces: {from: All}}
  tls:
    backend: {clientCertificateRef: {name: identity}}
    frontend:
      default: {validation: {caCertificateRefs: [{group: "", kind: ConfigMap, name: clients}]}}
      perPort:
      - port: 18443
        tls:
          validation: {mode: AllowInsecureFallback, caCertificateRefs: [{group: "", kind: ConfigMap, name: clients}]}
  listeners:
  - {name: strict, port: 443, protocol: HTTPS, hostname: vault.shop.test, tls: {certificateRefs: [{name: shop}]}}
  - {name: beside, port: 443, protocol: HTTPS, hostname: beside.shop.test, tls: {certificateRefs: [{name: shop}]}}
  - {name: lenient, port: 18443, protocol: HTTPS, hostname: vault.shop.test, tls: {certificateRefs: [{name: shop}]}}
  - {name: stream, port: 18444, protocol: TLS, hostname: "*.shop.test", tls: {mode: Terminate, certificateRefs: [{name: shop}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: vault}
spec:
  parentRefs: [{name: vault}]
  rules:
  - backendRefs: [{name: a, port: 80}]
  - matches: [{path: {type: PathPrefix, value: /tls}}]
    backendRefs: [{name: tls, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: plain}
spec:
  parentRefs: [{name: vault, sectionName: stream}]
  hostnames: [plain.shop.test]
  rules: [{backendRefs: [{name: b, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: encrypted}
spec:
  parentRefs: [{name: vault, sectionName: stream}]
  hostnames: [encrypted.shop.test]
  rules: [{backendRefs: [{name: tls, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: ListenerSet
metadata: {namespace: team, name: own}
spec:
  parentRef: {namespace: default, name: vault}
  listeners:
  - {name: https, port: 443, protocol: HTTPS, hostname: team.shop.test, tls: {certificateRefs: [{name: own}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: team, name: own}
spec:
  parentRefs: [{kind: ListenerSet, name: own}]
  rules: [{backendRefs: [{name: a, port: 80}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: open}
spec:
  rules:
  - host: beside.shop.test
    http: {paths: [{path: /open, pathType: Prefix, backend: {service: {name: b, port: {number: 80}}}}]}
