apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clustersettings.kubus.io
spec:
  group: kubus.io
  scope: Cluster
  names: {kind: ClusterSettings, listKind: ClusterSettingsList, plural: clustersettings, singular: clustersetting}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Applied, type: string, jsonPath: '.status.conditions[?(@.type=="Applied")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Applied")].reason'}
        - {name: Bucket, type: string, jsonPath: '.spec.backup-bucket'}
        - {name: Age, type: date, jsonPath: '.metadata.creationTimestamp'}
        - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Applied")].message', priority: 1}
      schema:
        openAPIV3Schema:
          type: object
          description: The settings that all control planes share, in one object named `cluster`. The bucket's credentials are in the Secret kube-system/kubus-backup-credentials.
          properties:
            metadata:
              type: object
              properties:
                name: {type: string, description: The name of the only object., enum: [cluster]}
            spec:
              type: object
              description: The settings, named like the flags of `kubus up`. A field that is removed returns with its last value.
              properties:
                network-backend:
                  description: "How pod traffic crosses between hosts: vxlan (UDP port 4790, on any network), host-gw (routed within a subnet, encapsulated between subnets) or wireguard (encrypted, UDP port 51875). Workers need it too."
                  type: string
                  enum: [vxlan, host-gw, wireguard]
                pod-access-from:
                  description: "Machines outside the cluster, as CIDRs, that may connect to pod addresses and cluster IPs. Empty allows none. Workers need it too."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                node-grace-ms:
                  description: "Time without a heartbeat after which a node is unreachable, in milliseconds or with a unit."
                  x-kubernetes-int-or-string: true
                api-address:
                  description: "Virtual IPv4 address of the API, which one ready control plane holds; it must be unused and in the control planes' subnet. Empty turns it off."
                  type: string
                  maxLength: 4096
                api-name:
                  description: "DNS name of the control planes, which kubeconfigs and the API's certificate get. Empty turns it off."
                  type: string
                  maxLength: 4096
                ingress-proxy-protocol-from:
                  description: "Addresses of load balancers, as CIDRs, whose connections to the Ingress controller begin with a header of the PROXY protocol. A worker with an Ingress controller needs it too."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                ingress-trusted-proxies:
                  description: "Addresses of a CDN or other HTTP proxies, as CIDRs, whose X-Forwarded-For, -Proto and -Port the Ingress controller trusts. A worker with an Ingress controller needs it too."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                ingress-https-redirect:
                  description: "Redirect HTTP to HTTPS also for Gateways and for certificates without a host, as for an Ingress's TLS hosts. A worker with an Ingress controller needs it too."
                  type: boolean
                load-balancer-pool:
                  description: "Addresses for LoadBalancer Services, as CIDRs or as ranges such as 192.0.2.200-192.0.2.250. A Service whose address leaves the pool gets another. Without a pool, Services get the nodes' addresses."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                disable:
                  description: "Built-ins to turn off, so that other software can replace them: load-balancer, ingress, local-storage, metrics."
                  type: array
                  maxItems: 8
                  items: {type: string, enum: [load-balancer, ingress, local-storage, metrics, none]}
                history-retention:
                  description: "How long to keep the history of objects, such as 30d; 0 turns it off and deletes it."
                  x-kubernetes-int-or-string: true
                history-size:
                  description: "Maximum size of that history before compression, from 1Mi to 1Gi."
                  x-kubernetes-int-or-string: true
                store-quota:
                  description: "Maximum size of all objects, at least 1Mi; auto derives it from the memory and the disk."
                  x-kubernetes-int-or-string: true
                credential-lifetime:
                  description: "Lifetime of certificates and NATS tokens; they are renewed halfway through."
                  x-kubernetes-int-or-string: true
                oidc-issuer-url:
                  description: "https:// URL of an OpenID Connect provider whose ID tokens authenticate users; empty turns OIDC off."
                  type: string
                  maxLength: 4096
                oidc-client-id:
                  description: "Client ID that ID tokens must be issued for."
                  type: string
                  maxLength: 4096
                oidc-ca:
                  description: "CA certificates of the provider, in PEM format; empty trusts the system's."
                  type: string
                  maxLength: 262144
                oidc-username-claim:
                  description: "Claim that holds the user name."
                  type: string
                  maxLength: 4096
                oidc-username-prefix:
                  description: "Prefix of user names, or - for none."
                  type: string
                  maxLength: 4096
                oidc-groups-claim:
                  description: "Claim that holds the user's groups."
                  type: string
                  maxLength: 4096
                oidc-groups-prefix:
                  description: "Prefix of group names."
                  type: string
                  maxLength: 4096
                oidc-required-claim:
                  description: "Claim that ID tokens must have, with this value."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                oidc-signing-algs:
                  description: "Accepted signature algorithms, of RS256, RS384, RS512, PS256, PS384, PS512, ES256 and ES384."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                acme-email:
                  description: "Contact address for the ACME CA. It turns automatic certificates on, and accepts the CA's terms of service; empty turns them off."
                  type: string
                  maxLength: 4096
                acme-directory:
                  description: "Directory URL of the ACME CA."
                  type: string
                  maxLength: 4096
                acme-ca:
                  description: "CA certificates that verify the ACME server, in PEM format; empty trusts the system's."
                  type: string
                  maxLength: 262144
                acme-domain-owners:
                  description: "Reserve a domain and the names below it for the routes and certificates of a namespace."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                acme-dns-server:
                  description: "DNS server that accepts RFC 2136 updates for DNS-01, with the key in the Secret kube-system/kubus-acme-dns."
                  type: string
                  maxLength: 4096
                acme-dns-provider:
                  description: "DNS provider whose API lego uses for DNS-01, with its variables in the Secret kube-system/kubus-acme-dns."
                  type: string
                  maxLength: 4096
                acme-dns-zones:
                  description: "Zones of that server or provider. A name that acme-domain-owners covers uses DNS-01 if its _acme-challenge record is in one, or is a CNAME into one."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                acme-resolvers:
                  description: "DNS resolvers for the checks before a certificate is ordered."
                  type: array
                  maxItems: 4096
                  items: {type: string, maxLength: 4096}
                acme-self-check:
                  description: "Whether to fetch a test challenge from port 80 of each name before a certificate is ordered."
                  type: boolean
                backup-interval:
                  description: "Time between scheduled backups, such as 30m; 0 turns them off. If it is shortened, the earlier backups expire at the old pace."
                  x-kubernetes-int-or-string: true
                backup-retention:
                  description: "Number of scheduled backups to keep."
                  type: integer
                  minimum: 1
                  maximum: 65535
                backup-bucket:
                  description: "Also upload backups to S3-compatible storage, at https://ENDPOINT/BUCKET[/PREFIX]; empty turns that off."
                  type: string
                  maxLength: 4096
                backup-region:
                  description: "Region of the bucket."
                  type: string
                  maxLength: 4096
                backup-virtual-hosted:
                  description: "Whether the bucket's URL is https://BUCKET.ENDPOINT[/PREFIX]."
                  type: boolean
                backup-ca:
                  description: "CA certificates of the bucket's server, in PEM format; empty trusts the system's."
                  type: string
                  maxLength: 262144
                backup-recipient:
                  description: "Public key that uploads are encrypted to, from `kubus backup key`."
                  type: string
                  maxLength: 4096
                backup-volumes:
                  description: "Whether uploads include the contents of all nodes' local volumes."
                  type: boolean
                backup-incremental:
                  description: "Volumes are always uploaded incrementally, so this can only be true."
                  type: boolean
                backup-keep-daily:
                  description: "Number of days for which the bucket also keeps the last backup of the day."
                  type: integer
                  minimum: 0
                  maximum: 65535
                backup-keep-weekly:
                  description: "Number of weeks for which it keeps the last backup of the week."
                  type: integer
                  minimum: 0
                  maximum: 65535
            status:
              type: object
              description: The condition Applied tells whether every control plane runs with these settings.
              properties:
                conditions: {}
